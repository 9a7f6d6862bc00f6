//! Tells a new edit of an option from one that another node has applied before.
//!
//! The cluster has the [order of all values](Declarations). A node records for each option the
//! revision of the value that it has started with.
//!
//! **Invariants**
//!
//! 1. A changed value is no edit if it has a later revision than this node's. The node has only
//!    caught up, and what others have set since then stays.
//! 2. A return to a value that the node has passed is an edit.

use std::collections::BTreeMap;
use std::time::Duration;

use mds_access::Secret;
use mds_access::password::{salt_of, sha256_hex};
use mds_cluster::state::{Declaration, Declarations, levels};
use mds_cluster::{AdminRequest, RingRequest};
use mds_runtime::NodeHandle;
use mds_types::RequestId;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;
use xxhash_rust::xxh3::xxh3_64;

/// How long a start waits for the cluster to note its values.
const NOTE_PATIENCE: Duration = Duration::from_secs(5);

/// A slow hash, because the value may be a password.
pub(in crate::start) fn digest(cluster: &str, option: &str, value: &str) -> u64 {
    let secret = Secret::new(&sha256_hex(value.as_bytes()), salt_of(cluster, option));
    xxh3_64(secret.to_string().as_bytes())
}

/// The value of this option that a member's configuration has set last.
pub(super) fn latest(declarations: &Declarations, option: &str) -> Option<u64> {
    declarations.latest(xxh3_64(option.as_bytes()))
}

/// The value with which a node has started.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(in crate::start) struct Position {
    value: u64,
    /// `None` if no member had declared it.
    revision: Option<u64>,
}

/// By the name of the option.
pub(in crate::start) type Positions = BTreeMap<String, Position>;

fn declaration(option: &str, value: u64) -> Declaration {
    Declaration {
        option: xxh3_64(option.as_bytes()),
        value,
    }
}

/// The options of one start, compared with those that the cluster has had.
#[derive(Default)]
pub(super) struct History {
    positions: Positions,
    /// The values that the cluster is to note.
    new: Vec<Declaration>,
}

impl History {
    pub(super) fn new(positions: Positions) -> History {
        History {
            positions,
            new: Vec::new(),
        }
    }

    /// Whether a value is to be applied. `has_changed`: the node's last start had another.
    pub(super) fn is_edit(
        &mut self,
        declarations: &Declarations,
        option: &str,
        has_changed: bool,
        value: impl FnOnce() -> u64,
    ) -> bool {
        let last = self.positions.get(option).copied();
        let revision = last.and_then(|last| last.revision);
        let value = last
            .filter(|_| !has_changed)
            .map_or_else(value, |last| last.value);
        let has_caught_up = declarations.revision_of(declaration(option, value)) > revision;
        let is_edit = has_changed && !has_caught_up;
        if is_edit || latest(declarations, option).is_none() {
            self.new.push(declaration(option, value));
        }
        self.positions
            .insert(option.to_owned(), Position { value, revision });
        is_edit
    }

    /// Has the cluster note the values that were applied. Returns the record for the next start.
    pub(super) async fn note(self, mut handle: NodeHandle) -> Positions {
        let before = handle.view();
        if let Some(&last) = self.new.last()
            && before.level >= levels::SAFE_DEFAULTS
        {
            let noted = async {
                let request = RequestId(0);
                let ask = RingRequest::Declare(self.new.clone());
                handle
                    .admin(AdminRequest::Ring { request, ask })
                    .await?
                    .ok()?;
                let old_revision = before.declarations.revision_of(last);
                while handle.view().declarations.revision_of(last) == old_revision {
                    handle.view_changed().await.then_some(())?;
                }
                Some(())
            };
            if timeout(NOTE_PATIENCE, noted).await != Ok(Some(())) {
                tracing::warn!("the cluster has not recorded the options of this start");
            }
        }
        self.into_positions(&handle.view().declarations)
    }

    fn into_positions(mut self, declarations: &Declarations) -> Positions {
        for (option, position) in &mut self.positions {
            let revision = declarations.revision_of(declaration(option, position.value));
            position.revision = position.revision.max(revision);
        }
        self.positions
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_applies_unless_another_node_has_applied_it_first() {
        let mut declarations = Declarations::default();
        let mut nodes = vec![(1, Positions::new()); 2];
        for (step, (node, value, applies)) in [
            (0, 1, false),
            (1, 1, false),
            (0, 2, true),
            (0, 3, true),
            (1, 1, false),
            (1, 2, false),
            (0, 2, true),
            (1, 1, true),
            (0, 1, false),
            (0, 2, true),
            (0, 1, true),
            (1, 1, false),
            (1, 2, true),
        ]
        .into_iter()
        .enumerate()
        {
            let (last, positions) = nodes[node].clone();
            let mut history = History::new(positions);
            let is_edit = history.is_edit(&declarations, "maxmemory", value != last, || value);
            assert_eq!(is_edit, applies, "step {step}");
            declarations.add(&history.new);
            nodes[node] = (value, history.into_positions(&declarations));
        }
    }
}
