//! Sorted sets: members with scores, in the order of these and then of the members' bytes.
//!
//! ```text
//! score 8 | member | score 8 | member ...        members are parts; the order is that of the set
//! ```
//!
//! In pages there are two trees: that one, and one of fields, by which members are found: their
//! values are the scores.

pub(crate) mod combine;
mod difference;
pub(crate) mod load;
pub(crate) mod range;
mod removal;

use std::cmp::Ordering;
use std::collections::HashMap;

use bytes::{Buf, BufMut, Bytes, BytesMut};

use crate::args::SYNTAX_ERROR;
use crate::btree::pages::{Opened, PageWriter, paged, whole};
use crate::btree::{Entry, MANY_ENTRIES_MIN, PageFeed, Profile, Sorter, Spot, Tree, cmp_numbered};
use crate::call::{Call, Draw, Outcome, Scan, count_of};
use crate::fields::{self, Field};
use crate::part::{measure_part, part_bytes, put_part, read_part, take_part};
use crate::spec::{Spec, commands};
use crate::types::keys::PACKED_MAX;
use crate::value::{Data, Form, within_data};
use crate::{Aggregate, Args, Encoder, Refusal, Reply, double_text, parse_double};

/// Members are searched linearly until this many entries have been scanned. Then an index is built.
const PASSED_MAX: usize = 512;

/// A member and its score.
pub(crate) type Scored = (f64, Bytes);

/// A decoded sorted set.
#[derive(Clone, Debug, Default)]
pub(crate) struct SortedSet {
    pub(crate) entries: Tree<Scored>,
    index: Index,
}

/// The scores by member.
#[derive(Clone, Debug)]
enum Index {
    /// No index yet. Counts the entries scanned.
    None(usize),
    /// Built in memory after many searches.
    Map(HashMap<Bytes, f64>),
    /// Stored beside the entries.
    Tree(Tree<Field>),
}

impl Default for Index {
    fn default() -> Index {
        Index::None(0)
    }
}

/// Maps a score to a number with the same order.
pub fn sort_key_of_score(score: f64) -> u64 {
    // Negative zero equals zero.
    let bits = if score == 0.0 { 0 } else { score.to_bits() };
    match bits >> 63 {
        0 => bits | 1 << 63,
        _ => !bits,
    }
}

fn sort_key_of(score: f64, member: &[u8]) -> Bytes {
    let mut sort_key = BytesMut::with_capacity(8 + member.len());
    sort_key.put_u64(sort_key_of_score(score));
    sort_key.put_slice(member);
    sort_key.freeze()
}

impl Entry for Scored {
    const IS_SCATTERED: bool = true;
    const PROFILE: Profile = Profile::Even;

    fn put(&self, out: &mut BytesMut) {
        out.put_f64_le(self.0);
        put_part(out, &self.1);
    }

    fn take(bytes: &mut Bytes) -> Option<Scored> {
        let score = bytes.try_get_f64_le().ok();
        let score = score.filter(|score| !score.is_nan())?;
        Some((score, take_part(bytes)?))
    }

    #[inline(always)]
    fn measure(bytes: &[u8]) -> Option<(usize, usize)> {
        let (taken, length) = measure_part(bytes.get(size_of::<f64>()..)?)?;
        Some((
            size_of::<f64>() + taken,
            size_of::<f64>() + part_bytes(length),
        ))
    }

    fn bytes(&self) -> usize {
        size_of::<f64>() + part_bytes(self.1.len())
    }

    fn sort_key(&self) -> Bytes {
        sort_key_of(self.0, &self.1)
    }

    fn cmp_written(mut bytes: &[u8], sort_key: &[u8]) -> Option<Ordering> {
        let score = sort_key_of_score(bytes.try_get_f64_le().ok()?);
        Some(cmp_numbered(score, read_part(&mut bytes)?, sort_key))
    }

    fn head_written(mut bytes: &[u8]) -> Option<u32> {
        Some((sort_key_of_score(bytes.try_get_f64_le().ok()?) >> 32) as u32)
    }

    fn cmp_sort_key(&self, sort_key: &[u8]) -> Ordering {
        cmp_numbered(sort_key_of_score(self.0), &self.1, sort_key)
    }
}

