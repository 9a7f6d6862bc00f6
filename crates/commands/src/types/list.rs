//! Lists: elements in an order.
//!
//! ```text
//! element | element ...        each a part; in pages too
//! ```

mod difference;

use std::ops::Range;

use bytes::{Bytes, BytesMut};

use crate::args::{NOT_NEGATABLE, SYNTAX_ERROR};
use crate::btree::pages::{Opened, PageWriter, paged, whole};
use crate::btree::{Direction, Entry, MANY_ENTRIES_MIN, PageFeed, Profile, Removals, Tree};
use crate::call::{Call, Outcome, count_of, places_between};
use crate::part::{measure_part, part_bytes, put_part, read_part, take_part};
use crate::spec::{Spec, commands};
use crate::types::keys::check_timeout;
use crate::value::{Data, Form, within_data};
use crate::{Aggregate, Args, Encoder, Flags, Refusal, Reply};

/// A decoded list.
#[derive(Clone, Debug, Default)]
pub(crate) struct List {
    pub(super) elements: Tree<Bytes>,
}

/// An element of a list.
impl Entry for Bytes {
    const IS_SCATTERED: bool = false;
    const PROFILE: Profile = Profile::Queue;

    fn put(&self, out: &mut BytesMut) {
        put_part(out, self);
    }

    fn take(bytes: &mut Bytes) -> Option<Bytes> {
        take_part(bytes)
    }

    fn measure(bytes: &[u8]) -> Option<(usize, usize)> {
        let (taken, length) = measure_part(bytes)?;
        Some((taken, part_bytes(length)))
    }

    fn bytes(&self) -> usize {
        part_bytes(self.len())
    }

    fn cmp_written(_: &[u8], _: &[u8]) -> Option<std::cmp::Ordering> {
        None
    }

    fn sort_key(&self) -> Bytes {
        Bytes::new()
    }
}

/// An end of a list.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Side {
    Left,
    Right,
}

impl Side {
    const NAMES: &[(&str, Side)] = &[("LEFT", Side::Left), ("RIGHT", Side::Right)];

    fn push_event(self) -> &'static str {
        if self == Side::Left { "lpush" } else { "rpush" }
    }

    fn pop_event(self) -> &'static str {
        if self == Side::Left { "lpop" } else { "rpop" }
    }
}

impl Form for List {
    within_data!(List elements);

    fn decode(opened: Opened) -> Option<List> {
        let elements = Tree::take_last(opened)?;
        Some(List { elements })
    }

    fn encode(&mut self, writer: &mut PageWriter<'_>) -> Bytes {
        let is_whole = self.elements.pack(writer);
        let mut out = match is_whole {
            true => whole(self.elements.bytes()),
            false => paged(self.elements.location().as_slice()),
        };
        self.elements.put_last(&mut out);
        out.freeze()
    }

    fn detach(&mut self, feed: &PageFeed) {
        self.elements = self.elements.copy(feed);
    }
}

impl List {
    fn push(&mut self, side: Side, element: Bytes) {
        let place = match side {
            Side::Left => 0,
            Side::Right => self.elements.len(),
        };
        self.elements.insert(place, element);
    }

    fn pop(&mut self, side: Side) -> Option<Bytes> {
        let place = match side {
            Side::Left => 0,
            Side::Right => self.elements.len().checked_sub(1)?,
        };
        self.elements.remove(place)
    }

    /// Pops so many elements, which it has.
    fn pop_many(&mut self, side: Side, count: usize, feed: &PageFeed) -> Vec<Reply> {
        let mut taken = Vec::with_capacity(count);
        if count < MANY_ENTRIES_MIN {
            taken.extend((0..count).filter_map(|_| self.pop(side)).map(Reply::Bulk));
            return taken;
        }
        let places = self.end(side, count);
        let elements = self.elements.walk(places.clone(), feed);
        taken.extend(elements.map(|(_, element)| Reply::Bulk(element)));
        if side == Side::Right {
            taken.reverse();
        }
        self.elements.cut(places);
        taken
    }

    /// The positions of up to so many elements at one end.
    fn end(&self, side: Side, count: usize) -> Range<usize> {
        let length = self.elements.len();
        match side {
            Side::Left => 0..count.min(length),
            Side::Right => length.saturating_sub(count)..length,
        }
    }

