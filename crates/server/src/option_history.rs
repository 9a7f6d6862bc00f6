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
//! 3. An unknown value is no edit if another node has changed that option since this node's last
//!    start. Either file may be the newer one.
//! 4. A value that is neither known nor an edit may be a new one or an outdated one. The caller
//!    has to settle that before it records the start, or the next one would take it for known.
//! 5. After a start that has ended while it applied an edit, any value of that option counts as
//!    changed. So a return to the old file takes the edit back, or is a conflict.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::Duration;

use mds_access::Secret;
use mds_access::password::{salt_of, sha256_hex};
use mds_cluster::state::{Declaration, Declarations, FirstOption, FirstSetting, InForce, levels};
use mds_cluster::{AdminRequest, ClusterView, RingRequest};
use mds_runtime::NodeHandle;
use mds_types::RequestId;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;
use xxhash_rust::xxh3::xxh3_64;

use crate::data_file;

/// How long a start waits for the cluster to record its values.
pub(crate) const RECORD_PATIENCE: Duration = Duration::from_secs(5);

/// The number of an option that was deleted from the configuration, or has never been in it.
pub(crate) const LEFT_OUT: u64 = 0;

/// The value of an option.
pub(crate) enum Value {
    Number(u64),
    /// Only its [`digest`] is recorded.
    Secret(String),
}

/// A slow hash, because the value may be a password.
pub(crate) fn digest(salt: &str, option: &str, value: &str) -> u64 {
    let secret = Secret::new(&sha256_hex(value.as_bytes()), salt_of(salt, option));
    xxh3_64(secret.to_string().as_bytes())
}

/// The value of this option that a member's configuration has set last.
pub(crate) fn latest(declarations: &Declarations, option: &str) -> Option<u64> {
    declarations.latest(xxh3_64(option.as_bytes()))
}

pub(crate) fn declaration(option: &str, value: u64) -> Declaration {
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
    /// The lineage of the cluster, which salts the digests. Empty until a start has been recorded.
    salt: String,
    positions: BTreeMap<String, Position>,
    /// The cluster's latest revision at the end of that start.
    revision: u64,
    /// The options that a later start has begun to edit, without reaching its end.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    interrupted: BTreeSet<String>,
}

impl Record {
    /// An option that the node has never had counts as left out since the last deletion it saw.
    fn position_of(&self, option: &str, declarations: &Declarations) -> Position {
        let deletion = || declarations.revision_of(declaration(option, LEFT_OUT));
        let position = self.positions.get(option).copied();
        position.unwrap_or_else(|| Position {
            value: LEFT_OUT,
            revision: deletion().filter(|revision| *revision <= self.revision),
        })
    }

    /// Whether another node has given this option another value since that start.
    fn is_outdated(&self, option: &str, declarations: &Declarations) -> bool {
        let own = self.position_of(option, declarations).value;
        let other = latest(declarations, option).filter(|value| *value != own);
        let revision = other.and_then(|value| declarations.revision_of(declaration(option, value)));
        revision > Some(self.revision)
    }
}

/// What the value of an option means for the cluster.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Change {
    /// The node's last start had this value. For a node without one, another member has had it.
    Known,
    /// This node is the first with this change.
    Edit,
    /// The node has no last start on record, and no member was given this option.
    First,
    /// Another node has changed it too, or a node without a record has a value of its own.
    Unsettled,
}

/// The options of this start, beside those of the last one. It needs no running node.
pub(crate) struct OwnOptions {
    dir: PathBuf,
    file: &'static str,
    /// `None` for a new node, and at the first start after an upgrade from 0.6.0.
    last: Option<Record>,
    /// Whether the directory was created with this release, and no start has been recorded.
    pub(crate) is_new: bool,
    values: BTreeMap<String, Value>,
    /// The values as the last start would have recorded them.
    numbers: BTreeMap<String, u64>,
    /// Whether each option differs from that of the last start, as far as that is on record.
    has_changed: BTreeMap<String, bool>,
    /// For an option, another one that changes the same setting.
    linked: BTreeMap<String, String>,
}

impl OwnOptions {
    /// Reads the record of the last start. It has no options yet.
    pub(crate) fn load(dir: &Path, file: &'static str) -> Result<OwnOptions, String> {
        let mut last: Option<Record> = data_file::json(dir, file)?;
        let is_new = last.take_if(|record| record.salt.is_empty()).is_some();
        Ok(OwnOptions {
            dir: dir.to_owned(),
            file,
            last,
            is_new,
            values: BTreeMap::new(),
            numbers: BTreeMap::new(),
            has_changed: BTreeMap::new(),
            linked: BTreeMap::new(),
        })
    }