/// Takes a score and its member off the front.
#[inline]
fn read_scored<'a>(rest: &mut &'a [u8]) -> Option<(f64, &'a [u8])> {
    let score = rest.try_get_f64_le().ok().filter(|score| !score.is_nan())?;
    Some((score, read_part(rest)?))
}

fn field(score: f64, member: &Bytes) -> Field {
    Field {
        name: member.clone(),
        value: Bytes::copy_from_slice(&score.to_le_bytes()),
    }
}

pub(super) fn score_in(field: &Field) -> f64 {
    let mut value = &field.value[..];
    value.try_get_f64_le().unwrap_or_default()
}

impl Form for SortedSet {
    within_data!(SortedSet entries);

    fn decode(mut opened: Opened) -> Option<SortedSet> {
        if !opened.locations.is_empty() {
            let index = Tree::take_root_as_part(&mut opened)?;
            let entries = Tree::take_root(opened.locations.pop()?, opened.bytes, opened.reader)?;
            return Some(SortedSet {
                entries,
                index: Index::Tree(index),
            });
        }
        let mut rest = &opened.bytes[..];
        let is_sorted = std::iter::from_fn(|| read_scored(&mut rest))
            .map(|(score, member)| (sort_key_of_score(score), member))
            .is_sorted_by(|one, next| one < next);
        (is_sorted && rest.is_empty()).then_some(())?;
        Some(SortedSet {
            entries: Tree::take_whole(opened.bytes)?,
            ..SortedSet::default()
        })
    }

    fn encode(&mut self, writer: &mut PageWriter<'_>) -> Bytes {
        if self.entries.pack(writer) {
            // The stored index becomes garbage with the tree.
            self.index = Index::default();
            let mut out = whole(self.entries.bytes());
            self.entries.put_whole(&mut out);
            return out.freeze();
        }
        let mut index = match std::mem::take(&mut self.index) {
            Index::Tree(index) => index,
            _ => Tree::sorted(self.entries().map(|(score, member)| field(*score, member))),
        };
        index.pack_in_pages(writer);
        let locations = self.entries.location().into_iter().chain(index.location());
        let mut out = paged(&locations.collect::<Vec<_>>());
        index.put_root_as_part(&mut out);
        self.entries.put_root(&mut out);
        self.index = Index::Tree(index);
        out.freeze()
    }

    fn detach(&mut self, feed: &PageFeed) {
        self.entries = self.entries.copy(feed);
        let index = self.index_tree().map(|index| index.copy(feed));
        self.index = index.map_or_else(Index::default, Index::Tree);
    }
}

impl SortedSet {
    /// A set of distinct members, given in any order.
    pub(crate) fn of(entries: impl Iterator<Item = Scored>, feed: &PageFeed) -> SortedSet {
        SortedSet::sorted(Sorter::of(entries, feed).sorted(), feed)
    }

    /// A set of distinct members, given in its order.
    fn sorted(entries: impl Iterator<Item = Scored>, feed: &PageFeed) -> SortedSet {
        let mut set = SortedSet {
            entries: Tree::built(entries, feed),
            ..SortedSet::default()
        };
        set.build_index(feed);
        set
    }

    /// Replaces the index. A short set gets its own when it needs one.
    fn build_index(&mut self, feed: &PageFeed) {
        self.index = Index::default();
        if self.entries.is_long() && feed.reserve(self.entries.bytes()) {
            let entries = self.entries.walk_all(feed);
            let fields = entries.map(|(score, member)| field(score, &member));
            self.index = Index::Tree(Tree::built(Sorter::of(fields, feed).sorted(), feed));
        }
    }

    /// The scores in the order of the members' hashes, if it has them so.
    pub(super) fn index_tree(&self) -> Option<&Tree<Field>> {
        match &self.index {
            Index::Tree(index) => Some(index),
            Index::None(_) | Index::Map(_) => None,
        }
    }

    /// The score of a member. Many calls build an index.
    fn score(&mut self, member: &[u8]) -> Option<f64> {
        if let Index::None(passed) = &mut self.index {
            *passed += self.entries.len();
            if *passed > PASSED_MAX + 4 * self.entries.len() {
                let entries = self.entries.iter();
                let index = entries.map(|(score, member)| (member.clone(), *score));
                self.index = Index::Map(index.collect());
            }
        }
        self.score_of(member)
    }

