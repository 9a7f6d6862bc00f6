//! Coordinating pages of a partition.
//!
//! R replicas are asked for the same page; per key the newest record wins. A replica's page ends
//! somewhere, and beyond that key nothing is known of it, so the merged page ends at the earliest
//! end. What a page shows of a key is what a read with the same R would have found at that moment;
//! the page as a whole is no snapshot, and nothing is repaired. As with a read, absence below a
//! replica's watermark is information: it dismisses what only a minority still shows. On a tie, the
//! remaining replicas are asked too.
//!
//! Counting asks one replica only and is an estimate by nature.

use std::collections::BTreeMap;

use bytes::Bytes;
use mds_protocol::quorum::{
    AbsenceRule, Answer, Outcome as Quorum, ReadQuorum, ReplicaSet, Shortfall, check_quorum,
};
use mds_types::{Census, ClusterConfig, NodeId, PartitionId, Record, TopologyVersion};

use super::exchange::{ReplicaPage, ReplicaRequest};
use super::loading::{before_any_expiry, is_loading};
use super::read::has_expiry;
use super::replica::PAGE_RECORDS_MAX;
use super::requests::OpKind;
use super::write::unavailable;
use super::{Core, Pending, Replicas};
use crate::api::{Now, Outcome, RequestError, RequestOptions, Tag};
use crate::store_io::Flushes;
use crate::wire::Status;

/// A scan or count in flight.
pub(super) struct ScanOp {
    pub(super) tag: Tag,
    partition: PartitionId,
    after: Option<Bytes>,
    /// Zero counts.
    limit: u32,
    pub(super) replicas: Replicas,
    /// Counts answers only; the records are in `pages`.
    quorum: ReadQuorum,
    asked: ReplicaSet,
    /// The version of the rings that it goes by.
    pub(super) ring: TopologyVersion,
    /// With the index of each one's replica.
    pages: Vec<(usize, ReplicaPage)>,
    count: Census,
    is_for_load: bool,
    started_ns: u64,
    pub(super) deadline_ns: u64,
}

