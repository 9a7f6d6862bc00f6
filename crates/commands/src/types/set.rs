//! Sets: members, each once.
//!
//! ```text
//! member | member ...        each a part; in pages they are fields without values
//! ```

use bytes::Bytes;

use crate::args::SYNTAX_ERROR;
use crate::btree::pages::{Opened, PageWriter};
use crate::btree::{PageFeed, Removals, Tree};
use crate::call::{Call, Draw, Outcome, Scan, count_of, flag};
use crate::difference::{Edits, NeedsWhole};
use crate::fields::{Field, Fields};
use crate::spec::{Spec, commands};
use crate::types::keys::NUMBERS_MAX;
use crate::types::overlap::{Members, Operand, Slices, count_common, difference, intersection};
use crate::value::{Data, Form, within_data};
use crate::{Aggregate, Args, Change, Encoder, Refusal, Reply, integer};

/// A decoded set.
#[derive(Clone, Debug, Default)]
pub(crate) struct Set {
    members: Fields,
}

impl Form for Set {
    within_data!(Set members);

    fn decode(opened: Opened) -> Option<Set> {
        let members = Fields::decode(opened, false)?;
        Some(Set { members })
    }

    fn encode(&mut self, writer: &mut PageWriter<'_>) -> Bytes {
        self.members.encode(writer, false)
    }

    fn detach(&mut self, feed: &PageFeed) {
        self.members.detach(feed);
    }
}

impl Set {
    pub(crate) fn of(members: impl IntoIterator<Item = Bytes>) -> Set {
        let members = members.into_iter().map(|member| (member, Bytes::new()));
        Set {
            members: members.collect(),
        }
    }

    /// A set of members that are in the order of their hashes.
    fn sorted(members: impl Iterator<Item = Bytes>, feed: &PageFeed) -> Set {
        let value = Bytes::new;
        let tree = Tree::built(
            members.map(|name| Field {
                name,
                value: value(),
            }),
            feed,
        );
        if tree.is_long() {
            Set {
                members: Fields::Many(tree),
            }
        } else {
            Set::of(tree.iter().map(|field| field.name.clone()))
        }
    }

    /// Adds the commands that turn an older version into this one.
    pub(crate) fn edits_since(&self, old: &Set, edits: &mut Edits) -> Result<(), NeedsWhole> {
        let changes = self.members.changes_since(&old.members)?;
        let added = changes.written.into_iter();
        edits.add_each("SADD", &[], added.map(|(member, _)| [member.clone()]));
        let removed = changes.removed.into_iter();
        edits.add_each("SREM", &[], removed.map(|member| [member.clone()]));
        Ok(())
    }

    fn add(&mut self, member: Bytes) -> bool {
        self.members.set(member, Bytes::new())
    }

    fn remove(&mut self, member: &[u8]) -> bool {
        self.members.remove(member)
    }

    pub(crate) fn members(&self) -> impl Iterator<Item = &Bytes> {
        self.members.names()
    }

    /// Its members in the order of their hashes, if it has them so.
    pub(super) fn tree(&self) -> Option<&Tree<Field>> {
        self.members.tree_for(usize::MAX)
    }

    /// The members at these positions.
    fn at(&self, places: &[usize], feed: &PageFeed) -> Vec<Bytes> {
        if let Some(tree) = self.members.tree_for(places.len()) {
            let copy = |_, field: &Field| Bytes::copy_from_slice(&field.name);
            return tree.pick(places, feed, copy).collect();
        }
        if let Some(tree) = self.tree() {
            let drawn = places.iter().filter_map(|place| tree.read_one(*place));
            return drawn.map(|field| field.name).collect();
        }
        let drawn = places.iter().filter_map(|place| self.members.at(*place));
        drawn.map(|(member, _)| member.clone()).collect()
    }

    /// Removes and returns the members at these different positions.
    fn take(&mut self, places: &[usize], feed: &PageFeed) -> Vec<Bytes> {
        let is_many = self.members.tree_for(places.len()).is_some();
        let is_all = places.len() == self.len();
        if let Fields::Many(tree) = &mut self.members
            && is_many
            && !is_all
        {
            let mut removals = Removals::default();
            let taken = tree.pick(places, feed, |place, field| {
                removals.add(place, field);
                Bytes::copy_from_slice(&field.name)
            });
            tree.remove_all(removals, feed);
            return taken.collect();
        }
        let taken = self.at(places, feed);
        if is_all {
            *self = Set::default();
        } else {
            self.members.remove_all(&taken, feed);
        }
        taken
    }

    pub(super) fn len(&self) -> usize {
        self.members.len()
    }

    pub(super) fn contains(&self, member: &[u8]) -> bool {
        self.members.contains(member)
    }

