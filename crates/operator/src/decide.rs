//! What to do next: a pure function from what was seen to one action, or to a reason to wait, in
//! words.
//!
//! Level-triggered: nothing is remembered between two decisions, so an operator that dies after any
//! action and starts anew decides from what there is. Each action may be carried out twice:
//! requests to the ring are named by the state that they were decided in ([`request_id`]), all
//! others are idempotent by nature.
//!
//! **Invariants** (tested on a model of the world in which pods, volumes and the ring move by
//! themselves)
//!
//! 1. A pod is never taken away by scaling while its node is on the ring, be it the present or the
//!    next one.
//! 2. A ring change is asked for only when none is under way, and never to a ring of fewer than N
//!    nodes.
//! 3. A node that serves is restarted for an upgrade only when all nodes on the ring serve, no
//!    change is under way, and the cluster's [`Health`] allows it: one at a time.
//! 4. A volume is deleted only when no pod uses it and no member of the cluster lives on it.
//! 5. A cluster is born once: never again while the status remembers one, and never while some pod
//!    cannot be asked.
//! 6. Only members whose pod runs on another directory by now are replaced as dead: one that is
//!    just down keeps its place.
//! 7. If nothing else happens, the ring comes to the size that was asked for.
//!
//! What it does not do: judge whether a change is safe in the ring's own terms. The cluster does,
//! and refuses; the refusal is reported and asked again.

mod health;
mod observed;
mod outage;

use std::collections::BTreeSet;

use crate::hosts::REGION;
pub use crate::quorums::Quorums;
pub use health::Health;
pub use observed::{Cluster, Member, Node, Observed, Pod, Stage, Wanted, ordinal};
pub use outage::{degraded, is_creating, is_rolling, to_withdraw};

/// One thing to do.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Action {
    /// Have the StatefulSet keep so many pods.
    SetReplicas(u32),
    /// Give birth to the cluster.
    Init,
    /// A change of the ring.
    Ring(Change),
    /// Delete a pod, so that it is made again from the present template.
    RestartPod(u32),
    /// Delete a volume that nobody needs.
    DeleteVolume(u32),
}

/// A request to the ring, nodes by id.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Change {
    /// Take waiting members in.
    Join(Vec<String>),
    /// Let members go.
    Leave(Vec<String>),
    /// Waiting members take the places of dead ones.
    Replace {
        /// Who is gone.
        dead: Vec<String>,
        /// Who takes their places.
        with: Vec<String>,
    },
    /// Forget a dead member that is not on the ring.
    Remove(String),
    /// Change N, R and W.
    Quorums(Quorums),
    /// Call the change under way off.
    Abort,
    /// Wait for a dead member no more.
    Exclude(String),
}

/// What comes of looking.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Decision {
    /// Do this; and what it is, in words.
    Act(Action, String),
    /// Nothing can be done now; and why.
    Wait(String),
    /// All is as it was asked for.
    Done,
}

/// A name for a request that is the same as long as the cluster stands where it stood when the
/// request was decided: the ring's version grows with each stage of each change, and with each
/// abort.
pub fn request_id(cluster: &Cluster, change: &Change) -> String {
    let text = format!("{}/{}/{change:?}", cluster.id, cluster.version);
    format!("{:032x}", xxhash_rust::xxh3::xxh3_128(text.as_bytes()))
}

/// Decides.
pub fn decide(seen: &Observed) -> Decision {
    if seen.wanted.paused {
        return Decision::Wait(
            "paused: the operator makes no changes until spec.paused is false".to_owned(),
        );
    }
    let Some(replicas) = seen.replicas else {
        let size = seen.wanted.size;
        return act(Action::SetReplicas(size), format!("starting {size} pods"));
    };
    let Some(cluster) = &seen.cluster else {
        return unborn(seen, replicas);
    };
    let eye = Eye {
        seen,
        cluster,
        replicas,
    };
    eye.pods_of_the_ring()
        .or_else(|| eye.broken_pod())
        .or_else(|| eye.change_under_way())
        .or_else(|| eye.lost_member())
        .or_else(|| eye.stale_member())
        .or_else(|| eye.unsettled())
        .or_else(|| eye.grow())
        .or_else(|| eye.change_quorums())
        .or_else(|| eye.shrink())
        .or_else(|| eye.drop_pods())
        .or_else(|| eye.drop_volume())
        .or_else(|| eye.upgrade())
        .or_else(|| eye.disturbed().map(Decision::Wait))
        .unwrap_or(Decision::Done)
}

/// What the cluster's health says needs attention, apart from nodes that are down.
pub fn problem(seen: &Observed) -> Option<String> {
    seen.cluster.as_ref()?.health.as_ref()?.problem.clone()
}

