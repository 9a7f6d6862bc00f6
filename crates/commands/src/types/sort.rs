//! `SORT`: sorts a list, set or sorted set numerically or alphabetically. `BY` and `GET` patterns
//! derive the names of other keys from the elements.
//!
//! Those keys are known only at run time, so the caller loads them and runs the command again.

use std::cmp::Ordering;
use std::ops::Range;

use bytes::Bytes;
use mds_types::Collection;
use mds_types::database::{LIBRARIES, database_of};
use mds_types::limits::KEY_BYTES_MAX;
use mds_types::slot::slot_of;

use crate::args::SYNTAX_ERROR;
use crate::btree::{PageFeed, Tree};
use crate::call::{Call, Outcome, count_of};
use crate::options::SORT;
use crate::spec::{Spec, commands};
use crate::types::hash::Hash;
use crate::types::list::List;
use crate::types::zset::range::window;
use crate::value::Data;
use crate::{Args, Change, Flags, Refusal, Reply, WRONG_TYPE, WorkingSet, lookup, parse_double};

/// The most keys that one run requests. The caller enforces its own limit on the total.
const ASKED_MAX: usize = 8_192;

/// The memory that it takes to sort an element, besides the element.
const SORTED_BYTES: usize = 96;

/// A stored result of so many elements is built in bulk.
const BUILT_ELEMENTS_MIN: usize = 4_096;

/// How many items a command collects before it drops all but the first `wanted` in their order.
pub(super) fn kept_while_sorting(wanted: usize) -> usize {
    wanted.saturating_mul(2).max(1_024)
}

/// The name of a key or hash field, with a `*` that stands for the element.
#[derive(Clone, Copy)]
struct Pattern<'a> {
    before: &'a [u8],
    behind: &'a [u8],
    field: Option<&'a [u8]>,
}

impl<'a> Pattern<'a> {
    /// None if it has no `*`.
    fn parse(text: &'a [u8]) -> Option<Pattern<'a>> {
        let star = text.iter().position(|byte| *byte == b'*')?;
        let (before, behind) = (&text[..star], &text[star + 1..]);
        let arrow = behind.windows(2).position(|two| two == b"->");
        let arrow = arrow.filter(|arrow| arrow + 2 < behind.len());
        Some(Pattern {
            before,
            behind: &behind[..arrow.unwrap_or(behind.len())],
            field: arrow.map(|arrow| &behind[arrow + 2..]),
        })
    }

    /// Whether all keys that it can name are in the slot of this key.
    fn is_beside(self, key: &[u8]) -> bool {
        let open = self.before.iter().position(|byte| *byte == b'{');
        let tag = open.map(|open| &self.before[open + 1..]);
        let length = tag.and_then(|tag| tag.iter().position(|byte| *byte == b'}'));
        length.is_some_and(|length| length > 0) && slot_of(self.before) == slot_of(key)
    }

    /// The value that it names for an element.
    fn value(self, db: &mut WorkingSet, element: &[u8]) -> Option<Bytes> {
        let key = Bytes::from([self.before, element, self.behind].concat());
        let can_be = (1..=KEY_BYTES_MAX).contains(&key.len());
        // Access control does not see these keys, and internal names need rights of their own.
        let is_internal = key == LIBRARIES || database_of(&key).is_some();
        if !can_be || is_internal || db.missing().len() >= ASKED_MAX {
            return None;
        }
        match self.field {
            // A key of another type has no such field.
            Some(field) => db.see::<Hash>(&key).ok()??.get(field),
            None => db.whole_string(&key).ok()?,
        }
    }
}

/// What `GET` returns for each element.
#[derive(Clone, Copy)]
enum Shown<'a> {
    Element,
    Value(Pattern<'a>),
    /// A pattern without `*` gives nil.
    Nothing,
}

/// The parsed arguments.
#[derive(Default)]
struct Options<'a> {
    is_descending: bool,
    is_alphabetic: bool,
    /// The offset and the count of `LIMIT`.
    limit: Option<(i64, i64)>,
    by: Option<&'a Bytes>,
    shown: Vec<Shown<'a>>,
    target: Option<&'a Bytes>,
}

