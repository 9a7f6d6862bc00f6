//! Consecutive programs of a run share one execution and one version, so that a collection which
//! all of them change is decoded and encoded once.

use std::rc::Rc;

use mds_commands::search::CATALOG_KEY;
use mds_commands::{Events, Flags, Published, Reply, Stored, is_page};
use mds_dynamo::api::check_key;
use mds_exec::{Allowance, Effects, Execution, Maintenance, Program};
use mds_types::database::client_name;
use mds_types::flush::FlushCommand;
use mds_types::limits::{COMMAND_BYTES_MAX, VALUE_BYTES_MAX};
use mds_types::{Body, Collection, Record, Version};

use super::indexes::check_reserved;
use super::{Action, Command, Done, Indexes, Obstacle, RUN_BYTES, Run, Source, Stop};
use crate::api::RequestError;
use crate::loading::closed;
use crate::memory::LARGE_BYTES;
use crate::paxos::{DAMAGED, script_bytes};
use crate::sequencer::limits::{REPLY_BYTES_MAX, memory_to_send};

/// A batch is in memory this many times while it is replicated.
const COPIES: usize = 4;

/// The programs of one execution, at most.
const GROUP_MAX: usize = 1_024;

/// An execution takes no further program once it has so many keys, so that they stay in the CPU's
/// cache until they are written.
const GROUP_KEYS_MAX: usize = 128;

/// The programs of a dry run that looks for cold keys, at most.
const DRY_RUN_PROGRAMS_MAX: usize = 64;

/// The scripts of one run, at most, and how many of them may run on the data thread.
const SCRIPTS_MAX: usize = 256;
const BRIEF_SCRIPTS_MAX: usize = 32;

/// The words of a program, and the pages of an execution, that the data thread takes on.
const BRIEF_WORDS_MAX: usize = 2_048;
const BRIEF_PAGES_MAX: usize = 256;

/// The words of all programs of a run that the data thread takes on.
const BRIEF_RUN_WORDS_MAX: usize = 32_768;

/// A published byte counts so many times towards the size of a run, which keeps the messages of a
/// run at 1 MiB. They go to all nodes at once, and the next batch waits behind them.
const MESSAGE_WEIGHT: usize = 4;

/// The result of each program of an execution, and whether it has changed anything.
type Replies = Vec<(Done, bool)>;

/// The approximate memory of a reply.
pub(super) fn reply_bytes(reply: &Reply) -> usize {
    reply.approximate_bytes(size_of::<Reply>())
}

fn bytes_of(stored: &Stored) -> usize {
    match &stored.body {
        Body::Value(value) | Body::Collection(_, value) => value.len(),
        Body::Tombstone => 0,
    }
}

fn is_long(program: &Program) -> bool {
    program.words().len() > BRIEF_WORDS_MAX || program.bytes() > LARGE_BYTES
}

fn weight_of(messages: &[Published]) -> usize {
    MESSAGE_WEIGHT * messages.iter().map(Published::bytes).sum::<usize>()
}

/// Whether a command may use closed keys. A client's command that names one never gets here.
fn serves_load(source: &Source, command: &Command) -> bool {
    command.keys.iter().any(|key| source.is_closed(key))
}

impl Run {
    /// None if no command waits, or the first has its answer already.
    fn first_command(&self) -> Option<&Command> {
        self.entries.front()?.work.as_deref().ok()
    }

    /// Runs the first command that waits, and the programs behind it. A plain write runs alone.
    pub(super) fn run_programs(&mut self, source: &Rc<Source>) -> Result<(), Obstacle> {
        if matches!(*source.indexes(), Indexes::Unread) {
            return self.read_catalog(source);
        }
        let first = self.first_command();
        let is_for_load = first.is_some_and(|command| serves_load(source, command));
        let (replies, effects, obstacle) = self.execute_in_waves(source, is_for_load);
        source.check_not_overtaken()?;
        if source.needs_listing.take() {
            return Err(Obstacle::Stop(Stop::NeedsListing));
        }
        if source.needs_worker.take() {
            return Err(Obstacle::NeedsWorker);
        }
        let flushes_closed = effects.is_flush && self.closed.is_some();
        if source.has_found_closed.take() && !is_for_load || flushes_closed {
            if std::mem::replace(&mut self.is_careful, true) {
                let prefixes = self.closed.as_deref().unwrap_or_default();
                self.answer(Err(closed(Some(self.database), prefixes)), false);
            }
            return Ok(());
        }
        if source.is_brief && effects.pages_lent >= BRIEF_PAGES_MAX {
            return Err(Obstacle::NeedsWorker);
        }
        // A page that the store has wrong is fetched. It is damaged if a majority agrees.
        let pages = effects.pages_wanted.iter();
        let pages = pages.filter(|page| !source.is_certain(page));
        let mut missing = source.take_guessed();
        missing.extend(effects.missing.iter().chain(pages).cloned());
        let invalid = missing.iter().find_map(|key| check_key(key).err());
        if !missing.is_empty() && !effects.is_out_of_memory && invalid.is_none() {
            return self.on_missing(source, missing);
        }
        if replies.is_empty() && effects.missing.is_empty() {
            return obstacle.map_or(Ok(()), Err);
        }
        match invalid.map_or_else(|| self.admit(&replies, &effects), Err) {
            Ok(bytes) => {
                let bytes = bytes + weight_of(&effects.messages);
                if !self.apply(source, replies, effects)? {
                    return Ok(());
                }
                self.bytes += bytes;
                obstacle.map_or(Ok(()), Err)
            }
            Err(_) if replies.len() > 1 => {
                self.is_careful = true;
                Ok(())
            }
            Err(error) => {
                let explained = self.too_many_pages(&error, &effects);
                self.answer(explained.map(|reply| self.done(reply)).ok_or(error), false);
                Ok(())
            }
        }
    }

