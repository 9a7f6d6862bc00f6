//! Idempotent producers: `XADD IDMP` adds an entry only once, however often it is repeated.
//!
//! A stream remembers the latest idempotent IDs (IIDs) of each producer for some time. One tree
//! holds each of them three times, so that no operation reads more than it changes.
//!
//! ```text
//! state        duration s | most per producer | added | duplicates | 0 | entries as a part
//!                                                                  | 1 | root as a part
//! by IID       i | producer | IID | id 16                           names are parts
//! by producer  p | producer | id 16 | IID
//! by time      t | id 16 | producer | IID
//! ```
//!
//! **Invariants**
//!
//! 1. An IID has all three of its entries, or none.
//! 2. It expires by the time in its entry's ID. From then on it counts as absent, and later calls
//!    of `XADD` remove it.
//! 3. A stream has this state only once a command has needed it.

use std::collections::BTreeMap;

use bytes::{BufMut, Bytes, BytesMut};
use xxhash_rust::xxh3::xxh3_128;

use super::entries::id;
use super::index::Indexed;
use super::{Id, Stream};
use crate::args::SYNTAX_ERROR;
use crate::btree::Tree;
use crate::btree::pages::Opened;
use crate::call::{Call, Outcome};
use crate::part::{put_number, put_part, take_number, take_part};
use crate::spec::{Spec, commands};
use crate::{Args, Refusal, Reply};

/// Redis' defaults and limits.
const DURATION_S: u64 = 100;
pub(super) const DURATION_S_MAX: u64 = 86_400;
const PER_PRODUCER: u64 = 100;
pub(super) const PER_PRODUCER_MAX: u64 = 10_000;

/// The longest producer ID or IID. They become sort keys, which inner pages repeat.
const NAME_BYTES_MAX: usize = 1024;

/// The most expired IIDs that one command removes.
const EXPIRED_MAX: usize = 32;

const BY_IID: u8 = b'i';
const BY_PRODUCER: u8 = b'p';
const BY_TIME: u8 = b't';

/// The identity of a message.
#[derive(Clone, Debug)]
pub(super) struct Identity {
    pub(super) producer: Bytes,
    pub(super) iid: Bytes,
}

impl Identity {
    /// Refuses names that are too long.
    pub(super) fn check(&self) -> Result<(), Refusal> {
        match self.producer.len().max(self.iid.len()) {
            ..=NAME_BYTES_MAX => Ok(()),
            _ => Err(format!(
                "ERR a producer ID or an idempotent ID can have at most {NAME_BYTES_MAX} bytes"
            )
            .into()),
        }
    }

    /// The IID of `IDMPAUTO`: a hash of the fields and values that ignores their order. It is the
    /// one that Redis computes, so that it stays valid across `DUMP` and `RESTORE`.
    pub(super) fn iid_of(fields: &[Bytes]) -> Bytes {
        let (mut sums, mut xor) = ([0_u64; 2], 0_u128);
        for pair in fields.as_chunks::<2>().0 {
            let length = (pair[0].len() as u64).to_le_bytes();
            let hash = xxh3_128(&[&pair[0][..], &length, &pair[1]].concat());
            sums[0] = sums[0].wrapping_add(hash as u64);
            sums[1] = sums[1].wrapping_add((hash >> 64) as u64);
            xor ^= hash;
        }
        let low = sums[0] ^ ((xor >> 64) as u64).rotate_left(1);
        let high = sums[1] ^ (xor as u64).rotate_left(1);
        [low.to_le_bytes(), high.to_le_bytes()].concat().into()
    }

    fn entries(&self, id: Id) -> [Indexed<true>; 3] {
        let (producer, iid) = (part(&self.producer), part(&self.iid));
        let id = id.to_bytes();
        [
            [&[BY_IID][..], &producer, &iid, &id],
            [&[BY_PRODUCER][..], &producer, &id, &iid],
            [&[BY_TIME][..], &id, &producer, &iid],
        ]
        .map(|parts| Indexed(parts.concat().into()))
    }

    /// Decodes an entry by producer or by time.
    fn of(entry: &Indexed<true>) -> Option<(Identity, Id)> {
        let take_id = |bytes: &mut Bytes| {
            let id = Id::of_bytes(*bytes.first_chunk()?);
            *bytes = bytes.slice(size_of::<Id>()..);
            Some(id)
        };
        let kind = *entry.0.first()?;
        let bytes = &mut entry.0.slice(1..);
        let (producer, id) = match kind {
            BY_PRODUCER => (take_part(bytes)?, take_id(bytes)?),
            _ => take_id(bytes).and_then(|id| Some((take_part(bytes)?, id)))?,
        };
        let iid = take_part(bytes)?;
        Some((Identity { producer, iid }, id))
    }
}

