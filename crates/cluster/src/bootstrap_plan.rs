//! The files of a bootstrap: its plan, and the list of abandoned clusters.

use std::io;

use mds_disk::Disk;
use mds_disk::datadir::{RAFT_DIR, RAFT_WITNESS};
use mds_raft::binary;
use mds_raft::state::NewMember;
use mds_raft::whole_file;
use mds_types::format::NEWER;
use mds_types::{ClusterConfig, ClusterId, NodeId};
use serde::{Deserialize, Serialize};

const PLAN_FILE: &str = "birth";
const PLAN_FORMAT_1: u8 = 1;
/// A plan with regions in the configuration.
const PLAN_FORMAT_2: u8 = 2;

/// Clusters whose bootstrap has failed. This node never joins them again.
const ABANDONED_FILE: &str = "given-up";
const ABANDONED_FORMAT_1: u8 = 1;
/// The most abandoned clusters that are remembered.
const ABANDONED_MAX: usize = 64;

/// Everything needed to form a cluster, written down before the first step.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct BootstrapPlan {
    pub(crate) cluster: ClusterId,
    pub(crate) config: ClusterConfig,
    /// The node that was told to form the cluster. It alone initialises Raft.
    pub(crate) founder: NodeId,
    /// The first voters.
    pub(crate) voters: Vec<NodeId>,
    pub(crate) members: Vec<NewMember>,
}

pub(crate) fn invalid(text: impl std::fmt::Display) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, text.to_string())
}

impl BootstrapPlan {
    fn member(&self, node: NodeId) -> Option<&NewMember> {
        let mut members = self.members.iter();
        members.find(|member| member.incarnation.node_id() == node)
    }

    pub(crate) fn includes(&self, node: NodeId) -> bool {
        self.member(node).is_some()
    }

    pub(crate) fn nodes(&self) -> Vec<NodeId> {
        let members = self.members.iter();
        members.map(|member| member.incarnation.node_id()).collect()
    }

    pub(crate) fn peer_addr(&self, node: NodeId) -> Option<&str> {
        Some(&self.member(node)?.info.peer_addr)
    }

    pub(crate) fn read(disk: &dyn Disk) -> io::Result<Option<BootstrapPlan>> {
        let Some(bytes) = whole_file::read(disk, RAFT_DIR, PLAN_FILE)? else {
            return Ok(None);
        };
        match bytes.split_first() {
            // The checksum is right, so the file is not damaged.
            Some((&(PLAN_FORMAT_1 | PLAN_FORMAT_2), rest)) => {
                postcard::from_bytes(rest).map(Some).map_err(|error| {
                    invalid(format!(
                        "{RAFT_DIR}/{PLAN_FILE} cannot be read ({error}), {NEWER}"
                    ))
                })
            }
            _ => Err(invalid(format!(
                "{RAFT_DIR}/{PLAN_FILE} has an unknown format, {NEWER}"
            ))),
        }
    }

    pub(crate) fn write(&self, disk: &dyn Disk) -> io::Result<()> {
        let format = match self.config.regions.is_empty() {
            true => PLAN_FORMAT_1,
            false => PLAN_FORMAT_2,
        };
        let bytes = binary::with_prefix(&[format], self).map_err(invalid)?;
        whole_file::write(disk, RAFT_DIR, PLAN_FILE, &bytes)
    }
}

/// Removes the plan durably, when the directory switches to a forced new cluster.
pub(crate) fn remove_bootstrap_plan(disk: &dyn Disk) -> io::Result<()> {
    mds_disk::remove_durably(disk, &format!("{RAFT_DIR}/{PLAN_FILE}"))
}

/// Planned clusters that can never be initialized, the latest last.
pub(crate) struct Abandoned(Vec<ClusterId>);

impl Abandoned {
    pub(crate) fn read(disk: &dyn Disk) -> io::Result<Abandoned> {
        let Some(bytes) = whole_file::read(disk, RAFT_DIR, ABANDONED_FILE)? else {
            return Ok(Abandoned(Vec::new()));
        };
        let clusters = match bytes.split_first() {
            Some((&ABANDONED_FORMAT_1, rest)) => postcard::from_bytes(rest).ok(),
            _ => None,
        };
        clusters.map(Abandoned).ok_or_else(|| {
            invalid(format!(
                "{RAFT_DIR}/{ABANDONED_FILE} has an unknown format, {NEWER}"
            ))
        })
    }

    pub(crate) fn contains(&self, cluster: ClusterId) -> bool {
        self.0.contains(&cluster)
    }

    /// Remembers one more, durably.
    pub(crate) fn add(&mut self, disk: &dyn Disk, cluster: ClusterId) -> io::Result<()> {
        self.0.push(cluster);
        let forgotten = self.0.len().saturating_sub(ABANDONED_MAX);
        self.0.drain(..forgotten);
        let bytes = binary::with_prefix(&[ABANDONED_FORMAT_1], &self.0).map_err(invalid)?;
        whole_file::write(disk, RAFT_DIR, ABANDONED_FILE, &bytes)
    }

    /// Removes all other Raft files of an abandoned cluster.
    pub(crate) fn clear_the_rest(disk: &dyn Disk) -> io::Result<()> {
        mds_disk::remove_durably(disk, RAFT_WITNESS)?;
        for name in disk.list(RAFT_DIR)? {
            if name != ABANDONED_FILE {
                mds_disk::remove_unless_directory(disk, &format!("{RAFT_DIR}/{name}"))?;
            }
        }
        disk.sync_dir(RAFT_DIR)
    }
}
