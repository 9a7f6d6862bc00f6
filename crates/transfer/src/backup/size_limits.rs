//! Finds a value of a backup that a target with lowered limits is sure to refuse.

use bytes::Bytes;
use mds_types::limits::{ELEMENT_BYTES_MAX, VALUE_BYTES_MAX};

use crate::error::{refuse, shown};
use crate::wire::State;
use crate::{Key, Piece, Result, Sink};

/// A sink that refuses the first such value.
pub(super) struct SizeCheck {
    /// The longest string, if the target's setting lowers it.
    string_bytes_max: Option<usize>,
    element_bytes_max: usize,
    /// The setting of the target from which the limits come.
    setting: &'static str,
    key: Bytes,
    string_bytes: usize,
}

impl SizeCheck {
    /// `None` if the target takes whatever a cluster can store.
    pub(super) fn of(target: &State) -> Option<SizeCheck> {
        let limited_by = |setting, element_bytes_max| SizeCheck {
            string_bytes_max: None,
            element_bytes_max,
            setting,
            key: Bytes::new(),
            string_bytes: 0,
        };
        if target.value_bytes_max < VALUE_BYTES_MAX {
            return Some(SizeCheck {
                string_bytes_max: Some(target.value_bytes_max),
                ..limited_by("value_bytes_max", target.value_bytes_max)
            });
        }
        let lowered = target.element_bytes_max?;
        // An element of the size of a value may always be tried.
        (lowered < ELEMENT_BYTES_MAX)
            .then(|| limited_by("memory_max", lowered.max(VALUE_BYTES_MAX)))
    }
}

impl Sink for SizeCheck {
    fn begin(&mut self, key: &Key) -> Result<()> {
        self.key = key.name.clone();
        self.string_bytes = 0;
        Ok(())
    }

    fn piece(&mut self, piece: Piece) -> Result<()> {
        let (bytes, limit) = if let Piece::Bytes(part) = &piece {
            self.string_bytes += part.len();
            (self.string_bytes, self.string_bytes_max)
        } else {
            (longest_string(&piece), Some(self.element_bytes_max))
        };
        match limit {
            Some(limit) if bytes > limit => refuse(format!(
                "key {} has a value or an element of more than {limit} bytes, which the target's \
                 {} does not allow: raise that setting",
                shown(&self.key),
                self.setting
            )),
            _ => Ok(()),
        }
    }
}

fn longest_string(piece: &Piece) -> usize {
    match piece {
        Piece::Field(name, value, _) => name.len().max(value.len()),
        Piece::Entry(_, fields) => fields.iter().map(Bytes::len).max().unwrap_or(0),
        other => other.bytes(),
    }
}
