//! Stores `notify-keyspace-events` in Raft. Any node may be the one that publishes an event, so all
//! need the same value.
//!
//! **Invariants**
//!
//! 1. A `CONFIG SET` does not wait for Raft. Every node that has heard of it sees to its storage.
//! 2. A node's option sets the cluster's value if the cluster has none, if the option was
//!    [edited](crate::option_history), or if the node is the only member. So an outdated file on a
//!    new or restarted member changes nothing.
//! 3. An option that is left out changes nothing.

use std::path::{Path, PathBuf};
use std::time::Duration;

use mds_cluster::state::{EventSetting, Settings};
use mds_cluster::{AdminRequest, ClusterView, MemberState, RingRequest};
use mds_runtime::NodeHandle;
use mds_types::RequestId;

use crate::config::{Effective, Origin};
use crate::option_history::{Change, History, OwnOptions, Value};

pub(crate) const OPTION: &str = "notify-keyspace-events";

/// The option of the last start of `serve`. `start` records it with its other options.
const RECORD_FILE: &str = "declared-events.json";

/// The longest pause between two comparisons of this node's value with the stored one.
const PAUSE: Duration = Duration::from_millis(500);

/// The option of a node that starts now, if it was given.
pub(crate) fn option(effective: &Effective) -> Option<EventSetting> {
    let is_given = effective.origin("notify_keyspace_events") != Origin::Default;
    is_given.then(|| EventSetting {
        since_us: mds_runtime::now().wall_us,
        bits: effective.config.notify_keyspace_events.bits(),
    })
}

/// What an option has yet to change in the cluster.
fn change_by(option: EventSetting, change: Change, view: &ClusterView) -> Option<Settings> {
    let stored = view.settings.events;
    let before = view.settings.configured_events.get(&view.me);
    let events = if stored.bits == option.bits {
        stored
    } else if change == Change::Edit || view.members.len() == 1 {
        let since_us = option.since_us.max(stored.since_us.saturating_add(1));
        EventSetting { since_us, ..option }
    } else if stored.since_us == 0 {
        // It must lose against a `CONFIG SET` that is not stored yet.
        EventSetting {
            since_us: 1,
            ..option
        }
    } else {
        stored
    };
    let is_news = events != stored || before != Some(&option.bits);
    is_news.then(|| Settings {
        events,
        configured_events: [(view.me, option.bits)].into(),
    })
}

/// The option as a value of the history. No events are one too, unlike an option that is left out.
pub(crate) fn value_of(option: EventSetting) -> Value {
    Value::Number(u64::from(option.bits) + 1)
}

/// Compares the option with what release 0.6.0 has recorded in Raft, for a node without a record.
pub(crate) fn use_old_record(option: EventSetting, history: &mut History, view: &ClusterView) {
    let change = match view.settings.configured_events.get(&view.me) {
        Some(bits) if *bits == option.bits => Change::Known,
        Some(_) => Change::Edit,
        None => return,
    };
    history.set_change(OPTION, change);
}

/// Whether the cluster keeps another value, unless the option is an edit.
pub(crate) fn is_overruled(option: EventSetting, view: &ClusterView) -> bool {
    let stored = view.settings.events;
    stored.bits != option.bits && stored.since_us > 0 && view.members.len() > 1
}

/// Returns when the cluster has taken note of the option, or the node has ended. Says so if the
/// cluster keeps another value.
pub(crate) async fn apply(
    option: EventSetting,
    change: Change,
    handle: &mut NodeHandle,
) -> Option<&'static str> {
    let is_ignored = change != Change::Edit && is_overruled(option, &handle.view());
    while let Some(settings) = change_by(option, change, &handle.view()) {
        if merge(handle, settings).await || !pause(handle).await {
            break;
        }
    }
    is_ignored.then_some(
        "the cluster keeps its notify-keyspace-events, which differs from the value given to this \
         node: change it with CONFIG SET",
    )
}

/// Applies the option of `serve`.
async fn apply_alone(
    option: EventSetting,
    dir: &Path,
    handle: &mut NodeHandle,
) -> Result<(), String> {
    let mut own = OwnOptions::load(dir, RECORD_FILE)?;
    own.add(OPTION, value_of(option));
    while !is_admitted(&handle.view()) {
        if !pause(handle).await {
            return Ok(());
        }
    }
    let view = handle.view();
    let mut history = own.compare(&view);
    if !own.has_record() {
        use_old_record(option, &mut history, &view);
    }
    if let Some(warning) = apply(option, history.change(OPTION), handle).await {
        tracing::warn!("{warning}");
    }
    history.record(handle.clone()).await;
    Ok(())
}

/// Applies the option, if there is one, and then stores each `CONFIG SET`. An error stops the node.
pub(super) async fn store(
    option: Option<EventSetting>,
    dir: PathBuf,
    mut handle: NodeHandle,
) -> Result<(), String> {
    if let Some(option) = option {
        apply_alone(option, &dir, &mut handle).await?;
    }
    while pause(&mut handle).await {
        let view = handle.view();
        let events = handle.event_setting();
        if is_admitted(&view) && events.since_us > 0 && events > view.settings.events {
            let change = Settings {
                events,
                ..Settings::default()
            };
            merge(&handle, change).await;
        }
    }
    Ok(())
}

/// Whether the cluster has acknowledged this start.
pub(crate) fn is_admitted(view: &ClusterView) -> bool {
    matches!(view.standing, MemberState::Waiting | MemberState::Active)
}

/// Waits for a new view, or for a short time. Returns whether the node still runs.
async fn pause(handle: &mut NodeHandle) -> bool {
    tokio::time::timeout(PAUSE, handle.view_changed()).await != Ok(false)
}

/// Whether Raft has accepted the change. A merge is idempotent, and needs no request ID.
async fn merge(handle: &NodeHandle, change: Settings) -> bool {
    let (request, ask) = (RequestId(0), RingRequest::MergeSettings(change));
    let answer = handle.admin(AdminRequest::Ring { request, ask }).await;
    matches!(answer, Some(Ok(_)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::serve::tests::three_members;

    #[test]
    fn an_option_counts_if_it_is_the_first_or_edited_or_of_the_only_member() {
        let set = |since_us, bits| EventSetting { since_us, bits };
        for (members, stored, before, option, result) in [
            (3, set(0, 0), None, 5, Some(set(1, 5))),
            (3, set(0, 0), None, 0, Some(set(0, 0))),
            (3, set(7, 5), None, 0, Some(set(7, 5))),
            (3, set(7, 5), Some(6), 6, None),
            (3, set(7, 5), Some(5), 0, Some(set(100, 0))),
            (3, set(200, 5), Some(5), 6, Some(set(201, 6))),
            (1, set(7, 5), Some(6), 6, Some(set(100, 6))),
        ] {
            let mut view = three_members();
            view.members.retain(|node, _| node.0 <= members);
            view.settings.events = stored;
            view.settings
                .configured_events
                .extend(before.map(|bits| (view.me, bits)));
            let option = set(100, option);
            let dir = tempfile::tempdir().unwrap();
            let mut own = OwnOptions::load(dir.path(), RECORD_FILE).unwrap();
            own.add(OPTION, value_of(option));
            let mut history = own.compare(&view);
            use_old_record(option, &mut history, &view);
            let change = change_by(option, history.change(OPTION), &view);
            let events = change.map(|settings| settings.events);
            assert_eq!(events, result, "{stored:?} {before:?}");
        }
    }
}
