//! Notes change neither a run nor the events that its report shows.

use std::time::Duration;

use super::{NOTES_MAX, lab, text};
use crate::judge::Counterexample;
use crate::rules::{self, Kind};
use crate::sim::plan::{Action, Plan};
use crate::sim::{self, notes};
use crate::{Context, Node, NodeId, Request, RequestId, System};

const TICKS: usize = 100;

/// Makes `NOTES` notes at each tick of a timer, and panics at the last tick.
struct Chatty<const NOTES: usize>;

impl<const NOTES: usize> Node for Chatty<NOTES> {
    type Message = ();
    type Timer = usize;
    type Record = ();

    fn start(_ctx: &mut Context<Self>, _log: Vec<()>) -> Self {
        Chatty
    }

    fn on_request(&mut self, ctx: &mut Context<Self>, _id: RequestId, _request: Request) {
        ctx.set_timer(Duration::from_millis(1), 1);
    }

    fn on_message(&mut self, _ctx: &mut Context<Self>, _from: NodeId, (): ()) {}

    fn on_timer(&mut self, ctx: &mut Context<Self>, tick: usize) {
        for line in 1..=NOTES {
            ctx.note(format!("{tick}.{line}"));
        }
        assert!(tick < TICKS, "enough");
        ctx.set_timer(Duration::from_millis(1), tick + 1);
    }
}

fn failure<const NOTES: usize>() -> Counterexample {
    let mut plan = Plan::new(1, 1);
    plan.add_step(Duration::ZERO, 1, "key".to_owned(), Action::Put);
    let run = sim::run(System::of::<Chatty<NOTES>>("chatty"), &plan);
    let violation = rules::check_termination(&run).unwrap_err();
    Counterexample {
        plan,
        run,
        violation,
    }
}

#[test]
fn many_notes_change_neither_the_verdict_nor_the_events_that_are_shown() {
    let silent = failure::<0>();
    let chatty = failure::<3_000>();
    assert!(chatty.violation.kind == Kind::Panic);
    assert_eq!(chatty.run.trace.notes.kept.len(), notes::KEPT_MAX);

    let events = |example| {
        let recording = lab::recording(example, "");
        let lines = recording.lines().skip(1).map(str::to_owned);
        Vec::from_iter(lines.filter(|line| !line.contains(" notes: ")))
    };
    assert_eq!(events(&chatty), events(&silent));
    assert!(lab::recording(&chatty, "").contains(r#""notes":300000"#));

    let trace = text::trace(&chatty);
    assert_eq!(trace.matches(" notes: ").count(), NOTES_MAX);
    assert!(trace.ends_with("notes: 100.3000\n(left out: 280000 of 300000 notes)\n"));
}

#[test]
fn notes_stand_between_the_events_and_end_with_the_violation() {
    let mut example = failure::<1>();
    example.violation.at = Some(example.run.trace.notes.kept[1].at);
    let trace = text::trace(&example);
    let sentences = trace.lines().skip(1).map(|line| &line[10..]);
    let expected = [
        "node 1's timer fires: 1",
        "node 1 notes: 1.1",
        "node 1's timer fires: 2",
        "node 1 notes: 2.1",
    ];
    assert_eq!(Vec::from_iter(sentences), expected);
}
