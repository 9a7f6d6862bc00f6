//! Retries of a write whose outcome is unknown.
//!
//! A retry gets the version of its first attempt, so it is the same record and is harmless. A
//! client identifies it in one of two ways. A *retry token* comes with the error, holds the
//! version, and works through any node. An *idempotency key* is chosen by the client, and works
//! through the node that remembers it.

use bytes::Bytes;
use mds_types::{FifoMap, Version, planted};

use super::write::{Stamped, Write};
use crate::Core;
use crate::api::{Now, RequestError, Stamp};

/// The idempotency keys that a node remembers. The oldest are forgotten first.
const REQUEST_IDS_MAX: usize = 64 * 1024;

/// The first attempts of writes, by their idempotency keys.
#[derive(Debug, Default)]
pub struct RequestIds {
    writes: FifoMap<u128, FirstAttempt, REQUEST_IDS_MAX>,
}

#[derive(Clone, Copy, Debug)]
struct FirstAttempt {
    stamped: Stamped,
    /// The version under which a Paxos round has written it.
    written: Option<Version>,
    /// Of its key and value. A write that differs is no retry.
    fingerprint: u64,
}

impl RequestIds {
    /// A Paxos round or a sequencer has completed the write with this key.
    pub fn note_written(&mut self, request_id: u128, version: Version) {
        if let Some(write) = self.writes.get_mut(&request_id) {
            write.written = Some(version);
        }
    }

    /// The version from [`RequestIds::note_written`].
    #[inline]
    pub fn written(&self, request_id: Option<u128>) -> Option<Version> {
        self.writes.get(&request_id?)?.written
    }

    pub(super) fn forget(&mut self, request_id: u128) {
        self.writes.remove(&request_id);
    }
}

/// A hash of what a write stores.
pub(super) fn fingerprint(key: &[u8], value: Option<&Bytes>, expires_at_ms: Option<u64>) -> u64 {
    let mut hash = xxhash_rust::xxh3::Xxh3::new();
    hash.update(&[u8::from(value.is_some())]);
    hash.update(&expires_at_ms.unwrap_or(0).to_le_bytes());
    hash.update(&(key.len() as u64).to_le_bytes());
    hash.update(key);
    hash.update(value.map_or(&[], |value| &value[..]));
    hash.digest()
}

impl Stamped {
    /// The retry token of the write that has got this version.
    pub fn token(self, write: &Write) -> Stamp {
        Stamp {
            version: self.version,
            epoch: self.epoch,
            content: fingerprint(&write.key, write.content.value.as_ref(), self.expires_at_ms),
        }
    }
}

impl Core {
    /// [`Core::stamp_write`] for a write with a retry token or an idempotency key.
    pub(super) fn stamp_repeatable(
        &mut self,
        now: Now,
        write: &Write,
    ) -> Result<Option<Stamped>, RequestError> {
        let options = &write.options;
        if let Some(token) = planted!(RetryRestamped => None, else options.stamp) {
            return self.stamp_from_token(now, write, token).map(Some);
        }
        let fingerprint = fingerprint(&write.key, write.content.value.as_ref(), None);
        if let Some(first) = options
            .request_id
            .and_then(|id| self.request_ids.writes.get(&id))
        {
            if first.fingerprint != fingerprint {
                let error = "this idempotency key was used for a different write: choose a new one";
                return Err(RequestError::BadRequest(error.to_owned()));
            }
            return Ok(Some(Stamped {
                is_new: false,
                ..first.stamped
            }));
        }
        let Some(mut stamped) = self.new_stamp(now, write)? else {
            return Ok(None);
        };
        stamped.is_new = options.stamp.is_none();
        if let Some(id) = options.request_id {
            self.request_ids.writes.push(
                id,
                FirstAttempt {
                    stamped,
                    written: None,
                    fingerprint,
                },
            );
        }
        Ok(Some(stamped))
    }

    fn stamp_from_token(
        &mut self,
        now: Now,
        write: &Write,
        mut token: Stamp,
    ) -> Result<Stamped, RequestError> {
        self.observe_client(now, token.version)?;
        planted!(RetryOtherEpoch => token.epoch = self.epoch());
        let Stamp { version, epoch, .. } = token;
        if epoch > self.epoch() {
            return Err(RequestError::NotReady(format!(
                "this node has not yet reached epoch {epoch} of the retry token"
            )));
        }
        if version.hlc <= self.view.floors.floor(epoch) {
            let error = "this retry token was never issued: its version is older than its epoch";
            return Err(RequestError::BadRequest(error.to_owned()));
        }
        let stamped = Stamped {
            version,
            epoch,
            expires_at_ms: write.content.expires_at_ms,
            is_new: false,
        };
        if stamped.token(write) != token {
            let error = "this retry token belongs to a different write: repeat the original write \
                 unchanged";
            return Err(RequestError::BadRequest(error.to_owned()));
        }
        Ok(stamped)
    }
}