/// Why some keys cannot be read or written, if that may be.
pub fn unavailable(seen: &Observed) -> Option<String> {
    let Some(cluster) = &seen.cluster else {
        return Some("no node responds to the operator".to_owned());
    };
    health::of(seen, cluster).unavailable
}

fn act(action: Action, why: impl Into<String>) -> Decision {
    Decision::Act(action, why.into())
}

/// Before birth. Only when each pod says by itself that it belongs to no cluster is there none.
fn unborn(seen: &Observed, replicas: u32) -> Decision {
    let size = seen.wanted.size;
    let all_say_so = (0..replicas).all(|ordinal| {
        let node = seen.pods.get(&ordinal).and_then(|pod| pod.node.as_ref());
        node.is_some_and(|node| !node.born)
    });
    // Of a cluster that only does not answer just now, pods that are too many may have left volumes
    // behind, which have to go first; it has to be asked.
    if replicas < size && !seen.was_born {
        return act(Action::SetReplicas(size), format!("starting {size} pods"));
    }
    if !all_say_so {
        // A pod that cannot start from the template it was made of would be waited for for ever.
        let broken = seen.pods.iter().find(|(_, pod)| {
            let is_silent = !pod.ready && !pod.terminating && pod.node.is_none();
            !pod.up_to_date && is_silent && (pod.is_stuck || !seen.was_born)
        });
        return match broken {
            Some((ordinal, _)) => act(
                Action::RestartPod(*ordinal),
                format!(
                    "{}-{ordinal} does not start: recreating it from the current template",
                    seen.name
                ),
            ),
            None => Decision::Wait(format!(
                "waiting for all {replicas} pods to respond; no response from: {}",
                silent(seen, replicas)
            )),
        };
    }
    if seen.was_born {
        return Decision::Wait(
            "all volumes are empty, but the cluster was already initialized: restore the volumes, \
             or delete and recreate this resource"
                .to_owned(),
        );
    }
    if replicas > size {
        return act(
            Action::SetReplicas(size),
            format!("scaling down to {size} pods before the cluster is initialized"),
        );
    }
    act(
        Action::Init,
        format!("initializing the cluster with {size} nodes"),
    )
}

fn silent(seen: &Observed, replicas: u32) -> String {
    let silent =
        (0..replicas).filter(|ordinal| seen.pods.get(ordinal).is_none_or(|pod| pod.node.is_none()));
    names(seen, silent)
}

/// Pods by name, each with its trouble.
fn names(seen: &Observed, ordinals: impl Iterator<Item = u32>) -> String {
    let names: Vec<String> = ordinals.map(|it| format!("{}-{it}", seen.name)).collect();
    match names.is_empty() {
        true => "none".to_owned(),
        false => seen.with_troubles(&names),
    }
}

/// A cluster that is there, looked at from all sides.
struct Eye<'a> {
    seen: &'a Observed,
    cluster: &'a Cluster,
    replicas: u32,
}

