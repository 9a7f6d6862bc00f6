//! **A cluster is born once: all nodes that belong to one belong to the same, whatever becomes of
//! their disks.**
//!
//! A node that founds a cluster of its own, because it has waited long enough or has lost its
//! directory, would meet the others with a second ring and a second epoch. The one exception is the
//! successor that an administrator forces.

use mds_cluster::ClusterView;
use mds_types::ClusterId;

use super::Broken;

const INVARIANT: &str = "a cluster is initialized once";

/// The cluster that was shown first, and by whom.
#[derive(Default)]
pub(super) struct OneCluster {
    first: Option<(ClusterId, usize)>,
    /// An administrator has asked for a successor of this cluster.
    former: Option<ClusterId>,
}

/// Which cluster a view is of, once a successor was asked for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Generation {
    /// The cluster that has been succeeded. The node has not switched yet.
    Former,
    /// The successor, which no node has shown before.
    New,
    Current,
}

impl OneCluster {
    /// An administrator forces a new cluster.
    pub(super) fn expect_successor(&mut self) {
        self.former = self.first.map(|(cluster, _)| cluster);
    }

    /// Follows the first node into the expected successor.
    pub(super) fn generation(&mut self, node: usize, view: &ClusterView) -> Generation {
        let Some(former) = self.former else {
            return Generation::Current;
        };
        let is_succeeded = self.first.is_some_and(|(cluster, _)| cluster != former);
        if view.cluster == former && is_succeeded {
            return Generation::Former;
        }
        if view.cluster != former && view.cluster.lineage() == former.lineage() && !is_succeeded {
            self.first = Some((view.cluster, node));
            return Generation::New;
        }
        Generation::Current
    }

    /// What a node shows.
    pub(super) fn shown(&mut self, node: usize, view: &ClusterView) -> Option<Broken> {
        if view.cluster.is_none() {
            return None;
        }
        let &mut (first, by) = self.first.get_or_insert((view.cluster, node));
        if first == view.cluster {
            return None;
        }
        let (is, node, by) = (view.cluster, node + 1, by + 1);
        let detail =
            format!("node {node} belongs to cluster {is}, but node {by} to cluster {first}");
        Some((INVARIANT, detail))
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests_support::view;
    use super::*;

    #[test]
    fn a_second_cluster_is_seen() {
        let mut watch = OneCluster::default();
        let (unborn, mut born) = (view(1), view(2));
        born.cluster = ClusterId(7);
        assert_eq!(watch.shown(0, &unborn), None);
        assert_eq!(watch.shown(1, &born), None);
        assert_eq!(watch.shown(1, &born), None);
        born.cluster = ClusterId(8);
        assert!(watch.shown(0, &born).is_some());
    }
}
