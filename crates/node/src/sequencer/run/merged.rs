//! A run on this node's [own copy](crate::sequencer::own_copy), without a sequencer.

use mds_commands::Events;
use mds_exec::Environment;
use mds_storage::store::StoreReader;
use mds_types::database::slot_of_database;
use mds_types::{Hlc, Version};

use super::{Known, Obstacle, Progress, Run, Scope, Stop, Thread};
use crate::api::RequestError;

/// How often a brief run begins with a later batch, before it waits for the store.
const ATTEMPTS_MAX: usize = 3;

impl Run {
    /// A run that only reads, and only a state that has reached the timestamp `seen`.
    pub(in crate::sequencer) fn on_own_copy(
        cx: &Scope<'_>,
        mut environment: Environment,
        seen: Hlc,
        progress: Progress,
    ) -> Run {
        environment.events = Events::NONE;
        let no_ballot = (Version::default(), Hlc(0));
        let mut run = Run::new(
            cx,
            no_ballot,
            environment,
            (Known::default(), true),
            progress,
        );
        run.forbid_batch(RequestError::Overloaded("only the sequencer writes"));
        run.own_copy = Some(seen);
        run
    }

    pub(crate) fn reads_own_copy(&self) -> bool {
        self.own_copy.is_some()
    }

    /// Runs the commands on the state after the last batch that the store has merged.
    pub(super) fn advance_on_merged(
        &mut self,
        reader: Option<&StoreReader>,
        thread: Thread<'_>,
        seen: Hlc,
    ) -> Obstacle {
        let attempts = match thread {
            Thread::Data(_) => ATTEMPTS_MAX,
            Thread::Worker => 1,
        };
        for _ in 0..attempts {
            let Some(store) = reader else { break };
            let state = store.merged_state(self.database);
            let Some(state) = state.filter(|state| state.top >= seen) else {
                break;
            };
            self.known = Known::of_merged(&state);
            self.top.hlc = state.top;
            let obstacle = self.advance_on_known(reader, thread);
            if !store.is_complete(slot_of_database(self.database)) {
                // The partition is being wiped, or has skipped batches.
                self.results.clear();
                break;
            }
            if !matches!(obstacle, Obstacle::Stop(Stop::StoreChanged)) {
                return obstacle;
            }
        }
        Obstacle::Stop(Stop::StoreChanged)
    }
}
