//! Coordinating pages of a partition.
//!
//! R replicas are asked for the same page; per key the newest record wins. A replica's page ends
//! somewhere, and beyond that key nothing is known of it, so the merged page ends at the earliest
//! end. What a page shows of a key is what a read with the same R would have found at that moment;
//! the page as a whole is no snapshot, and nothing is repaired. As with a read, absence below a
//! replica's watermark is information: it dismisses what only a minority still shows. On a tie, the
//! remaining replicas are asked too.
//!
//! A [listing](super::listing) of keys may need two such rounds.
//!
//! Counting asks one replica only and is an estimate by nature.

use bytes::Bytes;
use mds_protocol::quorum::{
    AbsenceRule, Outcome as Quorum, ReadQuorum, ReplicaSet, Shortfall, check_quorum,
};
use mds_types::{Census, NodeId, PartitionId, TopologyVersion};

use super::listing::Listing;
use super::merge::PageMerge;
use super::read::{has_expiry, is_internal};
use super::{OpKind, Pending, unavailable};
use crate::api::{Now, Outcome, RequestError, RequestOptions, Tag};
use crate::listing::{Goal, KeyListing};
use crate::loading::{before_any_expiry, is_loading};
use crate::net::exchange::{ReplicaPage, ReplicaRequest};
use crate::replica::PAGE_RECORDS_MAX;
use crate::rings::{ReadDemand, Replicas};
use crate::wire::Status;
use crate::{Core, Hooks};

/// What a scan asks for.
enum Subject {
    Records { after: Option<Bytes>, limit: u32 },
    Keys(Box<Listing>),
    Count { prefix: Bytes },
}

/// A client's scan, listing or count.
pub(crate) struct Question {
    pub(crate) tag: Tag,
    partition: PartitionId,
    subject: Subject,
    read_quorum: Option<mds_types::Quorum>,
    is_for_load: bool,
    started_ns: u64,
    pub(crate) deadline_ns: u64,
}

impl Question {
    fn request(&self) -> ReplicaRequest {
        let scan = |after, limit| ReplicaRequest::scan(self.partition, after, limit, None);
        match &self.subject {
            Subject::Records { after, limit } => scan(after.clone(), *limit),
            Subject::Keys(listing) => listing.request(),
            Subject::Count { prefix } => scan(Some(prefix.clone()), 0),
        }
    }
}

/// One round of a [`Question`].
pub(crate) struct ScanOp {
    pub(crate) question: Question,
    pub(crate) replicas: Replicas,
    /// Counts answers only; the records are in `pages`.
    quorum: ReadQuorum,
    asked: ReplicaSet,
    /// The version of the rings that it goes by.
    pub(crate) ring: TopologyVersion,
    /// With the index of each one's replica.
    pages: Vec<(usize, ReplicaPage)>,
    count: Census,
}

impl ScanOp {
    /// A count does not say whether any of its keys has an expiry.
    fn depends_on_time(&self, hooks: &dyn Hooks) -> bool {
        let mut records = self.pages.iter().flat_map(|(_, page)| &page.records);
        matches!(self.question.subject, Subject::Count { .. })
            || records.any(|it| has_expiry(hooks, it))
    }

    /// What the pages of a quorum come to. `None` if a listing needs its second round.
    ///
    /// # Errors
    /// If a key depends on replicas that have not answered.
    fn conclude(&mut self, now: Now) -> Result<Option<Outcome>, Shortfall> {
        let (pages, rule) = (&self.pages, self.quorum.absence_rule());
        let now = match self.question.is_for_load {
            true => before_any_expiry(now),
            false => now,
        };
        match &mut self.question.subject {
            Subject::Count { .. } => Ok(Some(Outcome::Count(self.count))),
            Subject::Records { limit, .. } => {
                merge_pages(pages, rule, *limit as usize, now).map(Some)
            }
            Subject::Keys(listing) => listing.take(pages, rule, now.wall_ms()),
        }
    }
}

fn check_limit(limit: u32) -> Result<(), RequestError> {
    match limit {
        0 => Err(RequestError::BadRequest("limit must be at least 1".into())),
        _ => Ok(()),
    }
}

impl Core {
    /// Begins a scan of at most `limit` records after a key.
    pub fn begin_scan(
        &mut self,
        hooks: &mut dyn Hooks,
        now: Now,
        (partition, after, limit): (PartitionId, Option<Bytes>, u32),
        options: &RequestOptions,
        tag: Tag,
        deadline_ns: u64,
    ) -> Result<(), RequestError> {
        self.coordinating()?;
        check_limit(limit)?;
        let limit = limit.min(PAGE_RECORDS_MAX);
        let subject = Subject::Records { after, limit };
        self.begin_question(hooks, now, (partition, subject), options, tag, deadline_ns)
    }

