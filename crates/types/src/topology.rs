//! Members, the agreed ring, and what a cluster is born with.
//!
//! There are two kinds of truth: gossip says who is *reachable*, Raft says who is a *member*. The
//! types here are the second kind. **Law**: placement is a function of the [`Topology`] alone.

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use crate::ids::{NodeId, TopologyVersion};
use crate::limits::{REPLICAS_MAX, SLOT_COUNT};
use crate::quorums::{Quorum, Quorums, Regions};

/// What a node says of itself: how to reach it and where it stands. It may change at a restart.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default, Serialize, Deserialize)]
#[serde(from = "StoredInfo", into = "StoredInfo")]
pub struct MemberInfo {
    /// A name for people, such as `node-1` or a pod's name.
    pub name: String,
    /// `host:port` for other nodes: data and Raft by TCP, gossip by UDP.
    pub peer_addr: String,
    /// `host:port` for Redis clients.
    pub resp_addr: String,
    /// `host:port` for HTTP clients.
    pub http_addr: String,
    /// Its data centre. Empty if it has none.
    pub region: String,
    /// Failure domain within the region: replicas go to distinct zones while there are enough.
    pub zone: String,
    /// Share of the data relative to other members; 100 is the norm, zero holds none.
    pub weight: u32,
}

/// A member of the ring, as placement sees it.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
#[serde(from = "StoredMember", into = "StoredMember")]
pub struct TopologyMember {
    /// The node.
    pub node: NodeId,
    /// Its data centre. Empty if it has none.
    pub region: String,
    /// Its failure domain within the region.
    pub zone: String,
    /// Its share.
    pub weight: u32,
    /// The former member whose partitions it has taken over. Placement hashes that ID instead.
    pub placed_as: Option<NodeId>,
}

impl TopologyMember {
    /// A node, where it says that it is.
    pub fn of(node: NodeId, info: &MemberInfo) -> TopologyMember {
        TopologyMember {
            node,
            region: info.region.clone(),
            zone: info.zone.clone(),
            weight: info.weight,
            placed_as: None,
        }
    }

    /// The ID that placement hashes. No other member of its ring has the same.
    pub fn seed(&self) -> NodeId {
        self.placed_as.unwrap_or(self.node)
    }

    /// Its region and zone as one name. Zones of different regions are different zones.
    pub fn location(&self) -> String {
        location(&self.region, &self.zone)
    }
}

/// The agreed ring: who holds data. Numbered; only Raft changes it.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Topology {
    /// Grows with every change.
    pub version: TopologyVersion,
    /// Sorted by node id.
    pub members: Vec<TopologyMember>,
}

/// What is agreed when a cluster is born. N, R and W may change later, by a change of the ring; the
/// rest holds for the cluster's life, and nodes compare a fingerprint of it in every handshake.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(from = "StoredConfig", into = "StoredConfig")]
pub struct ClusterConfig {
    /// Partitions: a power of two, 1 to 16384.
    pub partition_count: u16,
    /// Replicas of each partition (N).
    pub replicas: u8,
    /// Replicas that must answer a read (R), unless the request says otherwise.
    pub read_quorum: u8,
    /// Replicas that must have made a write durable (W), unless the request says otherwise.
    pub write_quorum: u8,
    /// The replicas in each region, and the defaults `local` and `each`.
    pub regions: Regions,
    /// The placement function, by number: a change of the algorithm is a change of this.
    pub placement_format: u16,
    /// The record format, by number.
    pub record_format: u16,
}

impl Default for ClusterConfig {
    fn default() -> Self {
        ClusterConfig {
            partition_count: 256,
            replicas: 3,
            read_quorum: 2,
            write_quorum: 2,
            regions: Regions::NONE,
            placement_format: 1,
            record_format: 1,
        }
    }
}

