//! The binary form of the agreed state, for snapshots.
//!
//! One byte of format, then the fields in their order. A format that was written once stays
//! readable.

use std::collections::BTreeMap;

use mds_types::format::NEWER;
use mds_types::{ClusterConfig, ClusterId, Epoch, FeatureLevel, NodeId, Topology};
use serde::{Deserialize, Serialize};

use super::ClusterState;
use super::member::MemberView;
use crate::binary;

/// Before rings could change.
const STATE_FORMAT_1: u8 = 1;
/// With floors, transitions, acknowledgements, removed directories and requests.
pub(super) const STATE_FORMAT_2: u8 = 2;

/// Format 2 with what is remembered of former clusters behind it. Only where there is anything, so
/// that nodes that know no such clusters read all others.
pub(super) const STATE_FORMAT_3: u8 = 3;

/// Format 3 with the level of features behind it. Only where there is one, for the same reason: who
/// does not know the format does not know the features either.
pub(super) const STATE_FORMAT_4: u8 = 4;

/// Format 4 with the users behind it. Only where there is anything, for the same reason.
pub(super) const STATE_FORMAT_5: u8 = 5;

/// Format 5 with the bounds of databases behind it. Only where there are any.
pub(super) const STATE_FORMAT_6: u8 = 6;

/// Format 6 with the load behind it. Only while there is one.
pub(super) const STATE_FORMAT_7: u8 = 7;

/// Format 6 with the load and the last backup behind it, each as an option, and then the repairs.
/// Only once there has been a backup or a repair.
pub(super) const STATE_FORMAT_8: u8 = 8;

/// Format 8 with the continuous backups, the prefixes of the load and the settings behind it. Its
/// quorums may name regions. Only where there are any of these.
pub(super) const STATE_FORMAT_9: u8 = 9;

/// Format 9 with the databases that evict only keys with a TTL behind it. Only where there are any.
pub(super) const STATE_FORMAT_10: u8 = 10;

/// Format 10 with the number of lossy ring changes behind it. Only where there are any.
pub(super) const STATE_FORMAT_11: u8 = 11;

/// Format 11 with the default keyspace, the Redis replicas, the size caps and the declarations
/// behind it. Only where there are any.
pub(super) const STATE_FORMAT_12: u8 = 12;

/// Format 12 with the number of databases behind it. Only where there are more than 16.
pub(super) const STATE_FORMAT_13: u8 = 13;

/// What format 1 held.
#[derive(Serialize, Deserialize)]
pub(super) struct StateFormat1 {
    pub(super) cluster: ClusterId,
    pub(super) config: Option<ClusterConfig>,
    pub(super) epoch: Epoch,
    pub(super) topology: Topology,
    pub(super) members: BTreeMap<NodeId, MemberView>,
}

/// An encoded state that cannot be read.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum StateDecodeError {
    /// Written by a later version.
    #[error("the cluster state has format {0}, {NEWER}")]
    UnknownFormat(u8),
    /// Damaged.
    #[error("the cluster state is damaged: {0}")]
    Damaged(String),
}

impl ClusterState {
    /// The binary form, for snapshots.
    ///
    /// # Errors
    /// Never for a state that `apply` built; the encoder's type says otherwise.
    pub fn encode(&self) -> Result<Vec<u8>, binary::EncodeError> {
        let format = self.oldest_format();
        let mut bytes = binary::with_prefix(&[format], self)?;
        if format >= STATE_FORMAT_3 {
            postcard::to_extend(&self.past, &mut bytes)?;
        }
        if format >= STATE_FORMAT_4 {
            postcard::to_extend(&self.level, &mut bytes)?;
        }
        if format >= STATE_FORMAT_5 {
            postcard::to_extend(&self.access, &mut bytes)?;
        }
        if format >= STATE_FORMAT_6 {
            postcard::to_extend(&self.bounds, &mut bytes)?;
        }
        if let (STATE_FORMAT_7, Some(load)) = (format, &self.load) {
            postcard::to_extend(load, &mut bytes)?;
        }
        if format >= STATE_FORMAT_8 {
            postcard::to_extend(&(&self.load, &self.last_backup, &self.repairs), &mut bytes)?;
        }
        if format >= STATE_FORMAT_9 {
            postcard::to_extend(
                &(&self.followers, &self.load_prefixes, &self.settings),
                &mut bytes,
            )?;
        }
        if format >= STATE_FORMAT_10 {
            postcard::to_extend(&self.volatile_databases, &mut bytes)?;
        }
        if format >= STATE_FORMAT_11 {
            postcard::to_extend(&self.lossy_changes, &mut bytes)?;
        }
        if format >= STATE_FORMAT_12 {
            let fields = (
                self.default_keyspace,
                &self.redis_replicas,
                &self.size_caps,
                &self.declarations,
            );
            postcard::to_extend(&fields, &mut bytes)?;
        }
        if format >= STATE_FORMAT_13 {
            postcard::to_extend(&self.databases, &mut bytes)?;
        }
        Ok(bytes)
    }