    /// Begins a listing of keys without their values.
    pub fn begin_listing(
        &mut self,
        hooks: &mut dyn Hooks,
        now: Now,
        asked: &KeyListing,
        options: &RequestOptions,
        tag: Tag,
        deadline_ns: u64,
    ) -> Result<(), RequestError> {
        self.coordinating()?;
        if let Goal::Page { limit, .. } = asked.goal {
            check_limit(limit)?;
        }
        let listing = Listing::new(asked.clone(), self.rings.partition_count());
        let subject = Subject::Keys(Box::new(listing));
        self.begin_question(
            hooks,
            now,
            (asked.partition, subject),
            options,
            tag,
            deadline_ns,
        )
    }

    /// Begins to count the keys with a prefix, on one replica.
    pub fn begin_count(
        &mut self,
        hooks: &mut dyn Hooks,
        now: Now,
        partition: PartitionId,
        prefix: Bytes,
        tag: Tag,
        deadline_ns: u64,
    ) -> Result<(), RequestError> {
        self.coordinating()?;
        let options = RequestOptions {
            read_quorum: Some(mds_types::Quorum::Count(1)),
            ..RequestOptions::default()
        };
        let subject = Subject::Count { prefix };
        self.begin_question(hooks, now, (partition, subject), &options, tag, deadline_ns)
    }

    fn begin_question(
        &mut self,
        hooks: &mut dyn Hooks,
        now: Now,
        (partition, subject): (PartitionId, Subject),
        options: &RequestOptions,
        tag: Tag,
        deadline_ns: u64,
    ) -> Result<(), RequestError> {
        let config = self.rings.config();
        let needed = options.read_quorum.unwrap_or(config.r());
        check_quorum("r", needed, config.replicas)
            .map_err(|error| RequestError::BadRequest(error.to_string()))?;
        if partition.0 >= self.rings.partition_count() {
            let count = self.rings.partition_count();
            let error =
                format!("partition {partition} does not exist: the cluster has {count} partitions");
            return Err(RequestError::BadRequest(error));
        }
        let question = Question {
            tag,
            partition,
            subject,
            read_quorum: options.read_quorum,
            is_for_load: options.load.is_some(),
            started_ns: now.mono_ns,
            deadline_ns,
        };
        self.begin_round(hooks, now, question)
    }

    fn begin_round(
        &mut self,
        hooks: &mut dyn Hooks,
        now: Now,
        question: Question,
    ) -> Result<(), RequestError> {
        let (read_quorum, deadline_ns) = (question.read_quorum, question.deadline_ns);
        let reads = self.rings.stage().reads();
        let replicas = self.rings.replicas(question.partition, reads);
        let is_internal = match &question.subject {
            Subject::Records { after, .. } => after.as_deref().is_some_and(is_internal),
            Subject::Keys(listing) => listing.is_of_database(),
            Subject::Count { prefix } => is_internal(prefix),
        };
        let reading = ReadDemand {
            r: read_quorum,
            is_internal,
            ..ReadDemand::default()
        };
        let mut quorum = self
            .rings
            .read_quorum(&replicas, reading, None)
            .at_time(now.wall_ms());
        self.admit_quorum(&replicas, replicas.of(reads), &mut quorum)?;
        let op = ScanOp {
            question,
            replicas,
            quorum,
            asked: ReplicaSet::EMPTY,
            ring: self.rings.version(),
            pages: Vec::new(),
            count: Census::default(),
        };
        let id = self.pending.insert(Pending::Scan(op));
        self.deadlines.insert(deadline_ns, id);
        self.settle_scan(hooks, now, id);
        Ok(())
    }

