//! The result of a stage, as plain data for the terminal, a teacher's script and the page.

use std::io;

use mds_viewer::{PageFiles, Viewer};

use super::json::Object;
use super::{lab, text};
use crate::judge::stages::STAGES;
use crate::judge::{Failure, Progress, Seeds, judge};
use crate::rules::Kind;
use crate::sim::watchdog::Hang;
use crate::system::System;

/// Whether a system has passed a stage, and if not, why.
pub struct Verdict {
    stage: usize,
    seeds: Seeds,
    /// Where the judge has stopped.
    progress: Progress,
    failure: Option<Explanation>,
}

struct Explanation {
    kind: Kind,
    sentence: String,
    /// The sentence, with the requests and faults that lead to it.
    summary: String,
    /// None: the run has never ended, or has no events.
    run: Option<ShownRun>,
}

struct ShownRun {
    trace: String,
    recording: String,
}

impl Verdict {
    /// Judges a stage on this thread, without a time limit.
    ///
    /// # Panics
    /// No stage has this number.
    pub fn reach(
        system: System,
        stage: usize,
        seeds: Seeds,
        observe: &mut dyn FnMut(&Progress),
    ) -> Verdict {
        let (progress, failure) = judge(system, &STAGES[stage - 1], seeds, observe);
        let heading = format!("Stage {stage}: {}, seed {}", progress.trial, progress.seed);
        let failure = failure.map(|failure| Explanation::of(&failure, &heading));
        Verdict {
            stage,
            seeds,
            progress,
            failure,
        }
    }

    pub(crate) fn of_hang(
        stage: usize,
        seeds: Seeds,
        progress: Progress,
        hang: &Hang,
        advice: &str,
    ) -> Verdict {
        let kind = Kind::Endless;
        let sentence = format!("{hang}{advice}");
        let summary = format!("{}: {sentence}\n", kind.title());
        let failure = Some(Explanation {
            kind,
            sentence,
            summary,
            run: None,
        });
        Verdict {
            stage,
            seeds,
            progress,
            failure,
        }
    }

    pub(crate) fn is_pass(&self) -> bool {
        self.failure.is_none()
    }

    /// The trials that have passed all their seeds, and then the result.
    pub(crate) fn text(&self) -> String {
        let stage = &STAGES[self.stage - 1];
        let mut text = format!("Stage {}: {}\n\n", self.stage, stage.title);
        for (trial, &passed) in stage.trials.iter().zip(&self.progress.passed) {
            if passed == self.seeds.count_for(trial) {
                let noun = if passed == 1 { "seed" } else { "seeds" };
                text += &format!("ok      {} ({passed} {noun})\n", trial.name);
            }
        }
        let Progress { trial, seed, .. } = self.progress;
        match &self.failure {
            None => format!("{text}\nStage {} is passed.\n", self.stage),
            Some(failure) => format!("{text}FAILED  {trial}, seed {seed}\n\n{}", failure.summary),
        }
    }

    /// Every message, timer and record of the failing run.
    pub(crate) fn trace(&self) -> Option<&str> {
        Some(&self.failure.as_ref()?.run.as_ref()?.trace)
    }

    /// The failing run for the player, with one JSON object a line.
    pub fn recording(&self) -> Option<&str> {
        Some(&self.failure.as_ref()?.run.as_ref()?.recording)
    }

    /// One line of JSON, whose fields `docs/learn/build-your-own.md` lists.
    pub fn json(&self) -> String {
        let stage = &STAGES[self.stage - 1];
        let trials = stage.trials.iter().zip(&self.progress.passed);
        let trials = trials.map(|(trial, passed)| {
            Object::default()
                .text("name", trial.name)
                .raw("seeds", self.seeds.count_for(trial))
                .raw("seeds_passed", passed)
        });
        let failure = self.failure.as_ref().map(|failure| {
            Object::default()
                .text("trial", self.progress.trial)
                .raw("seed", self.progress.seed)
                .text("kind", failure.kind.title())
                .text("explanation", &failure.sentence)
                .text("report", &failure.summary)
                .finish()
        });
        Object::default()
            .raw("stage", self.stage)
            .text("title", stage.title)
            .raw("passed", self.is_pass())
            .raw("first_seed", self.seeds.first)
            .list("trials", trials)
            .raw("failure", failure.as_deref().unwrap_or("null"))
            .finish()
    }

    /// Serves the failing run, if there is one, until the process is interrupted.
    pub(crate) fn serve(&self, files: PageFiles) -> io::Result<()> {
        let (Some(failure), Some(recording)) = (&self.failure, self.recording()) else {
            return Ok(());
        };
        let viewer = Viewer {
            script: "/course/stages/page/failure.js",
            styles: &["/course/stages/page/failure.css"],
            invariant: failure.kind.title(),
            detail: &failure.sentence,
            recording,
        };
        viewer.serve_with(files)
    }
}

impl Explanation {
    fn of(failure: &Failure, heading: &str) -> Explanation {
        let example = &failure.example;
        let trace = &example.run.trace;
        let is_empty = trace.events.is_empty() && trace.notes.kept.is_empty();
        Explanation {
            kind: example.violation.kind,
            sentence: example.violation.sentence.clone(),
            summary: text::summary(failure),
            run: (!is_empty).then(|| ShownRun {
                trace: text::trace(example),
                recording: lab::recording(example, heading),
            }),
        }
    }
}
