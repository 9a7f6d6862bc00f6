//! Sweeping away the pages of long collections that are no more.
//!
//! Whoever deletes, overwrites or expires a collection writes one small record, however long it
//! was. Its pages are left over. The first replica of each partition goes through the trees that
//! lie there, one after the other, and looks whether the key that owns a tree still names it. Of a
//! tree that lives only its [`Litter`] goes.
//!
//! **Invariants**
//!
//! 1. A tree goes only by votes on its pages, on the one that names its owner, and on the owner's
//!    key: so nothing can come between the look and the deed ([`Sweep`]).
//! 2. One question is in flight at a time, and one vote: clients hardly notice.
//! 3. Each step gets further, whatever its vote comes to: what is left waits for the next round.

use bytes::Bytes;
use mds_commands::{Litter, PAGES_FROM, Sweep, TreeName};
use mds_protocol::database::{DATABASE_COUNT, client_key, database_of, key_in};
use mds_script::Command;
use mds_types::slot::partition_of;
use mds_types::{Body, Collection, FeatureLevel, PartitionId, Record};

use super::exchange::{ReplicaReply, ReplicaRequest};
use super::update::Errand;
use super::vote::Caller;
use super::{Core, Pending};
use crate::api::Now;
use crate::wire::Status;

/// All trees are looked at this often.
const CYCLE_NS: u64 = 600_000_000_000;

/// Between two steps where there is something to sweep.
const STEP_NS: u64 = 50_000_000;

/// How long a step may take.
const PATIENCE_NS: u64 = 5_000_000_000;

/// Records that one look shows, and pages that one vote deletes, at most.
const LOOK_RECORDS: u32 = 64;
const SWEPT_MAX: u32 = 512;

/// Between two votes: others want to be served too.
const VOTE_NS: u64 = 250_000_000;

/// Where this node is on its round.
#[derive(Debug, Default)]
pub(super) struct Sweeper {
    partition: u16,
    /// The part of the partition: the keys of the cluster, then those of databases.
    part: u8,
    /// The key behind which it goes on there.
    after: Option<Bytes>,
    next_at_ns: u64,
    is_waiting: bool,
}

/// A question to this node's own replica.
#[derive(Clone, Debug)]
pub(super) enum SweepOp {
    /// Which tree comes next?
    Next,
    /// Does its owner still name it?
    Owner(Found),
    /// Which pages has it?
    Pages(Found),
}

/// A tree.
#[derive(Clone, Debug)]
pub(super) struct Found {
    name: TreeName,
    /// The database in which it is.
    database: Option<u8>,
    /// The key of its collection, if a page says so.
    owner: Option<Bytes>,
}

impl Found {
    /// The tree that a record is a page of.
    fn of_page(record: &Record) -> Option<Found> {
        let Body::Collection(Collection::Page, page) = &record.body else {
            return None;
        };
        let (name, is_owner) = TreeName::of_page(&client_key(&record.key))?;
        Some(Found {
            name,
            database: database_of(&record.key),
            owner: is_owner.then(|| page.clone()),
        })
    }

    /// What a key beside its pages is called in the cluster.
    fn inner(&self, key: &Bytes) -> Bytes {
        match self.database {
            Some(database) => key_in(database, key),
            None => key.clone(),
        }
    }
}

impl Sweeper {
    /// What the names of pages begin with in the part; none if the partition does not have it.
    fn pages_from(&self, partition_count: u16) -> Option<Bytes> {
        let Some(database) = self.part.checked_sub(1) else {
            return Some(Bytes::from_static(PAGES_FROM));
        };
        let from = key_in(database, PAGES_FROM);
        let is_here = partition_of(&from, partition_count) == PartitionId(self.partition);
        is_here.then_some(from)
    }

    /// Goes on to the next part, in this partition or the next one.
    fn next_part(&mut self, partition_count: u16) {
        self.after = None;
        while self.part < DATABASE_COUNT {
            self.part += 1;
            if self.pages_from(partition_count).is_some() {
                return;
            }
        }
        self.next_partition(partition_count);
    }

    fn next_partition(&mut self, partition_count: u16) {
        (self.part, self.after) = (0, None);
        self.partition = (self.partition + 1) % partition_count;
    }
}

impl Core {
    /// Goes on with the round, if it is time.
    pub(super) fn tick_sweeper(&mut self, now: Now) {
        let is_due = self.sweeper.next_at_ns <= now.mono_ns && !self.sweeper.is_waiting;
        if !is_due || !self.is_replica_serving() || self.view.level < FeatureLevel::VOTES {
            return;
        }
        let count = self.rings.partition_count();
        self.sweeper.partition %= count;
        self.sweeper.next_at_ns = now.mono_ns + CYCLE_NS / u64::from(count);
        let partition = PartitionId(self.sweeper.partition);
        let replicas = self.rings.write_replicas(partition);
        let first = replicas.nodes().iter().find(|node| self.is_usable(**node));
        if first != Some(&self.view.me) {
            return self.sweeper.next_partition(count);
        }
        let after = self.sweeper.after.clone();
        let after = after.or_else(|| self.sweeper.pages_from(count));
        self.look(now, SweepOp::Next, after, LOOK_RECORDS);
    }

