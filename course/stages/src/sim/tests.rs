//! The invariants of the simulator, with nodes that are made to show them.

use std::ops::Range;
use std::time::Duration;

use super::call::Trouble;
use super::history::Operation;
use super::plan::{Act, Action, Plan, STALLED_SYNC};
use super::{Halt, Run, run};
use crate::sim::delay::Delay;
use crate::{Context, Node, NodeId, Request, RequestId, Response, System, Value};

/// A node without replication, whose behaviour the key of a write chooses.
struct Probe {
    last: Option<Value>,
}

impl Node for Probe {
    type Message = Option<RequestId>;
    type Timer = RequestId;
    type Record = Value;

    fn start(_ctx: &mut Context<Self>, mut log: Vec<Value>) -> Self {
        Probe { last: log.pop() }
    }

    fn on_request(&mut self, ctx: &mut Context<Self>, id: RequestId, request: Request) {
        let Request::Put { key, value, .. } = request else {
            return ctx.reply(id, Response::Value(self.last.clone()));
        };
        self.last = Some(value.clone());
        ctx.append(value);
        match key.as_str() {
            "sync" => {
                ctx.sync();
                ctx.reply(id, Response::Written);
            }
            "no sync" => ctx.reply(id, Response::Written),
            "timer" => ctx.set_timer(ms(50), id),
            "relay" => ctx.send(2, Some(id)),
            "storm" => ctx.send(2, None),
            _ => {
                ctx.note("about to fail");
                ctx.send(9, None);
            }
        }
    }

    fn on_message(&mut self, ctx: &mut Context<Self>, from: NodeId, message: Option<RequestId>) {
        if let Some(id) = message {
            return ctx.reply(id, Response::Written);
        }
        ctx.send(from, None);
        ctx.send(from, None);
    }

    fn on_timer(&mut self, ctx: &mut Context<Self>, id: RequestId) {
        ctx.reply(id, Response::Written);
    }
}

fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// Node 1 of 2 gets a write at once, and a read after 200 ms. A sync takes 10 ms.
fn plan(behaviour: &str, acts: &[(u64, Act)]) -> Plan {
    let mut plan = Plan::new(1, 2);
    plan.disk = Delay::Constant(10.0);
    plan.add_step(ms(0), 1, behaviour.to_owned(), Action::Put);
    plan.add_step(ms(200), 1, behaviour.to_owned(), Action::Get);
    let timed = acts.iter().map(|(at, act)| (ms(*at), act.clone()));
    plan.faults.push(timed.collect());
    plan
}

fn probe(plan: &Plan) -> Run {
    run(System::of::<Probe>("probe"), plan)
}

fn outcomes(behaviour: &str, acts: &[(u64, Act)]) -> Vec<String> {
    let history = probe(&plan(behaviour, acts)).history;
    history.iter().map(Operation::outcome).collect()
}

fn restart_at(millis: u64) -> [(u64, Act); 2] {
    [(millis, Act::Kill(1)), (millis + 1, Act::Start(1))]
}

#[test]
fn a_crash_loses_exactly_what_was_not_synced() {
    assert_eq!(outcomes("no sync", &[]), ["written", "v1"]);
    assert_eq!(
        outcomes("no sync", &restart_at(100)),
        ["written", "nothing"]
    );
    assert_eq!(outcomes("sync", &restart_at(11)), ["written", "v1"]);
}

#[test]
fn a_crash_during_a_sync_loses_the_record_and_the_reply() {
    assert_eq!(outcomes("sync", &restart_at(5)), ["no response", "nothing"]);
}

#[test]
fn a_disk_stalls_until_its_node_crashes() {
    let write_ends = |acts: &[(u64, Act)]| probe(&plan("sync", acts)).history[0].end;
    let stall = (0, Act::Stall(1));
    let restarted = [stall.clone(), (0, Act::Kill(1)), (0, Act::Start(1))];
    assert_eq!(write_ends(&[stall]), STALLED_SYNC + ms(1));
    assert_eq!(write_ends(&restarted), ms(11));
}

#[test]
fn damage_loses_the_records_of_its_period_and_no_others() {
    let after_damage = |period: Range<u64>| {
        let damage = (101, Act::Damage(1, ms(period.start)..ms(period.end)));
        let [kill, start] = restart_at(100);
        let mut plan = plan("sync", &[kill, damage, start]);
        plan.add_step(ms(50), 1, "sync".to_owned(), Action::Put);
        let run = probe(&plan);
        (run.history[2].outcome(), run.disk_bytes[0])
    };
    assert_eq!(after_damage(20..40), ("v3".to_owned(), 32));
    assert_eq!(after_damage(0..40), ("v3".to_owned(), 16));
    assert_eq!(after_damage(40..60), ("v1".to_owned(), 16));
}

#[test]
fn a_crash_cancels_timers() {
    assert_eq!(outcomes("timer", &[])[0], "written");
    assert_eq!(outcomes("timer", &restart_at(20))[0], "no response");
}

#[test]
fn a_sync_blocks_the_node() {
    let mut plan = plan("sync", &[]);
    plan.steps[1].at = ms(1);
    assert_eq!(probe(&plan).history[1].end, ms(11));
}

#[test]
fn a_message_needs_its_link_all_the_way_and_a_running_receiver() {
    assert_eq!(outcomes("relay", &[])[0], "written");
    for acts in [
        &[(0, Act::Cut(2, 1)), (1, Act::Heal)][..],
        &[(1, Act::Partition(vec![2]))],
        &[(1, Act::Kill(2))],
    ] {
        assert_eq!(outcomes("relay", acts)[0], "no response", "{acts:?}");
    }
}

#[test]
fn delays_depend_on_the_seed_but_not_on_other_requests() {
    let mut plan = plan("relay", &[]);
    plan.add_step(ms(300), 1, "relay".to_owned(), Action::Put);
    let last_end = |plan: &Plan| probe(plan).history.last().unwrap().end;
    let end = last_end(&plan);
    plan.steps.remove(0);
    assert_eq!(last_end(&plan), end);
    plan.seed += 1;
    assert_ne!(last_end(&plan), end);
}

#[test]
fn an_endless_exchange_of_messages_is_stopped() {
    let halt = probe(&plan("storm", &[])).halt;
    assert!(matches!(halt, Some((Halt::Endless, _))), "{halt:?}");
}

#[test]
fn a_panic_names_the_students_line_and_keeps_the_notes() {
    let run = probe(&plan("wrong node", &[]));
    let Some((
        Halt::Failed {
            trouble: Trouble::Panic(message),
            ..
        },
        _,
    )) = &run.halt
    else {
        panic!("{:?}", run.halt);
    };
    assert!(message.starts_with("there is no node 9"), "{message}");
    assert!(message.contains(file!()), "{message}");
    assert_eq!(run.trace.notes.kept[0].text, "about to fail");
}