    /// Lets a new node stay [one](OwnOptions::is_new) across restarts.
    pub(crate) fn store_if_new(&self) {
        if self.is_new {
            store(&Record::default(), &self.dir, self.file);
        }
    }

    /// Adds an option of this start. One that is not added keeps its recorded value.
    pub(crate) fn add(&mut self, option: &str, value: Value) {
        if let Some(last) = &self.last {
            let number = number_of(&last.salt, option, &value);
            let has_changed =
                Some(number) != self.last_value(option) || last.interrupted.contains(option);
            self.has_changed.insert(option.to_owned(), has_changed);
            self.numbers.insert(option.to_owned(), number);
        }
        self.values.insert(option.to_owned(), value);
    }

    /// Takes from a record of release 0.6.0 whether an option has changed, for lack of a newer one.
    pub(crate) fn use_old_record(&mut self, option: &str, has_changed: bool) {
        self.has_changed
            .entry(option.to_owned())
            .or_insert(has_changed);
    }

    /// Whether any option may differ from that of the last start.
    pub(crate) fn may_have_changed(&self) -> bool {
        self.values.iter().any(|(option, value)| {
            let is_given = !matches!(value, Value::Number(LEFT_OUT));
            self.has_changed.get(option).copied().unwrap_or(is_given)
        })
    }

    pub(crate) fn has_record(&self) -> bool {
        self.last.is_some()
    }

    /// The options that any earlier start has had.
    pub(crate) fn recorded(&self) -> impl Iterator<Item = &String> {
        let last = self.last.iter();
        last.flat_map(|last| last.positions.keys().chain(&last.interrupted))
    }

    /// `None` if there is no record.
    pub(crate) fn last_value(&self, option: &str) -> Option<u64> {
        let position = self.last.as_ref()?.positions.get(option);
        Some(position.map_or(LEFT_OUT, |position| position.value))
    }

    /// Makes an edit of either option unsettled if another node has changed the other.
    pub(crate) fn link(&mut self, one: &str, other: &str) {
        self.linked.insert(one.to_owned(), other.to_owned());
        self.linked.insert(other.to_owned(), one.to_owned());
    }

    /// `position` has the new value, and the revision of the last one.
    fn change_of(&self, option: &str, position: Position, declarations: &Declarations) -> Change {
        let revision = declarations.revision_of(declaration(option, position.value));
        let is_outdated = |option: &str| {
            let last = self.last.as_ref();
            last.is_some_and(|last| last.is_outdated(option, declarations))
        };
        let linked = self.linked.get(option).map(String::as_str);
        let is_overtaken =
            revision > position.revision || is_outdated(option) || linked.is_some_and(is_outdated);
        match self.has_changed.get(option) {
            Some(has_changed) if !has_changed => Change::Known,
            Some(_) if is_overtaken => Change::Unsettled,
            Some(_) => Change::Edit,
            None if revision.is_some() || position.value == LEFT_OUT => Change::Known,
            None if latest(declarations, option).is_none() => Change::First,
            None => Change::Unsettled,
        }
    }

    /// Records that this start is about to apply its edits.
    pub(crate) fn note_edits(&self, history: &History) {
        let edits = history
            .changes()
            .filter(|(_, change)| *change == Change::Edit);
        let edits = BTreeSet::from_iter(edits.map(|(option, _)| option.clone()));
        if let Some(mut last) = self.last.clone().filter(|_| !edits.is_empty()) {
            last.interrupted.extend(edits);
            store(&last, &self.dir, self.file);
        }
    }

    /// Places the options in the order of a cluster that has acknowledged this start.
    pub(crate) fn compare(&self, view: &ClusterView) -> History {
        let mut record = self.last.clone().unwrap_or_else(|| Record {
            salt: view.cluster.lineage().to_string(),
            ..Record::default()
        });
        record.interrupted.clear();
        let mut changes = BTreeMap::new();
        for (option, value) in &self.values {
            let known = self.numbers.get(option).copied();
            let value = known.unwrap_or_else(|| number_of(&record.salt, option, value));
            let revision = record.position_of(option, &view.declarations).revision;
            let position = Position { value, revision };
            let change = self.change_of(option, position, &view.declarations);
            changes.insert(option.clone(), change);
            record.positions.insert(option.clone(), position);
        }
        History {
            dir: self.dir.clone(),
            file: self.file,
            record,
            changes,
            in_force: Vec::new(),
        }
    }
}

fn number_of(salt: &str, option: &str, value: &Value) -> u64 {
    match value {
        Value::Number(number) => *number,
        Value::Secret(text) => digest(salt, option, text),
    }
}