    /// The oldest format that holds all of this state.
    fn oldest_format(&self) -> u8 {
        if !self.databases.is_base() {
            STATE_FORMAT_13
        } else if self.default_keyspace.is_some()
            || self.redis_replicas != Default::default()
            || !self.size_caps.is_empty()
            || self.declarations != super::Declarations::default()
        {
            STATE_FORMAT_12
        } else if self.lossy_changes > 0 {
            STATE_FORMAT_11
        } else if !self.volatile_databases.is_empty() {
            STATE_FORMAT_10
        } else if self.has_regions()
            || !self.followers.is_empty()
            || !self.load_prefixes.is_empty()
            || self.settings != super::Settings::default()
        {
            STATE_FORMAT_9
        } else if self.last_backup.is_some() || !self.repairs.is_empty() {
            STATE_FORMAT_8
        } else if self.load.is_some() {
            STATE_FORMAT_7
        } else if !self.bounds.is_empty() {
            STATE_FORMAT_6
        } else if !self.access.is_default() {
            STATE_FORMAT_5
        } else if self.level > FeatureLevel::default() {
            STATE_FORMAT_4
        } else if !self.past.is_empty() {
            STATE_FORMAT_3
        } else {
            STATE_FORMAT_2
        }
    }

    /// Reads the binary form, of this format or an earlier one.
    ///
    /// # Errors
    /// If the bytes are damaged or of a later format.
    pub fn decode(bytes: &[u8]) -> Result<ClusterState, StateDecodeError> {
        let damaged = |why: &str| Err(StateDecodeError::Damaged(why.to_owned()));
        let Some((&format, mut rest)) = bytes.split_first() else {
            return damaged("it is empty");
        };
        let mut state = match format {
            STATE_FORMAT_1 => ClusterState::from(take::<StateFormat1>(&mut rest)?),
            STATE_FORMAT_2..=STATE_FORMAT_13 => take(&mut rest)?,
            _ => return Err(StateDecodeError::UnknownFormat(format)),
        };
        if format >= STATE_FORMAT_3 {
            state.past = take(&mut rest)?;
        }
        if format >= STATE_FORMAT_4 {
            state.level = take(&mut rest)?;
        }
        if format >= STATE_FORMAT_5 {
            state.access = take(&mut rest)?;
        }
        if format >= STATE_FORMAT_6 {
            state.bounds = take(&mut rest)?;
        }
        if format == STATE_FORMAT_7 {
            state.load = Some(take(&mut rest)?);
        }
        if format >= STATE_FORMAT_8 {
            (state.load, state.last_backup, state.repairs) = take(&mut rest)?;
        }
        if format >= STATE_FORMAT_9 {
            (state.followers, state.load_prefixes, state.settings) = take(&mut rest)?;
        }
        if format >= STATE_FORMAT_10 {
            state.volatile_databases = take(&mut rest)?;
        }
        if format >= STATE_FORMAT_11 {
            state.lossy_changes = take(&mut rest)?;
        }
        if format >= STATE_FORMAT_12 {
            (
                state.default_keyspace,
                state.redis_replicas,
                state.size_caps,
                state.declarations,
            ) = take(&mut rest)?;
        }
        if format >= STATE_FORMAT_13 {
            state.databases = take(&mut rest)?;
        }
        if !rest.is_empty() {
            return damaged("trailing bytes");
        }
        if !state.floors.is_sound() {
            return damaged("epoch floors decrease");
        }
        Ok(state)
    }
}

/// For a state within a message or file: as in snapshots, with its own format.
pub mod encoded {
    use serde::de::Error as _;
    use serde::ser::Error as _;
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    use super::ClusterState;

    /// Writes a state.
    ///
    /// # Errors
    /// If the serializer fails.
    pub fn serialize<S: Serializer>(state: &ClusterState, to: S) -> Result<S::Ok, S::Error> {
        state.encode().map_err(S::Error::custom)?.serialize(to)
    }

    /// Reads a state.
    ///
    /// # Errors
    /// If it is damaged, or of a newer version.
    pub fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<ClusterState, D::Error> {
        ClusterState::decode(&Vec::<u8>::deserialize(from)?).map_err(D::Error::custom)
    }
}

/// Takes a value off the front of `bytes`.
fn take<T: serde::de::DeserializeOwned>(bytes: &mut &[u8]) -> Result<T, StateDecodeError> {
    let taken = postcard::take_from_bytes(bytes);
    let (value, rest) = taken.map_err(|error| StateDecodeError::Damaged(error.to_string()))?;
    *bytes = rest;
    Ok(value)
}

impl From<StateFormat1> for ClusterState {
    fn from(old: StateFormat1) -> ClusterState {
        ClusterState {
            cluster: old.cluster,
            config: old.config,
            epoch: old.epoch,
            topology: old.topology,
            members: old.members,
            ..ClusterState::default()
        }
    }
}
