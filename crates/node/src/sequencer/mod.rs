//! The sequencer: one order for all commands of a database.
//!
//! One replica of a database holds its ballot. It runs commands one after the other, as Redis does,
//! and replicates their effects in batches ([`mds_protocol::sequence`]). Any replica may take over
//! at any time with a higher ballot. There is no lease and no election.
//!
//! A node has up to three roles for each database:
//!
//! - The [`forwarder`] numbers the commands of this node's clients, finds the sequencer, and sends
//!   them again after a takeover.
//! - The sequencer exists for one [`term`]. It [takes over](takeover), [runs](run) commands on its
//!   [`overlay`] and its store, [fetches](fetch) what these lack, and [replicates](replicate) the
//!   effects in [rounds](round). Its [`sessions`] make a command that is sent again run only once,
//!   and [`placement`] moves it to a better replica, across regions by [`locality`]. It also keeps
//!   the [`count`] of the keys, for which [`sizes`] waits, and watches its [`worker`] thread. On a
//!   full disk a term can be [`read_only`]. By its [`schedule`], commands run while the previous
//!   batch is replicated, and [`early_reads`] do not wait for it. Batches that a majority has
//!   accepted wait for [`late`] replicas.
//! - The [`replica`] promises ballots and accepts batches. If it has lost its WAL, [`recovery`]
//!   comes first. In another region it may [`relay`] the batches to its neighbours. If it has
//!   missed batches, it has to [`catch_up`] from the [`backlog`] of another replica, and the
//!   sequencer counts it as [`lagging`].
//!
//! Reads that may be stale pass the sequencer by, and run on this node's [`own_copy`].
//!
//! The roles talk through the [`mailbox`], on this node as between nodes. [`requests`] and
//! [`pipelines`] turn the requests of clients into commands, and [`wiring`] connects the roles to
//! the rest of the core.
//!
//! **Invariants**
//!
//! 1. Every write of a database goes through its sequencer. A replica that has seen a sequencer's
//!    ballot refuses plain writes and Paxos rounds on the database's keys.
//! 2. A reply leaves only after a majority has accepted a batch, or confirmed the ballot, later
//!    than the command has run.
//! 3. The commands of one node run in the order in which it submitted them, and each changes the
//!    database at most once.
//! 4. Safety depends on no timeout and no clock.

mod backlog;
mod catch_up;
mod command;
mod count;
mod databases;
mod early_reads;
mod fetch;
pub(crate) mod first_batch;
mod forwarder;
mod index_builds;
mod lagging;
mod late;
mod limits;
mod locality;
mod mailbox;
mod overlay;
mod own_copy;
mod pipelines;
mod placement;
mod read_only;
mod recovery;
mod relay;
mod replica;
mod replicate;
mod requests;
mod round;
mod run;
mod schedule;
mod sessions;
mod sizes;
mod takeover;
mod term;
mod wiring;
mod worker;

use std::collections::VecDeque;
use std::sync::Arc;

use mds_protocol::sequence::Acceptor;
use mds_storage::store::{Acceptors, Ledger, PartitionState};
use mds_types::database::{DatabaseCount, DatabaseSet, database_of, slot_of_database};
use mds_types::{Epoch, NodeId, PartitionId, TopologyVersion, Version};

use crate::api::ScriptSettings;
use crate::store_io::ReplyTo;
use crate::wire::SequenceRequest;

pub(crate) use command::{Action, Command, Origin};
pub(crate) use requests::sequencer_of;
pub(crate) use run::{Run, RunDone};

use databases::Databases;
pub(crate) use forwarder::EVICTION_AGE_NS_MAX;
use forwarder::Forwarder;
use mailbox::{Mailbox, Output, Scope, ToForwarder, ToSequencer};
use replica::Replica;
use term::Term;
use worker::RunWatch;

/// This node asks for new epochs to close a gap this often, at most.
const EPOCHS_WANTED_EVERY_NS: u64 = 20_000_000_000;

