//! What one thread does in one phase (loading, or measuring), without the sockets: which request
//! goes out next, and what each answer means for the counts. Time is an argument.
//!
//! **Invariant.** Every request begun ends in exactly one of these: a latency in a histogram, or an
//! error. What was begun before the measured window is done like all else, and not counted but in
//! the timeline.

use std::sync::Arc;

use super::connection::{Outgoing, Pending, What};
use super::keys::KeyForm;
use super::plan::Plan;
use super::schedule::Schedule;
use super::tally::{OfKind, Slice, Stall, Tally};
use super::value::{STAMP_BYTES, Stamp, Values};
use super::verify::Ledger;
use super::wire::{Answer, Strange};
use super::workload::{Kind, Operations};

/// Where operations come from.
#[derive(Clone, Debug)]
pub(super) enum Source {
    /// Every key once, this thread's being every `step`-th.
    Load { next: u64, step: u64, end: u64 },
    /// A workload.
    Mix(Operations),
}

/// When a phase begins and ends, nanoseconds of the run's clock.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Window {
    pub(super) start_ns: u64,
    /// After the warm-up.
    pub(super) measure_from_ns: u64,
    /// Nothing is sent from then on.
    pub(super) end_ns: u64,
    /// Nothing is sent after so many measured operations.
    pub(super) operations: u64,
}

impl Window {
    /// The part of a pause that counts: the part after the warm-up.
    pub(super) fn stall(&self, from_ns: u64, to_ns: u64) -> Stall {
        let from_ns = from_ns.max(self.measure_from_ns);
        Stall {
            span_ns: to_ns.saturating_sub(from_ns),
            from_ns: from_ns.saturating_sub(self.start_ns),
            ..Stall::default()
        }
    }
}

/// A phase of one thread.
#[derive(Debug)]
pub(super) struct Phase {
    pub(super) window: Window,
    /// Requests on their way on one connection, at most.
    pub(super) pipeline: usize,
    source: Source,
    /// Open loop only.
    pub(super) schedule: Option<Schedule>,
    values: Values,
    /// None while keys are loaded: that writes each key once, and everything else comes after it.
    pub(super) ledger: Option<Arc<Ledger>>,
    run: u64,
    key_form: KeyForm,
    key: Vec<u8>,
    pub(super) tally: Tally,
    pub(super) slice: Slice,
    /// New operations are still begun.
    pub(super) is_sending: bool,
}

impl Phase {
    /// A closed loop without verification.
    pub(super) fn new(
        plan: &Plan,
        thread: usize,
        key_form: KeyForm,
        window: Window,
        source: Source,
    ) -> Phase {
        let (bytes_min, bytes_max) = plan.value_bytes;
        Phase {
            window,
            pipeline: match source {
                Source::Load { .. } => plan.load_pipeline(),
                Source::Mix(_) => plan.pipeline,
            },
            source,
            schedule: None,
            values: Values::new(bytes_min, bytes_max, plan.seed, thread),
            ledger: None,
            run: plan.run,
            key_form,
            key: Vec::with_capacity(plan.key_bytes),
            tally: Tally::new(),
            slice: Slice::new(),
            is_sending: true,
        }
    }

    /// Fills a connection's pipeline, closed loop only.
    pub(super) fn fill(&mut self, out: &mut Outgoing, now_ns: u64) {
        while out.pending.len() < self.pipeline && self.begin(out, now_ns, now_ns) {}
    }

    /// Begins the next operation on a connection; false if there is none any more.
    pub(super) fn begin(&mut self, out: &mut Outgoing, due_ns: u64, now_ns: u64) -> bool {
        let is_measured = due_ns >= self.window.measure_from_ns;
        if !self.is_sending || (is_measured && self.window.operations == 0) {
            self.is_sending = false;
            return false;
        }
        let Some((what, key)) = self.next_operation() else {
            self.is_sending = false;
            return false;
        };
        if is_measured {
            self.window.operations -= 1;
            if self.schedule.is_some() {
                let delay_ns = now_ns.saturating_sub(due_ns);
                self.tally.send_delay.saturating_record(delay_ns);
            }
        }
        if out.pending.is_empty() {
            out.since_ns = now_ns;
        }
        let claimed = match what {
            What::Read => None,
            _ => self.claim(key, out.target),
        };
        // A write whose keys are all being written becomes a read.
        let (what, (key, mark)) = claimed.map_or((What::Read, (key, 0)), |it| (what, it));
        let pending = Pending {
            what,
            key,
            begun_ns: due_ns,
            sent_ns: now_ns,
            whole_ns: due_ns,
            mark,
        };
        match what {
            What::Read | What::ReadOfRmw => self.send_read(pending, out),
            What::Update | What::Insert | What::WriteOfRmw => self.send_write(pending, out),
        }
        true
    }

    fn next_operation(&mut self) -> Option<(What, u64)> {
        match &mut self.source {
            Source::Load { next, step, end } => {
                let key = *next;
                *next = next.saturating_add(*step);
                (key < *end).then_some((What::Insert, key))
            }
            Source::Mix(operations) => {
                let (kind, key) = operations.next();
                let what = match kind {
                    Kind::Read => What::Read,
                    Kind::Update => What::Update,
                    Kind::Insert => What::Insert,
                    Kind::ReadModifyWrite => What::ReadOfRmw,
                };
                Some((what, key))
            }
        }
    }