    /// The reply to a short command that lacks the memory for its batch. Unlike most refusals for
    /// memory, this one is not worth a retry.
    fn too_many_pages(&self, error: &RequestError, effects: &Effects) -> Option<Reply> {
        let program = self.first_command()?.program()?;
        let bytes: usize = effects
            .writes
            .iter()
            .map(|(_, stored)| bytes_of(stored))
            .sum();
        let is_cause = *error == RequestError::OutOfMemory
            && program.spec().is_some()
            && bytes > RUN_BYTES.max(COPIES * program.bytes())
            && effects
                .writes
                .iter()
                .any(|(key, _)| is_page(client_name(key)));
        is_cause.then(|| {
            let why = format!(
                "OOM command not allowed: it would write {} MiB of a long collection at once, and \
                {COPIES} times that is not free below 'memory_max'. Remove or store fewer elements \
                with each command, or raise the limit",
                bytes >> 20
            );
            Reply::Error(why.into())
        })
    }

    /// Repeats an execution until it has [deferred](super::read_ahead) no key.
    fn execute_in_waves(
        &mut self,
        source: &Rc<Source>,
        is_for_load: bool,
    ) -> (Replies, Effects, Option<Obstacle>) {
        let scripts = self.scripts;
        let bytes_read = source.bytes_read();
        let deferred = || source.read_ahead().map_or(0, |reads| reads.deferred());
        loop {
            let (replies, effects, obstacle) = self.execute(source, is_for_load);
            let own_keys = deferred();
            if own_keys == 0 {
                if let Some(mut read_ahead) = source.read_ahead() {
                    read_ahead.end_waves();
                }
                return (replies, effects, obstacle);
            }
            let records_used = effects.pages_lent + source.keys_found.get();
            if !self.is_rest_warm && own_keys < DRY_RUN_PROGRAMS_MAX / 2 {
                self.dry_run(source, replies.len());
                self.is_rest_warm = deferred() == own_keys;
            }
            if let Some(mut read_ahead) = source.read_ahead() {
                read_ahead.read_wave(records_used, effects.has_run_long);
            }
            self.scripts = scripts;
            source.discard_execution(bytes_read);
        }
    }

    /// Runs the short programs behind the first commands, only to learn their cold keys.
    fn dry_run(&self, source: &Rc<Source>, skipped: usize) {
        let pages = (&self.pages, BRIEF_PAGES_MAX);
        let mut execution =
            Execution::with_source(self.environment, self.database, source.clone(), pages);
        let commands = self.entries.range(skipped..).flat_map(|entry| &entry.work);
        let programs = commands.filter_map(|command| Some((&command.keys, command.program()?)));
        let bytes_max = source.bytes_read() + RUN_BYTES;
        for (keys, program) in programs.take(DRY_RUN_PROGRAMS_MAX) {
            if !is_long(program) && source.bytes_read() < bytes_max {
                execution.load(keys);
                source.deferring(|| execution.run(program, Allowance::BRIEF));
            }
        }
    }

