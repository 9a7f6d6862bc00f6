//! Decides whether a full copy may replace the data of a replica.
//!
//! A replica asks for a copy with the replication ID and the offset that it has had so far. The ID
//! of each link names its [`Origin`], and each node keeps a [`History`] in its data directory.
//!
//! **Invariants**
//!
//! 1. A replica gets no copy if it has followed another cluster, this one before a load replaced a
//!    database, or this node beyond the history in its directory.
//! 2. A node's offsets ascend over all its links, and are in its history before they are sent. So a
//!    crash never looks like an older copy of the directory.
//! 3. Any other ID gets a copy. `REPLICAOF NO ONE` draws such an ID, and is the user's consent.

use mds_types::{ClusterId, Epoch, NodeId};

/// It begins the replication ID of a link, and ends with the number of the format.
const ID_PREFIX: &str = "6d647301";

/// It begins a stored history, and ends with the number of the format.
const MAGIC: [u8; 4] = *b"mdr1";

/// Offsets are recorded this far ahead, so that most pings need no write. A transaction is longer.
const RESERVED_BYTES: u64 = 240;

/// Where and when a link has begun. The IDs are shortened to fit into a replication ID.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Origin {
    cluster: u32,
    node: u32,
    epoch: u64,
}

impl Origin {
    /// That of a link which this node begins in this epoch.
    pub fn new(cluster: ClusterId, node: NodeId, epoch: Epoch) -> Origin {
        Origin {
            cluster: cluster.0 as u32,
            node: node.0 as u32,
            epoch: epoch.0,
        }
    }

    /// A replication ID of 40 digits, which ends with the first of these random ones.
    pub fn replication_id(self, random_digits: &str) -> String {
        let Origin {
            cluster,
            node,
            epoch,
        } = self;
        format!("{ID_PREFIX}{cluster:08x}{node:08x}{epoch:010x}{random_digits:.6}")
    }

    fn parse(replication_id: &str) -> Option<Origin> {
        let digits = replication_id.strip_prefix(ID_PREFIX)?;
        Some(Origin {
            cluster: u32::from_str_radix(digits.get(..8)?, 16).ok()?,
            node: u32::from_str_radix(digits.get(8..16)?, 16).ok()?,
            epoch: u64::from_str_radix(digits.get(16..26)?, 16).ok()?,
        })
    }
}

/// Why a replica may have data that the cluster lacks.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Divergence {
    /// The cluster was initialised again, or rebuilt with `reform`.
    #[error("it has followed another cluster")]
    OtherCluster,
    /// A restore or an import has deleted what it has.
    #[error("it has followed this cluster before a restore or an import with --replace")]
    Replaced,
    /// The data directory has been set back.
    #[error("it has followed a later state than this node's data directory has")]
    RolledBack,
}

/// What a node remembers for the replicas that may return.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct History {
    /// No link of this node has sent a higher offset.
    offset_max: u64,
    /// The cluster and the last epoch of the latest load that has replaced a database.
    replaced_cluster: u32,
    replaced_epoch: u64,
}

impl History {
    /// Compares a replica's stream so far with the link that would begin `here`.
    pub fn divergence(self, here: Origin, replication_id: &str, offset: u64) -> Option<Divergence> {
        let former = Origin::parse(replication_id)?;
        if former.cluster != here.cluster {
            Some(Divergence::OtherCluster)
        } else if former.cluster == self.replaced_cluster && former.epoch < self.replaced_epoch {
            Some(Divergence::Replaced)
        } else if former.node == here.node && offset > self.offset_max {
            Some(Divergence::RolledBack)
        } else {
            None
        }
    }

    /// The lowest offset at which a new link may begin.
    pub fn next_offset(self) -> u64 {
        self.offset_max.saturating_add(1)
    }

    /// A link is going to send its stream up to this offset.
    pub fn before_sending(&mut self, offset: u64) {
        if offset > self.offset_max {
            self.offset_max = offset.saturating_add(RESERVED_BYTES);
        }
    }

    /// A load is replacing a database. It has closed the epochs of all earlier links.
    pub fn on_replacement(&mut self, here: Origin) {
        self.replaced_cluster = here.cluster;
        self.replaced_epoch = here.epoch;
    }

    /// Its stored form, which always has the same length.
    pub fn encode(self) -> Vec<u8> {
        [
            &MAGIC[..],
            &self.offset_max.to_le_bytes(),
            &self.replaced_cluster.to_le_bytes(),
            &self.replaced_epoch.to_le_bytes(),
        ]
        .concat()
    }

    /// `None` if the bytes have another form.
    pub fn decode(bytes: &[u8]) -> Option<History> {
        let (offset, rest) = bytes.strip_prefix(&MAGIC)?.split_first_chunk()?;
        let (cluster, epoch) = rest.split_first_chunk()?;
        Some(History {
            // Redis' offsets are signed.
            offset_max: i64::from_le_bytes(*offset).try_into().ok()?,
            replaced_cluster: u32::from_le_bytes(*cluster),
            replaced_epoch: u64::from_le_bytes(epoch.try_into().ok()?),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::feed::TransactionWriter;

    fn origin(cluster: u128, node: u64, epoch: u64) -> Origin {
        Origin::new(ClusterId(cluster), NodeId(node), Epoch(epoch))
    }

    #[test]
    fn only_a_replica_that_may_have_other_data_is_refused() {
        let here = origin(1, 1, 9);
        let mut history = History::default();
        history.before_sending(1_000);
        history.on_replacement(origin(1, 1, 5));
        let history = History::decode(&history.encode()).unwrap();
        for (former, offset, expected) in [
            (origin(1, 1, 5), 1_000, None),
            (origin(1, 2, 5), 9_000, None),
            (origin(2, 1, 5), 1_000, Some(Divergence::OtherCluster)),
            (origin(1, 2, 4), 1_000, Some(Divergence::Replaced)),
            (
                origin(1, 1, 5),
                history.next_offset(),
                Some(Divergence::RolledBack),
            ),
        ] {
            let id = former.replication_id(&"f".repeat(40));
            assert_eq!(id.len(), 40);
            assert_eq!(history.divergence(here, &id, offset), expected);
        }
        for id in ["?", ID_PREFIX, &"a".repeat(40)] {
            assert_eq!(history.divergence(here, id, 9_000), None);
        }
    }

    #[test]
    fn the_shortest_transaction_passes_the_reserved_offsets() {
        let mut stream = Vec::new();
        let mut writer = TransactionWriter::new(&mut stream);
        writer.command(&["FUNCTION", "FLUSH"]).unwrap();
        assert!(writer.finish().unwrap().bytes > RESERVED_BYTES);
    }
}
