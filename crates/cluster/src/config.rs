//! The settings of the control plane, and why it can fail to start.

use std::io;

use mds_disk::datadir::DataDirError;
use mds_raft::RaftTiming;
use mds_raft::state::{Quorums, check_info};
use mds_types::MemberInfo;

use crate::gossip::{self, GossipTiming};

/// The settings of one node's control plane. They may differ between nodes.
#[derive(Clone, Debug)]
pub struct ControlConfig {
    /// This node's name, zone and addresses.
    pub info: MemberInfo,
    /// `host:port` of nodes to try first, for gossip. This node's own may be among them.
    pub seeds: Vec<String>,
    /// Raft's timers.
    pub raft: RaftTiming,
    /// Gossip's timers.
    pub gossip: GossipTiming,
    /// How often this node, when it leads, advances the epoch, in milliseconds. `None`: never.
    pub epoch_interval_ms: Option<u64>,
    /// Where all randomness comes from: entropy in production, the seed in the simulator.
    pub seed: u64,
    /// Whether this node, as the leader, adds nodes without a cluster as waiting members.
    pub auto_add_members: bool,
    /// Who starts ring changes.
    pub ring_mode: RingMode,
    /// If given, this node asks to enter the ring by itself, in either mode. A ring of fewer nodes
    /// than this N gets these quorums when it has grown to N.
    pub wanted_quorums: Option<Quorums>,
    /// Whether the ring changes that this node begins by itself wait for the shell to
    /// [approve](crate::AdminRequest::Approve) them.
    pub awaits_approval: bool,
}

/// Who starts ring changes. All nodes of a cluster should have the same mode.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum RingMode {
    /// Only administrators do.
    #[default]
    Operator,
    /// The leader lets waiting members join as they come.
    Auto {
        /// It also removes members that gossip has reported dead for this many milliseconds without
        /// a break, if no data is lost by that. `None`: never.
        remove_after_ms: Option<u64>,
    },
}

/// Why the control plane cannot start. The process has to stop.
#[derive(Debug, thiserror::Error)]
pub enum ControlError {
    /// The configuration contradicts itself.
    #[error("{0}")]
    Config(String),
    /// The disk failed, or its files are damaged.
    #[error("cannot read the node's control state: {0}")]
    Storage(#[from] io::Error),
    /// The data directory cannot join the cluster.
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    /// Raft did not start.
    #[error("Raft did not start: {0}")]
    Raft(String),
}

/// Validates the settings.
pub(crate) fn check(config: &ControlConfig) -> Result<(), ControlError> {
    check_info(&config.info).map_err(ControlError::Config)?;
    let bytes = gossip::info_bytes(&config.info);
    if bytes > gossip::INFO_BYTES_MAX {
        return Err(ControlError::Config(format!(
            "the name, zone and addresses of this node take {bytes} bytes together: at most {} fit \
             in a gossip datagram",
            gossip::INFO_BYTES_MAX
        )));
    }
    if config.info.peer_addr.is_empty() {
        return Err(ControlError::Config(
            "this node has no peer address".to_owned(),
        ));
    }
    let raft = config.raft.config();
    raft.map_err(|error| ControlError::Config(error.to_string()))?;
    Ok(())
}