    pub(crate) fn score_of(&self, member: &[u8]) -> Option<f64> {
        match &self.index {
            Index::None(_) => {
                let mut found = None;
                let scanned = self.entries.scan(0..self.entries.len(), &mut |mut entry| {
                    let entry = read_scored(&mut entry).filter(|(_, other)| *other == member);
                    found = found.or(entry.map(|(score, _)| score));
                    Ok(())
                });
                scanned.ok().and(found)
            }
            Index::Map(index) => index.get(member).copied(),
            Index::Tree(index) => {
                let (_, found) = index.find(&Field::sort_key_of(member))?;
                Some(score_in(&found))
            }
        }
    }

    /// The score of a member that is about to change, and its position in a stored index.
    fn seek(&mut self, member: &[u8]) -> (Option<f64>, Option<Spot<Field>>) {
        let Index::Tree(index) = &self.index else {
            return (self.score(member), None);
        };
        let spot = index.seek(&Field::sort_key_of(member));
        (spot.entry.as_ref().map(score_in), Some(spot))
    }

    /// Sets the score of a member after [`SortedSet::seek`]. `old` is its current score.
    fn set(&mut self, member: &Bytes, old: Option<f64>, spot: Option<Spot<Field>>, score: f64) {
        if let Some(old) = old {
            self.remove_entry(member, old);
        }
        self.entries.put((score, member.clone()));
        match &mut self.index {
            Index::None(_) => {}
            Index::Map(index) => drop(index.insert(member.clone(), score)),
            Index::Tree(index) => {
                drop(spot.and_then(|spot| index.put_at(spot, field(score, member))))
            }
        }
    }

    fn remove_entry(&mut self, member: &[u8], score: f64) {
        self.entries.take_out(&sort_key_of(score, member));
    }

    pub(crate) fn entries(&self) -> impl DoubleEndedIterator<Item = &Scored> {
        self.entries.iter()
    }

    pub(crate) fn into_members(self) -> Vec<(Bytes, f64)> {
        let entries = self.entries.iter();
        entries
            .map(|(score, member)| (member.clone(), *score))
            .collect()
    }

    /// Some members from a cursor on, and the next cursor. Without pages, all come at once.
    fn scan(&self, cursor: u64, count: usize) -> (Vec<Scored>, u64) {
        let Index::Tree(index) = &self.index else {
            return (self.entries().cloned().collect(), 0);
        };
        let (found, next) = fields::scan(index, cursor, count);
        let found = found.into_iter().map(|it| (score_in(it), it.name.clone()));
        (found.collect(), next)
    }

    /// The number of members and, in a small set, the length of the longest.
    pub(crate) fn extent(&self) -> (usize, usize) {
        let some = self.entries.iter().take(PACKED_MAX + 1);
        let longest = some.map(|(_, member)| member.len()).max();
        (self.entries.len(), longest.unwrap_or(0))
    }
}

fn pair((score, member): Scored) -> (Reply, Reply) {
    (Reply::Bulk(member), Reply::double(score))
}

/// An empty reply for members, optionally with their scores.
fn members_reply(with_scores: bool) -> Encoder {
    Encoder::new(if with_scores {
        Aggregate::Scores
    } else {
        Aggregate::Array
    })
}

/// A reply of members, optionally with their scores.
fn shown(entries: impl Iterator<Item = Scored>, with_scores: bool) -> Encoder {
    let mut reply = members_reply(with_scores);
    entries.for_each(|(score, member)| reply.add_member(&member, score));
    reply
}

/// The options of `ZADD`.
#[derive(Clone, Copy, Debug, Default)]
struct Conditions {
    only_new: bool,
    only_old: bool,
    greater: bool,
    less: bool,
    counts_changed: bool,
    increases: bool,
}

impl Conditions {
    /// The options, and where the scores begin.
    fn parse(mut self, call: &Call<'_>) -> (Conditions, usize) {
        let mut index = 2;
        loop {
            let mut options = [
                ("NX", &mut self.only_new),
                ("XX", &mut self.only_old),
                ("GT", &mut self.greater),
                ("LT", &mut self.less),
                ("CH", &mut self.counts_changed),
                ("INCR", &mut self.increases),
            ]
            .into_iter();
            let Some((_, option)) = options.find(|(name, _)| call.is(index, name)) else {
                break;
            };
            *option = true;
            index += 1;
        }
        (self, index)
    }