/// The state of all roles for all databases.
pub(crate) struct Sequencers {
    databases: Databases,
    mailbox: Mailbox,
    ledger: Option<Arc<Ledger>>,
    scans: Vec<wiring::WaitingScan>,
    /// Each with the time at which it asks again.
    sizes: VecDeque<(u64, sizes::SizeRequest)>,
    /// The epoch that closes this replica's gaps, and when it was chosen.
    wanted_epoch: (Epoch, Option<u64>),
    /// The databases in which this replica had a gap at the last tick.
    gaps: usize,
    /// The store knows that databases are written only by batches.
    store_expects_batches: bool,
    pub(crate) scripts: ScriptSettings,
}

#[derive(Default)]
struct Database {
    forwarder: Forwarder,
    own_copy: own_copy::OwnCopy,
    term: Option<Box<Term>>,
    /// The oldest run that an ended term has left on the worker thread.
    abandoned: Option<RunWatch>,
    /// Between terms; a term has these two itself.
    withheld: sessions::Withheld,
    locality: locality::Locality,
    replica: Replica,
    recovery: recovery::Recovery,
    relay: relay::Relay,
}

impl Default for Sequencers {
    fn default() -> Sequencers {
        Sequencers {
            databases: Databases::default(),
            mailbox: Mailbox::default(),
            ledger: None,
            scans: Vec::new(),
            sizes: VecDeque::new(),
            wanted_epoch: (Epoch(0), None),
            gaps: 0,
            store_expects_batches: false,
            scripts: ScriptSettings::default(),
        }
    }
}

impl Sequencers {
    pub(crate) fn on_store_open(&mut self, ledger: Arc<Ledger>, acceptors: &Acceptors) {
        self.ledger = Some(ledger);
        for number in DatabaseCount::MAX.all() {
            if let Some(acceptor) = acceptors.get(&slot_of_database(number)) {
                self.databases[number].replica.restore(acceptor.clone());
            }
        }
    }

    pub(crate) fn on_ledger(&mut self, ledger: Arc<Ledger>) {
        self.ledger = Some(ledger);
    }

    /// This node's acceptor of a database, as the store last reported it.
    pub(crate) fn acceptor(&self, database: u8) -> &Acceptor {
        self.databases[database].replica.acceptor()
    }

    /// The clock, the rings or a deadline may let the sequencers on this node go on.
    pub(crate) fn wake(&mut self) {
        self.mailbox.woken_terms = self.with_term_that(|_| true);
    }

    /// Commands of this node that are not answered yet.
    pub(crate) fn unanswered(&self) -> usize {
        self.mailbox.unanswered + self.sizes.len()
    }

    /// Whether a turn can do more without any input.
    pub(crate) fn has_work(&self) -> bool {
        self.mailbox.has_work()
    }

    /// Whether a sequencer waits for the input of one more turn.
    pub(crate) fn wants_poll(&self) -> bool {
        !self.mailbox.polling_terms.is_empty()
    }

    /// That input has arrived, if there was any.
    pub(crate) fn on_polled(&mut self) {
        let polled = std::mem::take(&mut self.mailbox.polling_terms);
        self.mailbox.woken_terms.insert_all(polled);
    }

    /// The runs that wait for the driver.
    pub(crate) fn take_runs(&mut self) -> VecDeque<Box<Run>> {
        std::mem::take(&mut self.mailbox.runs)
    }

    pub(crate) fn has_runs(&self) -> bool {
        !self.mailbox.runs.is_empty()
    }

    /// Whether no sequencer on this node goes by an older version of the rings.
    pub(crate) fn has_drained(&self, version: TopologyVersion) -> bool {
        self.terms().all(|term| term.ring >= version)
    }

    /// Whether no sequencer on this node has anything in flight.
    pub(crate) fn is_at_rest(&self) -> bool {
        self.scans.is_empty() && self.sizes.is_empty() && self.terms().all(Term::is_at_rest)
    }

    pub(crate) fn next_deadline_ns(&self) -> Option<u64> {
        self.terms().filter_map(Term::next_deadline_ns).min()
    }

    /// The epoch that would let anti-entropy close this replica's gaps.
    pub(crate) fn wanted_epoch(&self) -> Epoch {
        self.wanted_epoch.0
    }

    /// The slots of the databases whose acceptor on this node is forgotten.
    pub(crate) fn forgotten_slots(&self) -> impl Iterator<Item = u16> {
        let databases = self.databases.numbered();
        let forgotten = databases.filter(|(_, it)| it.replica.is_forgotten());
        forgotten.map(|(number, _)| slot_of_database(number))
    }

