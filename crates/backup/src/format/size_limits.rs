//! Finds a value of a backup that is too large for its target.

use bytes::Bytes;
use mds_types::limits::{ELEMENT_BYTES_MAX, VALUE_BYTES_MAX};

use mds_transfer::wire::State;
use mds_transfer::{Key, Keyspace, Piece, Result, Rules, Sink, refuse, shown};

/// A sink that refuses the first such value.
pub(super) struct SizeCheck {
    /// The longest string, if the target's setting lowers it.
    string_bytes_max: Option<usize>,
    element_bytes_max: usize,
    /// The longest member of a sorted set.
    member_bytes_max: usize,
    /// The end of a sentence that says where the limits come from.
    cause: &'static str,
    key: Bytes,
    string_bytes: usize,
}

impl SizeCheck {
    /// `None` if the keyspace `into` of the target takes whatever `from` can store.
    pub(super) fn of(target: &State, from: Keyspace, into: Keyspace) -> Option<SizeCheck> {
        let limited_to = |bytes_max, cause| SizeCheck {
            string_bytes_max: None,
            element_bytes_max: bytes_max,
            member_bytes_max: bytes_max,
            cause,
            key: Bytes::new(),
            string_bytes: 0,
        };
        if target.value_bytes_max < VALUE_BYTES_MAX {
            let cause = "the target's value_bytes_max does not allow: raise that setting";
            return Some(SizeCheck {
                string_bytes_max: Some(target.value_bytes_max),
                ..limited_to(target.value_bytes_max, cause)
            });
        }
        // Each member of a sorted set is written twice.
        if from.is_some() && into.is_none() {
            let (bytes_max, _) = Rules::default().element_limit(None);
            let cause = "the Cluster port does not take: restore it into a database";
            return Some(SizeCheck {
                member_bytes_max: bytes_max / 2,
                ..limited_to(bytes_max, cause)
            });
        }
        let lowered = target.element_bytes_max?;
        let cause = "the target's memory_max does not allow: raise that setting";
        // An element of the size of a value may always be tried.
        (lowered < ELEMENT_BYTES_MAX).then(|| SizeCheck {
            member_bytes_max: lowered.max(VALUE_BYTES_MAX / 2),
            ..limited_to(lowered.max(VALUE_BYTES_MAX), cause)
        })
    }
}

impl Sink for SizeCheck {
    fn begin(&mut self, key: &Key) -> Result<()> {
        self.key = key.name.clone();
        self.string_bytes = 0;
        Ok(())
    }

    fn piece(&mut self, piece: Piece) -> Result<()> {
        let (bytes, limit) = match &piece {
            Piece::Bytes(part) => {
                self.string_bytes += part.len();
                (self.string_bytes, self.string_bytes_max)
            }
            Piece::Member(..) => (piece.bytes(), Some(self.member_bytes_max)),
            _ => (piece.bytes(), Some(self.element_bytes_max)),
        };
        match limit {
            Some(limit) if bytes > limit => refuse(format!(
                "key {} has a value or an element of more than {limit} bytes, which {}",
                shown(&self.key),
                self.cause
            )),
            _ => Ok(()),
        }
    }
}
