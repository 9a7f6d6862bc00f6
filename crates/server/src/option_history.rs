//! Tells a new edit of a cluster-wide option from one that another node has applied before.
//!
//! The cluster has the [order of all values](Declarations). A node records for each option the
//! value that it has started with, and that value's revision in this order.
//!
//! **Invariants**
//!
//! 1. A changed value is no edit if it has a later revision than this node's. The node has only
//!    caught up, and what others have set since then stays.
//! 2. A return to a value that the node has passed is an edit.
//! 3. A start that is refused records nothing, so the next one finds the same changes.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::Duration;

use mds_access::Secret;
use mds_access::password::{salt_of, sha256_hex};
use mds_cluster::state::{Declaration, Declarations, levels};
use mds_cluster::{AdminRequest, ClusterView, RingRequest};
use mds_runtime::NodeHandle;
use mds_types::RequestId;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;
use xxhash_rust::xxh3::xxh3_64;

use crate::data_file;

/// How long a start waits for the cluster to record its values.
const RECORD_PATIENCE: Duration = Duration::from_secs(5);

/// The number of an option that was deleted from the configuration, or has never been in it.
pub(crate) const LEFT_OUT: u64 = 0;

/// The value of an option.
pub(crate) enum Value {
    Number(u64),
    /// Only its [`digest`] is recorded.
    Secret(String),
}

/// A slow hash, because the value may be a password.
pub(crate) fn digest(cluster: &str, option: &str, value: &str) -> u64 {
    let secret = Secret::new(&sha256_hex(value.as_bytes()), salt_of(cluster, option));
    xxh3_64(secret.to_string().as_bytes())
}

/// The value of this option that a member's configuration has set last.
pub(crate) fn latest(declarations: &Declarations, option: &str) -> Option<u64> {
    declarations.latest(xxh3_64(option.as_bytes()))
}

fn declaration(option: &str, value: u64) -> Declaration {
    Declaration {
        option: xxh3_64(option.as_bytes()),
        value,
    }
}

/// The value with which a node has started.
#[derive(Clone, Copy, Serialize, Deserialize)]
struct Position {
    value: u64,
    /// `None` if no member had declared it.
    revision: Option<u64>,
}

/// The options of a node's last start.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Record {
    /// The salt of the digests. `reform` changes it.
    cluster: String,
    positions: BTreeMap<String, Position>,
}

/// What the value of an option means for the cluster.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Change {
    /// The node's last start had the same value. For a new node, another member has had it.
    None,
    /// The node has no last start on record, and no member was given this option.
    First,
    /// This node is the first with this change.
    Edit,
    /// Another node has made the same change.
    CaughtUp,
    /// Another node has made the same change, and a later one has replaced it.
    Outdated,
    /// The node has no last start on record, and all other members were given other values.
    Foreign,
}

/// The options of this start, beside those of the last one. It needs no running node.
pub(crate) struct OwnOptions {
    dir: PathBuf,
    file: &'static str,
    /// `None` for a new node, and at the first start after an upgrade from 0.6.0.
    last: Option<Record>,
    /// Whether `changed` comes from a record of release 0.6.0.
    has_old_record: bool,
    values: BTreeMap<String, Value>,
    /// The values as the last start would have recorded them.
    numbers: BTreeMap<String, u64>,
    changed: BTreeSet<String>,
}

impl OwnOptions {
    /// Reads the record of the last start. It has no options yet.
    pub(crate) fn load(dir: &Path, file: &'static str) -> Result<OwnOptions, String> {
        Ok(OwnOptions {
            dir: dir.to_owned(),
            file,
            last: data_file::json(dir, file)?,
            has_old_record: false,
            values: BTreeMap::new(),
            numbers: BTreeMap::new(),
            changed: BTreeSet::new(),
        })
    }

    /// Adds an option of this start. One that is not added keeps its recorded value.
    pub(crate) fn add(&mut self, option: &str, value: Value) {
        if let Some(last) = &self.last {
            let number = number_of(&last.cluster, option, &value);
            if Some(number) != self.last_value(option) {
                self.changed.insert(option.to_owned());
            }
            self.numbers.insert(option.to_owned(), number);
        }
        self.values.insert(option.to_owned(), value);
    }