    /// The databases whose sequencer is this node.
    pub(crate) fn leading(&self) -> DatabaseSet {
        self.with_term_that(|term| term.is_established)
    }

    /// The databases in which this node cannot go on building an index.
    pub(crate) fn stalled_builds(&self) -> DatabaseSet {
        self.with_term_that(|term| term.builds.stall().is_some())
    }

    fn with_term_that(&self, holds: impl Fn(&Term) -> bool) -> DatabaseSet {
        let databases = self.databases.numbered();
        let chosen = databases.filter(|(_, it)| it.term.as_deref().is_some_and(&holds));
        chosen.map(|(number, _)| number).collect()
    }

    /// Whether this replica holds a partition, and has never seen the database with this prefix.
    pub(crate) fn holds_nothing_of(&self, prefix: &[u8], partition: PartitionId) -> bool {
        let is_held = |ledger: &Ledger| ledger.partition(partition).state == PartitionState::Held;
        database_of(prefix).is_some_and(|number| !self.databases.numbers().contains(number))
            && self.ledger.as_deref().is_some_and(is_held)
    }

    /// The number of databases up to the last one that is in use on this node.
    pub(crate) fn count_in_use(&self) -> DatabaseCount {
        let numbers = self.databases.numbers().iter();
        numbers.fold(DatabaseCount::BASE, DatabaseCount::including)
    }

    /// Whether this node is the sequencer of a key's database.
    pub(crate) fn leads(&self, key: &[u8]) -> bool {
        let term = database_of(key).and_then(|number| self.databases[number].term.as_ref());
        term.is_some_and(|term| term.is_established)
    }

    /// The databases of which this replica has missed batches.
    pub(crate) fn gaps(&self) -> usize {
        self.gaps
    }

    /// Whether this replica is still merging batches of a database that it has missed.
    pub(crate) fn is_catching_up(&self, database: u8) -> bool {
        let replica = &self.databases[database].replica;
        replica.catch_up.is_active()
    }

    /// For each database in which this replica is catching up, its lag in milliseconds.
    pub(crate) fn lags_ms(&self) -> impl Iterator<Item = u64> {
        let replicas = self.databases.iter().map(|database| &database.replica);
        let lagging = replicas.filter(|replica| replica.catch_up.is_active());
        lagging.map(|replica| replica.catch_up.lag_ms(replica.acceptor()))
    }

    /// The store has refused records of these databases, because it lacks their batches.
    pub(crate) fn on_lagging(&mut self, databases: impl IntoIterator<Item = u8>) {
        for database in databases {
            self.databases[database].replica.is_behind = true;
        }
    }

    /// The memory of all backlogs and deferred batches.
    pub(crate) fn backlog_bytes(&self) -> usize {
        self.databases.iter().map(Database::backlog_bytes).sum()
    }

    /// Drops the oldest batches of the largest backlogs, until all fit into so many bytes.
    fn limit_backlogs(&mut self, bytes_max: usize) {
        while self.backlog_bytes() > bytes_max
            && let Some(largest) = (self.databases.iter_mut()).max_by_key(|one| one.backlog_bytes())
        {
            let replica = &mut largest.replica;
            if replica.backlog.memory() > 0 {
                replica.backlog.drop_oldest();
            } else {
                replica.catch_up.drop_oldest();
            }
        }
    }

    /// Samples the runs on worker threads, and returns the longest wait among them.
    pub(crate) fn sample_runs(&mut self, now_ns: u64) -> u64 {
        let mut longest_ns = 0;
        for database in self.databases.iter_mut() {
            database.abandoned.take_if(|watch| !watch.is_alive());
            let term = database.term.as_deref_mut().filter(|it| it.is_running());
            let current = term.map(|term| &mut term.worker);
            for watch in current.into_iter().chain(&mut database.abandoned) {
                longest_ns = longest_ns.max(watch.sample(now_ns));
            }
        }
        longest_ns
    }

    fn terms(&self) -> impl Iterator<Item = &Term> {
        self.databases.iter().filter_map(|it| it.term.as_deref())
    }
}