    /// The number of members and, in a small set, the longest length and whether all are integers.
    pub(crate) fn extent(&self) -> (usize, usize, bool) {
        let some = || self.members().take(NUMBERS_MAX + 1);
        let longest = some().map(Bytes::len).max();
        let are_numbers = some().all(|member| integer(member).is_some());
        (self.members.len(), longest.unwrap_or(0), are_numbers)
    }
}

fn sadd(call: &mut Call<'_>) -> Outcome {
    let members = call.rest(2);
    let set = call.fill::<Set>(1)?;
    let added = members.iter().filter(|member| set.add((*member).clone()));
    let added = added.count();
    call.changed_by(added, "sadd")
}

fn srem(call: &mut Call<'_>) -> Outcome {
    let members = call.rest(2);
    let feed = call.db.feed();
    let set = call.edit::<Set>(1)?;
    let removed = set.map_or(0, |set| set.members.remove_all(members, &feed));
    call.changed_by(removed, "srem")
}

fn sismember(call: &mut Call<'_>) -> Outcome {
    is_member(call, call.word(2))
}

fn is_member(call: &mut Call<'_>, member: &[u8]) -> Outcome {
    let set = call.see::<Set>(1)?;
    flag(set.is_some_and(|set| set.members.contains(member)))
}

fn smismember(call: &mut Call<'_>) -> Outcome {
    let members = call.rest(2);
    let set = call.see::<Set>(1)?;
    let is_there = |member| set.is_some_and(|set| set.members.contains(member));
    let replies = members.iter().map(|member| i64::from(is_there(member)));
    Ok(Reply::Array(replies.map(Reply::Integer).collect()))
}

fn scard(call: &mut Call<'_>) -> Outcome {
    let set = call.see::<Set>(1)?;
    count_of(set.map_or(0, |set| set.members.len()))
}

fn smembers(call: &mut Call<'_>) -> Outcome {
    let mut reply = Encoder::new(Aggregate::Set);
    if let Some(set) = call.see::<Set>(1)? {
        (set.members).show(&mut reply, |reply, member, _| reply.add(member))?;
    }
    Ok(call.db.reply(reply))
}

fn spop(call: &mut Call<'_>) -> Outcome {
    let count = call.optional_count()?;
    let mut random = call.db.random().split();
    let mut taken = Vec::new();
    let feed = call.db.feed();
    if let Some(set) = call.edit::<Set>(1)? {
        let draw = Draw::Different(count.unwrap_or(1));
        taken = set.take(&draw.places(set.len(), 1, &mut random, &feed)?, &feed);
    }
    if !taken.is_empty() {
        call.changed(1, "spop");
    }
    Ok(match count {
        None => Reply::bulk_or_nil(taken.pop()),
        Some(_) => call.db.reply(Encoder::of(Aggregate::Set, taken)),
    })
}

fn srandmember(call: &mut Call<'_>) -> Outcome {
    if call.len() > 3 {
        return Err(SYNTAX_ERROR.into());
    }
    let draw = Draw::parse(call)?;
    let words = call.len();
    let mut random = call.db.random().split();
    let feed = call.db.feed();
    let set = call.see::<Set>(1)?;
    let places = draw.places(set.map_or(0, Set::len), 1, &mut random, &feed)?;
    let drawn = set.map(|set| set.at(&places, &feed));
    let mut drawn = drawn.unwrap_or_default().into_iter().map(Reply::Bulk);
    Ok(match words {
        2 => drawn.next().unwrap_or(Reply::Nil),
        _ => Reply::Array(drawn.collect()),
    })
}

fn smove(call: &mut Call<'_>) -> Outcome {
    let member = call.word(3);
    if call.see::<Set>(1)?.is_none() {
        return flag(false);
    }
    call.see::<Set>(2)?;
    if call.word(1) == call.word(2) {
        return is_member(call, member);
    }
    let source = call.edit::<Set>(1)?;
    if !source.is_some_and(|set| set.remove(member)) {
        return flag(false);
    }
    call.changed(1, "srem");
    if call.fill::<Set>(2)?.add(member.clone()) {
        call.changed(2, "sadd");
    }
    flag(true)
}

/// A set operation.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Operation {
    Intersection,
    Union,
    Difference,
}

fn operands<'a>(call: &mut Call<'_>, keys: &'a [Bytes]) -> Result<Vec<Operand<'a>>, Refusal> {
    keys.iter().map(|key| Operand::set(call.db, key)).collect()
}