/// Why a cluster configuration is refused.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ConfigError {
    /// Not a power of two in range.
    #[error("partition_count is {0}: it must be a power of two from 1 to 16384")]
    PartitionCount(u16),
    /// N out of range.
    #[error("n (replicas) is {0}: it must be from 1 to {REPLICAS_MAX}")]
    Replicas(u8),
    /// R or W out of range.
    #[error("{name} is {quorum}: it must be from 1 to n, and n is {replicas}")]
    Quorum {
        /// `r` or `w`.
        name: &'static str,
        /// The given value.
        quorum: u8,
        /// N.
        replicas: u8,
    },
    /// The regions are invalid, or a default needs them.
    #[error("{0}")]
    Regions(String),
}

impl ClusterConfig {
    /// N, R and W.
    pub fn quorums(&self) -> Quorums {
        Quorums {
            replicas: self.replicas,
            read: self.read_quorum,
            write: self.write_quorum,
            regions: self.regions.clone(),
        }
    }

    /// This configuration with another N, R and W.
    #[must_use]
    pub fn with_quorums(self, quorums: Quorums) -> ClusterConfig {
        ClusterConfig {
            replicas: quorums.replicas,
            read_quorum: quorums.read,
            write_quorum: quorums.write,
            regions: quorums.regions,
            ..self
        }
    }

    /// The default R of plain reads.
    #[inline]
    pub fn r(&self) -> Quorum {
        self.regions.r(self.read_quorum)
    }

    /// The default W of plain writes.
    #[inline]
    pub fn w(&self) -> Quorum {
        self.regions.w(self.write_quorum)
    }

    /// The replicas that a snapshot reads: a majority, and enough to meet every quorum of W.
    pub fn snapshot_quorum(&self) -> u8 {
        let meets_writes = self.replicas.saturating_sub(self.write_quorum) + 1;
        crate::quorums::majority(self.replicas).max(meets_writes)
    }

    /// Checks every field against its range.
    ///
    /// # Errors
    /// Names the first field that is out of range, and the range.
    pub fn validate(&self) -> Result<(), ConfigError> {
        if !self.partition_count.is_power_of_two() || self.partition_count > SLOT_COUNT {
            return Err(ConfigError::PartitionCount(self.partition_count));
        }
        self.quorums()
            .check_regions()
            .map_err(ConfigError::Regions)?;
        if self.replicas == 0 || self.replicas > REPLICAS_MAX {
            return Err(ConfigError::Replicas(self.replicas));
        }
        for (name, quorum) in [("r", self.read_quorum), ("w", self.write_quorum)] {
            if quorum == 0 || quorum > self.replicas {
                return Err(ConfigError::Quorum {
                    name,
                    quorum,
                    replicas: self.replicas,
                });
            }
        }
        Ok(())
    }

    /// A number that differs when anything differs that holds for the cluster's life and would make
    /// two nodes disagree about data. N, R and W are not part of it: they change with the ring, and
    /// the topology version that every message carries says which ones its sender goes by.
    pub fn fingerprint(&self) -> u64 {
        let mut bytes = Vec::with_capacity(8);
        bytes.extend_from_slice(&self.partition_count.to_le_bytes());
        bytes.extend_from_slice(&self.placement_format.to_le_bytes());
        bytes.extend_from_slice(&self.record_format.to_le_bytes());
        xxh3_64(&bytes)
    }
}

impl Topology {
    /// The member entry of a node, if it is on the ring.
    pub fn member(&self, node: NodeId) -> Option<&TopologyMember> {
        self.members
            .binary_search_by_key(&node, |member| member.node)
            .ok()
            .map(|index| &self.members[index])
    }
}

// ---- encodings ----------------------------------------------------------------------------------

/// Separates the region from the zone. No release accepts a control character in a zone.
const REGION_END: char = '\u{1f}';

/// The region is stored in the field of the zone. So the encoding of a node without a region is
/// unchanged, and an older release that meets one with a region places its data alike.
fn location(region: &str, zone: &str) -> String {
    match region.is_empty() {
        true => zone.to_owned(),
        false => format!("{region}{REGION_END}{zone}"),
    }
}

fn region_and_zone(location: &str) -> (String, String) {
    let (region, zone) = location.split_once(REGION_END).unwrap_or(("", location));
    (region.to_owned(), zone.to_owned())
}