impl Core {
    #[expect(
        clippy::too_many_arguments,
        reason = "the request's fields, taken apart once"
    )]
    pub(super) fn begin_scan(
        &mut self,
        now: Now,
        partition: PartitionId,
        after: Option<Bytes>,
        limit: u32,
        options: &RequestOptions,
        tag: Tag,
        deadline_ns: u64,
    ) -> Result<(), RequestError> {
        self.coordinating()?;
        let config = self.rings.config();
        let needed = options.read_quorum.unwrap_or(config.read_quorum);
        check_quorum("r", needed, config.replicas)
            .map_err(|error| RequestError::BadRequest(error.to_string()))?;
        if limit == 0 {
            return Err(RequestError::BadRequest(
                "limit must be at least 1".to_owned(),
            ));
        }
        let limit = limit.min(PAGE_RECORDS_MAX);
        let asked = (options.read_quorum, options.load.is_some());
        self.begin_pages(now, partition, after, limit, asked, tag, deadline_ns)
    }

    pub(super) fn begin_count(
        &mut self,
        now: Now,
        partition: PartitionId,
        prefix: Bytes,
        tag: Tag,
        deadline_ns: u64,
    ) -> Result<(), RequestError> {
        self.coordinating()?;
        let after = Some(prefix);
        self.begin_pages(now, partition, after, 0, (Some(1), false), tag, deadline_ns)
    }

    #[expect(clippy::too_many_arguments, reason = "the operation's fields")]
    fn begin_pages(
        &mut self,
        now: Now,
        partition: PartitionId,
        after: Option<Bytes>,
        limit: u32,
        (read_quorum, is_for_load): (Option<u8>, bool),
        tag: Tag,
        deadline_ns: u64,
    ) -> Result<(), RequestError> {
        if partition.0 >= self.rings.partition_count() {
            let count = self.rings.partition_count();
            let error =
                format!("partition {partition} does not exist: the cluster has {count} partitions");
            return Err(RequestError::BadRequest(error));
        }
        let reads = self.rings.stage().reads();
        let replicas = self.rings.replicas(partition, reads);
        let r = |config: &ClusterConfig| {
            let r = read_quorum.unwrap_or(config.read_quorum);
            r.min(config.replicas)
        };
        let mut quorum = self
            .rings
            .read_quorum(&replicas, r, read_quorum, None, None)
            .at_time(now.wall_ms());
        self.admit_quorum(&replicas, replicas.of(reads), &mut quorum)?;
        let op = ScanOp {
            tag,
            partition,
            after,
            limit,
            replicas,
            quorum,
            asked: ReplicaSet::EMPTY,
            ring: self.rings.version(),
            pages: Vec::new(),
            count: Census::default(),
            is_for_load,
            started_ns: now.mono_ns,
            deadline_ns,
        };
        let id = self.pending.insert(Pending::Scan(op));
        self.deadlines.insert(deadline_ns, id);
        self.settle_scan(now, id);
        Ok(())
    }

    pub(super) fn on_page_reply(
        &mut self,
        now: Now,
        id: u64,
        from: NodeId,
        status: Status,
        page: ReplicaPage,
    ) {
        let Some(Pending::Scan(op)) = self.pending.get_mut(id) else {
            return;
        };
        let Some(index) = op.replicas.index_of(from) else {
            return;
        };
        if status != Status::Ok {
            return self.on_scan_failed(now, id, index);
        }
        if op.quorum.outstanding().contains(index) {
            op.pages.push((index, page));
            op.quorum.answer(index, None);
        }
        self.settle_scan(now, id);
    }

    pub(super) fn on_count_reply(
        &mut self,
        now: Now,
        id: u64,
        from: NodeId,
        status: Status,
        count: Census,
    ) {
        let Some(Pending::Scan(op)) = self.pending.get_mut(id) else {
            return;
        };
        op.count = count;
        self.on_page_reply(now, id, from, status, ReplicaPage::default());
    }

    pub(super) fn on_scan_failed(&mut self, now: Now, id: u64, index: usize) {
        if let Some(Pending::Scan(op)) = self.pending.get_mut(id) {
            op.quorum.fail(index);
            self.settle_scan(now, id);
        }
    }

    pub(super) fn on_scan_deadline(&mut self, now: Now, id: u64) {
        let Some(Pending::Scan(op)) = self.pending.get_mut(id) else {
            return;
        };
        let short = op.quorum.shortfall();
        let error = RequestError::TimedOut {
            needed: short.needed,
            got: short.got,
            of: short.of,
        };
        self.end_scan(now, id, Err(error));
    }

    fn settle_scan(&mut self, now: Now, id: u64) {
        loop {
            let Some(Pending::Scan(op)) = self.pending.get_mut(id) else {
                return;
            };
            let among = match op.quorum.outcome() {
                Quorum::Met => {
                    // A count does not say whether any of its keys has an expiry.
                    let mut records = op.pages.iter().flat_map(|(_, page)| &page.records);
                    if (op.limit == 0 || records.any(has_expiry))
                        && let Err(error) = self.time.check_for_expiry(now, now, &self.links)
                    {
                        return self.end_scan(now, id, Err(error));
                    }
                    let (pages, rule) = (&op.pages, op.quorum.absence_rule());
                    let outcome = match op.limit as usize {
                        0 => Ok(Outcome::Count(op.count)),
                        limit if op.is_for_load => {
                            merge_pages(pages, rule, limit, before_any_expiry(now))
                        }
                        limit => merge_pages(pages, rule, limit, now),
                    };
                    match outcome {
                        Ok(mut outcome) => {
                            if let (Outcome::Page { records, .. }, false) =
                                (&mut outcome, op.is_for_load)
                            {
                                records.retain(|record| !is_loading(&self.view, &record.key));
                            }
                            return self.end_scan(now, id, Ok(outcome));
                        }
                        Err(short) if op.quorum.arbiters().is_empty() => {
                            return self.end_scan(now, id, Err(unavailable(short)));
                        }
                        Err(_) => op.quorum.arbiters().without(op.asked),
                    }
                }
                Quorum::Impossible { .. } => {
                    let short = op.quorum.hopeless().unwrap_or(op.quorum.shortfall());
                    return self.end_scan(now, id, Err(unavailable(short)));
                }
                Quorum::Pending => op.quorum.to_ask(op.asked),
            };
            let replicas = op.replicas;
            let Some(index) = self.preferred(&replicas, among) else {
                return;
            };
            self.ask_for_page(now, id, index);
        }
    }

    fn ask_for_page(&mut self, now: Now, id: u64, index: usize) {
        let Some(Pending::Scan(op)) = self.pending.get_mut(id) else {
            return;
        };
        op.asked = op.asked.union(ReplicaSet::from_iter([index]));
        let node = op.replicas.nodes()[index];
        let request = ReplicaRequest::scan(op.partition, op.after.clone(), op.limit);
        let deadline_ns = op.deadline_ns;
        if !self.ask(now, node, id, request, deadline_ns)
            && let Some(Pending::Scan(op)) = self.pending.get_mut(id)
        {
            op.quorum.fail(index);
        }
    }

    /// Asks one more replica if the scan waits for a slow one.
    pub(super) fn hedge_scan(&mut self, now: Now, id: u64) {
        let Some(Pending::Scan(op)) = self.pending.get(id) else {
            return;
        };
        let outstanding = op.quorum.outstanding();
        let is_slow = |index: usize| self.abilities.lags(op.replicas.nodes()[index]);
        if outstanding.intersection(op.asked).iter().any(is_slow)
            && let Some(index) = self.preferred(&op.replicas, outstanding.without(op.asked))
        {
            self.ask_for_page(now, id, index);
            self.settle_scan(now, id);
        }
    }

    pub(super) fn end_scan(&mut self, now: Now, id: u64, result: Result<Outcome, RequestError>) {
        if let Some(Pending::Scan(op)) = self.pending.remove(id) {
            self.finish_kind(now, op.started_ns, OpKind::Scan, op.tag, result);
        }
    }
}

