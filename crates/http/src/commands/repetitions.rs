//! Recognises a request that is sent again. A browser does that by itself if a connection closes
//! before the reply, and the page would never learn of the first attempt.

use std::collections::VecDeque;
use std::sync::{Mutex, PoisonError};

use xxhash_rust::xxh3::xxh3_128;

/// The idempotency keys that a node remembers.
const KEYS_MAX: usize = 4_096;

/// The hashes of the latest idempotency keys, each with its user, the oldest first.
#[derive(Default)]
pub(crate) struct Repetitions(Mutex<VecDeque<u128>>);

impl Repetitions {
    /// Remembers the key. Returns whether this user has sent it before.
    pub(super) fn is_repeated(&self, user: &str, key: &[u8]) -> bool {
        // A user's name has no line break.
        let hash = xxh3_128(&[user.as_bytes(), key].join(&b'\n'));
        let mut latest = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if latest.contains(&hash) {
            return true;
        }
        if latest.len() == KEYS_MAX {
            latest.pop_front();
        }
        latest.push_back(hash);
        false
    }
}
