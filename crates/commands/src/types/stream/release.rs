//! Handing pending entries to other consumers without a separate claim: `XNACK` releases them, and
//! `XREADGROUP CLAIM` delivers released and idle ones before new ones.

use bytes::Bytes;

use super::entries::ids;
use super::groups::{named_group, no_group};
use super::pending::DELIVERIES_MAX;
use super::{Id, Stream, entry_reply};
use crate::btree::PageFeed;
use crate::call::{Call, Outcome, count_of};
use crate::spec::{Spec, commands};
use crate::{Args, Refusal, Reply};

/// An entry in the reply of `XREADGROUP CLAIM`.
pub(super) fn with_history(mut entry: Reply, idle_ms: u64, deliveries: u64) -> Reply {
    if let Reply::Array(parts) = &mut entry {
        parts.extend([idle_ms, deliveries].map(|number| Reply::Integer(number as i64)));
    }
    entry
}

/// Gives a consumer up to `count` pending entries that were released or have been idle for
/// `idle_ms`, the longest idle first. Entries that were deleted from the stream stay pending.
pub(super) fn claim_idle(
    stream: &mut Stream,
    (name, consumer): (&Bytes, &Bytes),
    (count, idle_ms): (usize, u64),
    now_ms: u64,
    feed: &PageFeed,
) -> Vec<Reply> {
    let (Some(group), Some(by_ms)) = (stream.groups.get_mut(name), now_ms.checked_sub(idle_ms))
    else {
        return Vec::new();
    };
    let (mut found, mut looked_at) = (Vec::new(), 0_usize);
    for id in group.pending.delivered_by(by_ms, feed) {
        found.extend(stream.entries.find(&id.sort_key()).map(|(_, entry)| entry));
        looked_at += 1;
        // An entry on a missing page looks deleted. Ask for such pages in growing batches.
        let is_batch_over = looked_at >= count && (looked_at / count).is_power_of_two();
        if found.len() == count || is_batch_over && stream.entries.is_short_of_pages() {
            break;
        }
    }
    let mut replies = Vec::with_capacity(found.len());
    for (id, fields) in found {
        let Some(mut pending) = group.pending.get(id) else {
            continue;
        };
        let idle_ms = now_ms.saturating_sub(pending.shown_ms());
        replies.push(with_history(
            entry_reply(id, &fields),
            idle_ms,
            pending.deliveries,
        ));
        (pending.consumer, pending.delivered_ms) = (Some(consumer.clone()), now_ms);
        pending.count_delivery();
        group.pending.put(pending);
        group.consumers.see(consumer, now_ms, true);
    }
    replies
}

/// The arguments of `XNACK` after its mode.
#[derive(Default)]
struct Release {
    ids: Vec<Id>,
    deliveries: Option<u64>,
    /// An entry that is not pending becomes so.
    is_forced: bool,
}

impl Release {
    fn parse(call: &Call<'_>) -> Result<Release, Refusal> {
        let (mut release, mut words, mut at) = (Release::default(), None, 4);
        while at < call.len() {
            let has_more = at + 1 < call.len();
            if call.is(at, "FORCE") {
                release.is_forced = true;
            } else if has_more && call.is(at, "IDS") {
                let count = call.count(at + 1).ok();
                let count = count.filter(|count| (1..=i32::MAX as usize).contains(count));
                let count = count.ok_or("ERR numids must be a positive integer")?;
                let given = call.rest(at + 2).get(..count);
                words = Some(given.ok_or("ERR number of IDs doesn't match numids")?);
                at += 1 + count;
            } else if has_more && call.is(at, "RETRYCOUNT") {
                let count = u64::try_from(call.integer(at + 1)?);
                let why = "ERR Invalid RETRYCOUNT value, must be >= 0";
                release.deliveries = Some(count.map_err(|_| why)?);
                at += 1;
            } else {
                let option = String::from_utf8_lossy(call.word(at));
                return Err(format!("ERR Unrecognized XNACK option '{option}'").into());
            }
            at += 1;
        }
        let words = words.ok_or("ERR syntax error, expected IDS keyword")?;
        release.ids = ids(words)?;
        Ok(release)
    }
}

fn xnack(call: &mut Call<'_>) -> Outcome {
    let (key, name) = (call.word(1), call.word(2));
    named_group(call)?;
    let count_after: fn(u64) -> u64 = match &call.word(3).to_ascii_uppercase()[..] {
        b"SILENT" => |count| count.saturating_sub(1),
        b"FAIL" => |count| count,
        b"FATAL" => |_| DELIVERIES_MAX,
        _ => return Err("ERR mode must be SILENT, FAIL, or FATAL".into()),
    };
    let release = Release::parse(call)?;
    let feed = call.db.feed();
    let stream = call.edit::<Stream>(1)?.ok_or_else(|| no_group(key, name))?;
    let group = stream.groups.get_mut(name);
    let list = &mut group.ok_or_else(|| no_group(key, name))?.pending;
    let mut released = 0;
    for id in release.ids {
        let is_forced = || release.is_forced && stream.entries.find(&id.sort_key()).is_some();
        let before = list.get(id).map(|pending| pending.deliveries);
        if let Some(before) = before.or_else(|| is_forced().then_some(0)) {
            list.release(id, release.deliveries.unwrap_or(count_after(before)), &feed);
            released += 1;
        }
    }
    if released > 0 {
        call.db.changed(key);
    }
    count_of(released)
}

pub(crate) const COMMANDS: &[Spec] = commands! { Stream:
    "XNACK" -7 [WRITE FAST] key(W) => xnack, "Releases pending entries for other consumers";
};