    /// Also returns why the next program could not be run, if it was tried.
    fn execute(
        &mut self,
        source: &Rc<Source>,
        is_for_load: bool,
    ) -> (Replies, Effects, Option<Obstacle>) {
        let mut environment = self.environment;
        if is_for_load || self.may_write.is_err() {
            // With `expired` events on, an execution deletes the expired keys that it finds.
            environment.events = Events::NONE;
        }
        environment.tree_name = self.next_stamp().map_or(self.top, |(version, _)| version);
        environment.seed ^= (self.results.len() as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let pages_max = if source.is_brief {
            BRIEF_PAGES_MAX
        } else {
            usize::MAX
        };
        let pages = (&self.pages, pages_max);
        let mut execution =
            Execution::with_source(environment, self.database, source.clone(), pages);
        execution.set_audience(self.script_settings.audience.clone());
        let (mut replies, mut obstacle, mut bytes) = (Replies::new(), None, self.bytes);
        replies.reserve(self.entries.len().min(GROUP_KEYS_MAX));
        source.begin_execution();
        let first = self.first_command();

        let keys_of_first = first.map_or(0, |command| command.keys.len());
        if keys_of_first > 1 {
            // The following commands are probably alike.
            let expected = keys_of_first * self.entries.len();
            execution.reserve(expected.min(GROUP_KEYS_MAX + keys_of_first));
        }
        if let Some(command) = first
            && let Action::Write { content, .. } = &command.action
        {
            execution.load(&command.keys);
            execution.write(&command.keys[0], self.stored_by(command, content));
            replies.push((self.done(Reply::Ok), true));
        }
        let commands = self
            .entries
            .iter()
            .map_while(|entry| entry.work.as_ref().ok());
        let is_program = |it: &&Command| matches!(it.action, Action::Run(_) | Action::Touch);
        for command in commands
            .map(|it| &**it)
            .take_while(is_program)
            .take_while(|it| serves_load(source, it) == is_for_load)
            .take(GROUP_MAX)
        {
            let program = command.program();
            let is_alone = self.is_careful || program.is_some_and(Program::is_versioned);
            if !replies.is_empty() && (is_alone || bytes + source.bytes_read() >= RUN_BYTES) {
                break;
            }
            // An execution that reaches the limit is discarded, so the worker takes over before.
            if source.is_brief && execution.pages_lent() >= BRIEF_PAGES_MAX / 2 {
                obstacle = Some(Obstacle::NeedsWorker);
                break;
            }
            let is_first = self.results.is_empty() && replies.is_empty();
            let allowance = match self.allowance(source, program, is_first) {
                Ok(allowance) => allowance,
                Err(why) => {
                    obstacle = Some(why);
                    break;
                }
            };
            source.prefetch(self.entries.range(replies.len()..));
            execution.load(&command.keys);
            if execution.lacks_input() && (source.has_more_on_worker() || replies.is_empty()) {
                break;
            }
            self.scripts += usize::from(program.is_some_and(Program::has_scripts));
            self.words += program.map_or(0, |it| it.words().len());
            let changes = execution.changes();
            let published = execution.messages().len();
            let run = |program| source.deferring(|| execution.run(program, allowance));
            let Some(reply) = program.map_or(Some(Reply::Ok), run) else {
                obstacle = Some(if source.is_brief {
                    Obstacle::NeedsWorker
                } else {
                    Obstacle::Stop(Stop::Finished)
                });
                break;
            };
            if let Some(Maintenance::Expiry(_)) = program.and_then(Program::maintenance)
                && execution.changes() == changes
            {
                for key in &command.keys {
                    source.note_expired_elsewhere(key);
                }
            }
            let messages = execution.messages().get(published..).unwrap_or_default();
            bytes += reply_bytes(&reply) + weight_of(messages);
            // A batch has to record it, or the next sequencer would publish the messages again.
            let has_published = !messages.is_empty()
                && program.is_some_and(Program::may_publish)
                && self.may_write.is_ok();
            let keys = command.keys.iter().filter(|_| command.is_read_command);
            let found = keys.map(|key| execution.expiry_of(key)).collect();
            let done = Done {
                found,
                ..self.done(reply)
            };
            replies.push((done, has_published || execution.changes() != changes));
            if execution.has_run_long() {
                // The time of this run is too old for the commands that follow.
                obstacle = Some(Obstacle::Stop(Stop::Finished));
            }
            if is_alone
                || execution.is_flushed()
                || obstacle.is_some()
                || source.keys_found.get() >= GROUP_KEYS_MAX
            {
                break;
            }
        }
        (replies, source.deferring(|| execution.finish()), obstacle)
    }

    fn allowance(
        &self,
        source: &Source,
        program: Option<&Program>,
        is_first: bool,
    ) -> Result<Allowance, Obstacle> {
        let has_scripts = program.is_some_and(Program::has_scripts);
        if source.is_brief {
            let is_run_long = self.words > BRIEF_RUN_WORDS_MAX
                || has_scripts && self.scripts >= BRIEF_SCRIPTS_MAX;
            if program.is_some_and(|program| is_run_long || is_long(program)) {
                return Err(Obstacle::NeedsWorker);
            }
            return Ok(Allowance::BRIEF);
        }
        let allowance = if is_first {
            Allowance::for_database(self.script_settings.time_max)
        } else if self.scripts < SCRIPTS_MAX {
            Allowance::MODEST
        } else {
            return Err(Obstacle::Stop(Stop::Finished));
        };
        if has_scripts {
            return Ok(allowance.with_memory(script_bytes(&self.memory)));
        }
        Ok(allowance)
    }

    /// The bytes that an execution adds to the run, or why it is refused.
    fn admit(&self, replies: &Replies, effects: &Effects) -> Result<usize, RequestError> {
        if effects.is_out_of_memory {
            self.memory.count_refusal();
            return Err(RequestError::OutOfMemory);
        }
        if effects.is_torn || !effects.pages_wanted.is_empty() {
            return Err(RequestError::BadRequest(DAMAGED.to_owned()));
        }
        let (mut written, mut longest) = (0, 0);
        for (key, stored) in &effects.writes {
            check_key(key)?;
            check_reserved(key, stored)?;
            let value = bytes_of(stored);
            written += mds_types::record::HEADER_BYTES + key.len() + value;
            longest = longest.max(value);
        }
        let answered = replies
            .iter()
            .map(|(done, _)| reply_bytes(&done.reply))
            .sum();
        let limits = [
            // Separator keys and the names of consumer groups are not cut into pages.
            ("the index of the collection", longest, VALUE_BYTES_MAX),
            ("what the command writes", written, COMMAND_BYTES_MAX),
            ("the reply", answered, REPLY_BYTES_MAX),
        ];
        if let Some((what, bytes, limit)) = limits.into_iter().find(|it| it.1 > it.2) {
            return Err(RequestError::TooLarge { what, bytes, limit });
        }
        if replies.iter().any(|(_, has_changed)| *has_changed) {
            self.may_write.clone()?;
        }
        if written > self.batch_bytes_max {
            return Err(RequestError::OutOfMemory);
        }
        let needed = COPIES * written + memory_to_send(answered);
        if written + answered > LARGE_BYTES && !self.memory.admits(needed) {
            return Err(RequestError::OutOfMemory);
        }
        Ok(written + answered)
    }

    /// False if the first command was refused instead, or has to be tried again.
    fn apply(
        &mut self,
        source: &Source,
        replies: Replies,
        mut effects: Effects,
    ) -> Result<bool, Obstacle> {
        let before = self.top;
        if effects.is_flush {
            self.make_way_for_flush(source, !effects.writes.is_empty())?;
        }
        if self.may_write.is_err() && !effects.writes.is_empty() {
            // The commands have only found expired keys, which a later one deletes.
            effects.writes.clear();
        }
        if effects.writes.is_empty() && !effects.messages.is_empty() {
            self.is_batch_due |= replies.iter().any(|(_, has_changed)| *has_changed);
        }
        let counted = if effects.is_flush {
            vec![Some(false); effects.writes.len()]
        } else {
            source.counts_of_written(effects.writes.iter().map(|(key, _)| key))
        };
        if counted.contains(&None) {
            let keys = effects.writes.into_iter().zip(counted);
            let unknown = keys.filter_map(|((key, _), counts)| counts.is_none().then_some(key));
            return self.on_missing(source, unknown.collect()).map(|()| false);
        }
        if effects.is_flush || !effects.writes.is_empty() {
            let (version, epoch) = self.take_stamp()?;
            if effects.is_flush {
                self.begin_flush(source, effects.flushall.map(FlushCommand::of_all));
            }
            let is_stream = |it: Record| it.collection() == Some(Collection::Stream);
            for ((key, stored), existed) in effects.writes.into_iter().zip(counted) {
                if stored.body == Body::Tombstone
                    && !is_page(client_name(&key))
                    && source.get(&key).flatten().is_some_and(is_stream)
                {
                    self.deleted_streams.push(key.clone());
                }
                if client_name(&key) == CATALOG_KEY {
                    *source.indexes() = Indexes::of(&stored.body);
                }
                let record = Record {
                    key,
                    version,
                    epoch,
                    expires_at_ms: stored.expires_at_ms,
                    body: stored.body,
                };
                source.write(record, existed == Some(true));
            }
        }
        self.messages.append(&mut effects.messages);
        for (done, has_changed) in replies {
            // A read may have seen the writes of its group, and the replica port goes by that.
            let version = if has_changed {
                self.top
            } else {
                self.version_found(source, before).unwrap_or(self.top)
            };
            self.answer(Ok(Done { version, ..done }), has_changed);
        }
        Ok(true)
    }

    /// For a write on the condition of a version: that of its key, or `before` if that is absent.
    fn version_found(&self, source: &Source, before: Version) -> Option<Version> {
        let command = self.first_command()?;
        let spec = command.program()?.spec()?;
        spec.has(Flags::VERSIONED).then_some(())?;
        let record = command.keys.first().and_then(|key| source.get(key)?);
        Some(record.map_or(before, |record| record.version))
    }
}