fn part(name: &[u8]) -> BytesMut {
    let mut part = BytesMut::new();
    put_part(&mut part, name);
    part
}

/// What a stream knows of its idempotent producers.
#[derive(Clone, Debug)]
pub(super) struct Producers {
    pub(super) duration_s: u64,
    pub(super) per_producer: u64,
    /// The IIDs that were ever recorded.
    pub(super) added: u64,
    /// The calls of `XADD` that were recognised as repetitions.
    pub(super) duplicates: u64,
    pub(super) index: Tree<Indexed<true>>,
}

impl Default for Producers {
    fn default() -> Producers {
        Producers {
            duration_s: DURATION_S,
            per_producer: PER_PRODUCER,
            added: 0,
            duplicates: 0,
            index: Tree::default(),
        }
    }
}

impl Producers {
    /// Whether it is the state of a stream that has never had an idempotent producer.
    pub(super) fn is_default(&self) -> bool {
        let numbers = (self.duration_s, self.per_producer, self.added);
        numbers == (DURATION_S, PER_PRODUCER, 0) && self.duplicates == 0 && self.index.is_empty()
    }

    /// The first ID whose IID has not expired.
    fn first_live(&self, now_ms: u64) -> Id {
        let ms = now_ms.saturating_sub(self.duration_s.saturating_mul(1_000)) + 1;
        Id::new(ms, 0)
    }

    /// The ID that is stored for a message, expired or not.
    fn stored(&self, identity: &Identity) -> Option<Id> {
        let prefix = [
            &[BY_IID][..],
            &part(&identity.producer),
            &part(&identity.iid),
        ]
        .concat();
        let entry = self.index.get(self.index.count_before(&prefix))?;
        entry.id().filter(|_| entry.0.starts_with(&prefix))
    }

    /// The ID of the entry that a message has become.
    pub(super) fn find(&self, identity: &Identity, now_ms: u64) -> Option<Id> {
        let stored = self.stored(identity);
        stored.filter(|id| *id >= self.first_live(now_ms))
    }

    fn remove(&mut self, identity: &Identity, id: Id) {
        for entry in identity.entries(id) {
            self.index.take_out(&entry.0);
        }
    }

    fn remove_at(&mut self, places: std::ops::Range<usize>) {
        let entries = self.index.range(places);
        let entries: Vec<_> = entries.filter_map(|(_, it)| Identity::of(it)).collect();
        for (identity, id) in entries {
            self.remove(&identity, id);
        }
    }

    /// Remembers a message, and forgets the oldest of its producer if there are too many.
    pub(super) fn record(&mut self, identity: &Identity, id: Id) {
        if let Some(expired) = self.stored(identity) {
            self.remove(identity, expired);
        }
        for entry in identity.entries(id) {
            self.index.put(entry);
        }
        self.added = self.added.saturating_add(1);
        let prefix = [&[BY_PRODUCER][..], &part(&identity.producer)].concat();
        // The length of an IID has fewer bytes than this.
        let end = [&prefix[..], &Id::MAX.to_bytes(), &[0xff; 10]].concat();
        let own = self.index.count_before(&prefix)..self.index.count_before(&end);
        if own.len() as u64 > self.per_producer {
            self.remove_at(own.start..own.start + 1);
        }
    }

    /// The position of the first entry by time that has not expired.
    fn place_of_live(&self, now_ms: u64) -> usize {
        let first = Indexed::<true>::new(&[BY_TIME], self.first_live(now_ms));
        self.index.count_before(&first.0)
    }

    /// Removes some of the expired IIDs.
    pub(super) fn expire(&mut self, now_ms: u64) {
        let first = self.index.count_before(&[BY_TIME]);
        self.remove_at(first..self.place_of_live(now_ms).min(first + EXPIRED_MAX));
    }

    /// The IIDs that have not expired, by producer and oldest first.
    pub(super) fn live(&self, now_ms: u64) -> BTreeMap<Bytes, Vec<(Bytes, Id)>> {
        let mut all: BTreeMap<Bytes, Vec<_>> = BTreeMap::new();
        let entries = self
            .index
            .range(self.place_of_live(now_ms)..self.index.len());
        for (Identity { producer, iid }, id) in entries.filter_map(|(_, it)| Identity::of(it)) {
            all.entry(producer).or_default().push((iid, id));
        }
        all
    }