    /// Takes the changed options from a record of release 0.6.0, for lack of a newer one.
    pub(crate) fn use_old_record(&mut self, changed: impl IntoIterator<Item = String>) {
        self.has_old_record = true;
        self.changed.extend(changed);
    }

    pub(crate) fn has_changes(&self) -> bool {
        !self.changed.is_empty()
    }

    pub(crate) fn has_record(&self) -> bool {
        self.last.is_some()
    }

    /// The options that any earlier start has had.
    pub(crate) fn recorded(&self) -> impl Iterator<Item = &String> {
        self.last.iter().flat_map(|last| last.positions.keys())
    }

    /// `None` if there is no record.
    pub(crate) fn last_value(&self, option: &str) -> Option<u64> {
        let position = self.last.as_ref()?.positions.get(option);
        Some(position.map_or(LEFT_OUT, |position| position.value))
    }

    /// Places the options in the order of a cluster that has acknowledged this start.
    pub(crate) fn compare(&self, view: &ClusterView) -> History<'_> {
        let cluster = view.cluster.to_string();
        let mut record = self.last.clone().unwrap_or_default();
        let mut changes = BTreeMap::new();
        for (option, value) in &self.values {
            let known = self.numbers.get(option).copied();
            let value = known
                .filter(|_| record.cluster == cluster)
                .unwrap_or_else(|| number_of(&cluster, option, value));
            let revision = record.positions.get(option).and_then(|last| last.revision);
            let position = Position { value, revision };
            let change = self.change(option, position, &view.declarations);
            changes.insert(option.clone(), change);
            record.positions.insert(option.clone(), position);
        }
        record.cluster = cluster;
        History {
            own: self,
            record,
            changes,
        }
    }

    /// `position` has the new value, and the revision of the last one.
    fn change(&self, option: &str, position: Position, declarations: &Declarations) -> Change {
        let revision = declarations.revision_of(declaration(option, position.value));
        let latest = latest(declarations, option);
        if !self.changed.contains(option) {
            if self.has_record() || self.has_old_record || revision.is_some() {
                Change::None
            } else if latest.is_some() {
                Change::Foreign
            } else {
                Change::First
            }
        } else if revision <= position.revision {
            Change::Edit
        } else if latest == Some(position.value) {
            Change::CaughtUp
        } else {
            Change::Outdated
        }
    }
}

fn number_of(cluster: &str, option: &str, value: &Value) -> u64 {
    match value {
        Value::Number(number) => *number,
        Value::Secret(text) => digest(cluster, option, text),
    }
}

/// The options of one start, compared with those that the cluster has had.
pub(crate) struct History<'a> {
    own: &'a OwnOptions,
    record: Record,
    changes: BTreeMap<String, Change>,
}

impl History<'_> {
    pub(crate) fn change(&self, option: &str) -> Change {
        self.changes.get(option).copied().unwrap_or(Change::None)
    }

    pub(crate) fn changes(&self) -> impl Iterator<Item = (&String, Change)> {
        self.changes
            .iter()
            .map(|(option, change)| (option, *change))
    }

    /// Makes this node's value the latest one, whatever the others have declared.
    pub(crate) fn make_edit(&mut self, option: &str) {
        self.changes.insert(option.to_owned(), Change::Edit);
    }

    /// The edits, and the values of options that the cluster has no record of. Those that are
    /// `ignored` are left out, or another node's edit to that value would count as catching up.
    fn to_declare(&self, declarations: &Declarations, ignored: &[&str]) -> Vec<Declaration> {
        let declared = self.changes().filter_map(|(option, change)| {
            let value = self.record.positions.get(option)?.value;
            let is_first = value != LEFT_OUT
                && latest(declarations, option).is_none()
                && !ignored.contains(&option.as_str());
            (change == Change::Edit || is_first).then(|| declaration(option, value))
        });
        declared.collect()
    }

    fn into_record(mut self, declarations: &Declarations) -> Record {
        for (option, position) in &mut self.record.positions {
            let revision = declarations.revision_of(declaration(option, position.value));
            position.revision = position.revision.max(revision);
        }
        self.record
    }

    /// Records the options in the cluster and on disk, once they are applied. Returns whether the
    /// file was written. A failure is only logged, because a node has to start on a full disk.
    pub(crate) async fn record(self, mut handle: NodeHandle, ignored: &[&str]) -> bool {
        let view = handle.view();
        if view.level >= levels::SAFE_DEFAULTS {
            let values = self.to_declare(&view.declarations, ignored);
            if timeout(RECORD_PATIENCE, declare(values, &mut handle)).await != Ok(Some(())) {
                tracing::warn!("the cluster has not recorded the options of this start");
            }
        }
        let own = self.own;
        let record = self.into_record(&handle.view().declarations);
        let stored = serde_json::to_vec(&record)
            .map_err(|error| error.to_string())
            .and_then(|json| data_file::replace(&own.dir, own.file, &json));
        if let Err(error) = &stored {
            tracing::warn!(error, "cannot record the options of this start");
        }
        stored.is_ok()
    }
}

