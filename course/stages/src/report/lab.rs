//! A failure in the lab's player.
//!
//! The recording has the events of `docs/internals/testing.md`, as far as they can be known of a
//! node whose design is unknown. Some additions are for `page/drawing.js`: an event may bring its
//! own sentence in `text`, a request has its `end`, its `outcome` and its `role`, and an event
//! `report` with a `role` is shown among the requests. The event `cluster` counts the run's
//! `notes`, including those that the recording leaves out.

use std::time::Duration;

use super::json::Object;
use super::story::{DEADLINE, note_sentence, sentence};
use super::{Excerpt, Line, millis};
use crate::judge::Counterexample;
use crate::request::{Request, Response};
use crate::sim::history::{Operation, list};
use crate::sim::plan::{Act, CLIENT_DELAY};
use crate::sim::topology::Topology;
use crate::sim::trace::{Event, Sent, kind_of};

/// The lab's number for all clients.
const CLIENT: u32 = 0;

pub(super) fn recording(example: &Counterexample, heading: &str) -> String {
    let mut recorder = Recorder {
        example,
        topology: Topology::new(example.plan.nodes),
        lines: Vec::new(),
    };
    let nodes: Vec<u32> = (1..=example.plan.nodes).collect();
    let excerpt = Excerpt::of(example);
    let cluster = event(Duration::ZERO, "cluster")
        .text("heading", heading)
        .raw("notes", excerpt.note_count)
        .raw("nodes", format_args!("{nodes:?}"));
    recorder.push(cluster);
    for line in &excerpt.lines {
        match line {
            Line::Event(index, at, happening) => recorder.record(*index, *at, happening),
            Line::Note(note) => {
                recorder.push(event(note.at, "note").text("text", &note_sentence(note)));
            }
        }
    }
    if let Some(at) = example.missed_deadline() {
        recorder.push(
            event(at, "report")
                .text("role", "culprit")
                .text("text", DEADLINE),
        );
    }
    let last = match excerpt.omitted_events.first() {
        Some((at, _)) => {
            event(*at, "note").text("text", "the recording ends here, the run does not")
        }
        None => event(example.end(), "broken").text("text", example.violation.kind.title()),
    };
    recorder.push(last);
    recorder.lines.join("\n")
}

struct Recorder<'a> {
    example: &'a Counterexample,
    topology: Topology,
    lines: Vec<String>,
}

impl Recorder<'_> {
    fn push(&mut self, object: Object) {
        self.lines.push(object.finish());
    }

    fn record(&mut self, index: usize, at: Duration, happening: &Event) {
        let object = match happening {
            Event::Act(act) => self.act(at, act),
            Event::Began(place) => self.request(*place),
            Event::Ended(place) => self.response(*place),
            Event::Sent(sent) | Event::Duplicated(sent) => message(sent),
            Event::Lost(sent) => event(at, "lost").raw("id", sent.id),
            Event::SyncBegan(node, duration) => event(at, "sync")
                .raw("node", node)
                .raw("takes", millis(*duration)),
            Event::Reported(..) if self.example.is_key_report(index) => {
                let is_late = self.example.missed_deadline().is_some();
                let role = match &self.example.violation.reports[..] {
                    [.., last] if *last == index && !is_late => "culprit",
                    reports if reports.contains(&index) => "witness",
                    _ => "other",
                };
                event(at, "report").text("role", role)
            }
            _ => event(at, "note"),
        };
        self.push(object.text("text", &sentence(happening, &self.example.run.history)));
    }

    /// Records what an act changes in the picture, and returns the event for the act itself.
    fn act(&mut self, at: Duration, act: &Act) -> Object {
        let before = self.topology.clone();
        self.topology.apply(act);
        let after = self.topology.clone();
        for node in before.running.symmetric_difference(&after.running) {
            let is_running = after.running.contains(node);
            let state = if is_running { "up" } else { "down" };
            self.push(event(at, "node").raw("node", node).text("is", state));
        }
        for &(from, to) in before.cuts.symmetric_difference(&after.cuts) {
            let state = if after.is_cut(from, to) { "cut" } else { "ok" };
            let link = event(at, "link").raw("from", from).raw("to", to);
            self.push(link.text("is", state));
        }
        if let Act::Clock { node, ahead_ms } = act {
            self.push(event(at, "clock").raw("node", node).raw("offset", ahead_ms));
        }
        event(at, "fault")
    }

    fn request(&mut self, place: usize) -> Object {
        let operation = &self.example.run.history[place];
        let violation = &self.example.violation;
        let ask = client_message(operation.start, "ask", place, operation);
        self.push(ask.raw("from", CLIENT).raw("to", operation.via));
        let role = if violation.culprit == Some(place) {
            "culprit"
        } else if violation.witness == Some(place) {
            "witness"
        } else {
            "other"
        };
        describe(event(operation.start, "request"), place, operation)
            .text("key", operation.request.key())
            .raw("by", operation.via)
            .raw("replicas", "[]")
            .raw("need", 0)
            .raw("of", 0)
            .raw("end", millis(operation.end.min(self.example.end())))
            .text("call", &operation.to_string())
            .text("result", &operation.outcome())
            .text("role", role)
    }

    fn response(&mut self, place: usize) -> Object {
        let operation = &self.example.run.history[place];
        if operation.response.is_some() {
            // The page sorts events by time: this one lies half a millisecond back.
            let told = client_message(operation.end - CLIENT_DELAY, "told", place, operation);
            self.push(told.raw("from", operation.via).raw("to", CLIENT));
        }
        describe(event(operation.end, "done"), place, operation).text("reply", &operation.outcome())
    }
}

fn event(at: Duration, kind: &str) -> Object {
    Object::default().raw("at", millis(at)).text("kind", kind)
}

fn message(sent: &Sent) -> Object {
    event(sent.at, "message")
        .raw("id", sent.id)
        .raw("from", sent.from)
        .raw("to", sent.to)
        .raw("takes", millis(sent.delay))
        .text("layer", "data")
        .text("what", &kind_of(&*sent.message))
}

fn client_message(at: Duration, what: &str, place: usize, operation: &Operation) -> Object {
    describe(event(at, "message"), place, operation)
        .raw("takes", millis(CLIENT_DELAY))
        .text("layer", "data")
        .text("what", what)
}

/// Adds the fields by which the lab labels a request and its response.
fn describe(object: Object, place: usize, operation: &Operation) -> Object {
    let op = match operation.request {
        Request::Get { .. } | Request::GetLocal { .. } => "get",
        Request::Put { .. } => "put",
        Request::CompareAndSet { .. } => "cas",
    };
    let outcome = match operation.response {
        None => "silence",
        Some(Response::Failed) => "refused",
        Some(Response::Mismatch(_)) => "mismatch",
        Some(_) => "ok",
    };
    let mut object = object
        .text("request", &place.to_string())
        .text("op", op)
        .text("outcome", outcome);
    if let Some(value) = operation.written() {
        object = object.text("value", &format!("{value:?}"));
    }
    if let Some(values) = operation.returned() {
        let record = Object::default().text("value", &list(values));
        object = object.raw("record", record.finish());
    }
    object
}