    /// The positions of an element among so many at one end, from that end on.
    fn places_of<'a>(
        &'a self,
        element: &Bytes,
        (side, count): (Side, usize),
        feed: &'a PageFeed,
    ) -> impl Iterator<Item = usize> {
        let mut all = (self.elements.walk(self.end(side, count), feed)).only(element);
        let all = std::iter::from_fn(move || match side {
            Side::Left => all.next(),
            Side::Right => all.next_back(),
        });
        all.map(|(place, _)| place)
    }

    /// Resolves an index. A negative one counts from the end.
    fn place(&self, number: i64) -> Option<usize> {
        let length = self.elements.len() as i64;
        let place = if number < 0 { length + number } else { number };
        usize::try_from(place).ok().filter(|_| place < length)
    }

    pub(crate) fn into_elements(self) -> Vec<Bytes> {
        self.elements.iter().cloned().collect()
    }

    /// The number of elements and their total bytes.
    pub(crate) fn extent(&self) -> (usize, usize) {
        (self.elements.len(), self.elements.bytes())
    }
}

/// `LPUSHX` and `RPUSHX`.
fn push_if_there(call: &mut Call<'_>, side: Side) -> Outcome {
    match call.see::<List>(1)? {
        Some(_) => push(call, side),
        None => count_of(0),
    }
}

fn push(call: &mut Call<'_>, side: Side) -> Outcome {
    let elements = call.rest(2);
    let list = call.fill::<List>(1)?;
    for element in elements {
        list.push(side, element.clone());
    }
    let length = list.elements.len();
    call.changed(1, side.push_event());
    count_of(length)
}

/// Pops elements. None if the list does not exist.
fn take(
    call: &mut Call<'_>,
    key: &Bytes,
    side: Side,
    count: usize,
) -> Result<Option<Vec<Reply>>, Refusal> {
    let feed = call.db.feed();
    let Some(list) = call.db.edit::<List>(key)? else {
        return Ok(None);
    };
    let count = count.min(list.elements.len());
    feed.reserve_reply(count, 0)?;
    let taken = list.pop_many(side, count, &feed);
    if !taken.is_empty() {
        call.changed_key(key, side.pop_event());
    }
    Ok(Some(taken))
}

fn pop(call: &mut Call<'_>, side: Side) -> Outcome {
    if call.len() > 3 {
        return Err(call.wrong_number());
    }
    if call.len() == 3 {
        let count = call.count(2)?;
        let taken = take(call, call.word(1), side, count)?;
        return Ok(taken.map_or(Reply::NilArray, Reply::Array));
    }
    let taken = take(call, call.word(1), side, 1)?;
    Ok(taken
        .and_then(|mut taken| taken.pop())
        .unwrap_or(Reply::Nil))
}

/// Pops from the first list that exists, and returns its key too.
fn pop_first(
    call: &mut Call<'_>,
    keys: &[Bytes],
    side: Side,
    count: usize,
) -> Result<Option<(Reply, Vec<Reply>)>, Refusal> {
    for key in keys {
        if let Some(taken) = take(call, key, side, count)? {
            return Ok(Some((Reply::Bulk(key.clone()), taken)));
        }
    }
    Ok(None)
}

/// `BLPOP` and `BRPOP` without the waiting, which the front-end does.
fn pop_now(call: &mut Call<'_>, side: Side) -> Outcome {
    let keys = &call.rest(1)[..call.len() - 2];
    check_timeout(call, call.len() - 1)?;
    let popped = pop_first(call, keys, side, 1)?;
    Ok(popped.map_or(Reply::NilArray, |(key, mut taken)| {
        taken.insert(0, key);
        Reply::Array(taken)
    }))
}

/// `LMPOP` and `BLMPOP`.
fn lmpop(call: &mut Call<'_>) -> Outcome {
    let (keys, side, count) = call.pop_arguments(Side::NAMES)?;
    let popped = pop_first(call, keys, side, count)?;
    Ok(popped.map_or(Reply::NilArray, |(key, taken)| {
        Reply::Array(vec![key, Reply::Array(taken)])
    }))
}

fn shift(call: &mut Call<'_>, from: Side, to: Side) -> Outcome {
    if call.spec.has(Flags::BLOCKING) {
        check_timeout(call, call.len() - 1)?;
    }

    if call.see::<List>(1)?.is_none() {
        return Ok(Reply::Nil);
    }
    // Check the target's type before anything is popped.
    call.see::<List>(2)?;
    let Some(element) = call.edit::<List>(1)?.and_then(|list| list.pop(from)) else {
        return Ok(Reply::Nil);
    };
    call.fill::<List>(2)?.push(to, element.clone());
    call.changed(2, to.push_event());
    call.changed(1, from.pop_event());
    Ok(Reply::Bulk(element))
}

/// `RPOPLPUSH` and `BRPOPLPUSH`.
fn rpoplpush(call: &mut Call<'_>) -> Outcome {
    shift(call, Side::Right, Side::Left)
}