    fn look(&mut self, now: Now, op: SweepOp, after: Option<Bytes>, limit: u32) {
        let partition = PartitionId(self.sweeper.partition);
        let request = ReplicaRequest::Page {
            partition,
            after,
            limit,
        };
        self.ask_own_replica(now, op, request);
    }

    fn ask_own_replica(&mut self, now: Now, op: SweepOp, request: ReplicaRequest) {
        let deadline_ns = now.mono_ns + PATIENCE_NS;
        let id = self.pending.insert(Pending::Sweep(Box::new(op)));
        self.deadlines.insert(deadline_ns, id);
        self.sweeper.is_waiting = true;
        if !self.ask(now, self.view.me, id, request, deadline_ns) {
            self.end_sweep(id);
        }
    }

    /// A question was not answered: the next tick asks again.
    pub(super) fn end_sweep(&mut self, id: u64) {
        self.pending.remove(id);
        self.sweeper.is_waiting = false;
    }

    /// This node's replica has answered.
    pub(super) fn on_swept_reply(&mut self, now: Now, id: u64, reply: ReplicaReply) {
        let Some(Pending::Sweep(op)) = self.pending.remove(id) else {
            return;
        };
        self.sweeper.is_waiting = false;
        match (*op, reply) {
            (SweepOp::Next, ReplicaReply::Page(Status::Ok, page)) => {
                self.on_next_tree(now, &page.records);
            }
            (SweepOp::Owner(tree), ReplicaReply::Get(Status::Ok, reading)) => {
                let record = reading.record.as_ref();
                if record.is_some_and(|record| tree.name.is_in(&record.body)) {
                    self.sweeper.after = Some(tree.inner(&tree.name.before_litter()));
                    self.sweeper.next_at_ns = now.mono_ns + STEP_NS;
                    return;
                }
                let after = tree.inner(&tree.name.owner_page());
                self.look(now, SweepOp::Pages(tree), Some(after), SWEPT_MAX);
            }
            (SweepOp::Pages(tree), ReplicaReply::Page(Status::Ok, page)) => {
                self.sweep(now, &tree, &page.records);
            }
            _ => {}
        }
    }

    fn on_next_tree(&mut self, now: Now, records: &[Record]) {
        let count = self.rings.partition_count();
        let from = self.sweeper.pages_from(count).unwrap_or_default();
        let of_part = records.iter().take_while(|one| one.key.starts_with(&from));
        let mut seen = 0;
        for record in of_part {
            seen += 1;
            if let Some(tree) = Found::of_page(record) {
                if let Some(litter) = Litter::of_page(&client_key(&record.key)) {
                    self.sweeper.after = Some(record.key.clone());
                    let command = Command::Litter(Box::new(litter));
                    return self.vote_to_sweep(now, vec![record.key.clone()], command);
                }
                return match &tree.owner {
                    Some(owner) => {
                        let key = tree.inner(owner);
                        self.ask_own_replica(
                            now,
                            SweepOp::Owner(tree),
                            ReplicaRequest::Get { key },
                        );
                    }
                    // What is left of one that was swept.
                    None => {
                        let first = tree.inner(&tree.name.owner_page());
                        let after = self.sweeper.after.clone().max(Some(first));
                        self.look(now, SweepOp::Pages(tree), after, SWEPT_MAX);
                    }
                };
            }
            self.sweeper.after = Some(record.key.clone());
        }
        if seen == LOOK_RECORDS as usize {
            self.sweeper.next_at_ns = now.mono_ns + STEP_NS;
        } else {
            self.sweeper.next_part(count);
        }
    }

    /// Has a vote held on pages of a tree that seems to be dead.
    fn sweep(&mut self, now: Now, tree: &Found, records: &[Record]) {
        let prefix = tree.inner(tree.name.prefix());
        let seen = &records[..records.partition_point(|one| one.key.starts_with(&prefix))];
        let last = seen.last().map(|last| last.key.clone());
        self.sweeper.after = last.or_else(|| Some(tree.inner(&tree.name.end())));
        let pages = seen.iter().filter(|one| Found::of_page(one).is_some());
        let mut pages: Vec<Bytes> = pages.map(|one| client_key(&one.key)).collect();
        // Without it the rest is dead for all to see.
        pages.push(tree.name.owner_page());
        let mut keys: Vec<Bytes> = pages.iter().map(|page| tree.inner(page)).collect();
        keys.extend(tree.owner.iter().map(|owner| tree.inner(owner)));
        keys.sort_unstable();
        keys.dedup();
        let sweep = Sweep {
            tree: tree.name.clone(),
            owner: tree.owner.clone(),
            pages,
        };
        self.vote_to_sweep(now, keys, Command::Sweep(Box::new(sweep)));
    }

