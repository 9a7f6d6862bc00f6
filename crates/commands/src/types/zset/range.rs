//! Ranges of sorted sets: by rank, by score, and lexicographic if all scores are equal.

use std::ops::Range as Places;

use bytes::Bytes;

use super::{End, SortedSet, bound_of, members_reply, read_scored, sort_key_of, sort_key_of_score};
use crate::args::SYNTAX_ERROR;
use crate::btree::{Direction, PageFeed};
use crate::call::{Call, Outcome, count_of, places_between};
use crate::spec::{Spec, commands};
use crate::{Args, Flags};
use crate::{Change, Refusal};

/// A bound of a lexicographic range.
#[derive(Clone, Debug)]
enum Bytewise {
    First,
    Last,
    From(Bytes),
    /// An exclusive bound.
    Behind(Bytes),
}

impl Bytewise {
    fn parse(text: &Bytes) -> Option<Bytewise> {
        match &text[..] {
            b"-" => Some(Bytewise::First),
            b"+" => Some(Bytewise::Last),
            [b'[', ..] => Some(Bytewise::From(text.slice(1..))),
            [b'(', ..] => Some(Bytewise::Behind(text.slice(1..))),
            _ => None,
        }
    }

    /// Whether a member is before the range that starts at this bound.
    fn is_after(&self, member: &[u8]) -> bool {
        match self {
            Bytewise::First => false,
            Bytewise::Last => true,
            Bytewise::From(bound) => member < &bound[..],
            Bytewise::Behind(bound) => member <= &bound[..],
        }
    }

    /// Whether a member is within the range that ends at this bound.
    fn is_end_for(&self, member: &[u8]) -> bool {
        match self {
            Bytewise::First => false,
            Bytewise::Last => true,
            Bytewise::From(bound) => member <= &bound[..],
            Bytewise::Behind(bound) => member < &bound[..],
        }
    }

    /// The number of members before the range that starts here, if all have this score.
    fn count_before(&self, set: &SortedSet, score: f64) -> usize {
        match self {
            Bytewise::First => 0,
            Bytewise::Last => set.entries.len(),
            Bytewise::From(bound) => set.entries.count_before(&sort_key_of(score, bound)),
            Bytewise::Behind(bound) => {
                let next = [&bound[..], &[0]].concat();
                set.entries.count_before(&sort_key_of(score, &next))
            }
        }
    }

    /// The number of members up to the end of the range that ends here.
    fn count_to(&self, set: &SortedSet, score: f64) -> usize {
        match self {
            Bytewise::First => 0,
            Bytewise::Last => set.entries.len(),
            // An inclusive end is an exclusive start of the rest, and vice versa.
            Bytewise::From(bound) => Bytewise::Behind(bound.clone()).count_before(set, score),
            Bytewise::Behind(bound) => Bytewise::From(bound.clone()).count_before(set, score),
        }
    }
}

/// A range of a sorted set. Negative ranks count from the end.
#[derive(Clone, Debug)]
enum Part {
    Ranks(i64, i64),
    Scores((f64, bool), (f64, bool)),
    Members(Bytewise, Bytewise),
}

/// What the bounds of a range refer to.
#[derive(Clone, Copy, PartialEq, Eq)]
enum By {
    Rank,
    Score,
    Member,
}

impl Part {
    fn parse(call: &Call<'_>, by: By, (first, last): (usize, usize)) -> Result<Part, Refusal> {
        Ok(match by {
            By::Rank => Part::Ranks(call.integer(first)?, call.integer(last)?),
            By::Score => {
                let bounds = bound_of(call.word(first)).zip(bound_of(call.word(last)));
                let (first, last) = bounds.ok_or("ERR min or max is not a float")?;
                Part::Scores(first, last)
            }
            By::Member => {
                let first = Bytewise::parse(call.word(first));
                let bounds = first.zip(Bytewise::parse(call.word(last)));
                let (first, last) = bounds.ok_or("ERR min or max not valid string range item")?;
                Part::Members(first, last)
            }
        })
    }