    fn check(self, words: usize) -> Result<(), &'static str> {
        if words == 0 || !words.is_multiple_of(2) {
            Err(SYNTAX_ERROR)
        } else if self.only_new && self.only_old {
            Err("ERR XX and NX options at the same time are not compatible")
        } else if self.greater && self.less || self.only_new && (self.greater || self.less) {
            Err("ERR GT, LT, and/or NX options at the same time are not compatible")
        } else if self.increases && words > 2 {
            Err("ERR INCR option supports a single increment-element pair")
        } else {
            Ok(())
        }
    }

    /// Whether the options allow this change of a score.
    fn allow(self, old: Option<f64>, new: f64) -> bool {
        match old {
            None => !self.only_old,
            Some(old) => {
                let is_kept = self.greater && new <= old || self.less && new >= old;
                !self.only_new && !is_kept
            }
        }
    }
}

/// `ZADD`, and `ZINCRBY`, which takes the same options.
pub(crate) fn zadd(call: &mut Call<'_>) -> Outcome {
    let implied = Conditions {
        increases: call.spec.name == "ZINCRBY",
        ..Conditions::default()
    };
    let (conditions, at) = implied.parse(call);
    let words = call.rest(at);
    conditions.check(words.len())?;
    let scores = (at..call.len()).step_by(2).map(|index| call.float(index));
    let scores: Vec<f64> = scores.collect::<Result<_, _>>()?;
    if conditions.only_old && call.see::<SortedSet>(1)?.is_none() {
        return match conditions.increases {
            true => Ok(Reply::Nil),
            false => count_of(0),
        };
    }
    let set = call.fill::<SortedSet>(1)?;
    let (mut added, mut updated, mut latest) = (0, 0, None);
    for (score, [_, member]) in scores.into_iter().zip(words.as_chunks::<2>().0) {
        let (old, spot) = set.seek(member);
        let new = match (conditions.increases, old) {
            (true, Some(old)) => old + score,
            _ => score,
        };
        if !conditions.allow(old, new) {
            continue;
        }
        if new.is_nan() {
            return Err("ERR resulting score is not a number (NaN)".into());
        }
        latest = Some(new);
        if old != Some(new) {
            set.set(member, old, spot, new);
            added += usize::from(old.is_none());
            updated += usize::from(old.is_some());
        }
    }
    if added + updated > 0 {
        call.changed(
            1,
            if conditions.increases {
                "zincr"
            } else {
                "zadd"
            },
        );
    }
    if conditions.increases {
        Ok(latest.map_or(Reply::Nil, Reply::double))
    } else if conditions.counts_changed {
        count_of(added + updated)
    } else {
        count_of(added)
    }
}

fn zrem(call: &mut Call<'_>) -> Outcome {
    let members = call.rest(2);
    let feed = call.db.feed();
    let set = call.edit::<SortedSet>(1)?;
    let removed = set.map_or(0, |set| set.remove_all(members, &feed));
    call.changed_by(removed, "zrem")
}

fn zscore(call: &mut Call<'_>) -> Outcome {
    let member = call.word(2);
    let set = call.see::<SortedSet>(1)?;
    let score = set.and_then(|set| set.score_of(member));
    Ok(score.map_or(Reply::Nil, Reply::double))
}

fn zmscore(call: &mut Call<'_>) -> Outcome {
    let members = call.rest(2);
    let Some(set) = call.edit::<SortedSet>(1)? else {
        return Ok(Reply::Array(vec![Reply::Nil; members.len()]));
    };
    let scores = members.iter().map(|member| set.score(member));
    let replies = scores.map(|score| score.map_or(Reply::Nil, Reply::double));
    Ok(Reply::Array(replies.collect()))
}

fn zcard(call: &mut Call<'_>) -> Outcome {
    let set = call.see::<SortedSet>(1)?;
    count_of(set.map_or(0, |set| set.entries.len()))
}