/// Merges the replicas' pages of one stretch: the newest record per key that is not dismissed, up
/// to the first key beyond which some replica has not said what it has.
///
/// # Errors
/// If a key depends on replicas that have not answered.
fn merge_pages(
    pages: &[(usize, ReplicaPage)],
    rule: AbsenceRule,
    limit: usize,
    now: Now,
) -> Result<Outcome, Shortfall> {
    let ends = pages
        .iter()
        .filter(|(_, page)| page.more)
        .filter_map(|(_, page)| page.records.last());
    let end = ends.map(|record| record.key.clone()).min();
    let mut flushes = Flushes::default();
    let mut held: BTreeMap<&Bytes, Vec<(usize, &Record)>> = BTreeMap::new();
    for (replica, page) in pages {
        flushes.merge(&page.flushes);
        for record in &page.records {
            if end.as_ref().is_none_or(|end| record.key <= *end) {
                let of_key = held.entry(&record.key).or_default();
                of_key.push((*replica, record));
            }
        }
    }
    let newest = held.values().filter_map(|held| {
        let answers = pages.iter().map(|(replica, page)| Answer {
            replica: *replica,
            record: held.iter().find(|it| it.0 == *replica).map(|it| it.1),
            settled: page.settled,
        });
        rule.newest(answers).map(|it| it.cloned()).transpose()
    });
    let mut records: Vec<Record> = newest.take(limit + 1).collect::<Result<_, _>>()?;
    let is_cut = records.len() > limit;
    records.truncate(limit);
    let next = if is_cut {
        records.last().map(|record| record.key.clone())
    } else {
        end
    };
    records.retain(|record| record.is_visible_key(now.wall_ms()) && !flushes.hide(record));
    Ok(Outcome::Page { records, next })
}

#[cfg(test)]
mod tests {
    use mds_protocol::quorum::Needs;
    use mds_types::{Body, Epoch, Hlc, Version};

    use super::*;

    fn record(key: &'static str, hlc: u64, epoch: u64, value: Option<&'static str>) -> Record {
        Record {
            key: Bytes::from_static(key.as_bytes()),
            version: Version {
                hlc: Hlc(hlc),
                node: NodeId(1),
            },
            epoch: Epoch(epoch),
            expires_at_ms: None,
            body: value.map_or(Body::Tombstone, |value| {
                Body::Value(Bytes::from_static(value.as_bytes()))
            }),
        }
    }

    fn shown(pages: &[(&[Record], u64)]) -> Vec<(Bytes, u64)> {
        let page = |(records, settled): &(&[Record], u64)| ReplicaPage {
            records: records.to_vec(),
            more: false,
            flushes: Flushes::default(),
            settled: Epoch(*settled),
        };
        let now = Now {
            mono_ns: 0,
            wall_us: 0,
        };
        let pages: Vec<_> = pages.iter().map(page).enumerate().collect();
        let (needs, now_ms) = (Needs::single(2, 2), 0);
        match merge_pages(&pages, AbsenceRule { needs, now_ms }, 10, now).unwrap() {
            Outcome::Page { records, next } => {
                assert_eq!(next, None);
                let seen = |record: Record| (record.key, record.version.hlc.0);
                records.into_iter().map(seen).collect()
            }
            other => panic!("{other:?}"),
        }
    }

    /// The first replica's page was read before it got the tombstone, the other's after it had
    /// collected it.
    #[test]
    fn a_value_does_not_rise_between_two_pages_because_its_tombstone_was_collected() {
        let old = [record("k", 5, 2, Some("old"))];
        assert_eq!(shown(&[(&old, 1), (&[], 3)]), []);
        assert_eq!(shown(&[(&[], 3), (&old, 1)]), []);
        let k = Bytes::from_static(b"k");
        assert_eq!(
            shown(&[(&old, 1), (&[], 1)]),
            [(k.clone(), 5)],
            "not settled"
        );
        let newer = [record("k", 6, 3, Some("newer"))];
        assert_eq!(shown(&[(&old, 1), (&newer, 3)]), [(k.clone(), 6)]);
        let zombie = [record("k", 9, 2, Some("zombie"))];
        assert_eq!(shown(&[(&zombie, 1), (&newer, 3)]), [(k, 6)]);
        let deleted = [record("k", 7, 4, None)];
        assert_eq!(shown(&[(&old, 1), (&deleted, 3)]), []);
    }
}