    /// The positions of its members.
    fn places(&self, set: &SortedSet, is_reverse: bool, feed: &PageFeed) -> Places<usize> {
        let length = set.entries.len();
        let places = match self {
            Part::Ranks(first, last) => {
                let places = places_between(*first, *last, length);
                match is_reverse {
                    true => length - places.end..length - places.start,
                    false => places,
                }
            }
            Part::Scores((first, is_first_open), (last, is_last_open)) => {
                // The members after a score start at the next representable score.
                let before = |score: f64, is_behind: bool| {
                    let sort_key = sort_key_of_score(score).saturating_add(u64::from(is_behind));
                    set.entries.count_before(&sort_key.to_be_bytes())
                };
                before(*first, *is_first_open)..before(*last, !is_last_open)
            }
            Part::Members(first, last) => {
                let ends = set.entries.first().zip(set.entries.last());
                let Some(((score, least), (other, greatest))) = ends else {
                    return 0..0;
                };
                if first.is_after(greatest) || !last.is_end_for(least) {
                    return 0..0;
                }
                if score == other {
                    let end = last.count_to(set, *score);
                    return first.count_before(set, *score).min(end)..end;
                }
                // With different scores the names are not sorted. Redis then takes the run that
                // starts at the first match.
                let mut members = set.entries.walk(0..length, feed);
                let start = members.find(|(_, (_, member))| !first.is_after(member));
                let start = start.map_or(length, |(place, _)| place);
                let rest = set.entries.walk(start..length, feed);
                let count = rest
                    .take_while(|(_, (_, member))| last.is_end_for(member))
                    .count();
                start..start + count
            }
        };
        places.start.min(places.end)..places.end
    }
}

/// The options of a command that reads a range.
#[derive(Default)]
struct Options {
    by: Option<By>,
    /// The end at which the result begins.
    from: Option<End>,
    with_scores: bool,
    /// The offset and the count of `LIMIT`.
    limit: Option<(i64, i64)>,
}

impl Options {
    /// Reads the options from `index` on. What is set already cannot be given again.
    fn parse(&mut self, call: &Call<'_>, mut index: usize) -> Result<(), Refusal> {
        while index < call.len() {
            if call.is(index, "BYSCORE") && self.by.is_none() {
                self.by = Some(By::Score);
            } else if call.is(index, "BYLEX") && self.by.is_none() {
                self.by = Some(By::Member);
            } else if call.is(index, "REV") && self.from.is_none() {
                self.from = Some(End::Greatest);
            } else if call.is(index, "WITHSCORES") && !call.spec.has(Flags::WRITE) {
                self.with_scores = true;
            } else if call.is(index, "LIMIT") && index + 2 < call.len() {
                self.limit = Some((call.integer(index + 1)?, call.integer(index + 2)?));
                index += 2;
            } else {
                return Err(SYNTAX_ERROR.into());
            }
            index += 1;
        }
        Ok(())
    }
}

/// The part of these positions that `LIMIT` selects.
pub(crate) fn window(
    places: Places<usize>,
    (offset, count): (usize, usize),
    is_reverse: bool,
) -> Places<usize> {
    let offset = offset.min(places.len());
    let count = count.min(places.len() - offset);
    let start = match is_reverse {
        true => places.end - offset - count,
        false => places.start + offset,
    };
    start..start + count
}

/// The set and the positions that a command selects. Its source is at position `key`, followed by
/// the bounds and by the options, which are added to `options`.
fn select<'a>(
    call: &'a mut Call<'_>,
    key: usize,
    options: &mut Options,
    feed: &PageFeed,
) -> Result<Option<(&'a SortedSet, Places<usize>)>, Refusal> {
    options.parse(call, key + 3)?;
    let (by, is_reverse) = (
        options.by.unwrap_or(By::Rank),
        options.from == Some(End::Greatest),
    );
    // Redis takes a count of -1 for no limit at all.
    let (offset, count) = options.limit.unwrap_or((0, -1));
    if count != -1 && by == By::Rank {
        return Err(
            "ERR syntax error, LIMIT is only supported in combination with either BYSCORE \
                    or BYLEX"
                .into(),
        );
    }
    if options.with_scores && by == By::Member {
        return Err("ERR syntax error, WITHSCORES not supported in combination with BYLEX".into());
    }
    let bounds = match is_reverse && by != By::Rank {
        true => (key + 2, key + 1),
        false => (key + 1, key + 2),
    };
    let part = Part::parse(call, by, bounds)?;
    let (Some(set), Ok(offset)) = (call.see::<SortedSet>(key)?, usize::try_from(offset)) else {
        return Ok(None);
    };
    let count = usize::try_from(count).unwrap_or(usize::MAX);
    let places = part.places(set, is_reverse, feed);
    Ok(Some((set, window(places, (offset, count), is_reverse))))
}

