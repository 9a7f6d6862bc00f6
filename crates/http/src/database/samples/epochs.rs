//! Epochs: how far they are verified, and what that and copying have cost.

use mds_cluster::ClusterView;
use mds_node::{SyncReport, SyncStats};

use super::gauge;
use crate::admin::known_name;
use crate::database::{EpochsReport, Sample};

/// What the ledger says, and whom verification waits for.
pub(super) fn ledger_samples(
    report: &EpochsReport,
    view: &ClusterView,
    now_ms: u64,
) -> Vec<Sample> {
    let partitions = [
        ("held", report.partitions.held),
        ("streaming", report.partitions.streaming),
        ("wiping", report.partitions.wiping),
        ("absent", report.partitions.absent),
    ];
    let partitions = partitions.map(|(state, count)| {
        let help = "Partitions, by their state on this node.";
        gauge("partitions", help, count).with("state", state)
    });
    let mut samples = Vec::from(partitions);
    samples.extend(samples! {
        gauge "closed_epoch" = report.closed.0, "The latest epoch that this node has closed.";
        gauge "oldest_unverified_epoch" = report.oldest_unverified().0,
            "The oldest epoch, closed or not, that is not verified in all of this node's \
             partitions.";
        gauge "watermark_lag_epochs" = report.lag_epochs(),
            "Closed epochs that are not verified in all of this node's partitions.";
        fraction "verified_lag_seconds" = report.lag_ms as f64 / 1e3,
            "Time since the oldest unverified epoch was closed.";
        gauge "verification_blockers" = report.blocked.len() as u64,
            "Members that block the verification of a closed epoch on this node.";
    });
    for (node, since_ms) in &report.blocked {
        let waited_ms = now_ms.saturating_sub(*since_ms);
        let help =
            "How long this member has blocked the verification of a closed epoch on this node.";
        let sample = Sample::gauge("verification_blocked_seconds", help, waited_ms as f64 / 1e3);
        let sample = sample.with("node", node.to_string());
        samples.push(sample.with("name", known_name(view, *node)));
    }
    samples
}

/// What anti-entropy has cost and brought.
pub(super) fn sync_samples(report: &SyncReport) -> Vec<Sample> {
    let stats = &report.stats;
    let mut samples = exchanged(stats);
    samples.extend(samples! {
        counter "sync_comparisons" = stats.comparisons,
            "Merkle roots, one per partition and epoch, compared with another replica.";
        counter "sync_differences" = stats.differences,
            "Merkle root comparisons that found a difference.";
        counter "sync_settled" = stats.settled,
            "Epochs that this replica has verified, counted per partition.";
        counter "sync_partitions_rebuilt" = stats.rebuilt,
            "Partitions that were found to be wrong on this node, and were wiped to be copied \
             again.";
        counter "sync_full_repairs" = stats.full_repairs,
            "Partitions verified by a full repair, because a replica had lost its epoch index.";
        gauge "full_repair_left_bytes" = report.full_repair_bytes_left,
            "An estimate of the stored bytes that running full repairs have still to compare.";
        counter "copied_partitions" = stats.partitions_streamed,
            "Partitions completely copied to this node.";
        counter "copied_bytes" = stats.streamed_bytes,
            "Bytes of records received while partitions were copied to this node.";
        gauge "copy_partitions_left" = report.copying.left,
            "Partitions that this node has not finished copying.";
        gauge "copy_partitions_unverified" = report.copying.unverified,
            "Partitions of this node that a ring change is moving and that are not verified yet.";
    });
    samples
}

/// What went over the wire, each both ways.
fn exchanged(stats: &SyncStats) -> Vec<Sample> {
    let pairs = [
        (
            "sync_messages",
            "Anti-entropy messages.",
            [stats.messages, stats.messages_received],
        ),
        (
            "sync_bytes",
            "Bytes of anti-entropy messages.",
            [stats.bytes, stats.bytes_received],
        ),
        (
            "sync_rows",
            "Index rows in anti-entropy messages.",
            [stats.rows_sent, stats.rows],
        ),
        (
            "sync_records",
            "Records transferred by anti-entropy to repair a replica.",
            [stats.records_sent, stats.records],
        ),
        (
            "copied_records",
            "Records transferred to copy whole partitions.",
            [stats.streamed_sent, stats.streamed],
        ),
    ];
    let both_ways = |(name, help, counts): (_, _, [u64; 2])| {
        let directions = ["sent", "received"].into_iter().zip(counts);
        directions.map(move |(direction, count)| {
            Sample::counter(name, help, count).with("direction", direction)
        })
    };
    pairs.into_iter().flat_map(both_ways).collect()
}

#[cfg(test)]
mod tests {
    use mds_types::{MemberInfo, NodeId};

    use super::*;
    use crate::database::Reading;

    #[test]
    fn who_is_waited_for_is_named() {
        let view = ClusterView::unborn(NodeId(1), MemberInfo::default(), 1);
        let waited = |report: &EpochsReport| -> Vec<Sample> {
            let samples = ledger_samples(report, &view, 5_000).into_iter();
            samples
                .filter(|one| one.name == "verification_blocked_seconds")
                .collect()
        };
        let blocked = waited(&EpochsReport {
            blocked: vec![(NodeId(2), 1_000)],
            ..EpochsReport::default()
        });
        assert_eq!(blocked.len(), 1);
        assert_eq!(blocked[0].reading, Reading::Gauge(4.0));
        assert_eq!(blocked[0].labels[0], ("node", NodeId(2).to_string()));
        assert_eq!(waited(&EpochsReport::default()), []);
    }
}
