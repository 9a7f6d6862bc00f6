//! Commands that take too long for the data thread, or have to read the disk.

use mds_commands::DecodedTrees;
use mds_storage::store::StoreReader;

use crate::Node;
use crate::api::MachineTime;
use crate::paxos::{LongRun, LongRunDone};
use crate::sequencer::{Run, RunDone};

/// The commands of a Paxos round or of a sequencer, with all that they need to run on any thread.
#[derive(Debug)]
pub struct WorkerJob(pub(crate) Commands);

#[derive(Debug)]
pub(crate) enum Commands {
    Round(Box<LongRun>),
    Sequence(Box<Run>),
}

/// The result of a [`WorkerJob`], for [`Node::on_job_done`].
pub struct JobDone(Ran);

enum Ran {
    Round(Box<LongRunDone>),
    Sequence(RunDone),
}

impl WorkerJob {
    /// The database, if these are the commands of a sequencer.
    pub fn database(&self) -> Option<u8> {
        match &self.0 {
            Commands::Round(_) => None,
            Commands::Sequence(run) => Some(run.database()),
        }
    }

    /// Whether these are reads of the replica port, which must not hold up a sequencer.
    pub fn reads_own_copy(&self) -> bool {
        matches!(&self.0, Commands::Sequence(run) if run.reads_own_copy())
    }

    /// Runs on the data thread what is short and needs no disk. That thread passes the same `trees`
    /// each time.
    ///
    /// # Errors
    /// The rest of the job, for [`WorkerJob::run`] on another thread.
    pub fn run_briefly(
        self,
        reader: Option<&StoreReader>,
        trees: &DecodedTrees,
    ) -> Result<JobDone, WorkerJob> {
        let done = match (self.0, reader) {
            (Commands::Sequence(run), Some(reader)) => run
                .run_briefly(reader, trees)
                .map_err(|rest| WorkerJob(Commands::Sequence(rest)))?,
            (Commands::Sequence(run), None) => run.run(None),
            (round, _) => return Err(WorkerJob(round)),
        };
        Ok(JobDone(Ran::Sequence(done)))
    }

    /// Runs the job on a thread that may block. Only a sequencer's job uses the reader.
    pub fn run(self, now: MachineTime, reader: Option<&StoreReader>) -> JobDone {
        JobDone(match self.0 {
            Commands::Round(run) => Ran::Round(Box::new(run.run(now))),
            Commands::Sequence(run) => Ran::Sequence(run.run(reader)),
        })
    }
}

impl Node {
    /// A job has ended.
    pub fn on_job_done(&mut self, now: MachineTime, done: JobDone) {
        let Node { core, layers } = self;
        core.ticker.wake();
        let now = core.time.corrected(now);
        match done.0 {
            Ran::Round(done) => layers.with_proposer(core, now, |it, cx| it.on_long_run(cx, *done)),
            Ran::Sequence(done) => layers.on_run(core, now, done),
        }
    }
}