impl<'a> Options<'a> {
    fn parse(call: &Call<'a>, may_store: bool) -> Result<Options<'a>, Refusal> {
        let mut options = Options::default();
        for at in SORT.options(call.words) {
            let more = call.len() - 1 - at;
            if call.is(at, "ASC") || call.is(at, "DESC") {
                options.is_descending = call.is(at, "DESC");
            } else if call.is(at, "ALPHA") {
                options.is_alphabetic = true;
            } else if call.is(at, "LIMIT") && more > 1 {
                options.limit = Some((call.integer(at + 1)?, call.integer(at + 2)?));
            } else if call.is(at, "STORE") && more > 0 && may_store {
                options.target = Some(call.word(at + 1));
            } else if call.is(at, "BY") && more > 0 {
                options.by = Some(call.word(at + 1));
            } else if call.is(at, "GET") && more > 0 {
                options.shown.push(match &call.word(at + 1)[..] {
                    b"#" => Shown::Element,
                    text => Pattern::parse(text).map_or(Shown::Nothing, Shown::Value),
                });
            } else {
                return Err(SYNTAX_ERROR.into());
            }
        }
        Ok(options)
    }

    /// Sorts the elements. With a `BY` pattern without `*` they keep their order.
    fn sort(
        &self,
        db: &mut WorkingSet,
        elements: &mut Vec<Bytes>,
        collection: Option<Collection>,
    ) -> Result<(), Refusal> {
        let directed = |order: Ordering| match self.is_descending {
            true => order.reverse(),
            false => order,
        };
        let by = self.by.map(|by| Pattern::parse(by));
        if let Some(None) = by {
            match collection {
                // The result must not depend on the insertion order.
                Some(Collection::Set) => elements.sort_by(|one, other| directed(one.cmp(other))),
                _ if self.is_descending => elements.reverse(),
                _ => {}
            }
            return Ok(());
        }
        let mut value = |element: &Bytes| match by.flatten() {
            Some(by) => by.value(db, element),
            None => Some(element.clone()),
        };
        if self.is_alphabetic {
            let texts = elements.drain(..).map(|element| (value(&element), element));
            let mut texts: Vec<_> = texts.collect();
            texts.sort_by(|(one, _), (other, _)| directed(one.cmp(other)));
            elements.extend(texts.into_iter().map(|(_, element)| element));
            return Ok(());
        }
        let numbers = elements.drain(..).map(|element| {
            let value = value(&element);
            let number = value.map_or(Some(0.0), |value| number_of(&value));
            let number = number.ok_or("ERR One or more scores can't be converted into double")?;
            Ok((number, element))
        });
        let mut numbers = numbers.collect::<Result<Vec<(f64, Bytes)>, Refusal>>()?;
        numbers.sort_by(|(number, element), (other_number, other)| {
            let numbers = number.partial_cmp(other_number).unwrap_or(Ordering::Equal);
            directed(numbers.then_with(|| element.cmp(other)))
        });
        elements.extend(numbers.into_iter().map(|(_, element)| element));
        Ok(())
    }

    /// The positions that `LIMIT` selects among so many elements.
    fn places(&self, length: usize, is_reverse: bool) -> Range<usize> {
        let (offset, count) = self.limit.unwrap_or((0, -1));
        let offset = usize::try_from(offset).unwrap_or(0);
        let count = usize::try_from(count).unwrap_or(usize::MAX);
        window(0..length, (offset, count), is_reverse)
    }
}

/// Parses a number as `strtod` does: an empty string is zero.
fn number_of(text: &[u8]) -> Option<f64> {
    match text {
        [] => Some(0.0),
        text => parse_double(text.trim_ascii_start()),
    }
}

/// The elements of a collection. `places` selects those of a list or a sorted set, by its length.
fn elements_of<'a>(
    data: &'a Data,
    places: impl Fn(usize) -> Range<usize>,
    feed: &'a PageFeed,
) -> Box<dyn Iterator<Item = Bytes> + 'a> {
    match data {
        Data::List(list) => {
            let found = list.elements.walk(places(list.elements.len()), feed);
            Box::new(found.map(|(_, element)| element))
        }
        Data::Set(set) => match set.tree() {
            Some(tree) => Box::new(tree.walk_all(feed).map(|field| field.name)),
            None => Box::new(set.members().cloned()),
        },
        Data::SortedSet(set) => {
            let found = set.entries.walk(places(set.entries.len()), feed);
            Box::new(found.map(|(_, (_, member))| member))
        }
        _ => Box::new(std::iter::empty()),
    }
}