    fn vote_to_sweep(&mut self, now: Now, keys: Vec<Bytes>, command: Command) {
        self.sweeper.next_at_ns = now.mono_ns + VOTE_NS;
        let errand = Errand::of_node(Caller::Nobody, keys, now.mono_ns + PATIENCE_NS);
        self.enqueue(now, errand, Some(command));
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use mds_commands::Sizes;
    use mds_protocol::strings::Reply;
    use mds_types::random::SplitMix64;

    use super::super::tests::trio::{Trio, id};
    use super::super::tests::votes::{STEPS_MAX, replicas, update, voting};
    use super::*;
    use crate::api::{Op, RequestError, RequestOptions};

    /// Three nodes that cut collections as soon as they have some elements.
    fn with_small_pages() -> Trio {
        let mut trio = voting();
        for number in 1..=3 {
            trio.node(number).core.config.collections = Sizes {
                whole_bytes_max: 200,
                page_bytes_max: 200,
                late_bytes_max: 100,
            };
        }
        trio
    }

    /// Live pages on each replica.
    fn pages(trio: &mut Trio) -> Vec<usize> {
        let count = |number| {
            let reader = trio.node(number).io.store().reader();
            let records = (0..8).flat_map(|partition| {
                let all = reader.scan(PartitionId(partition), None, 100_000);
                all.unwrap()
            });
            let pages = records.filter(|record| Found::of_page(record).is_some());
            pages.count()
        };
        (1..=3).map(count).collect()
    }

    /// Time passes, without the pauses of the round.
    fn go_round(trio: &mut Trio) {
        for _ in 0..400 {
            for number in 1..=3 {
                trio.node(number).core.sweeper.next_at_ns = 0;
            }
            trio.pass_ms(60);
        }
    }

    #[test]
    fn a_long_queue_is_served_through_any_node_and_swept_when_it_is_gone() {
        let mut trio = with_small_pages();
        let mut random = SplitMix64::new(5);
        let mut any = || random.below(3) + 1;
        for number in 0..200 {
            let push = format!("RPUSH queue job-{number:04}-with-some-words-to-say");
            let length = trio.command(any(), &push);
            assert_eq!(length, Ok(Reply::Integer(number + 1)));
        }
        assert!(pages(&mut trio).iter().all(|pages| *pages > 30));
        for number in 0..60 {
            let popped = trio.command(any(), "LPOP queue");
            let job = format!("job-{number:04}-with-some-words-to-say");
            assert_eq!(popped, Ok(Reply::Bulk(job.into())));
        }
        // One that lives stays, wherever it moves.
        assert_eq!(
            trio.command(2, "RPUSH {queue}other x"),
            Ok(Reply::Integer(1))
        );
        let rename = Op::Update {
            keys: vec!["queue".into(), "{queue}new".into()],
            words: ["RENAME", "queue", "{queue}new"]
                .map(Bytes::from)
                .to_vec()
                .into(),
        };
        assert_eq!(trio.ask_for(3, rename), Ok(Reply::Ok));
        go_round(&mut trio);
        assert!(pages(&mut trio).iter().all(|pages| *pages > 20));
        let popped = trio.command(1, "RPOP {queue}new");
        assert!(matches!(popped, Ok(Reply::Bulk(job)) if job.starts_with(b"job-0199")));

        assert_eq!(trio.command(any(), "DEL {queue}new"), Ok(Reply::Integer(1)));
        go_round(&mut trio);
        assert_eq!(pages(&mut trio), [0, 0, 0]);
    }

    /// The vote before was not known to be decided everywhere, so that this one has to go on when
    /// its client has gone away with a refusal.
    #[test]
    fn what_was_refused_is_not_done_when_its_vote_goes_on() {
        let mut refused = 0;
        for steps in 0..STEPS_MAX {
            let mut trio = with_small_pages();
            let [first, second, third] = replicas(&mut trio, "set");
            trio.kill(first);
            trio.frozen.insert(id(first));
            for number in 0..40 {
                let add = format!("ZADD set {number} member-{number}");
                assert_eq!(trio.command(second, &add), Ok(Reply::Integer(1)));
            }
            trio.submit(second, update("ZADD set 7 last"), RequestOptions::default());
            for _ in 0..steps {
                trio.step();
            }
            trio.lost.insert((id(second), id(third)));
            trio.run();
            trio.lost.clear();
            // From now on all replicas have to have what is done, and one is gone.
            for node in [second, third] {
                let core = &mut trio.node(node).core;
                let mut view = (*core.view).clone();
                let mut rings = (*view.rings).clone();
                rings.version.0 += 1;
                rings.current.config.write_quorum = 3;
                view.rings = Arc::new(rings);
                core.on_view(Arc::new(view));
            }
            let tag = trio.submit(
                second,
                update("ZADD set 9 never"),
                RequestOptions::default(),
            );
            trio.pass_ms(3_000);
            let heard = trio.answer(tag).unwrap();
            if let Err(RequestError::Unavailable { .. }) = heard {
                let score = trio.command(third, "ZSCORE set never");
                assert_eq!(score, Ok(Reply::Nil), "after {steps} steps");
                refused += 1;
            }
        }
        assert!(refused > 0);
    }

    fn with_jobs(count: usize) -> Trio {
        let mut trio = with_small_pages();
        let words: Vec<Bytes> = ["RPUSH", "queue"].map(Bytes::from).to_vec();
        let jobs = (0..count).map(|number| format!("job-{number:05}-with-some-words").into());
        for part in jobs.collect::<Vec<Bytes>>().chunks(5_000) {
            let push = Op::Update {
                keys: vec!["queue".into()],
                words: words.iter().chain(part).cloned().collect(),
            };
            assert!(trio.ask_for(1, push).is_ok());
        }
        trio
    }

    #[test]
    fn a_sweep_goes_on_behind_the_tombstones_that_it_has_left() {
        let mut trio = with_jobs(10_000);
        assert!(pages(&mut trio)[0] > 2 * SWEPT_MAX as usize);
        assert_eq!(trio.command(1, "DEL queue"), Ok(Reply::Integer(1)));
        go_round(&mut trio);
        assert_eq!(pages(&mut trio), [0, 0, 0]);
    }

    #[test]
    fn more_is_cut_off_than_a_vote_could_delete_and_swept_later() {
        let mut trio = with_jobs(30_000);
        assert_eq!(trio.command(2, "LTRIM queue 20000 20099"), Ok(Reply::Ok));
        assert!(pages(&mut trio)[0] > 3_000);
        go_round(&mut trio);
        let left = pages(&mut trio);
        assert!(left.iter().all(|pages| *pages < 40), "{left:?}");
        for number in 20_000..20_100 {
            let job = format!("job-{number}-with-some-words");
            assert_eq!(
                trio.command(number % 3 + 1, "LPOP queue"),
                Ok(Reply::Bulk(job.into()))
            );
        }
        assert_eq!(trio.command(1, "LPOP queue"), Ok(Reply::Nil));
    }

    #[test]
    fn whoever_wants_too_much_at_once_hears_so_through_any_node() {
        let mut trio = with_jobs(100_000);
        for number in 1..=3 {
            let refused = trio.command(number, "LREM queue 1 job-99999-with-some-words");
            let refused = refused.unwrap_err().to_string();
            assert!(refused.contains("in smaller steps"), "{refused}");
        }
        // A part of it is more than the thread of a core does itself.
        let [first, ..] = replicas(&mut trio, "queue");
        let remove = "LREM queue 1 job-20000-with-some-words";
        trio.node(first).long_runs = Some(Vec::new());
        assert!(trio.command(first, remove).is_err());
        assert_eq!(trio.node(first).long_runs.take().unwrap().len(), 1);
        assert_eq!(trio.command(first, remove), Ok(Reply::Integer(1)));
        let popped = trio.command(2, "RPOP queue");
        assert_eq!(popped, Ok(Reply::Bulk("job-99999-with-some-words".into())));
    }

    #[test]
    fn with_a_dead_node_long_collections_are_as_good_as_short_ones() {
        let mut trio = with_small_pages();
        for number in 0..60 {
            let set = format!("ZADD set {} member-{number}", number % 7);
            assert_eq!(trio.command(number % 3 + 1, &set), Ok(Reply::Integer(1)));
        }
        trio.kill(1);
        for number in 0..60 {
            let add = format!("ZINCRBY set 10 member-{number}");
            let score = trio.command(number % 2 + 2, &add);
            assert_eq!(score, Ok(Reply::double(10.0 + (number % 7) as f64)));
        }
        trio.revive(1);
        trio.pass_ms(3_000);
        trio.kill(2);
        for number in 0..60 {
            let remove = format!("ZREM set member-{number}");
            assert_eq!(
                trio.command(1 + number % 2 * 2, &remove),
                Ok(Reply::Integer(1))
            );
        }
        assert_eq!(trio.command(3, "ZCARD set"), Ok(Reply::Integer(0)));
    }
}