/// `LMOVE` and `BLMOVE`.
fn lmove(call: &mut Call<'_>) -> Outcome {
    let side = |index| call.choice(index, Side::NAMES).ok_or(SYNTAX_ERROR);
    let (from, to) = (side(3)?, side(4)?);
    shift(call, from, to)
}

fn llen(call: &mut Call<'_>) -> Outcome {
    let list = call.see::<List>(1)?;
    count_of(list.map_or(0, |list| list.elements.len()))
}

fn lindex(call: &mut Call<'_>) -> Outcome {
    // Redis looks for the key first.
    if call.see::<List>(1)?.is_none() {
        return Ok(Reply::Nil);
    }
    let number = call.integer(2)?;
    let element = call.see::<List>(1)?.and_then(|list| {
        let place = list.place(number)?;
        list.elements.read_one(place)
    });
    Ok(element.map_or(Reply::Nil, Reply::Bulk))
}

fn lrange(call: &mut Call<'_>) -> Outcome {
    let (first, last) = (call.integer(2)?, call.integer(3)?);
    let mut reply = Encoder::new(Aggregate::Array);
    if let Some(List { elements }) = call.see::<List>(1)? {
        let places = places_between(first, last, elements.len());
        elements.show(
            places,
            Direction::Forward,
            &mut reply,
            |reply, mut element| read_part(&mut element).map(|element| reply.add(element)),
        )?;
    }
    Ok(call.db.reply(reply))
}

fn lset(call: &mut Call<'_>) -> Outcome {
    let element = call.word(3);
    // Redis looks for the key first.
    if call.see::<List>(1)?.is_none() {
        return Err("ERR no such key".into());
    }
    let number = call.integer(2)?;
    if let Some(list) = call.edit::<List>(1)? {
        let place = list.place(number).ok_or("ERR index out of range")?;
        list.elements.replace(place, element.clone());
    }
    call.changed(1, "lset");
    Ok(Reply::Ok)
}

fn lrem(call: &mut Call<'_>) -> Outcome {
    let (count, element) = (call.integer(2)?, call.word(3));
    let wanted = match usize::try_from(count.unsigned_abs()) {
        Ok(wanted @ 1..) => wanted,
        _ => usize::MAX,
    };
    let feed = call.db.feed();
    let Some(list) = call.edit::<List>(1)? else {
        return count_of(0);
    };
    let mut places = 0..list.elements.len();
    if count < 0 {
        // Removals are noted from the left, so this only finds the range that has them.
        let found = list.places_of(element, (Side::Right, usize::MAX), &feed);
        let mut found = found.take(wanted);
        places = (found.next()).map_or(0..0, |last| found.last().unwrap_or(last)..last + 1);
    }
    let mut removals = Removals::default();
    let found = list.elements.walk(places, &feed).only(element);
    for (place, one) in found.take(wanted) {
        removals.add(place, &one);
    }
    let removed = list.elements.remove_all(removals, &feed);
    call.changed_by(removed, "lrem")
}

fn ltrim(call: &mut Call<'_>) -> Outcome {
    let (first, last) = (call.integer(2)?, call.integer(3)?);
    let Some(list) = call.edit::<List>(1)? else {
        return Ok(Reply::Ok);
    };
    let length = list.elements.len();
    let places = places_between(first, last, length);
    list.elements.cut(places.end..length);
    list.elements.cut(0..places.start);
    let is_changed = places.len() < length;
    if is_changed {
        call.changed(1, "ltrim");
    }
    Ok(Reply::Ok)
}

fn linsert(call: &mut Call<'_>) -> Outcome {
    let is_behind = call.is(2, "AFTER");
    if !is_behind && !call.is(2, "BEFORE") {
        return Err(SYNTAX_ERROR.into());
    }
    let (pivot, element) = (call.word(3), call.word(4));
    let feed = call.db.feed();
    let Some(list) = call.edit::<List>(1)? else {
        return count_of(0);
    };
    let Some(place) = list
        .places_of(pivot, (Side::Left, usize::MAX), &feed)
        .next()
    else {
        return Ok(Reply::Integer(-1));
    };
    let place = place + usize::from(is_behind);
    list.elements.insert(place, element.clone());
    let length = list.elements.len();
    call.changed(1, "linsert");
    count_of(length)
}

