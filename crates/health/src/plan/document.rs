//! A plan, which is also the JSON document of `POST /v1/plan`. Fields are only ever added.

use serde::{Deserialize, Serialize};

/// What a ring change would do. Bytes are those of one copy of the records, uncompressed.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Plan {
    /// The version of the ring that it starts from.
    pub ring_version: u64,
    /// Identifies the zones and weights that it leads to.
    pub digest: String,
    /// The command that applies it, unless the ring or one of those has changed.
    pub command: String,
    /// The members of either ring, ordered by zone and name.
    pub nodes: Vec<NodePlan>,
    /// The zones of either ring, ordered by name.
    pub zones: Vec<ZonePlan>,
    /// The replicas that are copied.
    pub copied: Share,
    /// The least time that copying takes at `copy_bytes_per_s`.
    pub copy_seconds: u64,
    /// Partitions whose size no node has told. They count with the mean of the others.
    pub partitions_unmeasured: u32,
    /// Whether all requests are served without any one node afterwards.
    pub survives_any_node: bool,
    /// The members that are down, and that the change would wait for.
    pub waits_for: Vec<String>,
    /// The members outside the ring that are removed with their lost zone.
    pub also_removes: Vec<String>,
    /// Why the change is refused. Empty if it is not.
    pub refusals: Vec<Refusal>,
}

/// Replicas of partitions, and their size.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Share {
    /// Their number.
    pub partitions: u32,
    /// Their size.
    pub bytes: u64,
}

impl std::ops::AddAssign for Share {
    fn add_assign(&mut self, other: Share) {
        self.partitions += other.partitions;
        self.bytes = self.bytes.saturating_add(other.bytes);
    }
}

/// What a change does to one node.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct NodePlan {
    /// 16 hexadecimal digits.
    pub id: String,
    /// Its name, with the start of its ID if the name is not unique.
    pub label: String,
    /// Its zone afterwards, or the one that it leaves.
    pub zone: String,
    /// Its weight afterwards. Absent if it goes.
    pub weight: Option<u32>,
    /// What it stores now.
    pub before: Share,
    /// What it stores afterwards.
    pub after: Share,
    /// What it copies from others. It deletes what it gives away only when the change has ended.
    pub copied: Share,
    /// An estimate of its free disk space when it has copied all. Absent if it has not told.
    pub free_bytes_min: Option<i64>,
    /// Whether that is enough. Absent if it copies something and its disk is unknown.
    pub fits: Option<bool>,
}

/// What a change does to one zone.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct ZonePlan {
    /// As `REGION/ZONE` if it has a region.
    pub name: String,
    /// What its nodes store now.
    pub before: Share,
    /// What they store afterwards.
    pub after: Share,
    /// Whether some partition has no quorum without it afterwards.
    pub is_needed_by_requests: bool,
}

/// A reason not to make a change.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Refusal {
    /// What kind of reason it is.
    pub kind: RefusalKind,
    /// The cause, and what would work.
    pub text: String,
}

/// The kinds of [`Refusal`]. Each has an option that overrules it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RefusalKind {
    /// A node has no room for what it would copy.
    FullDisks,
    /// The few nodes of one zone would store everything.
    Uneven,
}
