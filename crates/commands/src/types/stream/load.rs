//! `MDS.XLOAD`: sets the state of a stream piece by piece, for an import.
//!
//! Redis' commands cannot make every state: a pending entry may have been deleted, and a consumer's
//! times are those of its source.
//!
//! ```text
//! IDS        last  greatest-deleted  added           creates the stream if necessary
//! GROUP      group  last  read|-
//! CONSUMER   group  consumer  seen-ms  active-ms|-
//! PENDING    group  id  deliveries  consumer  delivered-ms
//! RELEASED   group  id  deliveries
//! PRODUCERS  duration-s  per-producer  added  duplicates
//! IID        producer  iid  id
//! ```

use bytes::Bytes;

use super::producers::{DURATION_S_MAX, Identity, PER_PRODUCER_MAX};
use super::{Consumer, Id, Pending, Stream, digits};
use crate::Reply;
use crate::btree::PageFeed;
use crate::call::{Call, Outcome};
use crate::spec::{Spec, commands};

fn xload(call: &mut Call<'_>) -> Outcome {
    let (what, arguments) = (call.word(2), call.rest(3));
    let feed = call.db.feed();
    apply(call.fill::<Stream>(1)?, what, arguments, &feed)
        .ok_or("ERR the stream's state is not valid")?;
    call.changed(1, "xsetid");
    Ok(Reply::Ok)
}

fn apply(stream: &mut Stream, what: &[u8], arguments: &[Bytes], feed: &PageFeed) -> Option<()> {
    let id = |word: &Bytes| Id::of_word(word, 0);
    let number = |word: &Bytes| digits(str::from_utf8(word).ok()?);
    match (what, arguments) {
        (b"IDS", [last, deleted, added]) => {
            let last = id(last)?;
            if stream.entries.last().is_some_and(|(it, _)| *it > last) {
                return None;
            }
            (stream.greatest_deleted, stream.added) = (id(deleted)?, number(added)?);
            (stream.last, stream.is_made) = (last, true);
        }
        (b"GROUP", [name, last, read]) => {
            let last = id(last)?;
            let group = stream.groups.entry(name.clone()).or_default();
            (group.last, group.read) = (last, number(read));
        }
        (b"CONSUMER", [group, name, seen_ms, active_ms]) => {
            let consumer = Consumer {
                seen_ms: number(seen_ms)?,
                active_ms: number(active_ms),
            };
            let group = stream.groups.get_mut(group)?;
            group.consumers.put((name.clone(), consumer));
        }
        (b"PENDING", [group, entry, deliveries, consumer, delivered_ms]) => {
            let group = stream.groups.get_mut(group)?;
            group.consumers.named(consumer)?;
            group.pending.put(Pending {
                id: id(entry)?,
                consumer: Some(consumer.clone()),
                delivered_ms: number(delivered_ms).filter(|ms| ms.cast_signed() >= 0)?,
                deliveries: number(deliveries)?,
            });
        }
        (b"RELEASED", [group, entry, deliveries]) => {
            let group = stream.groups.get_mut(group)?;
            group.pending.release(id(entry)?, number(deliveries)?, feed);
        }
        (b"PRODUCERS", [duration_s, per_producer, added, duplicates]) => {
            let within = |word, most| number(word).filter(|it| (1..=most).contains(it));
            let limits = (
                within(duration_s, DURATION_S_MAX)?,
                within(per_producer, PER_PRODUCER_MAX)?,
            );
            let counts = (number(added)?, number(duplicates)?);
            let producers = stream.producers.get_or_insert_default();
            (producers.duration_s, producers.per_producer) = limits;
            (producers.added, producers.duplicates) = counts;
        }
        (b"IID", [producer, iid, entry]) => {
            let (producer, iid) = (producer.clone(), iid.clone());
            let identity = Identity { producer, iid };
            identity.check().ok()?;
            stream.producers.as_mut()?.record(&identity, id(entry)?);
        }
        _ => return None,
    }
    Some(())
}

pub(crate) const COMMANDS: &[Spec] = commands! { Stream:
    "MDS.XLOAD" -3 [WRITE DENYOOM INTERNAL] key(W) => xload, "Sets a part of a stream's state";
};