/// Returns whether it has succeeded. A failure is only logged: a node has to start on a full disk.
fn store(record: &Record, dir: &Path, file: &str) -> bool {
    let stored = serde_json::to_vec(record)
        .map_err(|error| error.to_string())
        .and_then(|json| data_file::replace(dir, file, &json));
    if let Err(error) = &stored {
        tracing::warn!(error, "cannot record the options of this start");
    }
    stored.is_ok()
}

/// The options of one start, compared with those that the cluster has had.
pub(crate) struct History {
    dir: PathBuf,
    file: &'static str,
    record: Record,
    changes: BTreeMap<String, Change>,
    /// The users that agree with the options, for the cluster to remember.
    pub(crate) in_force: Vec<InForce>,
}

impl History {
    pub(crate) fn change(&self, option: &str) -> Change {
        self.changes.get(option).copied().unwrap_or(Change::Known)
    }

    pub(crate) fn changes(&self) -> impl Iterator<Item = (&String, Change)> {
        self.changes
            .iter()
            .map(|(option, change)| (option, *change))
    }

    /// Overrules the comparison.
    pub(crate) fn set_change(&mut self, option: &str, change: Change) {
        self.changes.insert(option.to_owned(), change);
    }

    /// Keeps the value out of the cluster's order, because it has never been in force.
    pub(crate) fn withhold(&mut self, option: &str) {
        self.changes.remove(option);
    }

    /// This node's proposal for a setting that these options change.
    pub(crate) fn proposal(&self, setting: FirstSetting, options: &[&str]) -> FirstOption {
        let value_of = |option: &&str| {
            let position = self.record.positions.get(*option)?;
            Some(declaration(option, position.value))
        };
        let hash_of = |option: &&str| declaration(option, LEFT_OUT).option;
        FirstOption {
            setting,
            options: options.iter().map(hash_of).collect(),
            values: options.iter().filter_map(value_of).collect(),
        }
    }

    /// The edits, and the values that the cluster has no record of.
    fn to_declare(&self, declarations: &Declarations) -> Vec<Declaration> {
        let declared = self.changes().filter_map(|(option, change)| {
            let value = self.record.positions.get(option)?.value;
            let is_first = value != LEFT_OUT && latest(declarations, option).is_none();
            (change == Change::Edit || is_first).then(|| declaration(option, value))
        });
        declared.collect()
    }

    fn take_revisions(&mut self, declarations: &Declarations) {
        self.record.revision = declarations.revision();
        for (option, position) in &mut self.record.positions {
            let revision = declarations.revision_of(declaration(option, position.value));
            position.revision = position.revision.max(revision);
        }
    }

    /// Records the options on disk and in the cluster, once they are applied. In an upgrade, the
    /// cluster gets them when its level allows that. Returns whether the file was written.
    pub(crate) async fn record(self, mut handle: NodeHandle) -> bool {
        let is_supported = |view: &ClusterView| view.level >= levels::SAFE_DEFAULTS;
        if is_supported(&handle.view()) {
            return self.record_in_cluster(handle).await;
        }
        let is_stored = store(&self.record, &self.dir, self.file);
        tokio::spawn(async move {
            while handle.view_changed().await {
                if is_supported(&handle.view()) {
                    self.record_in_cluster(handle).await;
                    return;
                }
            }
        });
        is_stored
    }

    async fn record_in_cluster(mut self, mut handle: NodeHandle) -> bool {
        let values = self.to_declare(&handle.view().declarations);
        let declared = declare(values, std::mem::take(&mut self.in_force), &mut handle);
        if timeout(RECORD_PATIENCE, declared).await != Ok(Some(())) {
            tracing::warn!("the cluster has not recorded the options of this start");
        }
        self.take_revisions(&handle.view().declarations);
        store(&self.record, &self.dir, self.file)
    }
}