/// The members of the result, and whether they are many and in the order of a set in pages.
fn combined(
    call: &mut Call<'_>,
    operation: Operation,
    keys: &[Bytes],
    feed: &PageFeed,
) -> Result<(impl Iterator<Item = Bytes>, bool), Refusal> {
    let mut sets = operands(call, keys)?;
    if operation == Operation::Intersection {
        sets.sort_by_key(|set| set.len);
    }
    let is_union = operation == Operation::Union;
    let slices = Slices::new(&sets, if is_union { sets.len() } else { 1 }, feed);
    let is_sorted = !slices.is_single();
    let members = slices.members(call.db, move |db, slice| match (operation, &sets[..]) {
        (Operation::Difference, _) => difference(db, slice, &sets),
        (Operation::Intersection, [smallest, others @ ..]) => {
            let candidates = (smallest.members(db, slice), slice);
            intersection(db, candidates, others, |_, score, _| score)
        }
        _ => {
            let mut union = Members::default();
            for set in &sets {
                set.scan(db, slice, |member, score| {
                    union.insert(member.clone(), score);
                });
            }
            union
        }
    });
    Ok((members.map(|(member, _)| member), is_sorted))
}

fn show(call: &mut Call<'_>, operation: Operation) -> Outcome {
    let feed = call.db.feed();
    let (members, _) = combined(call, operation, call.rest(1), &feed)?;
    let reply = Encoder::of(Aggregate::Set, members);
    Ok(call.db.reply(reply))
}

fn store(call: &mut Call<'_>, operation: Operation, event: &'static str) -> Outcome {
    let feed = call.db.feed();
    let result = match combined(call, operation, call.rest(2), &feed)? {
        (members, true) => Set::sorted(members, &feed),
        (members, false) => Set::of(members),
    };
    let count = result.len();
    call.db.put(call.word(1), result);
    call.notify_stored(call.word(1), Change::Set, event);
    count_of(count)
}

/// Parses `LIMIT` after counted keys. Zero means no limit.
pub(crate) fn limit(call: &Call<'_>, next: usize) -> Result<usize, Refusal> {
    let mut limit = usize::MAX;
    for index in (next..call.len()).step_by(2) {
        if index + 1 == call.len() || !call.is(index, "LIMIT") {
            return Err(SYNTAX_ERROR.into());
        }
        limit = match call.count(index + 1) {
            Ok(0) => usize::MAX,
            Ok(limit) => limit,
            Err(_) => return Err("ERR LIMIT can't be negative".into()),
        };
    }
    Ok(limit)
}

fn sintercard(call: &mut Call<'_>) -> Outcome {
    let (keys, next) = call.counted_keys(1)?;
    let limit = limit(call, next)?;
    let sets = operands(call, keys)?;
    count_of(count_common(call.db, sets, limit))
}

fn sscan(call: &mut Call<'_>) -> Outcome {
    let scan = Scan::parse(call)?;
    let set = call.see::<Set>(1)?;
    let page = set.map(|set| set.members.scan(scan.cursor, scan.count));
    let (found, next) = page.unwrap_or_default();
    let members = found.into_iter().map(|(member, _)| member);
    let members = Encoder::of(
        Aggregate::Array,
        members.filter(|member| scan.takes(member)),
    );
    Scan::reply(call.db.reply(members), next)
}

pub(crate) const COMMANDS: &[Spec] = commands! { Set:
    "SADD" -3 [WRITE DENYOOM FAST BATCH] key(W) => sadd, "Adds members";
    "SREM" -3 [WRITE FAST BATCH] key(W) => srem, "Removes members";
    "SISMEMBER" 3 [READONLY FAST] key(META) => sismember, "Tests whether a member exists";
    "SMISMEMBER" -3 [READONLY FAST] key(R) => smismember, "Tests which members exist";
    "SCARD" 2 [READONLY FAST] key(META) => scard, "Counts the members";
    "SMEMBERS" 2 [READONLY] key(R) => smembers, "Returns all members";
    "SPOP" -2 [WRITE FAST] key(RW) => spop, "Pops random members";
    "SRANDMEMBER" -2 [READONLY] key(R) => srandmember, "Returns random members";
    "SMOVE" 4 [WRITE FAST] two(RW, W) => smove, "Moves a member between sets";
    "SINTER" -2 [READONLY] all(R, R) => |call| show(call, Operation::Intersection),
        "Returns the intersection of sets";
    "SUNION" -2 [READONLY] all(R, R) => |call| show(call, Operation::Union),
        "Returns the union of sets";
    "SDIFF" -2 [READONLY] all(R, R) => |call| show(call, Operation::Difference),
        "Returns the difference of sets";
    "SINTERSTORE" -3 [WRITE DENYOOM] all(W, R)
        => |call| store(call, Operation::Intersection, "sinterstore"),
        "Stores the intersection of sets";
    "SUNIONSTORE" -3 [WRITE DENYOOM] all(W, R)
        => |call| store(call, Operation::Union, "sunionstore"), "Stores the union of sets";
    "SDIFFSTORE" -3 [WRITE DENYOOM] all(W, R)
        => |call| store(call, Operation::Difference, "sdiffstore"), "Stores the difference of sets";
    "SINTERCARD" -3 [READONLY] counted(1, R) => sintercard, "Counts the intersection of sets";
    "SSCAN" -3 [READONLY] key(R) => sscan, "Iterates over the members";
};