impl Eye<'_> {
    /// The ordinal of a member's pod.
    fn ordinal(&self, member: &Member) -> Option<u32> {
        self.seen.ordinal(&member.name)
    }

    fn names_of(&self, ids: &[String]) -> String {
        let names: Vec<String> = ids.iter().map(|id| self.cluster.name_of(id)).collect();
        names.join(", ")
    }

    /// The node that runs in this pod.
    fn node(&self, ordinal: u32) -> Option<&Node> {
        self.seen.pods.get(&ordinal)?.node.as_ref()
    }

    /// The node that now runs in the pod of a member.
    fn node_of(&self, member: &Member) -> Option<&Node> {
        self.node(self.ordinal(member)?)
    }

    /// The ordinals of the members that are on the ring.
    fn ring_ordinals(&self) -> impl Iterator<Item = u32> {
        let on_ring = self.cluster.on_ring();
        on_ring.filter_map(|(_, member)| self.ordinal(member))
    }

    /// The member that runs in this pod.
    fn member_in(&self, ordinal: u32) -> Option<(&String, &Member)> {
        let id = &self.node(ordinal)?.id;
        self.cluster.members.get_key_value(id)
    }

    /// Whether a member's directory is gone: its pod runs, on another one.
    fn is_lost(&self, id: &str) -> bool {
        let Some(member) = self.cluster.members.get(id) else {
            return false;
        };
        !member.alive && self.node_of(member).is_some_and(|node| node.id != id)
    }

    /// A sentence that says that these members are in this state, with the known causes.
    fn are<'a>(&self, members: impl Iterator<Item = &'a Member>, state: &str) -> Option<String> {
        let names: BTreeSet<&String> = members.map(|member| &member.name).collect();
        let first = names.first()?;
        if names.len() > 1 {
            return Some(format!("{} are {state}", self.seen.with_troubles(names)));
        }
        let trouble = self.seen.pod(first).and_then(|pod| pod.trouble.as_ref());
        let trouble = trouble.map_or_else(String::new, |trouble| format!(" ({trouble})"));
        Some(format!("{first} is {state}{trouble}"))
    }

    fn is_stable(&self) -> bool {
        self.cluster.stage == "stable"
    }

    /// Why the ring should not be changed on purpose now, and no node be restarted.
    fn disturbed(&self) -> Option<String> {
        let dead = self
            .cluster
            .on_ring()
            .map(|(_, it)| it)
            .filter(|it| !it.alive);
        let unready = self.cluster.on_ring().filter(|(id, member)| {
            let pod = self.seen.pod(&member.name).filter(|pod| pod.serves());
            pod.and_then(|pod| pod.node.as_ref())
                .is_none_or(|node| node.id != **id)
        });
        let unready = || self.are(unready.map(|(_, member)| member), "not ready");
        if let Some(reason) = self.are(dead, "down").or_else(unready) {
            return Some(reason);
        }
        self.cluster.on_ring().find_map(|(_, member)| {
            let other = self.node_of(member)?.verification_blocked_by.first()?;
            let name = &member.name;
            Some(format!(
                "{name} cannot verify closed epochs without {other}"
            ))
        })
    }

    /// Asks for a change of the ring, unless the ring is disturbed: then `what` is postponed.
    fn unless_disturbed(&self, what: &str, change: Change, why: String) -> Decision {
        match self.disturbed() {
            Some(reason) => Decision::Wait(format!("{what} is postponed: {reason}")),
            None => act(Action::Ring(change), why),
        }
    }

    /// Why the node in this pod should not be restarted now.
    fn restart_blocked(&self, ordinal: u32) -> Option<String> {
        self.disturbed().or_else(|| {
            // No other replica could catch up. Older nodes would ask to wait for ever, because
            // without one they verify no epochs.
            if self.cluster.quorums.n == 1 && self.is_stable() {
                return None;
            }
            let mut blocked = health::of(self.seen, self.cluster).restart_blocked;
            blocked.remove(&self.node(ordinal)?.id)
        })
    }

    /// Whoever is on the ring has a pod, whatever else was asked for.
    fn pods_of_the_ring(&self) -> Option<Decision> {
        let highest = self.ring_ordinals().max()?;
        (self.replicas <= highest).then(|| {
            act(
                Action::SetReplicas(highest + 1),
                format!(
                    "starting {}-{highest}, because its node is on the ring",
                    self.seen.name
                ),
            )
        })
    }

    /// A pod that does not serve and is not of the present template is made again, because perhaps
    /// that is why. If it runs, it may be about to serve: then only if no other node of the ring is
    /// down.
    fn broken_pod(&self) -> Option<Decision> {
        let broken = self.seen.pods.iter().find(|(ordinal, pod)| {
            let is_broken = !pod.up_to_date && !pod.ready && !pod.terminating;
            is_broken && (pod.is_stuck || self.others_serve(**ordinal))
        });
        broken.map(|(ordinal, _)| {
            act(
                Action::RestartPod(*ordinal),
                format!(
                    "{}-{ordinal} is not ready and has an outdated template: recreating it",
                    self.seen.name
                ),
            )
        })
    }

    fn others_serve(&self, ordinal: u32) -> bool {
        self.cluster.on_ring().all(|(_, member)| {
            let serves = self.seen.pod(&member.name).is_some_and(Pod::serves);
            self.ordinal(member) == Some(ordinal) || member.alive && serves
        })
    }

    fn change_under_way(&self) -> Option<Decision> {
        if self.is_stable() {
            return None;
        }
        let cluster = self.cluster;
        let is_waited_for = |id: &&String| !cluster.excluded.contains(id) && self.is_lost(id);
        let lost = cluster.members.keys().find(is_waited_for);
        if let Some(id) = lost {
            let name = self.cluster.name_of(id);
            // Calling off helps only if somebody has to take its place first, on the ring.
            let is_on_ring = cluster.members[id].stage.is_on_ring();
            let may_abort =
                is_on_ring && matches!(cluster.stage.as_str(), "prepare" | "write-both" | "stream");
            return Some(match may_abort {
                true => act(
                    Action::Ring(Change::Abort),
                    format!(
                        "{name} lost its volume during `{}`: aborting the ring change",
                        cluster.change
                    ),
                ),
                false => act(
                    Action::Ring(Change::Exclude(id.clone())),
                    format!(
                        "{name} lost its volume: `{}` continues without it",
                        cluster.change
                    ),
                ),
            });
        }
        let waits_for = match cluster.blocked_by.is_empty() {
            true => String::new(),
            false => format!(", waiting for {}", self.names_of(&cluster.blocked_by)),
        };
        Some(Decision::Wait(format!(
            "{}: stage {}{waits_for}",
            cluster.change, cluster.stage
        )))
    }

    /// Replaces each ring member that has lost its volume with the new node in its pod. All are
    /// replaced in one ring change, because a change waits for each member that it keeps.
    fn lost_member(&self) -> Option<Decision> {
        let mut dead = Vec::new();
        let mut with = Vec::new();
        let mut reasons = Vec::new();
        for (id, member) in self.cluster.on_ring().filter(|(id, _)| self.is_lost(id)) {
            let name = &member.name;
            let successor = self
                .ordinal(member)
                .and_then(|ordinal| self.member_in(ordinal))
                .filter(|(_, new)| new.stage == Stage::Waiting && new.alive);
            let Some((new, _)) = successor else {
                return Some(Decision::Wait(format!(
                    "{name} lost its volume: waiting for its new node to become a member"
                )));
            };
            reasons.push(format!(
                "{name} lost its volume: its new node {new} replaces {id}"
            ));
            dead.push(id.clone());
            with.push(new.clone());
        }
        if dead.is_empty() {
            return None;
        }
        // The volumes of a zone go one after another, and each would abort the change.
        let others = self.cluster.on_ring().filter(|(id, _)| !dead.contains(id));
        let down = others
            .map(|(_, member)| member)
            .filter(|member| !member.alive);
        if let Some(reason) = self.are(down, "down") {
            let names = self.names_of(&dead);
            return Some(Decision::Wait(format!(
                "replacing {names} is postponed: {reason}"
            )));
        }
        let change = Change::Replace { dead, with };
        Some(act(Action::Ring(change), reasons.join("; ")))
    }

    /// A dead member that is not on the ring, and whose directory nobody runs on any more.
    fn stale_member(&self) -> Option<Decision> {
        let members = self.cluster.members.iter();
        let mut stale = members.filter(|(id, member)| {
            let has_no_pod = self.ordinal(member).is_none_or(|ordinal| {
                ordinal >= self.replicas && !self.seen.pods.contains_key(&ordinal)
            });
            !member.stage.is_on_ring() && !member.alive && (has_no_pod || self.is_lost(id))
        });
        stale.next().map(|(id, member)| {
            act(
                Action::Ring(Change::Remove(id.clone())),
                format!(
                    "{} ({id}) is permanently gone: removing it from the member list",
                    member.name
                ),
            )
        })
    }

    fn unsettled(&self) -> Option<Decision> {
        let blockers = &self.cluster.blocked_by;
        (!blockers.is_empty()).then(|| {
            Decision::Wait(format!(
                "ring version {} is not yet acknowledged by {}",
                self.cluster.version,
                self.names_of(blockers)
            ))
        })
    }

    /// Pods first, then all new nodes together, as one change.
    fn grow(&self) -> Option<Decision> {
        let size = self.seen.wanted.size;
        if self.replicas < size {
            // What has left may not come back: its volume would be refused.
            let used = (self.replicas..size).find(|ordinal| self.seen.volumes.contains(ordinal));
            if let Some(ordinal) = used {
                return Some(self.delete_volume(
                    ordinal,
                    "belongs to a node that has left, and its pod ordinal is needed again",
                ));
            }
            return Some(act(
                Action::SetReplicas(size),
                format!("scaling up from {} to {size} pods", self.replicas),
            ));
        }
        if let Some(ordinal) = self.has_left_for_good(size) {
            let why = format!(
                "{}-{ordinal} has left the ring and cannot rejoin: stopping it, to restart it with \
                 an empty volume",
                self.seen.name
            );
            return Some(act(Action::SetReplicas(ordinal), why));
        }
        let mut joiners = Vec::new();
        let mut missing = Vec::new();
        for ordinal in 0..size {
            match self.member_in(ordinal) {
                Some((_, member)) if member.stage == Stage::Active => {}
                Some((id, member)) if member.stage == Stage::Waiting && member.alive => {
                    joiners.push(id.clone());
                }
                // A member that is just down keeps its place.
                _ if self.ring_ordinals().any(|it| it == ordinal) => {}
                _ => missing.push(ordinal),
            }
        }
        if joiners.is_empty() && missing.is_empty() {
            return None;
        }
        if !missing.is_empty() {
            return Some(Decision::Wait(format!(
                "waiting for {} to start and become waiting members",
                names(self.seen, missing.into_iter())
            )));
        }
        let why = format!("adding {} to the ring", self.names_of(&joiners));
        Some(self.unless_disturbed("joining", Change::Join(joiners), why))
    }

    /// The first pod, of those that are wanted, whose node has left the ring while fewer were
    /// wanted; if nobody on the ring is above it.
    fn has_left_for_good(&self, size: u32) -> Option<u32> {
        let first_free = self.ring_ordinals().max().map_or(0, |highest| highest + 1);
        (first_free..size).find(|ordinal| {
            self.member_in(*ordinal)
                .is_some_and(|(_, member)| member.stage == Stage::Left)
        })
    }

    fn change_quorums(&self) -> Option<Decision> {
        let wanted = self.seen.wanted.quorums.clone();
        if self.cluster.quorums == wanted {
            return None;
        }
        // A node reads its region when it starts, so the rolling update has to come first.
        let members = self.cluster.on_ring().map(|(_, member)| member);
        let unplaced = members.filter(|it| wanted.regions.is_some() && it.region.is_empty());
        if let Some(unplaced) = self.are(unplaced, "in no region") {
            return self.upgrade().or(Some(Decision::Wait(format!(
                "{unplaced}: label the host with {REGION}, and restart the pod"
            ))));
        }
        let why = format!("changing the quorums to {wanted}");
        Some(self.unless_disturbed("the quorum change", Change::Quorums(wanted), why))
    }

    /// All that are too many leave together, as one change.
    fn shrink(&self) -> Option<Decision> {
        let size = self.seen.wanted.size;
        let is_excess =
            |member: &Member| self.ordinal(member).is_none_or(|ordinal| ordinal >= size);
        let (leave, stay): (Vec<_>, Vec<_>) = self
            .cluster
            .on_ring()
            .partition(|(_, member)| is_excess(member));
        if leave.is_empty() {
            return None;
        }
        let needed = self.cluster.quorums.n.max(self.seen.wanted.quorums.n);
        if (stay.len() as u32) < needed {
            return Some(Decision::Wait(format!(
                "cannot scale down: {} nodes would remain, but n is {needed}",
                stay.len()
            )));
        }
        let ids: Vec<String> = leave.iter().map(|(id, _)| (*id).clone()).collect();
        let why = format!("removing {} from the ring", self.names_of(&ids));
        Some(self.unless_disturbed("scaling down", Change::Leave(ids), why))
    }

    /// Nobody on the ring is above `size` when this is reached.
    fn drop_pods(&self) -> Option<Decision> {
        let size = self.seen.wanted.size;
        (self.replicas > size).then(|| {
            act(
                Action::SetReplicas(size),
                format!(
                    "scaling down from {} to {size} pods, because their nodes have left the ring",
                    self.replicas
                ),
            )
        })
    }

    fn drop_volume(&self) -> Option<Decision> {
        if !self.seen.wanted.delete_scaled_volumes {
            return None;
        }
        let volumes = self.seen.volumes.iter();
        let unused = volumes.copied().find(|ordinal| *ordinal >= self.replicas)?;
        Some(self.delete_volume(unused, "is no longer needed, because its node has left"))
    }

    fn delete_volume(&self, ordinal: u32, why: &str) -> Decision {
        let volume = format!("the volume of {}-{ordinal}", self.seen.name);
        let mut members = self.cluster.members.values();
        let lives = members.any(|member| self.ordinal(member) == Some(ordinal));
        if lives || self.seen.pods.contains_key(&ordinal) {
            return Decision::Wait(format!(
                "{volume} {why}: waiting for the node to be removed"
            ));
        }
        act(Action::DeleteVolume(ordinal), format!("{volume} {why}"))
    }

    /// One node at a time, the highest first.
    fn upgrade(&self) -> Option<Decision> {
        let mut pods = self.seen.pods.iter().rev();
        let (ordinal, _) = pods.find(|(_, pod)| !pod.up_to_date)?;
        let left = self
            .seen
            .pods
            .values()
            .filter(|pod| !pod.up_to_date)
            .count();
        if let Some(reason) = self.restart_blocked(*ordinal) {
            return Some(Decision::Wait(format!(
                "rolling update, {left} remaining: {reason}"
            )));
        }
        Some(act(
            Action::RestartPod(*ordinal),
            format!(
                "rolling update, {left} remaining: restarting {}-{ordinal}",
                self.seen.name
            ),
        ))
    }
}