    pub(super) fn bytes(&self) -> usize {
        super::NUMBERS_BYTES + self.index.bytes()
    }

    pub(super) fn put(&self, out: &mut BytesMut) {
        let numbers = [
            self.duration_s,
            self.per_producer,
            self.added,
            self.duplicates,
        ];
        numbers.into_iter().for_each(|it| put_number(out, it));
        out.put_u8(self.index.location().is_some().into());
        if self.index.location().is_some() {
            return self.index.put_root_as_part(out);
        }
        let mut entries = BytesMut::new();
        self.index.put_whole(&mut entries);
        put_part(out, &entries);
    }

    pub(super) fn take(opened: &mut Opened) -> Option<Producers> {
        let bytes = &mut opened.bytes;
        Some(Producers {
            duration_s: take_number(bytes)?,
            per_producer: take_number(bytes)?,
            added: take_number(bytes)?,
            duplicates: take_number(bytes)?,
            index: match take_number(bytes)? {
                0 => Tree::take_whole(take_part(bytes)?)?,
                _ => Tree::take_root_as_part(opened)?,
            },
        })
    }
}

fn xcfgset(call: &mut Call<'_>) -> Outcome {
    call.see::<Stream>(1)?.ok_or("ERR no such key")?;
    let (mut duration_s, mut per_producer) = (None, None);
    for at in (2..call.len()).step_by(2) {
        let name = call.word(at).to_ascii_uppercase();
        let name = String::from_utf8_lossy(&name);
        let has_operand = at + 1 < call.len();
        let (setting, most, unit) = match &*name {
            "IDMP-DURATION" if has_operand => (&mut duration_s, DURATION_S_MAX, "seconds"),
            "IDMP-MAXSIZE" if has_operand => (&mut per_producer, PER_PRODUCER_MAX, "entries"),
            _ => return Err(SYNTAX_ERROR.into()),
        };
        if setting.is_some() {
            return Err(format!("ERR {name} specified multiple times").into());
        }
        let number = u64::try_from(call.integer(at + 1)?).ok();
        let number = number.filter(|number| (1..=most).contains(number));
        let why = || format!("ERR {name} must be between 1 and {most} {unit}");
        *setting = Some(number.ok_or_else(why)?);
    }
    if call.len() == 2 {
        return Err("ERR At least one parameter must be specified".into());
    }
    let stream = call.edit::<Stream>(1)?.ok_or("ERR no such key")?;
    let is_first = stream.producers.is_none();
    let producers = stream.producers.get_or_insert_default();
    let old = (producers.duration_s, producers.per_producer);
    let new = (duration_s.unwrap_or(old.0), per_producer.unwrap_or(old.1));
    // As in Redis, a change forgets all IIDs.
    if new != old {
        (producers.duration_s, producers.per_producer) = new;
        producers.index = Tree::default();
    }
    if new != old || is_first {
        call.db.changed(call.word(1));
    }
    Ok(Reply::Ok)
}

fn xidmprecord(call: &mut Call<'_>) -> Outcome {
    let id = id(call.word(4))?;
    let identity = Identity {
        producer: call.word(2).clone(),
        iid: call.word(3).clone(),
    };
    if identity.producer.is_empty() {
        return Err("ERR producer ID must be non-empty".into());
    }
    if identity.iid.is_empty() {
        return Err("ERR idempotent ID must be non-empty".into());
    }
    identity.check().map_err(|why| call.db.over_limit(why))?;
    let now_ms = call.db.now_ms();
    let stream = call.edit::<Stream>(1)?.ok_or("ERR no such key")?;
    stream
        .fields_of(id)
        .ok_or("ERR No such message in stream")?;
    let producers = stream.producers.get_or_insert_default();
    match producers.find(&identity, now_ms) {
        Some(known) if known == id => return Ok(Reply::Ok),
        Some(_) => {
            return Err(
                "ERR IID already exists for this producer with a different stream ID".into(),
            );
        }
        None => producers.record(&identity, id),
    }
    producers.expire(now_ms);
    call.db.changed(call.word(1));
    Ok(Reply::Ok)
}

pub(crate) const COMMANDS: &[Spec] = commands! { Stream:
    "XCFGSET" -2 [WRITE FAST] key(W) => xcfgset, "Sets how long idempotent IDs are remembered";
    "XIDMPRECORD" 5 [WRITE DENYOOM FAST] key(W) => xidmprecord,
        "Records the idempotent ID of an existing entry";
};
