//! The scripts that this node was given, by their hashes.
//!
//! Each node keeps its own, and [hears](crate::nodes::sync) of those that were loaded at others.
//! Who names one that a node does not have is told so, and sends the text.

use std::collections::BTreeMap;

use bytes::Bytes;
use mds_exec::Needs;

/// Bytes of all texts together, at most. Beyond it, those that were not used for longest are
/// forgotten.
pub const SCRIPTS_BYTES_MAX: usize = 32 * 1024 * 1024;

/// What a script counts for besides its text.
const OVERHEAD_BYTES: usize = 256;

/// Scripts by their hashes, in small letters.
#[derive(Debug, Default)]
pub(crate) struct KnownScripts {
    scripts: BTreeMap<String, Known>,
    /// Hashes in the order of their last use.
    used: BTreeMap<u64, String>,
    uses: u64,
    bytes: usize,
}

#[derive(Debug)]
struct Known {
    text: Bytes,
    needs: Needs,
    used: u64,
    /// It came by `SCRIPT LOAD`: its client may never send it again.
    is_loaded: bool,
}

impl KnownScripts {
    pub(crate) fn len(&self) -> usize {
        self.scripts.len()
    }

    /// Keeps a script, and returns its hash.
    pub(crate) fn add(&mut self, text: &Bytes) -> String {
        let hash = mds_exec::sha1_hex(text);
        if self.find(&hash).is_none() {
            self.uses += 1;
            self.bytes += text.len() + OVERHEAD_BYTES;
            self.used.insert(self.uses, hash.clone());
            let known = Known {
                // It must not hold on to what else its client has sent.
                text: Bytes::copy_from_slice(text),
                needs: Needs::of(text),
                used: self.uses,
                is_loaded: false,
            };
            self.scripts.insert(hash.clone(), known);
            while self.bytes > SCRIPTS_BYTES_MAX {
                let Some((_, oldest)) = self.used.pop_first() else {
                    break;
                };
                if let Some(known) = self.scripts.remove(&oldest) {
                    self.bytes -= known.text.len() + OVERHEAD_BYTES;
                }
            }
        }
        hash
    }

    /// As [`KnownScripts::add`], for one that all nodes are to know.
    pub(crate) fn load(&mut self, text: &Bytes) -> String {
        let hash = self.add(text);
        if let Some(known) = self.scripts.get_mut(&hash) {
            known.is_loaded = true;
        }
        hash
    }

    /// So many bytes of these, the latest in use first.
    pub(crate) fn loaded(&self, bytes_max: usize) -> Vec<Bytes> {
        let latest = self
            .used
            .values()
            .rev()
            .filter_map(|hash| self.scripts.get(hash));
        let texts = latest
            .filter(|known| known.is_loaded)
            .scan(bytes_max, |left, known| {
                *left = left.checked_sub(known.text.len() + OVERHEAD_BYTES)?;
                Some(known.text.clone())
            });
        texts.collect()
    }

    /// The text of a script that is about to be used.
    pub(crate) fn find(&mut self, hash: &str) -> Option<Bytes> {
        let known = self.scripts.get_mut(hash)?;
        self.uses += 1;
        let before = std::mem::replace(&mut known.used, self.uses);
        if let Some(hash) = self.used.remove(&before) {
            self.used.insert(self.uses, hash);
        }
        Some(known.text.clone())
    }

    /// What a script may ask a front-end.
    pub(crate) fn needs(&self, hash: &str) -> Option<Needs> {
        self.scripts.get(hash).map(|known| known.needs)
    }

    pub(crate) fn has(&self, hash: &str) -> bool {
        self.scripts.contains_key(hash)
    }

    pub(crate) fn forget_all(&mut self) {
        let uses = self.uses;
        *self = KnownScripts {
            uses,
            ..KnownScripts::default()
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_script_that_was_not_used_for_longest_is_forgotten_first() {
        let text = |letter: u8| Bytes::from(vec![letter; SCRIPTS_BYTES_MAX / 3 - OVERHEAD_BYTES]);
        let mut known = KnownScripts::default();
        let hashes: Vec<String> = (b'a'..=b'c')
            .map(|letter| known.add(&text(letter)))
            .collect();
        assert!(known.find(&hashes[0]).is_some());
        assert_eq!(known.add(&text(b'c')), hashes[2]);
        let last = known.add(&text(b'd'));
        let are_known = hashes.iter().map(|hash| known.has(hash));
        assert_eq!(are_known.collect::<Vec<_>>(), [true, false, true]);
        assert_eq!(known.find(&last), Some(text(b'd')));
        known.forget_all();
        assert_eq!(known.find(&last), None);
        assert_eq!(known.bytes, 0);
    }
}