impl Database {
    fn backlog_bytes(&self) -> usize {
        self.replica.backlog.memory() + self.replica.catch_up.memory()
    }

    /// Passes an event to the sequencer, if this node is one, and removes it if its term has ended.
    fn with_term(&mut self, cx: &mut Scope<'_>, event: impl FnOnce(&mut Term, &mut Scope<'_>)) {
        let Some(term) = &mut self.term else { return };
        event(term, cx);
        if let Some(mut term) = self.term.take_if(|term| term.has_ended()) {
            if term.is_running() && self.abandoned.is_none() {
                self.abandoned = Some(std::mem::take(&mut term.worker));
            }
            self.withheld = term.take_withheld(cx.view.me);
            self.locality = std::mem::take(&mut term.locality);
            self.locality.forget_leads();
            let ballot = term.ballot;
            if term.is_established {
                cx.output(Output::TermEnded);
            }
            let successor = term.close(cx);
            self.forwarder.note_handover(cx, cx.view.me, successor);
            self.replica.note_successor(ballot, successor);
        }
    }

    fn on_message(&mut self, cx: &mut Scope<'_>, from: ReplyTo, message: ToSequencer) {
        match (message, &mut self.term) {
            (ToSequencer::Find(search), Some(term)) => term.on_find(cx, from, search.attempt),
            (ToSequencer::Find(search), None) => {
                let attempt = search.attempt;
                match Term::begin(cx, self.replica.holder(), search) {
                    Ok(mut term) => {
                        term.withheld = std::mem::take(&mut self.withheld);
                        term.locality = std::mem::take(&mut self.locality);
                        term.on_find(cx, from, attempt);
                        self.term = Some(Box::new(term));
                        cx.wake_term();
                    }
                    Err(status) => cx.tell_forwarder(from, attempt, status),
                }
            }
            (ToSequencer::Commands(sent), Some(term)) if term.ballot == sent.ballot => {
                term.on_commands(cx, from, sent);
            }
            (ToSequencer::Commands(sent), _) => {
                let numbers = sent.commands.iter().map(|(number, _)| *number).collect();
                cx.tell_forwarder(from, sent.attempt, ToForwarder::NotRun(numbers));
                let holder = self.replica.holder().unwrap_or(cx.view.me);
                cx.tell_forwarder(from, sent.attempt, ToForwarder::Elsewhere(holder));
            }
        }
    }

    fn on_request(&mut self, cx: &mut Scope<'_>, from: ReplyTo, mut request: SequenceRequest) {
        self.relay.pass_on(cx, from, &mut request);
        let term = self.term.as_ref().filter(|_| from == ReplyTo::Me);
        let batch = term.and_then(|term| term.batch_in(&request));
        self.replica.serve(cx, from, request, batch);
        let seen: Version = self.replica.seen();
        self.with_term(cx, |term, cx| term.on_ballot_seen(cx, seen));
    }

    fn advance(&mut self, cx: &mut Scope<'_>) {
        if let Some(term) = &mut self.term {
            term.adapt_to_disk(cx, &self.replica);
        }
        let local = self.replica.local(cx);
        self.with_term(cx, |term, cx| term.advance(cx, &local));
    }

    fn on_peer_lost(&mut self, cx: &mut Scope<'_>, peer: NodeId) {
        self.forwarder.on_peer_lost(cx, peer);
        self.recovery.on_peer_lost(peer);
        self.replica.catch_up.on_peer_lost(peer);
        self.relay.on_peer_lost(cx, peer);
        self.with_term(cx, |term, cx| term.on_peer_lost(cx, peer));
    }

    fn tick(&mut self, cx: &mut Scope<'_>) {
        self.own_copy.tick(cx, &mut self.forwarder);
        self.forwarder.tick(cx);
        match self.replica.is_forgotten() {
            true => self.recovery.tick(cx),
            false => self.recovery = recovery::Recovery::default(),
        }
        self.with_term(cx, Term::tick);
        let owes_batch = self.term.as_mut().is_some_and(|term| term.owes_batch(cx));
        if (self.replica.tick(cx) || owes_batch) && self.forwarder.is_empty() {
            self.forwarder.submit_barrier(cx);
        }
    }
}
