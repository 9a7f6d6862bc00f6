//! The binary form of the agreed state, for snapshots.
//!
//! One byte of format, then the fields in their order. A format that was written once stays
//! readable.

use std::collections::BTreeMap;

use mds_types::format::NEWER;
use mds_types::{ClusterConfig, ClusterId, Epoch, FeatureLevel, NodeId, Topology};
use serde::{Deserialize, Serialize};

use super::member::MemberView;
use super::{Access, ClusterState};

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
    pub fn encode(&self) -> Result<Vec<u8>, postcard::Error> {
        if self.last_backup.is_some() || !self.repairs.is_empty() {
            let bytes = postcard::to_extend(self, vec![STATE_FORMAT_8])?;
            let behind = (&self.past, self.level, &self.access, &self.bounds);
            let behind = (behind, &self.load, &self.last_backup, &self.repairs);
            return postcard::to_extend(&behind, bytes);
        }
        if let Some(load) = &self.load {
            let bytes = postcard::to_extend(self, vec![STATE_FORMAT_7])?;
            let behind = (&self.past, self.level, &self.access, &self.bounds, load);
            return postcard::to_extend(&behind, bytes);
        }
        if !self.bounds.is_empty() {
            let bytes = postcard::to_extend(self, vec![STATE_FORMAT_6])?;
            let behind = (&self.past, self.level, &self.access, &self.bounds);
            return postcard::to_extend(&behind, bytes);
        }
        if !self.access.is_default() {
            let bytes = postcard::to_extend(self, vec![STATE_FORMAT_5])?;
            return postcard::to_extend(&(&self.past, self.level, &self.access), bytes);
        }
        if self.level > FeatureLevel::default() {
            let bytes = postcard::to_extend(self, vec![STATE_FORMAT_4])?;
            return postcard::to_extend(&(&self.past, self.level), bytes);
        }
        if self.past.is_empty() {
            return postcard::to_extend(self, vec![STATE_FORMAT_2]);
        }
        let bytes = postcard::to_extend(self, vec![STATE_FORMAT_3])?;
        postcard::to_extend(&self.past, bytes)
    }

    /// Reads the binary form, of this format or an earlier one.
    ///
    /// # Errors
    /// If the bytes are damaged or of a later format.
    pub fn decode(bytes: &[u8]) -> Result<ClusterState, StateDecodeError> {
        match bytes.split_first() {
            None => Err(StateDecodeError::Damaged("it is empty".to_owned())),
            Some((&STATE_FORMAT_1, rest)) => whole::<StateFormat1>(rest).map(ClusterState::from),
            Some((&STATE_FORMAT_2, rest)) => sound(whole(rest)?),
            Some((&STATE_FORMAT_3, rest)) => {
                let (state, rest) = first(rest)?;
                let past = whole(rest)?;
                sound(ClusterState { past, ..state })
            }
            Some((&STATE_FORMAT_4, rest)) => {
                let (state, rest) = first(rest)?;
                let (past, level) = whole(rest)?;
                sound(ClusterState {
                    past,
                    level,
                    ..state
                })
            }
            Some((&STATE_FORMAT_5, rest)) => {
                let (state, rest) = first(rest)?;
                let (past, level, access): (_, _, Access) = whole(rest)?;
                sound(ClusterState {
                    past,
                    level,
                    access,
                    ..state
                })
            }
            Some((&STATE_FORMAT_6, rest)) => {
                let (state, rest) = first(rest)?;
                let (past, level, access, bounds) = whole(rest)?;
                sound(ClusterState {
                    past,
                    level,
                    access,
                    bounds,
                    ..state
                })
            }
            Some((&STATE_FORMAT_7, rest)) => {
                let (state, rest) = first(rest)?;
                let (past, level, access, bounds, load) = whole(rest)?;
                sound(ClusterState {
                    past,
                    level,
                    access,
                    bounds,
                    load: Some(load),
                    ..state
                })
            }
            Some((&STATE_FORMAT_8, rest)) => {
                let (state, rest) = first(rest)?;
                let (past, level, access, bounds, load, last_backup, repairs) = whole(rest)?;
                sound(ClusterState {
                    past,
                    level,
                    access,
                    bounds,
                    load,
                    last_backup,
                    repairs,
                    ..state
                })
            }
            Some((&format, _)) => Err(StateDecodeError::UnknownFormat(format)),
        }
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

fn sound(state: ClusterState) -> Result<ClusterState, StateDecodeError> {
    match state.floors.is_sound() {
        true => Ok(state),
        false => Err(StateDecodeError::Damaged(
            "epoch floors decrease".to_owned(),
        )),
    }
}

/// What begins here, and what lies behind it.
fn first(bytes: &[u8]) -> Result<(ClusterState, &[u8]), StateDecodeError> {
    postcard::take_from_bytes(bytes).map_err(|error| StateDecodeError::Damaged(error.to_string()))
}

fn whole<T: serde::de::DeserializeOwned>(bytes: &[u8]) -> Result<T, StateDecodeError> {
    match postcard::take_from_bytes(bytes) {
        Ok((value, [])) => Ok(value),
        Ok(_) => Err(StateDecodeError::Damaged("trailing bytes".to_owned())),
        Err(error) => Err(StateDecodeError::Damaged(error.to_string())),
    }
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
