//! A fetch: the sequencer reads keys from a majority, because its own store has a gap or cannot
//! read them.
//!
//! **Invariant**: each key needs its own majority. A record that too few replicas can read fails
//! only the commands that use it.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use mds_commands::is_page;
use mds_dynamo::coordinator::unavailable;
use mds_protocol::quorum::{self, AbsenceRule, Needs, ReplicaSet, Shortfall};
use mds_types::database::client_key;
use mds_types::{Epoch, Record};

use super::mailbox::Scope;
use super::round::Round;
use super::run::Run;
use super::term::{Phase, Term};
use crate::sequencer::first_batch::needs_rewrite;
use crate::wire::{SequenceReply, Status, Step};

/// The keys of one fetch, and the bytes after which a replica stops reading them.
const FETCH_KEYS_MAX: usize = 16_384;
const FETCH_BYTES: u64 = 4 * 1024 * 1024;

/// What a fetch is for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    /// The keys of commands.
    Records,
    /// Keys with write intents. All have to be read from the same majority, and rewritten.
    Intents,
    /// The list of all keys, for `DBSIZE` and for building a search index.
    Listing,
}

/// The answers to a fetch so far.
pub(super) struct Fetch {
    purpose: Purpose,
    rule: AbsenceRule,
    answers: Vec<Answer>,
}

struct Answer {
    /// The index among the acceptors.
    replica: usize,
    /// Those of the first keys: `None` if one cannot be read, `Some(None)` if it is absent.
    records: Vec<Option<Option<Record>>>,
    listed: Option<Vec<Bytes>>,
    settled: Epoch,
}

impl Fetch {
    /// Takes a replica's answer, and returns its status.
    pub(super) fn take(&mut self, keys: &[Bytes], replica: usize, reply: SequenceReply) -> Status {
        let mut records = Vec::with_capacity(reply.records.len());
        for (bytes, key) in reply.records.into_iter().zip(keys) {
            records.push(match bytes == SequenceReply::UNREADABLE {
                true if self.purpose == Purpose::Intents => return Status::StorageFailed,
                true => None,
                false if bytes.is_empty() => Some(None),
                false => match Record::decode(bytes) {
                    Ok(record) if record.key == key => Some(Some(record)),
                    _ => return Status::Malformed,
                },
            });
        }
        if records.is_empty() && self.purpose != Purpose::Listing {
            return Status::Malformed;
        }
        self.answers.push(Answer {
            replica,
            records,
            listed: reply.is_listed.then_some(reply.listed),
            settled: Epoch(reply.settled),
        });
        Status::Ok
    }

    /// The number of keys that all answers cover.
    fn covered(&self) -> usize {
        let counts = self.answers.iter().map(|it| it.records.len());
        counts.min().unwrap_or(0)
    }

    /// The answers of the replicas that have read the key with this index.
    fn answers_for(&self, index: usize) -> impl Iterator<Item = quorum::Answer<'_>> + Clone {
        self.answers.iter().filter_map(move |it| {
            Some(quorum::Answer {
                replica: it.replica,
                record: it.records[index].as_ref()?.as_ref(),
                settled: it.settled,
            })
        })
    }

    /// The current record of that key, unless too few replicas have read it to tell.
    fn record(&self, index: usize) -> Result<Option<&Record>, Shortfall> {
        let readers: ReplicaSet = self.answers_for(index).map(|it| it.replica).collect();
        match self.rule.needs.unmet_by(readers) {
            Some(short) => Err(short),
            None => self.rule.newest(self.answers_for(index)),
        }
    }

    /// Whether each key has its majority, or no further replica can help.
    pub(super) fn is_done(&self, round: &Round, now_ns: u64) -> bool {
        let has_majority = |index| self.record(index).is_ok();
        round.is_met() && (round.is_exhausted(now_ns) || (0..self.covered()).all(has_majority))
    }

    /// All keys that a majority has listed. Every key that exists is among them.
    fn into_listing(self, needs: Needs) -> Option<BTreeSet<Bytes>> {
        let listers = self.answers.iter().filter(|it| it.listed.is_some());
        let has_majority = needs.are_met_by(listers.map(|it| it.replica).collect());
        let lists = self.answers.into_iter().filter_map(|it| it.listed);
        has_majority.then(|| lists.flatten().collect())
    }
}

impl Term {
    /// Reads keys from a majority.
    pub(super) fn fetch(
        &mut self,
        cx: &mut Scope<'_>,
        run: Box<Run>,
        keys: Vec<Bytes>,
        purpose: Purpose,
    ) {
        cx.stats.sequencer_fetches += 1;
        let mut request = self.request_with_commits(cx, Step::Fetch);
        (request.keys, request.bytes_max) = (keys, u64::MAX);
        request.lists_keys = purpose == Purpose::Listing;
        if purpose != Purpose::Intents {
            request.keys.truncate(FETCH_KEYS_MAX);
            request.bytes_max = FETCH_BYTES;
        }
        let quorum = (&self.acceptors, cx.rings.fetch_needs(&self.acceptors));
        let round = Round::start(cx, quorum, request, self.first_asked(cx, quorum.1));
        let (needs, now_ms) = (round.needs, cx.now.wall_ms());
        let fetch = Fetch {
            purpose,
            rule: AbsenceRule { needs, now_ms },
            answers: Vec::new(),
        };
        self.phase = Phase::Fetching(round, run, fetch);
        cx.wake_term();
    }

    pub(super) fn on_fetched(
        &mut self,
        cx: &mut Scope<'_>,
        round: Round,
        mut run: Box<Run>,
        fetch: Fetch,
    ) {
        let first_short = || (0..fetch.covered()).find_map(|index| fetch.record(index).err());
        if fetch.purpose == Purpose::Intents
            && let Some(short) = first_short()
        {
            return self.fail(unavailable(short));
        }
        let settled = cx.ledger_entry().map(|entry| entry.settled);
        let mut keys = round.request.keys.into_iter();
        for (index, key) in keys.by_ref().take(fetch.covered()).enumerate() {
            let record = match fetch.record(index) {
                Ok(record) => record.cloned(),
                Err(short) => {
                    run.add_unreadable(key, unavailable(short));
                    continue;
                }
            };
            let answers = fetch.answers_for(index);
            let versions = answers.map(|it| it.record.map(|record| record.version));
            let is_rewritten = fetch.purpose == Purpose::Intents
                || needs_rewrite((&self.head, settled), &key, versions);
            run.add_fetched(key, record, is_rewritten);
        }
        if fetch.purpose == Purpose::Listing {
            run.listing = Some(fetch.into_listing(round.needs).map(Arc::new));
        }
        run.age_ns = cx.now.mono_ns.saturating_sub(self.running.1);
        (self.fastest, self.has_progressed) = (round.acked, true);
        // A large value takes many fetches, and its command would start again after each.
        let pages: Vec<Bytes> = keys.filter(|key| is_page(&client_key(key))).collect();
        match pages.is_empty() || !cx.config.memory.admits(run.bytes()) {
            true => self.dispatch(cx, run),
            false => self.fetch(cx, run, pages, Purpose::Records),
        }
    }
}