/// Returns when this node's view has the values. `None` if Raft has refused them.
async fn declare(values: Vec<Declaration>, handle: &mut NodeHandle) -> Option<()> {
    let Some(&last) = values.last() else {
        return Some(());
    };
    let old_revision = handle.view().declarations.revision_of(last);
    let request = RequestId(0);
    let ask = RingRequest::Declare(values);
    let answer = handle.admin(AdminRequest::Ring { request, ask }).await?;
    answer.ok()?;
    while handle.view().declarations.revision_of(last) == old_revision {
        handle.view_changed().await.then_some(())?;
    }
    Some(())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use mds_types::{ClusterId, MemberInfo, NodeId};

    use super::Change::{CaughtUp, Edit, First, Foreign, Outdated};
    use super::*;

    const OPTION: &str = "maxmemory";

    /// Starts a node whose last start has left this record.
    fn start(record: &mut Option<Record>, value: Value, view: &mut ClusterView) -> Change {
        let dir = tempfile::tempdir().unwrap();
        let mut own = OwnOptions::load(dir.path(), "options.json").unwrap();
        own.last = record.take();
        own.add(OPTION, value);
        let history = own.compare(view);
        let change = history.change(OPTION);
        let declared = history.to_declare(&view.declarations, &[]);
        Arc::make_mut(&mut view.declarations).add(&declared);
        *record = Some(history.into_record(&view.declarations));
        change
    }

    #[test]
    fn a_value_is_an_edit_unless_another_node_has_applied_it_first() {
        let mut view = ClusterView::unborn(NodeId(1), MemberInfo::default(), 1);
        let mut records = vec![None; 5];
        let steps = [
            (0, 1, First),
            (1, 1, Change::None),
            (2, 1, Change::None),
            (0, 2, Edit),
            (0, 3, Edit),
            (1, 1, Change::None),
            (1, 2, Outdated),
            // A node that has caught up with one edit does not take the next for its own.
            (2, 2, Outdated),
            (0, 4, Edit),
            (2, 3, Outdated),
            (2, 4, CaughtUp),
            (0, 2, Edit),
            (1, 1, Edit),
            (0, 1, CaughtUp),
            (0, 2, Edit),
            (0, 1, Edit),
            (1, 1, Change::None),
            (1, 2, Edit),
            (3, 9, Foreign),
            (4, 3, Change::None),
            (0, LEFT_OUT, Edit),
            (1, LEFT_OUT, CaughtUp),
        ];
        for (step, (node, value, expected)) in steps.into_iter().enumerate() {
            let change = start(&mut records[node], Value::Number(value), &mut view);
            assert_eq!(change, expected, "step {step}");
        }
    }

    #[test]
    fn a_secret_has_not_changed_only_because_the_cluster_has_a_new_id() {
        let mut view = ClusterView::unborn(NodeId(1), MemberInfo::default(), 1);
        let mut record = None;
        for (cluster, password, expected) in [
            (1, "old", First),
            (2, "old", Change::None),
            (2, "old", Change::None),
            (3, "new", Edit),
        ] {
            view.cluster = ClusterId(cluster);
            let change = start(&mut record, Value::Secret(password.to_owned()), &mut view);
            assert_eq!(change, expected, "{password} in cluster {cluster}");
        }
    }
}
