//! `/v1/replicas/{key}`.

use serde::{Deserialize, Serialize};

/// What each replica of a key has.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct ReplicasBody {
    /// The key's partition.
    pub partition: u16,
    /// Replicas of each key.
    pub n: u8,
    /// Read quorum.
    pub r: u8,
    /// `local` or `each`, if a read of this key goes by that instead of `r`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub plain_r: Option<super::QuorumValue>,
    /// The epoch that the answering node is in.
    pub epoch: u64,
    /// The first replica first.
    pub replicas: Vec<ReplicaBody>,
    /// Nodes that keep writes for one of the replicas, as far as they answer.
    pub hints: Vec<HintsBody>,
}

/// What one replica has.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct ReplicaBody {
    /// 16 hexadecimal digits.
    pub id: String,
    /// For people.
    pub name: String,
    /// `value`, `tombstone`, `absent`, or `away`: it could not be asked.
    pub state: String,
    /// The version of what it has.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    /// The version continues an earlier one without a look at the clock. So its time is only the
    /// earliest at which the record can have been written.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub may_be_written_later: bool,
    /// The node that gave the version.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stamped_by: Option<String>,
    /// The epoch that it was written in.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub epoch: Option<u64>,
    /// Milliseconds since 1970. It may be past.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires_at_ms: Option<u64>,
    /// Bytes of the value. Of a long collection, only its root.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub value_bytes: Option<u64>,
    /// Bytes in the pages of a long collection.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub page_bytes: Option<u64>,
    /// The value's beginning, percent-encoded. Not of collections or paged strings.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub value: Option<String>,
    /// What it is, if it is a collection: as Redis' `TYPE` says.
    #[serde(default, rename = "type", skip_serializing_if = "Option::is_none")]
    pub kind: Option<String>,
    /// Elements of the collection.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub length: Option<u64>,
}

/// Writes that a node keeps for another, of whatever keys.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct HintsBody {
    /// Who keeps them.
    pub on: String,
    /// Who has missed them.
    #[serde(rename = "for")]
    pub missed_by: String,
    /// How many.
    pub count: u64,
}
