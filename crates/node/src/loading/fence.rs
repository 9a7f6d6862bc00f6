//! The fence of a load: it closes the epochs in which a node may not have known the load.
//!
//! A view has the load and the epoch from the same Raft state. So a node that does not know the
//! load writes in the epoch in which this node first saw it, or in an earlier one. This node asks
//! for the two epochs that close that one, and serves the load only when it is closed.
//!
//! **Invariant**: once this node coordinates a request of a load, no client's write to its
//! keyspaces can reach a write quorum, and a quorum read finds each one that has.
//!
//! A replica that is cut off can still store a write by itself, as it can at any time.

use mds_cluster::ClusterView;
use mds_dynamo::{CLOSED_BEHIND, Core};
use mds_types::{Epoch, planted};

use crate::api::RequestError;

const WAITING: &str = "the import waits until a majority has closed the current epoch, and every \
    reachable node knows of the import: see `mydatastore epochs`";

/// What this node knows of the fence.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(crate) enum Fence {
    /// There is no load.
    #[default]
    None,
    /// The load with this ID waits until this epoch is closed.
    Closing(u64, Epoch),
    /// The load with this ID is served.
    Closed(u64),
}

impl Fence {
    /// The fence in a new view. A load that takes the next ID has kept its keyspaces closed. With
    /// any other ID it may be a new one.
    pub(crate) fn after(self, view: &ClusterView) -> Fence {
        let Some(id) = view.load.as_ref().map(|load| load.id) else {
            return Fence::None;
        };
        let continues = |earlier: u64| id.wrapping_sub(earlier) <= 1;
        match self {
            _ if planted!(LoadKeepsOldEpochs) => Fence::Closed(id),
            Fence::Closing(earlier, epoch) if continues(earlier) => Fence::Closing(id, epoch),
            Fence::Closed(earlier) if continues(earlier) => Fence::Closed(id),
            _ => Fence::Closing(id, view.epoch),
        }
    }

    /// The epoch that the leader should reach ahead of its schedule.
    pub(crate) fn wanted_epoch(self) -> Epoch {
        match self {
            Fence::Closing(_, epoch) => Epoch(epoch.0 + CLOSED_BEHIND),
            Fence::None | Fence::Closed(_) => Epoch(0),
        }
    }

    /// Why the requests of the present load have to wait.
    pub(crate) fn refusal(&mut self, core: &Core) -> Option<RequestError> {
        if let Fence::Closing(id, epoch) = *self {
            // The load's own writes must not be of that epoch.
            if core.view.epoch <= epoch || !core.is_epoch_over(epoch) {
                return Some(RequestError::NotReady(WAITING.to_owned()));
            }
            *self = Fence::Closed(id);
        }
        None
    }
}