    pub(crate) fn on_page_reply(
        &mut self,
        hooks: &mut dyn Hooks,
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
            return self.on_scan_failed(hooks, now, id, index);
        }
        if op.quorum.outstanding().contains(index) {
            op.pages.push((index, page));
            op.quorum.answer(index, None);
        }
        self.settle_scan(hooks, now, id);
    }

    pub(crate) fn on_count_reply(
        &mut self,
        hooks: &mut dyn Hooks,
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
        self.on_page_reply(hooks, now, id, from, status, ReplicaPage::default());
    }

    pub(crate) fn on_scan_failed(
        &mut self,
        hooks: &mut dyn Hooks,
        now: Now,
        id: u64,
        index: usize,
    ) {
        if let Some(Pending::Scan(op)) = self.pending.get_mut(id) {
            op.quorum.fail(index);
            self.settle_scan(hooks, now, id);
        }
    }

    pub(crate) fn on_scan_deadline(&mut self, hooks: &mut dyn Hooks, now: Now, id: u64) {
        let Some(Pending::Scan(op)) = self.pending.get_mut(id) else {
            return;
        };
        let short = op.quorum.shortfall();
        let error = RequestError::TimedOut {
            needed: short.needed,
            got: short.got,
            of: short.of,
        };
        self.end_scan(hooks, now, id, Err(error));
    }

    fn settle_scan(&mut self, hooks: &mut dyn Hooks, now: Now, id: u64) {
        loop {
            let Some(Pending::Scan(op)) = self.pending.get_mut(id) else {
                return;
            };
            let among = match op.quorum.outcome() {
                Quorum::Met => {
                    if op.depends_on_time(hooks)
                        && let Err(error) = self.time.check_for_expiry(now, now, &self.links)
                    {
                        return self.end_scan(hooks, now, id, Err(error));
                    }
                    match op.conclude(now) {
                        Ok(outcome) => return self.end_round(hooks, now, id, outcome),
                        Err(short) if op.quorum.arbiters().is_empty() => {
                            return self.end_scan(hooks, now, id, Err(unavailable(short)));
                        }
                        Err(_) => op.quorum.arbiters().without(op.asked),
                    }
                }
                Quorum::Impossible { .. } => {
                    let short = op.quorum.hopeless().unwrap_or(op.quorum.shortfall());
                    return self.end_scan(hooks, now, id, Err(unavailable(short)));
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
        let (request, deadline_ns) = (op.question.request(), op.question.deadline_ns);
        if !self.ask(now, node, id, request, deadline_ns)
            && let Some(Pending::Scan(op)) = self.pending.get_mut(id)
        {
            op.quorum.fail(index);
        }
    }

    /// Asks one more replica if the scan waits for a slow one.
    pub(crate) fn hedge_scan(&mut self, hooks: &mut dyn Hooks, now: Now, id: u64) {
        let Some(Pending::Scan(op)) = self.pending.get(id) else {
            return;
        };
        let outstanding = op.quorum.outstanding();
        let is_slow = |index: usize| self.abilities.lags(op.replicas.nodes()[index]);
        if outstanding.intersection(op.asked).iter().any(is_slow)
            && let Some(index) = self.preferred(&op.replicas, outstanding.without(op.asked))
        {
            self.ask_for_page(now, id, index);
            self.settle_scan(hooks, now, id);
        }
    }

    /// Answers the client. Without an outcome, it begins the second round of a listing.
    fn end_round(&mut self, hooks: &mut dyn Hooks, now: Now, id: u64, outcome: Option<Outcome>) {
        let Some(Pending::Scan(ScanOp { question, .. })) = self.pending.remove(id) else {
            return;
        };
        let (tag, started_ns) = (question.tag, question.started_ns);
        let Some(mut outcome) = outcome else {
            if let Err(error) = self.begin_round(hooks, now, question) {
                self.finish(hooks, now, started_ns, OpKind::Scan, tag, Err(error));
            }
            return;
        };
        if let Subject::Keys(listing) = &question.subject
            && let Some((name, key)) = listing.cursor()
        {
            self.cursors.issue(name, key);
        }
        // A listing has no values. If it hid a closed prefix, a flush would skip that silently.
        let shows_all = question.is_for_load
            || matches!(question.subject, Subject::Keys(_)) && !self.view.load_prefixes.is_empty();
        if let (Outcome::Page { records, .. }, false) = (&mut outcome, shows_all) {
            records.retain(|record| !is_loading(&self.view, &record.key));
        }
        self.finish(hooks, now, started_ns, OpKind::Scan, tag, Ok(outcome));
    }

    pub(crate) fn end_scan(
        &mut self,
        hooks: &mut dyn Hooks,
        now: Now,
        id: u64,
        result: Result<Outcome, RequestError>,
    ) {
        if let Some(Pending::Scan(ScanOp { question, .. })) = self.pending.remove(id) {
            self.finish(
                hooks,
                now,
                question.started_ns,
                OpKind::Scan,
                question.tag,
                result,
            );
        }
    }
}

/// Merges the replicas' pages of one stretch: the newest record per key that is not dismissed.
///
/// # Errors
/// If a key depends on replicas that have not answered.
fn merge_pages(
    pages: &[(usize, ReplicaPage)],
    rule: AbsenceRule,
    limit: usize,
    now: Now,
) -> Result<Outcome, Shortfall> {
    let (mut pages, mut records) = (PageMerge::of(pages, rule), Vec::new());
    while records.len() <= limit && pages.next_key().is_some() {
        records.extend(pages.newest()?.cloned());
    }
    let is_cut = records.len() > limit;
    records.truncate(limit);
    let next = if is_cut {
        records.last().map(|record| record.key.clone())
    } else {
        pages.end.clone()
    };
    records.retain(|record| pages.flushes.is_visible_key(record, now.wall_ms()));
    Ok(Outcome::Page { records, next })
}

#[cfg(test)]
mod tests {
    use mds_protocol::quorum::Needs;
    use mds_types::{Body, Epoch, Hlc, Record, Version};

    use super::*;
    use crate::store_io::Flushes;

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
            end: None,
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
