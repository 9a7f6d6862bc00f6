//! Evaluation: running the commands of a round on the records at its keys.
//!
//! This is the only part of the proposer that knows Redis: its commands, its databases and the
//! pages of long collections. To the rest, [`Program`] and [`Reply`] are opaque values.
//!
//! Commands see the time of the proposer. So one clock decides about all updates of a key, as long
//! as one node proposes them.
//!
//! **Invariants**
//!
//! 1. A run has no side effects, and may be repeated or discarded.
//! 2. A run answers the first commands of its batch, at least one. The others get another round.

mod dry_run;
mod expiry;
mod worker;

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use mds_commands::{Growth, PageCache, Stored, is_in_pages};
use mds_dynamo::coordinator::write::PlainWrite;
use mds_exec::{Allowance, Effects, Environment, Execution};
use mds_types::database::client_key;
use mds_types::slot::slot_of;
use mds_types::{Body, FeatureLevel, Record, Version, planted};

use super::decide::Decision;
use super::recover::Earlier;
use super::round::Round;
use super::submission::{KEYS_MAX, Queued, too_many_keys};
use super::{Context, Operation};
use crate::api::RequestError;
use crate::loading::{is_loading, refusal_to_write};
use crate::memory::Memory;

pub(super) use dry_run::DryRun;
pub(crate) use expiry::is_evictable;
pub(super) use mds_commands::{Events, Published, Reply};
pub(super) use mds_exec::{Maintenance, Program};
pub(crate) use worker::script_bytes;
pub(crate) use worker::{LongRun, LongRunDone};

/// The most pages that one run reads from the cache, without its round including them.
const LENT_PAGES_MAX: usize = 16 * 1024;

/// A run that reads more takes tens of milliseconds, and moves to a worker thread.
const LENT_HERE_MAX: usize = 2 * 1024;

/// The most pages in one round: a promise has to fit into one frame.
const PAGES_MAX: usize = 3_000;

const TOO_MANY_PAGES: &str =
    "the command reads or changes too much of a long collection at once: do it in smaller steps";

pub(crate) const DAMAGED: &str =
    "the value at this key is damaged: one of its pages has the wrong content";

/// The state that evaluation keeps between rounds.
pub(crate) struct Evaluator {
    /// Pages of long collections. Front-ends read from it too.
    pub pages: PageCache,
    /// Runs for a worker thread. They leave at the end of the turn.
    pub long_runs: Vec<LongRun>,
}

impl Evaluator {
    pub(super) fn new(memory: &Memory) -> Evaluator {
        let mut pages = PageCache::new(memory.budget().page_cache);
        if memory.is_limited() {
            let memory = memory.clone();
            pages = pages.with_free_memory(Arc::new(move || {
                memory.measure();
                memory.reserve()
            }));
        }
        Evaluator {
            pages,
            long_runs: Vec::new(),
        }
    }
}

/// The new content of a key.
pub(super) struct Change {
    /// An index into the keys of the round.
    pub(super) key: usize,
    pub(super) body: Body,
    pub(super) expires_at_ms: Option<u64>,
    /// The version of the base record, if the key has one. An overwrite names it too: the base may
    /// be part of an adopted transaction, whose inputs have then taken effect.
    pub(super) base: Option<Version>,
}

/// The changes and replies of a batch.
pub(super) struct Evaluation {
    pub(super) changes: Vec<Change>,
    pub(super) replies: Replies,
}

/// What a round hands out when its result is chosen.
#[derive(Clone, Default)]
pub(super) struct Replies {
    /// One for each command that was run. `None` if its outcome is unknown.
    pub(super) each: Vec<Option<Reply>>,
    /// The values of the commands before this index have been overwritten, by a later command or
    /// by another round. Their clients get a lower version than the round's.
    pub(super) latest: usize,
    pub(super) messages: Vec<Published>,
}

/// Commands, with all of their inputs.
struct Run<'a> {
    keys: &'a [Bytes],
    /// The record at each key.
    found: &'a [Option<&'a Record>],
    commands: &'a [Queued],
    /// One for each command, or empty if none has an earlier attempt.
    earlier: &'a [Earlier],
    environment: Environment,
    pages: &'a PageCache,
    lent_pages_max: usize,
}

/// The result of a run.
#[derive(Clone)]
pub(super) struct Ran {
    effects: Effects,
    replies: Replies,
}

/// Whether a key is a page of a long collection.
pub(super) fn is_page(key: &Bytes) -> bool {
    mds_commands::is_page(&client_key(key))
}

/// Whether a record is the root of a long collection.
pub(super) fn has_pages(record: &Record) -> bool {
    is_in_pages(&record.body)
}