/// The elements at the first key. With a `LIMIT`, some that it does not select are left out.
fn elements_at(
    call: &mut Call<'_>,
    collection: Option<Collection>,
    (options, keeps_order): (&Options<'_>, bool),
    feed: &PageFeed,
) -> Result<Vec<Bytes>, Refusal> {
    let Some(kind @ (Collection::List | Collection::Set | Collection::SortedSet)) = collection
    else {
        return Err(WRONG_TYPE.into());
    };
    let places = |length| {
        if keeps_order {
            options.places(length, options.is_descending)
        } else {
            0..length
        }
    };
    // An order by other keys is not known yet.
    let wanted = if keeps_order || options.by.is_some_and(|by| Pattern::parse(by).is_some()) {
        usize::MAX
    } else {
        options.places(usize::MAX, false).end
    };
    let data = call.db.open(call.word(1), kind)?.into_iter();
    let mut elements = Vec::new();
    let mut no_keys = None;
    for element in data.flat_map(|data| elements_of(data, places, feed)) {
        if elements.len() >= kept_while_sorting(wanted) {
            feed.reserve_reply(0, elements.len() * SORTED_BYTES)?;
            options.sort(no_keys.get_or_insert_default(), &mut elements, collection)?;
            elements.truncate(wanted);
            // Each would keep its page in memory.
            (elements.iter_mut()).for_each(|kept| *kept = Bytes::copy_from_slice(kept));
        }
        elements.push(element);
    }
    feed.reserve_reply(0, elements.len() * SORTED_BYTES)?;
    Ok(elements)
}

/// `SORT`, and `SORT_RO`, which cannot store.
fn sort(call: &mut Call<'_>) -> Outcome {
    let options = Options::parse(call, call.spec.has(Flags::WRITE))?;
    let there = call.db.value(call.word(1));
    let there = there.map(|value| value.data.collection());
    // If the stored order is kept, only the elements within the limit are read.
    let keeps_order = options.by.is_some_and(|by| Pattern::parse(by).is_none())
        && there.flatten() != Some(Collection::Set);
    let feed = call.db.feed();
    let mut elements = match there {
        Some(collection) => elements_at(call, collection, (&options, keeps_order), &feed)?,
        None => Vec::new(),
    };
    let asked = call.db.missing().len();
    options.sort(call.db, &mut elements, there.flatten())?;
    if call.db.missing().len() > asked {
        // The order depends on the missing keys, and the `GET` keys depend on the order.
        return Ok(Reply::Nil);
    }
    let selected = match keeps_order {
        true => 0..elements.len(),
        false => options.places(elements.len(), false),
    };
    feed.reserve_reply(selected.len().saturating_mul(options.shown.len().max(1)), 0)?;
    let replies = elements.drain(selected).flat_map(|element| {
        let value = |shown: &Shown<'_>| match shown {
            Shown::Element => Some(element.clone()),
            Shown::Value(pattern) => pattern.value(call.db, &element),
            Shown::Nothing => None,
        };
        match options.shown.is_empty() {
            true => vec![Some(element)],
            false => options.shown.iter().map(value).collect(),
        }
    });
    let replies: Vec<Option<Bytes>> = replies.collect();
    // The patterns have skipped the strings that exceeded this limit.
    call.db.count_assembled(0)?;
    let Some(target) = options.target else {
        let replies = replies.into_iter().map(Reply::bulk_or_nil);
        return Ok(Reply::Array(replies.collect()));
    };
    let count = replies.len();
    let elements = replies.into_iter().map(Option::unwrap_or_default);
    if options.shown.is_empty() && count >= BUILT_ELEMENTS_MIN {
        let elements = Tree::built(elements, &feed);
        call.db.put(target, List { elements });
    } else {
        // This checks the size of each value, and keeps a short list in one record.
        call.db.rebuild(target, "RPUSH", elements.collect())?;
    }
    call.notify_stored(target, Change::List, "sortstore");
    count_of(count)
}

/// Whether the `BY` or `GET` options of a `SORT` may read keys that it does not name.
pub fn sorts_by_pattern(words: &[Bytes]) -> bool {
    let mut by = SORT.operands_of(words, &["BY"]);
    let mut get = SORT.operands_of(words, &["GET"]);
    by.any(|at| Pattern::parse(&words[at]).is_some()) || get.any(|at| words[at] != "#")
}

/// Refuses a `SORT` on the Cluster port whose patterns may name keys in other slots.
///
/// # Errors
/// The error reply. Other commands always pass.
pub fn check_sorted_slots(words: &[Bytes]) -> Result<(), Refusal> {
    let Some(spec) = lookup(words).filter(|spec| spec.has(Flags::KEY_PATTERNS)) else {
        return Ok(());
    };
    let mut db = WorkingSet::default();
    let call = Call::new(&mut db, spec, words);
    // The command reports syntax errors itself.
    let Ok(options) = Options::parse(&call, true) else {
        return Ok(());
    };
    let is_elsewhere = |pattern: &Pattern<'_>| !pattern.is_beside(call.word(1));
    let by = options.by.and_then(|by| Pattern::parse(by));
    let mut shown = options.shown.iter().filter_map(|shown| match shown {
        Shown::Value(pattern) => Some(pattern),
        Shown::Element | Shown::Nothing => None,
    });
    let option = if by.as_ref().is_some_and(is_elsewhere) {
        "BY"
    } else if shown.any(is_elsewhere) {
        "GET"
    } else {
        return Ok(());
    };
    Err(format!(
        "ERR {option} option of SORT denied in cluster mode when keys formed by the pattern may be \
        in different slots."
    )
    .into())
}

pub(crate) const COMMANDS: &[Spec] = commands! { Generic:
    "SORT" -2 [WRITE DENYOOM KEY_PATTERNS] stored(&SORT) => sort,
        "Sorts a list, set or sorted set, and returns or stores the result",
        categories: &[Acl::SET, Acl::SORTED_SET, Acl::LIST, Acl::DANGEROUS];
    "SORT_RO" -2 [READONLY MOVABLEKEYS KEY_PATTERNS] key(R) => sort,
        "Sorts a list, set or sorted set",
        categories: &[Acl::SET, Acl::SORTED_SET, Acl::LIST, Acl::DANGEROUS];
};