#[derive(Serialize, Deserialize)]
struct StoredInfo {
    name: String,
    peer_addr: String,
    resp_addr: String,
    http_addr: String,
    zone: String,
    weight: u32,
}

impl From<MemberInfo> for StoredInfo {
    fn from(info: MemberInfo) -> StoredInfo {
        StoredInfo {
            zone: location(&info.region, &info.zone),
            name: info.name,
            peer_addr: info.peer_addr,
            resp_addr: info.resp_addr,
            http_addr: info.http_addr,
            weight: info.weight,
        }
    }
}

impl From<StoredInfo> for MemberInfo {
    fn from(stored: StoredInfo) -> MemberInfo {
        let (region, zone) = region_and_zone(&stored.zone);
        MemberInfo {
            name: stored.name,
            peer_addr: stored.peer_addr,
            resp_addr: stored.resp_addr,
            http_addr: stored.http_addr,
            region,
            zone,
            weight: stored.weight,
        }
    }
}

/// Separates the location from [`TopologyMember::placed_as`], which needs feature level 16.
const LOCATION_END: char = '\u{1e}';

/// The node, its location and its weight.
type StoredMember = (NodeId, String, u32);

impl From<TopologyMember> for StoredMember {
    fn from(member: TopologyMember) -> StoredMember {
        let mut location = member.location();
        if let Some(seed) = member.placed_as {
            location += &format!("{LOCATION_END}{seed}");
        }
        (member.node, location, member.weight)
    }
}

impl From<StoredMember> for TopologyMember {
    fn from((node, location, weight): StoredMember) -> TopologyMember {
        let (location, seed) = location.split_once(LOCATION_END).unwrap_or((&location, ""));
        let (region, zone) = region_and_zone(location);
        TopologyMember {
            node,
            region,
            zone,
            weight,
            placed_as: seed.parse().ok(),
        }
    }
}

/// The partitions, the quorums, and the formats of placement and records.
type StoredConfig = (u16, Quorums, u16, u16);

impl From<ClusterConfig> for StoredConfig {
    fn from(it: ClusterConfig) -> StoredConfig {
        let quorums = it.quorums();
        (
            it.partition_count,
            quorums,
            it.placement_format,
            it.record_format,
        )
    }
}

impl From<StoredConfig> for ClusterConfig {
    fn from(stored: StoredConfig) -> ClusterConfig {
        let (partition_count, quorums, placement_format, record_format) = stored;
        let config = ClusterConfig {
            partition_count,
            placement_format,
            record_format,
            ..ClusterConfig::default()
        };
        config.with_quorums(quorums)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bad_configurations_are_refused_by_name() {
        let good = ClusterConfig::default();
        assert_eq!(good.validate(), Ok(()));
        let bad = ClusterConfig {
            partition_count: 100,
            ..good.clone()
        };
        assert_eq!(bad.validate(), Err(ConfigError::PartitionCount(100)));
        let bad = ClusterConfig {
            write_quorum: 4,
            ..good.clone()
        };
        assert_eq!(
            bad.validate().unwrap_err().to_string(),
            "w is 4: it must be from 1 to n, and n is 3"
        );
        assert!(
            ClusterConfig {
                replicas: 0,
                ..good
            }
            .validate()
            .is_err()
        );
    }

    #[test]
    fn fingerprints_tell_configurations_apart() {
        let one = ClusterConfig::default();
        let other = ClusterConfig {
            partition_count: 512,
            ..one.clone()
        };
        assert_ne!(one.fingerprint(), other.fingerprint());
        assert_eq!(one.fingerprint(), ClusterConfig::default().fingerprint());
        let other_quorums = ClusterConfig {
            replicas: 5,
            read_quorum: 3,
            write_quorum: 3,
            ..one.clone()
        };
        assert_eq!(
            one.fingerprint(),
            other_quorums.fingerprint(),
            "N, R and W may change while nodes talk"
        );
    }
}