fn show(call: &mut Call<'_>, mut options: Options) -> Outcome {
    let feed = call.db.feed();
    let selected = select(call, 1, &mut options, &feed)?;
    let mut reply = members_reply(options.with_scores);
    let direction = match options.from {
        Some(End::Greatest) => Direction::Backward,
        _ => Direction::Forward,
    };
    if let Some((set, places)) = selected {
        set.entries
            .show(places, direction, &mut reply, |reply, mut entry| {
                read_scored(&mut entry).map(|(score, member)| reply.add_member(member, score))
            })?;
    }
    Ok(call.db.reply(reply))
}

/// The commands whose name selects the kind of range, such as `ZRANGEBYSCORE`.
fn named(call: &mut Call<'_>, by: By, from: End) -> Outcome {
    let mut options = Options::default();
    (options.by, options.from) = (Some(by), Some(from));
    show(call, options)
}

fn zrange(call: &mut Call<'_>) -> Outcome {
    show(call, Options::default())
}

fn zrangestore(call: &mut Call<'_>) -> Outcome {
    let mut result = SortedSet::default();
    let feed = call.db.feed();
    if let Some((set, places)) = select(call, 2, &mut Options::default(), &feed)? {
        let entries = set.entries.walk(places, &feed);
        result = SortedSet::sorted(entries.map(|(_, entry)| entry), &feed);
    }
    let count = result.entries.len();
    call.db.put(call.word(1), result);
    call.notify_stored(call.word(1), Change::SortedSet, "zrangestore");
    count_of(count)
}

fn count(call: &mut Call<'_>, by: By) -> Outcome {
    let part = Part::parse(call, by, (2, 3))?;
    let feed = call.db.feed();
    let set = call.see::<SortedSet>(1)?;
    count_of(set.map_or(0, |set| part.places(set, false, &feed).len()))
}

fn remove(call: &mut Call<'_>, by: By, event: &'static str) -> Outcome {
    let part = Part::parse(call, by, (2, 3))?;
    let mut removed = 0;
    let feed = call.db.feed();
    if let Some(set) = call.edit::<SortedSet>(1)? {
        let places = part.places(set, false, &feed);
        removed = places.len();
        set.cut(places, &feed);
    }
    call.changed_by(removed, event)
}

pub(crate) const COMMANDS: &[Spec] = commands! { SortedSet:
    "ZRANGE" -4 [READONLY] key(R) => zrange, "Returns a range by rank, score or name";
    "ZRANGESTORE" -5 [WRITE DENYOOM] two(W, R) => zrangestore, "Stores a range of members";
    "ZREVRANGE" -4 [READONLY] key(R) => |call| named(call, By::Rank, End::Greatest),
        "Returns a range by rank, descending";
    "ZRANGEBYSCORE" -4 [READONLY] key(R) => |call| named(call, By::Score, End::Least),
        "Returns a range by score";
    "ZREVRANGEBYSCORE" -4 [READONLY] key(R) => |call| named(call, By::Score, End::Greatest),
        "Returns a range by score, descending";
    "ZRANGEBYLEX" -4 [READONLY] key(R) => |call| named(call, By::Member, End::Least),
        "Returns a range by name";
    "ZREVRANGEBYLEX" -4 [READONLY] key(R) => |call| named(call, By::Member, End::Greatest),
        "Returns a range by name, descending";
    "ZCOUNT" 4 [READONLY FAST] key(R) => |call| count(call, By::Score), "Counts a range by score";
    "ZLEXCOUNT" 4 [READONLY FAST] key(R) => |call| count(call, By::Member),
        "Counts a range by name";
    "ZREMRANGEBYRANK" 4 [WRITE] key(W) => |call| remove(call, By::Rank, "zremrangebyrank"),
        "Removes a range by rank";
    "ZREMRANGEBYSCORE" 4 [WRITE] key(W) => |call| remove(call, By::Score, "zremrangebyscore"),
        "Removes a range by score";
    "ZREMRANGEBYLEX" 4 [WRITE] key(W) => |call| remove(call, By::Member, "zremrangebylex"),
        "Removes a range by name";
};
