//! Decides whether a full copy may replace the data of a replica.
//!
//! A replica asks for a copy with the replication ID and the offset that it has had so far. The ID
//! of each link names its [`Origin`], and each node keeps a [`History`] in its data directory.
//!
//! **Invariants**
//!
//! 1. A replica with the ID of a link gets a copy only on evidence that the cluster has what that
//!    link has sent. That is the history of the link's node. Any other node may also rely on a
//!    witness: a process that has run since the link began, and so has not been set back.
//! 2. It gets none if it has followed this cluster before a load replaced a database. Raft decides
//!    that. A history has the last replacement only so that Raft gets it, also after an upgrade.
//! 3. A node's offsets ascend over all its links, and are in its history before they are sent. So a
//!    crash never looks like an older copy of the directory.
//! 4. Any other ID gets a copy. `REPLICAOF NO ONE` draws such an ID, and is the user's consent.
//! 5. A server without an ID may have restarted from an AOF. It gets a copy only if it is empty, or
//!    if a link to its address has a witness. Invariant 2 holds for that link too.

use bytes::{Buf, BufMut};
use mds_types::{ClusterId, Epoch, NodeId};

/// It begins the replication ID of a link, and ends with the number of the format.
const ID_PREFIX: &str = "6d647301";

/// It begins a stored history, and ends with the number of the format.
const MAGIC: [u8; 4] = *b"mdr1";

/// Offsets are recorded this far ahead, so that most pings need no write. A transaction is longer.
const RESERVED_BYTES: u64 = 240;

/// The links in a history, at most. Its stored form fits into one sector.
const LINKS_MAX: usize = 24;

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

    /// The epoch in which the link with this ID began, if it is one of this cluster.
    pub fn epoch_of(self, replication_id: &str) -> Option<Epoch> {
        let former = Origin::parse(replication_id)?;
        (former.cluster == self.cluster).then_some(Epoch(former.epoch))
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

/// Whether these first bytes of an RDB file have the ID of a link, so that a replica has saved it.
pub fn names_link(head: &[u8]) -> bool {
    let mut windows = head.windows(ID_PREFIX.len());
    windows.any(|window| window == ID_PREFIX.as_bytes())
}

/// What tells the links of one node apart: the epoch and the random digits of their IDs.
fn link_number(replication_id: &str) -> Option<u64> {
    u64::from_str_radix(replication_id.get(ID_PREFIX.len() + 16..)?, 16).ok()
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
    /// Only the node that had the link can tell whether the directories have been set back.
    #[error(
        "all nodes have restarted since its link, and the node that had that link is not there to \
         tell whether the cluster is still as recent"
    )]
    NoWitness,
    /// It names no stream, so no node can tell whether the directories have been set back.
    #[error(
        "it has restarted from its AOF, and all nodes have restarted too, so nothing shows whether \
         the cluster is still as recent"
    )]
    AllRestarted,
    /// It names no stream, and does not say that it is empty.
    #[error("it is not known to be empty, and this cluster has never had a replica at its address")]
    Unknown,
    /// It names no stream, and refuses the question.
    #[error("its protected mode keeps this node from asking whether it is empty")]
    Protected,
}

/// The stream that a replica has followed so far.
#[derive(Clone, Copy, Debug)]
pub struct Followed<'a> {
    /// Its replication ID.
    pub id: &'a str,
    /// The replica's offset in it.
    pub offset: u64,
    /// A node that is still running has heard of that link.
    pub has_witness: bool,
}

/// A link of this node.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
struct Sent {
    link: u64,
    /// It has sent no higher offset.
    offset_max: u64,
}

/// What a node remembers for the replicas that may return.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct History {
    /// The latest is first.
    links: [Sent; LINKS_MAX],
    /// The cluster and the last epoch of the latest load that has replaced a database.
    replaced_cluster: u32,
    replaced_epoch: u64,
}

