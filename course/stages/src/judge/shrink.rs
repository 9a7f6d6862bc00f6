//! Makes a failing run short, by delta debugging: it removes steps and faults in ever smaller
//! chunks, and keeps each removal after which a violation of the same kind remains.

use super::Counterexample;
use crate::rules::Rule;
use crate::sim;
use crate::sim::plan::Plan;
use crate::system::System;

/// Shrinking stops after so many simulated events, which take a few seconds in a browser.
const EVENTS_MAX: usize = 250_000;

struct Shrinker<'a> {
    system: System,
    rules: &'a [Rule],
    best: Counterexample,
    /// In all runs so far.
    events: usize,
}

pub(super) fn shrink(system: System, rules: &[Rule], example: Counterexample) -> Counterexample {
    if !example.violation.kind.is_shrinkable() {
        return example;
    }
    let mut shrinker = Shrinker {
        system,
        rules,
        best: example,
        events: 0,
    };
    shrinker.remove_unreached();
    shrinker.remove_other_keys();
    loop {
        let size_before = shrinker.size();
        shrinker.remove_chunks(|plan| &mut plan.steps);
        shrinker.remove_chunks(|plan| &mut plan.faults);
        shrinker.remove_chunks(|plan| &mut plan.ambushes);
        if shrinker.size() == size_before {
            shrinker.renumber_values();
            return shrinker.best;
        }
    }
}

impl Shrinker<'_> {
    fn size(&self) -> usize {
        let plan = &self.best.plan;
        plan.steps.len() + plan.faults.len() + plan.ambushes.len()
    }

    /// Removes at once all that follows the violation, which makes each later run cheaper.
    fn remove_unreached(&mut self) {
        let Counterexample { run, violation, .. } = &self.best;
        let culprit_end = violation.culprit.map(|place| run.history[place].end);
        let end = violation.at.or(culprit_end).unwrap_or(self.best.end());
        let mut plan = self.best.plan.clone();
        plan.until = plan.until.min(end);
        plan.steps.retain(|step| step.at <= end);
        plan.faults
            .retain(|acts| acts.iter().any(|(at, _)| *at <= end));
        self.adopt_if_failing(plan);
    }

    /// Most violations involve one key, so one run often removes most of the steps.
    fn remove_other_keys(&mut self) {
        let Some(culprit) = self.best.violation.culprit else {
            return;
        };
        let key = self.best.run.history[culprit].request.key();
        let mut plan = self.best.plan.clone();
        plan.steps.retain(|step| step.key == *key);
        self.adopt_if_failing(plan);
    }

    /// Shows the values as v1, v2 and so on, in the order in which their writes began.
    fn renumber_values(&mut self) {
        let history = self.best.run.history.iter();
        let writes = history.filter(|operation| operation.written().is_some());
        let mut plan = self.best.plan.clone();
        plan.labels = writes.map(|write| write.step).zip(1..).collect();
        if !plan.labels.is_empty() {
            self.adopt_if_failing(plan);
        }
    }

    fn remove_chunks<T>(&mut self, items: fn(&mut Plan) -> &mut Vec<T>) {
        let mut chunk = items(&mut self.best.plan).len();
        while chunk > 0 {
            // From the end, since what follows the violation cannot have caused it.
            let mut end = items(&mut self.best.plan).len();
            while end > 0 && self.events < EVENTS_MAX {
                let start = end.saturating_sub(chunk);
                let mut plan = self.best.plan.clone();
                items(&mut plan).drain(start..end);
                self.adopt_if_failing(plan);
                end = start;
            }
            chunk /= 2;
        }
    }

    fn adopt_if_failing(&mut self, plan: Plan) {
        let run = sim::run(self.system, &plan);
        self.events += run.trace.events.len();
        if let Some(example) = Counterexample::find(self.rules, plan, run)
            && example.violation.kind == self.best.violation.kind
        {
            self.best = example;
        }
    }
}
