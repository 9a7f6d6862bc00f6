//! What happens to the entries of each node's Raft log.
//!
//! **Invariants**
//!
//! 1. An entry is told as `appended`, and then at most once more: as `applied` or as `dropped`.
//!    So the entries that a restarted node applies again are not told again.
//! 2. An entry that a snapshot has replaced is not told as dropped.
//! 3. Of the entries that were applied before it, a recording opens only with the last.

use std::collections::BTreeMap;

use mds_cluster::{Control, DecodedEntry};
use mds_types::NodeId;

use super::Tape;
use super::event::{What, entry_state};

/// What has been told of one node's log.
#[derive(Default)]
pub(super) struct ToldLog {
    applied: u64,
    /// The entries behind the applied ones, by index.
    open: BTreeMap<u64, DecodedEntry>,
}

impl Tape {
    /// Tells how a node's log has changed in a turn of its control part.
    pub(crate) fn look_at_log(&mut self, node: usize, id: NodeId, control: &Control) {
        let mut told = self.logs.remove(&id).unwrap_or_default();
        let log = control.decoded_log(told.applied).unwrap_or_default();
        let is_gone = |_: &u64, entry: &mut DecodedEntry| !log.entries.contains(entry);
        let first = log.entries.first().map_or(u64::MAX, |entry| entry.index);
        for (index, entry) in told.open.extract_if(.., is_gone) {
            let is_in_snapshot = index <= log.applied && index < first;
            if !is_in_snapshot {
                self.entry_is(node, &entry, "dropped");
            }
        }
        for entry in log.entries {
            if !told.open.contains_key(&entry.index) {
                self.entry_is(node, &entry, "appended");
            }
            if entry.index <= log.applied {
                self.entry_is(node, &entry, "applied");
                told.open.remove(&entry.index);
                if !self.has_begun() {
                    let old = entry.index.saturating_sub(1);
                    self.standing.remove(&entry_state(node + 1, old));
                }
            } else {
                told.open.insert(entry.index, entry);
            }
        }
        told.applied = told.applied.max(log.applied);
        self.logs.insert(id, told);
    }

    fn entry_is(&mut self, node: usize, entry: &DecodedEntry, is: &'static str) {
        self.tell(What::Entry {
            node: node + 1,
            index: entry.index,
            term: entry.term,
            command: entry.command.clone(),
            is,
        });
    }
}