impl History {
    /// Compares a replica's stream so far with the link that would begin `here`.
    pub fn divergence(self, here: Origin, followed: Followed<'_>) -> Option<Divergence> {
        let former = Origin::parse(followed.id)?;
        let link = link_number(followed.id)?;
        let covers = |sent: &Sent| sent.link == link && followed.offset <= sent.offset_max;
        if former.cluster != here.cluster {
            Some(Divergence::OtherCluster)
        } else if former.node == here.node {
            (!self.links.iter().any(covers)).then_some(Divergence::RolledBack)
        } else {
            (!followed.has_witness).then_some(Divergence::NoWitness)
        }
    }

    /// The last epoch of the latest replacement that the node has seen in this cluster, or 0.
    pub fn last_replacement(self, here: Origin) -> Epoch {
        let epoch = (self.replaced_cluster == here.cluster).then_some(self.replaced_epoch);
        Epoch(epoch.unwrap_or(0))
    }

    /// The lowest offset at which a new link may begin.
    pub fn next_offset(self) -> u64 {
        let offsets = self.links.iter().map(|sent| sent.offset_max);
        offsets.max().unwrap_or_default().saturating_add(1)
    }

    /// A replica of this link gets a copy. It keeps its ID for as long as such copies fail.
    pub fn keep(&mut self, replication_id: &str) {
        let link = link_number(replication_id);
        if let Some(index) = self.links.iter().position(|sent| Some(sent.link) == link) {
            self.links[..=index].rotate_right(1);
        }
    }

    /// The verdict of the link's node, from the histories of the nodes that have answered.
    pub fn ask_origin(
        histories: impl IntoIterator<Item = (Origin, History)>,
        followed: Followed<'_>,
    ) -> Option<Divergence> {
        let unknown = Some(Divergence::NoWitness);
        let former = Origin::parse(followed.id)?;
        let mut histories = histories.into_iter();
        let of_origin = histories.find(|(origin, _)| origin.node == former.node);
        of_origin.map_or(unknown, |(origin, history)| {
            history.divergence(origin, followed)
        })
    }

    /// The link with this ID is going to send its stream up to this offset.
    pub fn before_sending(&mut self, replication_id: &str, offset: u64) {
        let link = link_number(replication_id).unwrap_or_default();
        if self.links[0].link != link {
            self.links.rotate_right(1);
            self.links[0] = Sent {
                link,
                offset_max: 0,
            };
        }
        if offset > self.links[0].offset_max {
            self.links[0].offset_max = offset.saturating_add(RESERVED_BYTES);
        }
    }

    /// A load is replacing a database. It has closed the epochs of all earlier links.
    pub fn on_replacement(&mut self, here: Origin) {
        self.replaced_cluster = here.cluster;
        self.replaced_epoch = here.epoch;
    }

    /// Its stored form, which always has the same length.
    pub fn encode(self) -> Vec<u8> {
        let mut bytes = MAGIC.to_vec();
        bytes.put_u32_le(self.replaced_cluster);
        bytes.put_u64_le(self.replaced_epoch);
        for sent in self.links {
            bytes.put_u64_le(sent.link);
            bytes.put_u64_le(sent.offset_max);
        }
        bytes
    }

