//! One process on one disk: its start, and then random work.
//!
//! All of it runs on one thread, so a seed fixes the order. Writes and flushes also arrive in the
//! middle of a step of compaction, where that step offers to pause.

use std::fmt;
use std::path::Path;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use mds_storage::engine::Compaction;
use mds_storage::engine::lsm::{CompactionStep, ManualCompaction};
use mds_storage::pace::Pace;
use mds_types::random::SplitMix64;
use parking_lot::Mutex;

use crate::Outcome;
use crate::cut::{Cut, Cutter, Step};
use crate::model::Model;
use crate::node::Node;
use crate::workload::KEYS;

pub(crate) struct Process {
    node: Arc<Mutex<Node>>,
    compaction: ManualCompaction,
    interruptions: Arc<Interruptions>,
    random: SplitMix64,
    /// The time that compaction sees.
    now: Instant,
}

/// Writes and flushes while compaction pauses.
struct Interruptions {
    node: Weak<Mutex<Node>>,
    outcome: Mutex<Outcome>,
}

impl fmt::Debug for Interruptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Interruptions")
    }
}

impl Pace for Interruptions {
    fn begin(&self) {}

    fn step(&self) {
        let node = self.node.upgrade().unwrap();
        let mut node = node.lock();
        let mut outcome = self.outcome.lock();
        if outcome.is_ok() && node.random.below(3) == 0 {
            let interrupted = node.cutter.step;
            *outcome = node.write_some().and_then(|()| node.flush());
            node.begin(interrupted);
        }
    }
}

impl Process {
    pub(crate) fn start(
        root: &Path,
        model: Model,
        cutter: Cutter,
        mut random: SplitMix64,
    ) -> Outcome<Process> {
        let node = Node::start(root, model, cutter, random.split())?;
        let engine = node.engine.clone();
        let node = Arc::new(Mutex::new(node));
        let interruptions = Arc::new(Interruptions {
            node: Arc::downgrade(&node),
            outcome: Mutex::new(Ok(())),
        });
        engine.set_pace(interruptions.clone());
        let listener = Arc::clone(&node);
        let on_step = move |step: CompactionStep| listener.lock().begin(step.into());
        Ok(Process {
            node,
            compaction: engine.manual_compaction(on_step)?,
            interruptions,
            random,
            now: Instant::now(),
        })
    }

    /// Writes each key, in order and in several runs.
    pub(crate) fn load(&mut self) -> Outcome {
        for keys in Vec::from_iter(0..KEYS).chunks(KEYS as usize / 4) {
            self.node.lock().write(keys)?;
            self.node.lock().flush()?;
            self.compact()?;
        }
        Ok(())
    }

    pub(crate) fn begin_conversion(&mut self) -> Outcome {
        self.node.lock().begin_conversion()
    }

    /// Shows that the store takes new files.
    pub(crate) fn write_and_flush(&mut self) -> Outcome {
        let mut node = self.node.lock();
        node.write_some()?;
        node.flush()
    }

    pub(crate) fn act(&mut self) -> Outcome {
        match self.random.below(100) {
            0..36 => self.node.lock().write_some(),
            36..54 => self.node.lock().flush(),
            54..82 => (0..=self.random.below(5)).try_for_each(|_| self.compact()),
            82..88 => self.node.lock().collect(),
            88..92 => self.node.lock().scrub(),
            92 => self.node.lock().begin_wipe(),
            _ => self.node.lock().continue_wipe(),
        }
    }

    fn compact(&mut self) -> Outcome {
        // A sweep is due a second after the last one.
        self.now += Duration::from_millis(100);
        self.node.lock().begin(Step::EndOfSweep);
        self.compaction.turn(self.now)?;
        std::mem::replace(&mut self.interruptions.outcome.lock(), Ok(()))
    }

    pub(crate) fn check(&self) -> Outcome {
        self.node.lock().check()
    }

    /// Returns the cuts.
    pub(crate) fn end(self) -> Vec<Cut> {
        let mut node = self.node.lock();
        node.begin(Step::Write);
        std::mem::take(&mut node.cutter.cuts)
    }
}