/// Returns when this node's view has the values. `None` if Raft has refused them.
async fn declare(
    values: Vec<Declaration>,
    in_force: Vec<InForce>,
    handle: &mut NodeHandle,
) -> Option<()> {
    if values.is_empty() && in_force.is_empty() {
        return Some(());
    }
    let last = values.last().copied();
    let revision_in = |view: &ClusterView| view.declarations.revision_of(last?);
    let old_revision = revision_in(&handle.view());
    let request = RequestId(0);
    let ask = RingRequest::Declare(values, in_force);
    let answer = handle.admin(AdminRequest::Ring { request, ask }).await?;
    answer.ok()?;
    while last.is_some() && revision_in(&handle.view()) == old_revision {
        handle.view_changed().await.then_some(())?;
    }
    Some(())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use mds_types::{ClusterId, MemberInfo, NodeId};

    use super::Change::{Edit, First, Known, Unsettled};
    use super::*;

    const OPTION: &str = "maxmemory";

    /// Starts a node whose last start has left this record.
    fn start(record: &mut Option<Record>, value: Value, view: &mut ClusterView) -> Change {
        let dir = tempfile::tempdir().unwrap();
        let mut own = OwnOptions::load(dir.path(), "options.json").unwrap();
        own.last = record.take();
        own.add(OPTION, value);
        let mut history = own.compare(view);
        let change = history.change(OPTION);
        let declared = history.to_declare(&view.declarations);
        Arc::make_mut(&mut view.declarations).add(&declared);
        history.take_revisions(&view.declarations);
        *record = Some(history.record);
        change
    }

    #[test]
    fn a_value_is_an_edit_unless_another_node_has_applied_it_first() {
        let mut view = ClusterView::unborn(NodeId(1), MemberInfo::default(), 1);
        let mut records = vec![None; 5];
        let steps = [
            (0, 1, First),
            (1, 1, Known),
            (2, 1, Known),
            (0, 2, Edit),
            (0, 3, Edit),
            (1, 1, Known),
            (1, 2, Unsettled),
            // A node that has caught up with one edit does not take the next for its own.
            (2, 2, Unsettled),
            (0, 4, Edit),
            (2, 3, Unsettled),
            (2, 4, Unsettled),
            (0, 2, Edit),
            (1, 1, Edit),
            (0, 1, Unsettled),
            (0, 2, Edit),
            (0, 1, Edit),
            (1, 1, Known),
            (1, 2, Edit),
            (3, 9, Unsettled),
            (4, 3, Known),
            (0, 2, Unsettled),
            (0, LEFT_OUT, Edit),
            (1, LEFT_OUT, Unsettled),
        ];
        for (step, (node, value, expected)) in steps.into_iter().enumerate() {
            let change = start(&mut records[node], Value::Number(value), &mut view);
            assert_eq!(change, expected, "step {step}");
        }
    }

    #[test]
    fn an_edit_that_has_waited_while_another_was_applied_is_unsettled() {
        let mut view = ClusterView::unborn(NodeId(1), MemberInfo::default(), 1);
        let mut records = vec![None; 3];
        let steps = [
            (0, 1, First),
            (1, 1, Known),
            (2, 1, Known),
            (0, 3, Edit),
            (1, 2, Unsettled),
            // This node has had the old value until after that edit.
            (2, 1, Known),
            (2, 4, Edit),
        ];
        for (step, (node, value, expected)) in steps.into_iter().enumerate() {
            let change = start(&mut records[node], Value::Number(value), &mut view);
            assert_eq!(change, expected, "step {step}");
        }
    }

    #[test]
    fn a_node_that_came_after_a_deletion_can_add_the_option_again() {
        let mut view = ClusterView::unborn(NodeId(1), MemberInfo::default(), 1);
        let mut first = None;
        start(&mut first, Value::Number(1), &mut view);
        let record_of = |view: &ClusterView| {
            Some(Record {
                revision: view.declarations.revision(),
                ..Record::default()
            })
        };
        let mut earlier = record_of(&view);
        start(&mut first, Value::Number(LEFT_OUT), &mut view);
        let mut later = record_of(&view);
        assert_eq!(start(&mut earlier, Value::Number(1), &mut view), Unsettled);
        assert_eq!(start(&mut later, Value::Number(1), &mut view), Edit);
    }

    #[test]
    fn a_return_to_the_old_value_takes_an_interrupted_edit_back() {
        let mut view = ClusterView::unborn(NodeId(1), MemberInfo::default(), 1);
        view.cluster = ClusterId(7);
        let mut record = None;
        start(&mut record, Value::Number(1), &mut view);

        let dir = tempfile::tempdir().unwrap();
        let load = || OwnOptions::load(dir.path(), "options.json").unwrap();
        let mut own = load();
        own.last = record;
        own.add(OPTION, Value::Number(2));
        own.note_edits(&own.compare(&view));

        let mut record = load().last;
        assert_eq!(start(&mut record, Value::Number(1), &mut view), Edit);
        assert_eq!(start(&mut record, Value::Number(1), &mut view), Known);
    }

    #[test]
    fn a_secret_stays_known_after_a_reform() {
        let mut view = ClusterView::unborn(NodeId(1), MemberInfo::default(), 1);
        view.cluster = ClusterId(7);
        let secret = |text: &str| Value::Secret(text.to_owned());
        let mut survivor = None;
        assert_eq!(start(&mut survivor, secret("old"), &mut view), First);
        view.cluster = view.cluster.successor(9);
        assert_eq!(start(&mut survivor, secret("old"), &mut view), Known);
        assert_eq!(start(&mut None, secret("old"), &mut view), Known);
        assert_eq!(start(&mut survivor, secret("new"), &mut view), Edit);
    }
}