fn lpos(call: &mut Call<'_>) -> Outcome {
    let element = call.word(2);
    let (mut rank, mut count, mut looks_max) = (1, None, usize::MAX);
    for index in (3..call.len()).step_by(2) {
        if index + 1 == call.len() {
            return Err(SYNTAX_ERROR.into());
        }
        if call.is(index, "RANK") {
            rank = call.integer(index + 1)?;
            if rank == i64::MIN {
                return Err(NOT_NEGATABLE.into());
            }
            if rank == 0 {
                return Err(
                    "ERR RANK can't be zero: use 1 to start from the first match, 2 from \
                            the second ... or use negative to start from the end of the list"
                        .into(),
                );
            }
        } else if call.is(index, "COUNT") {
            let number = call.count(index + 1);
            count = Some(number.map_err(|_| "ERR COUNT can't be negative")?);
        } else if call.is(index, "MAXLEN") {
            let number = call.count(index + 1);
            looks_max = match number.map_err(|_| "ERR MAXLEN can't be negative")? {
                0 => usize::MAX,
                number => number,
            };
        } else {
            return Err(SYNTAX_ERROR.into());
        }
    }
    let wanted = match count {
        None => 1,
        Some(0) => usize::MAX,
        Some(count) => count,
    };
    let passed = rank.unsigned_abs() as usize - 1;
    let side = if rank > 0 { Side::Left } else { Side::Right };
    let feed = call.db.feed();
    let list = call.see::<List>(1)?.into_iter();
    let found = list.flat_map(|list| list.places_of(element, (side, looks_max), &feed));
    let mut found = found.skip(passed).take(wanted).map(Reply::length);
    Ok(match count {
        None => found.next().unwrap_or(Reply::Nil),
        Some(_) => Reply::Array(found.collect()),
    })
}

pub(crate) const COMMANDS: &[Spec] = commands! { List:
    "LPUSH" -3 [WRITE DENYOOM FAST BATCH] key(W) => |call| push(call, Side::Left),
        "Adds elements at the head";
    "RPUSH" -3 [WRITE DENYOOM FAST BATCH] key(W) => |call| push(call, Side::Right),
        "Adds elements at the tail";
    "LPUSHX" -3 [WRITE DENYOOM FAST BATCH] key(W) => |call| push_if_there(call, Side::Left),
        "Adds elements at the head of an existing list";
    "RPUSHX" -3 [WRITE DENYOOM FAST BATCH] key(W) => |call| push_if_there(call, Side::Right),
        "Adds elements at the tail of an existing list";
    "LPOP" -2 [WRITE FAST BATCH] key(RW) => |call| pop(call, Side::Left),
        "Pops elements from the head";
    "RPOP" -2 [WRITE FAST BATCH] key(RW) => |call| pop(call, Side::Right),
        "Pops elements from the tail";
    "BLPOP" -3 [WRITE BLOCKING] range(1, -2, 1, RW, RW) => |call| pop_now(call, Side::Left),
        "Pops the head of the first non-empty list, or blocks";
    "BRPOP" -3 [WRITE BLOCKING] range(1, -2, 1, RW, RW) => |call| pop_now(call, Side::Right),
        "Pops the tail of the first non-empty list, or blocks";
    "LMPOP" -4 [WRITE] counted(1, RW) => lmpop, "Pops elements from the first non-empty list";
    "BLMPOP" -5 [WRITE BLOCKING] counted(2, RW) => lmpop,
        "Pops elements from the first non-empty list, or blocks";
    "RPOPLPUSH" 3 [WRITE DENYOOM] two(RW, W) => rpoplpush,
        "Moves the tail of a list to the head of another";
    "LMOVE" 5 [WRITE DENYOOM] two(RW, W) => lmove, "Moves an element between lists";
    "BRPOPLPUSH" 4 [WRITE DENYOOM BLOCKING] two(RW, W) => rpoplpush,
        "Moves the tail of a list to the head of another, or blocks";
    "BLMOVE" 6 [WRITE DENYOOM BLOCKING] two(RW, W) => lmove,
        "Moves an element between lists, or blocks";
    "LLEN" 2 [READONLY FAST] key(META) => llen, "Counts the elements";
    "LINDEX" 3 [READONLY] key(R) => lindex, "Returns the element at an index";
    "LRANGE" 4 [READONLY] key(R) => lrange, "Returns a range of elements";
    "LSET" 4 [WRITE DENYOOM] key(W) => lset, "Replaces the element at an index";
    "LREM" 4 [WRITE] key(W) => lrem, "Removes elements by value";
    "LTRIM" 4 [WRITE BATCH] key(W) => ltrim, "Removes the elements outside a range";
    "LINSERT" 5 [WRITE DENYOOM] key(W) => linsert, "Inserts an element next to another";
    "LPOS" -3 [READONLY] key(R) => lpos, "Finds the indexes of a value";
};
