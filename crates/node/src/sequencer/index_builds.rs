//! Builds new search indexes and converts old ones, in steps between the commands of clients.
//!
//! The sequencer's node submits each step as an ordinary command. Steps are idempotent, so one that
//! fails or is lost is only submitted again. [`Builds`] chooses the index, and commands learn of
//! its state through the catalog.

use std::sync::Arc;

use mds_commands::Reply;
use mds_commands::search::{BUILD_STEP, Builds, CATALOG_KEY};
use mds_exec::Program;
use mds_types::database::key_in;

use super::mailbox::{Output, Scope};
use super::run::{Indexes, Ran};
use super::term::Term;
use super::{Action, Command};

/// The time until the next step, unless one has run.
const RETRY_NS: u64 = 500_000_000;

const CANNOT_LIST: &str = "the sequencer cannot list its keys: its store has a gap, or is damaged";

pub(super) fn build_step(database: u8) -> Command {
    Command::new(
        vec![key_in(database, CATALOG_KEY)],
        Action::Run(Program::builtin([BUILD_STEP])),
    )
}

pub(super) fn is_build_step(command: &Command) -> bool {
    command
        .program()
        .and_then(Program::spec)
        .is_some_and(|spec| spec.name == BUILD_STEP)
}

/// Whether a step has made progress, or why not.
fn outcome_of(step: &Ran) -> Result<(), String> {
    match step.answer.as_ref().map(|done| &done.reply) {
        Err(error) => Err(error.to_string()),
        Ok(Reply::Error(why)) => Err(why.to_string()),
        Ok(_) if step.has_changed => Ok(()),
        Ok(_) => Err(CANNOT_LIST.to_owned()),
    }
}

impl Term {
    /// Asks for a step if one is due. Returns the time of the next one.
    pub(super) fn continue_builds(&mut self, cx: &mut Scope<'_>) -> Option<u64> {
        let catalog = match &mut self.indexes {
            Indexes::Listed(catalog) if catalog.needs_steps() => catalog,
            _ => return None,
        };
        if cx.now.mono_ns >= self.build_step_ns {
            self.build_step_ns = cx.now.mono_ns + RETRY_NS;
            if self.builds.choose_turn(catalog, cx.now.mono_ns) {
                cx.output(Output::BuildStep);
            }
        }
        if catalog.builds != self.builds {
            Arc::make_mut(catalog).builds.clone_from(&self.builds);
        }
        Some(self.build_step_ns)
    }

    /// Notes the steps among the results of a run. The next turn follows at once.
    pub(super) fn note_build_steps(&mut self, results: &[Ran]) {
        let Some(catalog) = self
            .indexes
            .catalog()
            .filter(|catalog| catalog.needs_steps())
        else {
            self.builds = Builds::default();
            self.build_step_ns = 0;
            return;
        };
        let was_stalled = self.builds.stall().is_some();
        let is_step = |ran: &&Ran| ran.command.as_deref().is_some_and(is_build_step);
        for step in results.iter().filter(is_step) {
            self.builds.note_step(catalog, outcome_of(step));
            self.build_step_ns = 0;
        }
        self.builds.retain_unfinished(catalog);
        if let Some(reason) = self.builds.stall().filter(|_| !was_stalled) {
            tracing::warn!(reason, "the build of a search index is stalled");
        }
    }
}