    /// The key to write instead of this one, and the write's sequence. `None` if every key that
    /// could be written is being written.
    fn claim(&self, key: u64, target: usize) -> Option<(u64, u32)> {
        let Some(ledger) = &self.ledger else {
            return Some((key, 0));
        };
        let (key, stamp) = ledger.claim(key, target)?;
        Some((key, stamp.sequence))
    }

    fn send_read(&mut self, pending: Pending, out: &mut Outgoing) {
        self.key_form.write(pending.key, &mut self.key);
        out.wire.get(&self.key, &mut out.output);
        let mark = match (&self.ledger, pending.what) {
            (Some(ledger), What::Read) => ledger.floor(pending.key),
            _ => pending.mark,
        };
        out.pending.push_back(Pending { mark, ..pending });
    }

    fn send_write(&mut self, pending: Pending, out: &mut Outgoing) {
        let bytes = self.values.draw_bytes();
        let is_load = matches!(self.source, Source::Load { .. });
        // What is loaded may be verified by another run.
        let is_stamped = self.ledger.is_some() || (is_load && bytes >= STAMP_BYTES);
        let stamp = is_stamped.then_some(Stamp {
            run: self.run,
            key: pending.key,
            sequence: pending.mark,
        });
        self.key_form.write(pending.key, &mut self.key);
        out.wire.set(&self.key, bytes, &mut out.output);
        self.values.append(bytes, stamp, &mut out.output);
        out.wire.end_of_set(&mut out.output);
        out.pending.push_back(pending);
    }

    /// Takes an answer; whether it was a success.
    ///
    /// # Errors
    /// When nothing was asked.
    pub(super) fn complete(
        &mut self,
        answer: Answer<'_>,
        out: &mut Outgoing,
        now_ns: u64,
    ) -> Result<bool, Strange> {
        let pending = out
            .pending
            .pop_front()
            .ok_or(Strange("received a reply without a pending request"))?;
        if let Answer::Failed { kind, text } = answer {
            self.failed(&pending, |tally| tally.errors.answered(kind, text));
            return Ok(false);
        }
        self.succeeded(&pending, answer, now_ns);
        self.close_gap(out, now_ns);
        out.since_ns = now_ns;
        if pending.what == What::ReadOfRmw {
            let write = Pending {
                what: What::WriteOfRmw,
                begun_ns: now_ns,
                sent_ns: now_ns,
                ..pending
            };
            self.send_write(write, out);
        }
        Ok(true)
    }

    fn succeeded(&mut self, pending: &Pending, answer: Answer<'_>, now_ns: u64) {
        let latency_ns = now_ns.saturating_sub(pending.begun_ns);
        self.slice.latency.saturating_record(latency_ns);
        let is_measured = pending.begun_ns >= self.window.measure_from_ns;
        let kind = kind_of(pending.what);
        if is_measured {
            let of = self.tally.of_mut(kind);
            of.latency.saturating_record(latency_ns);
            if kind == Kind::Read && answer == Answer::Absent {
                of.misses += 1;
            }
        }
        if pending.what == What::WriteOfRmw && pending.whole_ns >= self.window.measure_from_ns {
            let whole_ns = now_ns.saturating_sub(pending.whole_ns);
            let OfKind { latency, .. } = self.tally.of_mut(Kind::ReadModifyWrite);
            latency.saturating_record(whole_ns);
        }
        let Some(ledger) = &self.ledger else {
            return;
        };
        let floor = match pending.what {
            What::Read => pending.mark,
            // The key is claimed: the acknowledged sequence is still that of when it was sent.
            What::ReadOfRmw => ledger.floor(pending.key),
            What::Update | What::Insert | What::WriteOfRmw => {
                return ledger.acknowledged(pending.key);
            }
        };
        let value = match answer {
            Answer::Value(value) => Some(value),
            _ => None,
        };
        let result = ledger.check(pending.key, floor, value);
        self.tally.checked.count(result);
    }

    /// The request failed: it is counted, and by its kind as `count` does.
    fn failed(&mut self, pending: &Pending, count: impl FnOnce(&mut Tally)) {
        self.slice.errors += 1;
        if let Some(ledger) = &self.ledger
            && pending.what != What::Read
        {
            ledger.not_acknowledged(pending.key);
        }
        if pending.begun_ns < self.window.measure_from_ns {
            return;
        }
        self.tally.of_mut(kind_of(pending.what)).errors += 1;
        if matches!(pending.what, What::ReadOfRmw | What::WriteOfRmw) {
            self.tally.of_mut(Kind::ReadModifyWrite).errors += 1;
        }
        count(&mut self.tally);
    }

    /// The connection is gone, and with it all answers that were awaited.
    pub(super) fn lost(&mut self, out: &mut Outgoing, kind: &str, text: &str) {
        while let Some(pending) = out.pending.pop_front() {
            self.failed(&pending, |tally| tally.errors.count(kind, text.as_bytes()));
        }
    }

    /// A connection has completed a request, or the phase has ended: its gap counts up to now.
    pub(super) fn close_gap(&mut self, out: &Outgoing, end_ns: u64) {
        self.tally.stall.or_longer(Stall {
            target: out.target,
            ..self.window.stall(out.since_ns, end_ns)
        });
    }
}

fn kind_of(what: What) -> Kind {
    match what {
        What::Read | What::ReadOfRmw => Kind::Read,
        What::Update | What::WriteOfRmw => Kind::Update,
        What::Insert => Kind::Insert,
    }
}