    /// `None` if the bytes have another form.
    pub fn decode(bytes: &[u8]) -> Option<History> {
        let mut rest = bytes.strip_prefix(&MAGIC)?;
        let mut history = History {
            replaced_cluster: rest.try_get_u32_le().ok()?,
            replaced_epoch: rest.try_get_u64_le().ok()?,
            ..History::default()
        };
        for sent in &mut history.links {
            sent.link = rest.try_get_u64_le().ok()?;
            // Redis' offsets are signed.
            sent.offset_max = rest.try_get_i64_le().ok()?.try_into().ok()?;
        }
        rest.is_empty().then_some(history)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::feed::TransactionWriter;

    fn origin(cluster: u128, node: u64, epoch: u64) -> Origin {
        Origin::new(ClusterId(cluster), NodeId(node), Epoch(epoch))
    }

    fn id_of(origin: Origin, digit: &str) -> String {
        origin.replication_id(&digit.repeat(40))
    }

    fn judge(history: History, id: &str, offset: u64, has_witness: bool) -> Option<Divergence> {
        let stored = History::decode(&history.encode()).unwrap();
        let followed = Followed {
            id,
            offset,
            has_witness,
        };
        stored.divergence(origin(1, 1, 9), followed)
    }

    #[test]
    fn only_a_replica_that_may_have_other_data_is_refused() {
        let mut history = History::default();
        history.before_sending(&id_of(origin(1, 1, 5), "f"), 1_000);
        for (former, offset, expected) in [
            (origin(1, 1, 5), 1_000, None),
            (origin(1, 2, 5), 9_000, None),
            (origin(2, 1, 5), 1_000, Some(Divergence::OtherCluster)),
            (
                origin(1, 1, 5),
                history.next_offset(),
                Some(Divergence::RolledBack),
            ),
        ] {
            let id = id_of(former, "f");
            assert_eq!(id.len(), 40);
            assert_eq!(judge(history, &id, offset, true), expected);
        }
        for id in ["?", ID_PREFIX, &"a".repeat(40)] {
            assert_eq!(judge(history, id, 9_000, false), None);
        }
        assert!(history.encode().len() <= 512);
    }

    #[test]
    fn a_later_link_does_not_vouch_for_an_earlier_one() {
        let [first, second, lost] = ["a", "b", "c"].map(|digit| id_of(origin(1, 1, 5), digit));
        let mut history = History::default();
        history.before_sending(&first, 1_000);
        history.before_sending(&second, 90_000);
        assert!(history.next_offset() > 90_000);
        assert_eq!(judge(history, &first, 1_000, false), None);
        for id in [first, lost] {
            let verdict = judge(history, &id, 9_000, false);
            assert_eq!(verdict, Some(Divergence::RolledBack));
        }
    }

    #[test]
    fn the_link_of_another_node_needs_a_witness() {
        let id = id_of(origin(1, 2, 5), "f");
        let verdict = judge(History::default(), &id, 1_000, false);
        assert_eq!(verdict, Some(Divergence::NoWitness));
    }

    #[test]
    fn without_a_witness_the_node_of_the_link_decides() {
        let id = id_of(origin(1, 2, 5), "f");
        let mut history = History::default();
        history.before_sending(&id, 1_000);
        for (node, offset, expected) in [
            (2, 1_000, None),
            (2, 9_000, Some(Divergence::RolledBack)),
            (3, 1_000, Some(Divergence::NoWitness)),
        ] {
            let followed = Followed {
                id: &id,
                offset,
                has_witness: false,
            };
            let verdict = History::ask_origin([(origin(1, node, 9), history)], followed);
            assert_eq!(verdict, expected);
        }
    }

    #[test]
    fn epochs_of_another_cluster_mean_nothing() {
        let mut history = History::default();
        history.on_replacement(origin(1, 1, 7));
        let stored = History::decode(&history.encode()).unwrap();
        assert_eq!(stored.last_replacement(origin(1, 2, 9)), Epoch(7));
        assert_eq!(stored.last_replacement(origin(2, 1, 9)), Epoch(0));
        let id = id_of(origin(1, 2, 5), "f");
        assert_eq!(origin(1, 1, 9).epoch_of(&id), Some(Epoch(5)));
        assert_eq!(origin(2, 1, 9).epoch_of(&id), None);
    }

    #[test]
    fn failed_copies_do_not_push_out_the_link_of_their_replica() {
        let former = id_of(origin(1, 1, 5), "f");
        let mut history = History::default();
        history.before_sending(&former, 1_000);
        for attempt in 0..2 * LINKS_MAX as u64 {
            let offset = history.next_offset();
            history.keep(&former);
            history.before_sending(&id_of(origin(1, 1, 6 + attempt), "a"), offset);
            assert!(history.next_offset() > offset);
        }
        assert_eq!(judge(history, &former, 1_000, false), None);
    }

    #[test]
    fn the_shortest_transaction_passes_the_reserved_offsets() {
        let mut stream = Vec::new();
        let mut writer = TransactionWriter::new(&mut stream);
        writer.command(&["FUNCTION", "FLUSH"]).unwrap();
        assert!(writer.finish().unwrap().bytes > RESERVED_BYTES);
    }
}