/// The rank of a member, counted from one end.
fn rank(call: &mut Call<'_>, from: End) -> Outcome {
    if call.len() > 4 {
        return Err(call.wrong_number());
    }
    let with_score = call.len() == 4 && call.is(3, "WITHSCORE");
    if call.len() > 3 && !with_score {
        return Err(SYNTAX_ERROR.into());
    }
    let member = call.word(2);
    let found = call.see::<SortedSet>(1)?.and_then(|set| {
        let score = set.score_of(member)?;
        let (place, _) = set.entries.find(&sort_key_of(score, member))?;
        let rank = match from {
            End::Least => place,
            End::Greatest => set.entries.len() - 1 - place,
        };
        Some((Reply::length(rank), score))
    });
    Ok(match (found, with_score) {
        (None, false) => Reply::Nil,
        (None, true) => Reply::NilArray,
        (Some((rank, _)), false) => rank,
        (Some((rank, score)), true) => Reply::Array(vec![rank, Reply::double(score)]),
    })
}

/// An end of a sorted set.
#[derive(Clone, Copy, PartialEq, Eq)]
enum End {
    Least,
    Greatest,
}

/// Pops members from one end. None if the set does not exist.
fn take(
    call: &mut Call<'_>,
    key: &Bytes,
    end: End,
    count: usize,
) -> Result<Option<Vec<Scored>>, Refusal> {
    let feed = call.db.feed();
    let Some(set) = call.db.edit::<SortedSet>(key)? else {
        return Ok(None);
    };
    let length = set.entries.len();
    let count = count.min(length);
    let (places, event) = match end {
        End::Least => (0..count, "zpopmin"),
        End::Greatest => (length - count..length, "zpopmax"),
    };
    feed.reserve_reply(2 * count, count * size_of::<Scored>())?;
    let mut taken = set.take(places, &feed);
    if end == End::Greatest {
        taken.reverse();
    }
    if !taken.is_empty() {
        call.changed_key(key, event);
    }
    Ok(Some(taken))
}

fn pop(call: &mut Call<'_>, end: End) -> Outcome {
    let count = call.optional_count()?;
    let taken = take(call, call.word(1), end, count.unwrap_or(1))?.unwrap_or_default();
    Ok(match count {
        // Without a count the reply is flat.
        None => {
            let both = taken.into_iter().map(pair);
            Reply::Array(both.flat_map(|(member, score)| [member, score]).collect())
        }
        Some(_) => call.db.reply(shown(taken.into_iter(), true)),
    })
}

fn pop_now(call: &mut Call<'_>, end: End) -> Outcome {
    crate::types::keys::check_timeout(call, call.len() - 1)?;
    for key in &call.rest(1)[..call.len() - 2] {
        let taken = take(call, key, end, 1)?.and_then(|mut taken| taken.pop());
        if let Some((score, member)) = taken {
            return Ok(Reply::Array(vec![
                Reply::Bulk(key.clone()),
                Reply::Bulk(member),
                Reply::double(score),
            ]));
        }
    }
    Ok(Reply::NilArray)
}

/// `ZMPOP` and `BZMPOP`.
fn zmpop(call: &mut Call<'_>) -> Outcome {
    let (keys, end, count) = call.pop_arguments(&[("MIN", End::Least), ("MAX", End::Greatest)])?;
    for key in keys {
        if let Some(taken) = take(call, key, end, count)? {
            let pairs = taken.into_iter().map(pair);
            let pairs = pairs.map(|(member, score)| Reply::Array(vec![member, score]));
            let pairs = Reply::Array(pairs.collect());
            return Ok(Reply::Array(vec![Reply::Bulk(key.clone()), pairs]));
        }
    }
    Ok(Reply::NilArray)
}

fn zrandmember(call: &mut Call<'_>) -> Outcome {
    let draw = Draw::parse(call)?;
    let with_scores = call.len() == 4 && call.is(3, "WITHSCORES");
    if call.len() > 3 && !with_scores {
        return Err(SYNTAX_ERROR.into());
    }
    let words = call.len();
    let mut random = call.db.random().split();
    let feed = call.db.feed();
    let none = Tree::default();
    let entries = call.see::<SortedSet>(1)?.map_or(&none, |set| &set.entries);
    let strings = 1 + usize::from(with_scores);
    let places = draw.places(entries.len(), strings, &mut random, &feed)?;
    let drawn: Vec<Scored> = if places.len() < MANY_ENTRIES_MIN {
        let drawn = places
            .into_iter()
            .filter_map(|place| entries.read_one(place));
        drawn.collect()
    } else {
        let copy = |_, (score, member): &Scored| (*score, Bytes::copy_from_slice(member));
        entries.pick(&places, &feed, copy).collect()
    };
    let mut drawn = drawn.into_iter();
    Ok(match words {
        2 => Reply::bulk_or_nil(drawn.next().map(|(_, member)| member)),
        _ => call.db.reply(shown(drawn, with_scores)),
    })
}

