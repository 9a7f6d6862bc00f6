//! Which nodes are down, whether that is expected, and which of them must leave the Service.
//!
//! Kubernetes needs about 50 s to give up a silent host, and sends connections to its pods until
//! then. Gossip knows within seconds, so the operator [withdraws](to_withdraw) such pods.
//!
//! **Invariants** (property tests)
//!
//! 1. A pod is withdrawn only if the cluster considers its node dead and it does not answer the
//!    operator either.
//! 2. The opinion of a minority withdraws no pod, and the last ready pod is never withdrawn.
//! 3. Only the one node that a rolling update is restarting may be down without [`degraded`],
//!    once all nodes have served.

use std::collections::BTreeSet;

use super::{Observed, Pod, health};

/// Nodes of the ring that do not serve, and pods that cannot run, by name.
fn down(seen: &Observed) -> BTreeSet<String> {
    let on_ring = seen.cluster.iter().flat_map(|it| it.on_ring());
    let on_ring = on_ring.map(|(_, member)| member);
    let silent = on_ring.filter(|it| !it.alive || !seen.pod(&it.name).is_some_and(Pod::serves));
    let stuck = seen.pods.iter().filter(|(_, pod)| pod.is_stuck);
    let stuck = stuck.map(|(ordinal, _)| format!("{}-{ordinal}", seen.name));
    silent.map(|it| it.name.clone()).chain(stuck).collect()
}

/// Whether a rolling update is in progress. It ends when its last pod serves.
pub fn is_rolling(seen: &Observed) -> bool {
    seen.pods.values().any(|pod| !pod.up_to_date) || seen.was_rolling && !down(seen).is_empty()
}

/// Whether the nodes of a new cluster are starting, and none has failed or taken too long.
pub fn is_creating(seen: &Observed) -> bool {
    let is_starting = |name: &String| {
        seen.pod(name)
            .is_some_and(|it| it.is_in_transit && !it.terminating)
    };
    let down = down(seen);
    seen.was_creating && !down.is_empty() && down.iter().all(is_starting)
}

/// Who is down, if that is more than the one node that is being restarted on purpose.
pub fn degraded(seen: &Observed) -> Option<String> {
    let down = down(seen);
    let is_planned = |name: &String| seen.pod(name).is_none_or(|pod| pod.is_in_transit);
    let allowed = usize::from(is_rolling(seen) && down.iter().all(is_planned));
    (down.len() > allowed && !is_creating(seen))
        .then(|| format!("down: {}", seen.with_troubles(&down)))
}

/// The ordinals of pods that Kubernetes considers ready although their nodes are dead.
pub fn to_withdraw(seen: &Observed) -> Vec<u32> {
    let Some(cluster) = seen.cluster.as_ref().filter(|_| !seen.wanted.paused) else {
        return Vec::new();
    };
    let (alive, dead): (Vec<_>, Vec<_>) = cluster.on_ring().partition(|(_, it)| it.alive);
    // One failure domain can hold half of the nodes.
    let is_credible = alive.len() > dead.len()
        || alive.len() == dead.len() && health::of(seen, cluster).unavailable.is_none();
    let one_remains = seen
        .pods
        .values()
        .any(|it| it.serves() && it.node.is_some());
    if !is_credible || !one_remains {
        return Vec::new();
    }
    let is_dead = |ordinal: u32| {
        // After the loss of a volume, two members have the pod's name.
        let of_pod = cluster.members.values();
        let mut of_pod = of_pod.filter(|it| seen.ordinal(&it.name) == Some(ordinal));
        of_pod.clone().next().is_some() && of_pod.all(|it| !it.alive)
    };
    let pods = seen.pods.iter();
    let silent = pods.filter(|(_, pod)| pod.serves() && pod.node.is_none());
    let silent = silent.map(|(ordinal, _)| *ordinal);
    silent.filter(|ordinal| is_dead(*ordinal)).collect()
}
