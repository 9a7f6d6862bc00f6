//! Sharing one comparison among the replicas of a partition, by the rules of [`super::coverage`].

use bytes::Bytes;
use mds_storage::store::{Dead, Scrub, ScrubFinding};
use mds_types::{NodeId, PartitionId, RingUse};

use super::coverage::{Coverage, KeyRange, Page};
use super::{LEFT_OUT_MS, Walk, interval_ns, scrub_options};
use crate::anti_entropy::{AntiEntropy, Context};
use crate::sync_io::{RangeAnswer, RangeQuery};

/// With more replicas, two that are equal are no majority: both may have lost the same record.
const REPLICAS_MAX: usize = 3;

impl AntiEntropy {
    /// The replica with the lowest ID, if its comparisons can stand for this node's.
    fn first_replica(cx: &Context<'_>, partition: PartitionId) -> Option<NodeId> {
        let replicas = cx.rings.replicas(partition, RingUse::CURRENT);
        let nodes = replicas.nodes();
        let first = nodes.iter().copied().min();
        first.filter(|_| nodes.len() <= REPLICAS_MAX)
    }

    /// This node has read a page for the scrub of `peer`.
    pub(in crate::anti_entropy) fn on_range_served(
        &mut self,
        cx: &mut Context<'_>,
        peer: NodeId,
        query: &RangeQuery,
        answer: &RangeAnswer,
    ) {
        let page = match answer {
            RangeAnswer::Equal { .. } => Page::Equal,
            RangeAnswer::Differs(_) => Page::Differs,
            RangeAnswer::OtherPast | RangeAnswer::Rows(..) => return,
        };
        let partition = query.partition;
        let options = scrub_options(cx);
        // A peer whose clock is far ahead leaves out values that are alive.
        let is_ahead = query.of.left_out_ms > options.left_out_ms.saturating_add(LEFT_OUT_MS);
        if interval_ns(cx) == 0
            || is_ahead
            || !self.progress.contains_key(&partition)
            || Self::first_replica(cx, partition) != Some(peer)
        {
            return;
        }
        // The keys share the memory of the connection's buffer.
        let keys = KeyRange {
            after: query.of.after.as_deref().map(Bytes::copy_from_slice),
            up_to: query.of.up_to.as_deref().map(Bytes::copy_from_slice),
        };
        let coverage = self.scrub.coverage.entry(partition).or_default();
        if coverage.note(cx.now.mono_ns, keys, page)
            && let RangeAnswer::Equal { records, left_out } = answer
        {
            self.scrub.stats.looked_at += records;
            let is_dead = |record: &&Dead| record.expired_at_ms <= Some(options.dead_by_ms);
            let dead = left_out.iter().filter(is_dead).cloned();
            let findings = dead.map(ScrubFinding::Dead).collect();
            self.take_findings(cx, partition, findings, options.dead_by_ms);
        }
    }

    /// Between two steps: leaves covered records out of the pass, and begins the next gap.
    pub(super) fn apply_coverage(&mut self, cx: &Context<'_>) {
        for coverage in self.scrub.coverage.values_mut() {
            coverage.expire(cx.now.mono_ns, interval_ns(cx));
        }
        if let Some(pass) = &self.scrub.pass
            && pass.is_due(cx.now.mono_ns)
            && pass.walk.at.has_records_ahead()
            && let partition = pass.walk.at.partition()
            && self.can_compare_with_all(cx, partition)
            && (self.scrub.coverage.get_mut(&partition)).is_some_and(Coverage::rely)
            && let Some(pass) = &mut self.scrub.pass
        {
            pass.walk.at.skip_records();
        }
        let mut all = self.scrub.coverage.iter_mut();
        self.scrub.gap = all.find_map(|(partition, coverage)| {
            let gap = coverage.take_gap()?;
            let at = Scrub::of_records(*partition, scrub_options(cx), gap.after, gap.up_to);
            Some(Walk::new(at))
        });
    }
}
