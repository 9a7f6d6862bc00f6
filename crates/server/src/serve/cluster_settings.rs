//! Stores `notify-keyspace-events` in Raft. Any node may be the one that publishes an event, so all
//! need the same value.
//!
//! **Invariants**
//!
//! 1. A `CONFIG SET` does not wait for Raft. Every node that has heard of it sees to its storage.
//! 2. A node's option sets the cluster's value if the cluster has none, if the option has changed
//!    since the node's last start and no other node has made that edit, or if the node is the only
//!    member. So an outdated file on a new or restarted member changes nothing.
//! 3. An option that is left out changes nothing.

use std::time::Duration;

use mds_cluster::state::{Declaration, EventSetting, Settings, levels};
use mds_cluster::{AdminRequest, ClusterView, MemberState, RingRequest};
use mds_runtime::NodeHandle;
use mds_types::RequestId;
use xxhash_rust::xxh3::xxh3_64;

use crate::config::{Effective, Origin};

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

/// Stands for an edit to these events.
fn edit_to(bits: u16) -> Declaration {
    Declaration {
        option: xxh3_64(b"notify-keyspace-events"),
        value: bits.into(),
    }
}

/// Stands for the start at which this node's option has last changed.
fn own_change(view: &ClusterView) -> Declaration {
    Declaration {
        option: xxh3_64(b"notify-keyspace-events of node"),
        value: view.me.0,
    }
}

/// Whether this node's option was added or changed, to a value that no other node has set since.
fn is_edited(option: EventSetting, view: &ClusterView) -> bool {
    let has_restarted = view.members.get(&view.me).is_some_and(|own| own.boot > 1);
    let before = view.settings.configured_events.get(&view.me);
    let revision = |declaration| view.declarations.revision_of(declaration);
    before.map_or(has_restarted, |bits| *bits != option.bits)
        && revision(edit_to(option.bits)) <= revision(own_change(view))
}

/// What an option has yet to change in the cluster.
pub(crate) fn change_by(option: EventSetting, view: &ClusterView) -> Option<Settings> {
    let stored = view.settings.events;
    let before = view.settings.configured_events.get(&view.me);
    let events = if stored.bits == option.bits {
        stored
    } else if is_edited(option, view) || view.members.len() == 1 {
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

/// Runs until the node ends.
pub(super) async fn store(mut option: Option<EventSetting>, mut handle: NodeHandle) {
    loop {
        let (view, events) = (handle.view(), handle.event_setting());
        let is_admitted = matches!(view.standing, MemberState::Waiting | MemberState::Active);
        if is_admitted {
            if let Some(change) = option.and_then(|option| change_by(option, &view)) {
                if merge(&handle, change).await
                    && let Some(stored) = option.take()
                    && view.level >= levels::SAFE_DEFAULTS
                {
                    let edit = is_edited(stored, &view).then(|| edit_to(stored.bits));
                    let request = RequestId(0);
                    let ask = RingRequest::Declare(Vec::from_iter(
                        edit.into_iter().chain([own_change(&view)]),
                    ));
                    handle.admin(AdminRequest::Ring { request, ask }).await;
                }
            } else {
                option = None;
                if events.since_us > 0 && events > view.settings.events {
                    merge(
                        &handle,
                        Settings {
                            events,
                            ..Settings::default()
                        },
                    )
                    .await;
                }
            }
        }
        if tokio::time::timeout(PAUSE, handle.view_changed()).await == Ok(false) {
            return;
        }
    }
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
            let change = change_by(set(100, option), &view);
            assert_eq!(change.map(|it| it.events), result, "{stored:?} {before:?}");
        }
    }

    #[test]
    fn an_edit_that_another_node_has_applied_undoes_no_later_one() {
        let set = |since_us, bits| EventSetting { since_us, bits };
        let mut view = three_members();
        view.settings.events = set(7, 3);
        view.settings.configured_events.insert(view.me, 3);
        let own = own_change(&view);
        for (history, result) in [
            ([own, edit_to(2), edit_to(3)], set(7, 3)),
            ([edit_to(2), edit_to(3), own], set(100, 2)),
        ] {
            std::sync::Arc::make_mut(&mut view.declarations).add(&history);
            assert_eq!(change_by(set(100, 2), &view).unwrap().events, result);
        }
        view.settings.configured_events.clear();
        view.members.get_mut(&view.me).unwrap().boot = 2;
        assert_eq!(
            change_by(set(100, 4), &view).unwrap().events,
            set(100, 4),
            "added"
        );
    }
}
