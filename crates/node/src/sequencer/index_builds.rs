//! Adds existing documents to new search indexes, in steps between the commands of clients.
//!
//! The sequencer's node submits each step as an ordinary command. Steps are idempotent, so one that
//! fails or is lost is only submitted again.

use mds_commands::search::{BUILD_STEP, CATALOG_KEY};
use mds_exec::Program;
use mds_types::database::key_in;

use super::mailbox::{Output, Scope};
use super::run::Ran;
use super::term::Term;
use super::{Action, Command};

/// The time until the next step, unless one makes progress.
const RETRY_NS: u64 = 500_000_000;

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

impl Term {
    fn is_building(&self) -> bool {
        self.indexes
            .catalog()
            .is_some_and(|catalog| catalog.is_building())
    }

    /// Asks for a step if one is due. Returns the time of the next one.
    pub(super) fn continue_builds(&mut self, cx: &mut Scope<'_>) -> Option<u64> {
        if !self.is_building() {
            return None;
        }
        if cx.now.mono_ns >= self.build_step_ns {
            self.build_step_ns = cx.now.mono_ns + RETRY_NS;
            cx.output(Output::BuildStep);
        }
        Some(self.build_step_ns)
    }

    /// A step that has made progress is followed by the next one at once.
    pub(super) fn note_build_steps(&mut self, results: &[Ran]) {
        let has_progressed =
            |ran: &Ran| ran.has_changed && ran.command.as_deref().is_some_and(is_build_step);
        if !self.is_building() || results.iter().any(has_progressed) {
            self.build_step_ns = 0;
        }
    }
}