/// Refuses a batch that may use a key of a closed prefix without naming it.
fn refusal_of_found(cx: &Context<'_>, round: &Round, keys: &[Bytes]) -> Option<Decision> {
    cx.view.load_prefixes.first()?;
    let mut programs = round.batch().iter().filter_map(Queued::program);
    programs.find(|it| it.load().is_none() && (it.has_scripts() || it.finds_keys()))?;
    refusal_to_write(cx.view, keys, None).map(Decision::Refuse)
}

fn environment_of(cx: &Context<'_>, round: &Round) -> Environment {
    let closed = round.keys.iter().find(|key| is_loading(cx.view, key));
    Environment {
        tree_name: round.first_ballot.unwrap_or_default(),
        ..environment_at(cx, closed.unwrap_or(&round.keys[0]), round.write_quorum())
    }
}

/// What commands on the slot of a key see now. The caller has to set the name of new trees.
pub(crate) fn environment_at(cx: &Context<'_>, key: &[u8], write_quorum: u8) -> Environment {
    let is_short_of_space = cx.disks.is_any_low() && {
        let acceptors = cx.acceptors(key);
        let needs = || cx.rings.result_needs(&acceptors, write_quorum);
        cx.check_space(&acceptors, needs, true).is_err()
    };
    Environment {
        tree_name: Version::default(),
        now_ms: cx.now.wall_ms(),
        value_bytes_max: cx.config.value_bytes_max,
        element_bytes_max: None,
        seed: cx.view.me.0
            ^ cx.now.mono_ns
            ^ cx.stats.votes.rotate_left(32)
            ^ xxhash_rust::xxh3::xxh3_64(key),
        sizes: if cx.view.level >= FeatureLevel::WRITE_THROUGH {
            cx.layers.collections
        } else {
            cx.layers.collections.without_write_through()
        },
        // With `expired` events on, every round deletes the expired keys that it finds.
        events: match is_loading(cx.view, key) {
            true => Events::NONE,
            false => cx.events,
        },
        shortage: mds_commands::Shortage::Disk,
        databases: cx.view.databases,
        encodes_replies: cx.view.level >= FeatureLevel::ENCODED_REPLIES,
        growth: match is_short_of_space {
            true => Growth::Refused,
            false => Growth::Allowed,
        },
    }
}

impl Run<'_> {
    /// Runs the commands in order, with one allowance for the first and one for each of the others.
    /// `None` if the first one needs more.
    fn within(&self, first: Allowance, others: Allowance) -> Option<Ran> {
        let pages = (self.pages, self.lent_pages_max);
        let mut execution = Execution::new(self.environment, self.keys, self.found, pages);
        let mut replies = Replies::default();
        for (index, queued) in self.commands.iter().enumerate() {
            let (changes, submission) = (execution.changes(), &queued.submission);
            let reply = match (self.earlier.get(index), &submission.operation) {
                (
                    Some(Earlier::Chosen {
                        reply,
                        is_superseded,
                    }),
                    _,
                ) => {
                    if *is_superseded || changes > 0 {
                        replies.latest = index + 1;
                    }
                    Some(reply.clone())
                }
                (Some(Earlier::Unknown), _) | (_, Operation::Recover) => None,
                (_, Operation::Run(program)) if index == 0 => Some(execution.run(program, first)?),
                (_, Operation::Run(program)) => match execution.run(program, others) {
                    None => break,
                    reply => reply,
                },
                (_, operation) => {
                    execution.write(&submission.keys[0], written_by(operation));
                    Some(Reply::Ok)
                }
            };
            replies.each.push(reply);
            if execution.changes() == changes {
                continue;
            }
            replies.latest = index;
            // The remaining commands get their own round, and so their own version.
            if queued.program().is_some_and(Program::is_versioned) {
                break;
            }
        }
        let mut effects = execution.finish();
        replies.messages = std::mem::take(&mut effects.messages);
        Some(Ran { effects, replies })
    }
}

/// What a plain write leaves at its key.
fn written_by(operation: &Operation) -> Stored {
    let (body, expires_at_ms) = match operation {
        Operation::Write(PlainWrite {
            value: Some(value),
            expires_at_ms,
        }) => (Body::Value(value.clone()), *expires_at_ms),
        _ => (Body::Tombstone, None),
    };
    Stored {
        body,
        expires_at_ms,
    }
}

impl Ran {
    /// The evaluation of a round that has all keys of the run, the missing ones too.
    fn into_evaluation(self, keys: &[Bytes], found: &[Option<&Record>]) -> Evaluation {
        let replies = self.replies;
        let changes = self
            .effects
            .writes
            .into_iter()
            .filter_map(|(name, stored)| {
                let key = keys.binary_search(&name).ok()?;
                let Stored {
                    body,
                    expires_at_ms,
                } = stored;
                let base = found[key].map(|found| found.version);
                let is_left_out = planted!(EmptiedStays) && body == Body::Tombstone
                    || planted!(PagesLeftOut) && is_page(&keys[key]);
                (!is_left_out).then_some(Change {
                    key,
                    body,
                    expires_at_ms,
                    base,
                })
            });
        Evaluation {
            changes: changes.collect(),
            replies,
        }
    }

