//! Deleting entries with regard to the consumer groups that refer to them: `XDELEX`, `XACKDEL`, and
//! trimming with `DELREF` or `ACKED`.

use bytes::Bytes;

use super::entries::ids;
use super::{Id, Stream};
use crate::args::SYNTAX_ERROR;
use crate::btree::{PageFeed, Removals};
use crate::call::{Call, Outcome};
use crate::spec::{Spec, commands};
use crate::{Args, Refusal, Reply};

/// The result for one ID.
const NOT_FOUND: i64 = -1;
const DELETED: i64 = 1;
const STILL_REFERENCED: i64 = 2;

/// What a deletion does about the groups that have not acknowledged an entry.
#[derive(Clone, Copy, PartialEq, Eq, Default)]
pub(super) enum References {
    /// `KEEPREF`: it stays in their pending entries lists.
    #[default]
    Kept,
    /// `DELREF`: it is removed from these lists.
    Deleted,
    /// `ACKED`: it is not deleted.
    Respected,
}

impl References {
    const OPTIONS: [(&str, References); 3] = [
        ("KEEPREF", References::Kept),
        ("DELREF", References::Deleted),
        ("ACKED", References::Respected),
    ];

    /// The option at this position, with its name.
    pub(super) fn option(words: &[Bytes], at: usize) -> Option<(&'static str, References)> {
        let mut options = References::OPTIONS.into_iter();
        options.find(|(name, _)| words.is(at, name))
    }
}

impl Stream {
    /// Deletes an entry as `XDEL` does, and returns whether it existed.
    pub(super) fn delete(&mut self, id: Id) -> bool {
        let existed = self.entries.take_out(&id.sort_key()).is_some();
        if existed {
            self.greatest_deleted = id.max(self.greatest_deleted);
        }
        existed
    }

    /// Whether a group has not read this ID yet, or has not acknowledged it.
    fn is_referenced(&self, id: Id) -> bool {
        let mut groups = self.groups.values();
        groups.any(|group| group.last < id || group.pending.get(id).is_some())
    }

    /// Removes an ID from all pending entries lists, and returns whether it was in any.
    fn forget(&mut self, id: Id) -> bool {
        let groups = self.groups.values_mut();
        groups.fold(false, |was_in, group| group.pending.remove(id) | was_in)
    }

    /// Removes the first `count` entries from all pending entries lists.
    pub(super) fn forget_oldest(&mut self, count: usize, feed: &PageFeed) {
        let last = count.checked_sub(1).and_then(|at| self.entries.get(at));
        let (Some(&(last, _)), first) = (last, self.first()) else {
            return;
        };
        for group in self.groups.values_mut() {
            let mut entries = self.entries.cursor(feed);
            let exists = |id: Id| entries.seek(&id.sort_key()).1.is_some();
            group.pending.remove_between((first, last), exists, feed);
        }
    }

    /// Removes up to `count` entries that all groups have acknowledged, among the first `end`.
    /// Returns their number.
    pub(super) fn trim_acknowledged(&mut self, count: usize, end: usize, feed: &PageFeed) -> usize {
        let read_by_all = self.groups.values().map(|group| group.last).min();
        let unread = read_by_all.and_then(Id::next);
        let end = unread.map_or(end, |id| end.min(self.entries.count_before(&id.sort_key())));
        let lists = self.groups.values().map(|group| group.pending.by_id());
        let lists = lists.filter(|list| !list.is_empty());
        let mut lists = Vec::from_iter(lists.map(|list| list.cursor(feed)));
        let mut is_pending = |id: Id| {
            let mut lists = lists.iter_mut();
            lists.any(|list| list.seek(&id.sort_key()).1.is_some())
        };
        let mut removals = Removals::default();
        let mut start = 0;
        // The window doubles, so that missing pages are asked for in few rounds.
        while removals.len() < count && start < end && !feed.is_in_vain() {
            let wanted = count - removals.len();
            let window = start..end.min(start + wanted.max(start));
            start = window.end;
            let entries = self.entries.walk(window, feed);
            let free = entries.filter(|(_, (id, _))| !is_pending(*id));
            for (place, entry) in free.take(wanted) {
                removals.add(place, &entry);
            }
        }
        drop(lists);
        self.entries.remove_all(removals, feed)
    }
}

/// Parses `[KEEPREF | DELREF | ACKED] IDS numids id ...` from this position on.
fn parse<'a>(call: &Call<'a>, mut at: usize) -> Result<(References, &'a [Bytes]), Refusal> {
    let (mut references, mut ids) = (None, None);
    while at < call.len() {
        if let (Some((_, option)), None) = (References::option(call.words, at), references) {
            references = Some(option);
            at += 1;
        } else if call.is(at, "IDS") && at + 1 < call.len() {
            let count = call.positive(at + 1);
            let count = count.ok_or("ERR Number of IDs must be a positive integer")?;
            let words = call.rest(at + 2).get(..count);
            let why = "ERR The `numids` parameter must match the number of arguments";
            ids = Some(words.ok_or(why)?);
            at += 2 + count;
        } else {
            return Err(SYNTAX_ERROR.into());
        }
    }
    let ids = ids.ok_or("ERR IDS option is required")?;
    Ok((references.unwrap_or_default(), ids))
}

/// `XDELEX`, or `XACKDEL` for a group.
fn delete(call: &mut Call<'_>, group: Option<&Bytes>) -> Outcome {
    let has_group = |stream: &Stream| group.is_none_or(|name| stream.groups.contains_key(name));
    let is_there = call.see::<Stream>(1)?.is_some_and(has_group);
    let (references, words) = parse(call, 2 + usize::from(group.is_some()))?;
    let Some(stream) = call.edit::<Stream>(1)?.filter(|_| is_there) else {
        return Ok(Reply::Array(vec![Reply::Integer(NOT_FOUND); words.len()]));
    };
    let ids = ids(words)?;
    let (mut is_changed, mut has_deleted) = (false, false);
    let mut result_of = |id| {
        if let Some(group) = group.and_then(|name| stream.groups.get_mut(name)) {
            if !group.pending.remove(id) {
                return NOT_FOUND;
            }
            is_changed = true;
        }
        match references {
            References::Respected if stream.is_referenced(id) => return STILL_REFERENCED,
            References::Deleted => is_changed |= stream.forget(id),
            _ => {}
        }
        let existed = stream.delete(id);
        has_deleted |= existed;
        if existed || group.is_some() {
            DELETED
        } else {
            NOT_FOUND
        }
    };
    let results = ids.into_iter().map(|id| Reply::Integer(result_of(id)));
    let results = results.collect();
    if has_deleted {
        call.changed(1, "xdel");
    } else if is_changed {
        call.db.changed(call.word(1));
    }
    Ok(Reply::Array(results))
}

fn xdelex(call: &mut Call<'_>) -> Outcome {
    delete(call, None)
}

fn xackdel(call: &mut Call<'_>) -> Outcome {
    delete(call, Some(call.word(2)))
}

pub(crate) const COMMANDS: &[Spec] = commands! { Stream:
    "XDELEX" -5 [WRITE FAST] key(W) => xdelex, "Deletes entries, with regard to consumer groups";
    "XACKDEL" -6 [WRITE FAST] key(W) => xackdel, "Acknowledges entries and deletes them";
};