/// The words of a `ZSCAN` other than its option `NOSCORES`.
fn without_noscores(words: &[Bytes]) -> Vec<Bytes> {
    let options = crate::options::ZSCAN.options(words);
    let mut dropped = options.filter(|at| words.is(*at, "NOSCORES")).peekable();
    let kept = (0..words.len()).filter(|at| dropped.next_if_eq(at).is_none());
    kept.map(|at| words[at].clone()).collect()
}

fn zscan(call: &mut Call<'_>) -> Outcome {
    let words = without_noscores(call.words);
    let has_scores = words.len() == call.len();
    let call = &mut Call::new(call.db, call.spec, &words);
    let scan = Scan::parse(call)?;
    let set = call.see::<SortedSet>(1)?;
    let (found, next) = set.map_or_else(Default::default, |set| set.scan(scan.cursor, scan.count));
    let found = found.into_iter().filter(|(_, member)| scan.takes(member));
    // Scores are strings here, in RESP 3 too.
    let both = found.flat_map(|(score, member)| {
        let text = has_scores.then(|| Bytes::from(double_text(score)));
        std::iter::once(member).chain(text)
    });
    Scan::reply(call.db.reply(Encoder::of(Aggregate::Array, both)), next)
}

/// Parses a score bound. A leading `(` makes it exclusive.
fn bound_of(text: &[u8]) -> Option<(f64, bool)> {
    let (text, is_open) = match text {
        [b'(', rest @ ..] => (rest, true),
        _ => (text, false),
    };
    // Redis reads an empty bound as zero.
    let bound = if text.is_empty() {
        Some(0.0)
    } else {
        parse_double(text)
    };
    Some((bound?, is_open))
}

pub(crate) const COMMANDS: &[Spec] = commands! { SortedSet:
    "ZADD" -4 [WRITE DENYOOM FAST BATCH] key(W) => zadd,
        "Adds members or sets their scores";
    "ZINCRBY" 4 [WRITE DENYOOM FAST BATCH] key(RW) => zadd, "Adds to a member's score";
    "ZREM" -3 [WRITE FAST BATCH] key(W) => zrem, "Removes members";
    "ZSCORE" 3 [READONLY FAST] key(R) => zscore, "Returns a member's score";
    "ZMSCORE" -3 [READONLY FAST] key(R) => zmscore, "Returns the scores of members";
    "ZCARD" 2 [READONLY FAST] key(META) => zcard, "Counts the members";
    "ZRANK" -3 [READONLY FAST] key(R) => |call| rank(call, End::Least), "Returns a member's rank";
    "ZREVRANK" -3 [READONLY FAST] key(R) => |call| rank(call, End::Greatest),
        "Returns a member's rank from the top";
    "ZPOPMIN" -2 [WRITE FAST] key(RW) => |call| pop(call, End::Least), "Pops the lowest members";
    "ZPOPMAX" -2 [WRITE FAST] key(RW) => |call| pop(call, End::Greatest),
        "Pops the highest members";
    "BZPOPMIN" -3 [WRITE BLOCKING FAST] range(1, -2, 1, RW, RW) => |call| pop_now(call, End::Least),
        "Pops the lowest member, or blocks";
    "BZPOPMAX" -3 [WRITE BLOCKING FAST] range(1, -2, 1, RW, RW)
        => |call| pop_now(call, End::Greatest),
        "Pops the highest member, or blocks";
    "ZMPOP" -4 [WRITE] counted(1, RW) => zmpop, "Pops members from the first non-empty sorted set";
    "BZMPOP" -5 [WRITE BLOCKING] counted(2, RW) => zmpop,
        "Pops members from the first non-empty sorted set, or blocks";
    "ZRANDMEMBER" -2 [READONLY] key(R) => zrandmember, "Returns random members";
    "ZSCAN" -3 [READONLY] key(R) => zscan, "Iterates over the members";
};