    /// What the round has to do if the run lacked keys or pages. `None` if it had all of them.
    fn lacking(&self, cx: &Context<'_>, round: &Round) -> Option<Decision> {
        let refuse = |why: &str| Some(Decision::Refuse(RequestError::BadRequest(why.to_owned())));
        let missing = &self.effects.missing;
        if self.effects.is_out_of_memory {
            return Some(Decision::Refuse(RequestError::OutOfMemory));
        }
        if self.effects.is_torn {
            return refuse(DAMAGED);
        }
        if missing.is_empty() {
            return None;
        }
        if let Some(refusal) = refusal_of_found(cx, round, missing) {
            return Some(refusal);
        }
        if self.effects.pages_lent >= LENT_PAGES_MAX {
            return refuse(TOO_MANY_PAGES);
        }
        let wanted = self.effects.pages_wanted.iter();
        let unread = wanted.filter(|page| !round.pages_read.contains(*page));
        let unread: Vec<Bytes> = unread.cloned().collect();
        if !unread.is_empty() {
            return Some(Decision::ReadPages(unread));
        }
        // Garbage collection may have brought keys of other slots of the partition into the round.
        let named = round.commands.iter().flat_map(|it| {
            let is_load = it.program().and_then(Program::load).is_some();
            let keys = it.submission.keys.iter();
            keys.take(if is_load { usize::MAX } else { 1 })
        });
        let slots: BTreeSet<u16> = named.map(|key| slot_of(key)).collect();
        if missing.iter().any(|key| !slots.contains(&slot_of(key))) {
            return refuse("Script attempted to access a non local key in a cluster node");
        }
        let keys = round.keys.iter().chain(missing);
        if keys.filter(|key| is_page(key)).count() > PAGES_MAX {
            return refuse(TOO_MANY_PAGES);
        }
        if round.keys.len() + missing.len() > KEYS_MAX {
            return Some(Decision::Refuse(too_many_keys()));
        }
        Some(Decision::AddKeys(missing.clone(), None))
    }
}

impl Evaluator {
    /// Evaluates a batch on the records that the promises have returned. `ran`: the result of a
    /// worker thread. Returns [`Decision::Accept`] unless the round has to do something else first.
    pub(super) fn evaluate(
        &self,
        cx: &Context<'_>,
        round: &Round,
        found: &[Option<&Record>],
        earlier: &[Earlier],
        ran: Option<Ran>,
    ) -> Decision {
        if let Some(refusal) = refusal_of_found(cx, round, &round.keys) {
            return refusal;
        }
        if let Some(evaluation) = round.reuse_dry_run(found) {
            return Decision::Accept(evaluation);
        }
        let Some(ran) = ran.or_else(|| self.run(cx, round, found, earlier)) else {
            return Decision::RunOnWorker;
        };
        if ran.effects.is_out_of_memory {
            cx.config.memory.count_refusal();
        }
        match ran.lacking(cx, round) {
            None => Decision::Accept(ran.into_evaluation(&round.keys, found)),
            Some(Decision::AddKeys(keys, _)) => {
                Decision::AddKeys(keys, DryRun::new(round, ran, found))
            }
            Some(decision) => decision,
        }
    }

    /// Evaluates a batch on this node's last result. `None` if it needs more than that record.
    pub(super) fn evaluate_on(
        &self,
        cx: &Context<'_>,
        round: &mut Round,
        last: &Record,
    ) -> Option<Evaluation> {
        let found = [Some(last)];
        if has_pages(last) {
            return round.reuse_dry_run(&found);
        }
        let ran = self.run(cx, round, &found, &[]);
        round.is_long = ran.is_none();
        let ran =
            ran.filter(|ran| ran.effects.missing.is_empty() && !ran.effects.is_out_of_memory)?;
        Some(ran.into_evaluation(&round.keys, &found))
    }

    /// Runs a batch on this thread. `None` if that takes too long.
    fn run(
        &self,
        cx: &Context<'_>,
        round: &Round,
        found: &[Option<&Record>],
        earlier: &[Earlier],
    ) -> Option<Ran> {
        if round.is_long && !round.commands.is_empty() {
            return None;
        }
        let run = Run {
            keys: &round.keys,
            found,
            commands: round.batch(),
            earlier,
            environment: environment_of(cx, round),
            pages: &self.pages,
            lent_pages_max: LENT_HERE_MAX,
        };
        let ran = run.within(Allowance::BRIEF, Allowance::BRIEF);
        ran.filter(|ran| ran.effects.pages_lent < LENT_HERE_MAX)
    }

    pub(super) fn cache_page(&mut self, page: &Record) {
        self.pages.put(&client_key(&page.key), page.value());
    }
}
