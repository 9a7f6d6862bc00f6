//! The event loop, with the machines and the network between them.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::rc::Rc;
use std::time::Duration;

use super::adversary::Adversary;
use super::call::{Call, Effect, Input, Trouble};
use super::claim::Claim;
use super::clients::{Clients, Intent};
use super::disk::Disk;
use super::notes::Note;
use super::plan::{Act, CLIENT_DELAY, Plan, STALLED_SYNC, TIMEOUT};
use super::queue::Queue;
use super::topology::Topology;
use super::trace::{Event, Sent, Trace};
use super::{Halt, Run, panics, watchdog};
use crate::node::NodeId;
use crate::random::Random;
use crate::request::{RequestId, Response};
use crate::system::{Payload, Process, System};

/// What wall clocks show when a run begins. It leaves room for clocks that are behind.
const CLOCK_AT_START: Duration = Duration::from_secs(1_000);

/// Something that will happen. A `cause` is the source of the random numbers of what follows.
enum Due {
    Act(Act),
    /// The step at this place of the plan begins.
    Step(usize),
    /// A step of an ambush begins.
    Ask(Box<Intent>),
    /// A response or a timeout reaches a client.
    End(RequestId, Option<Response>),
    Arrival {
        sent: Rc<Sent>,
        is_lost: bool,
        cause: Random,
    },
    /// A request or a timer, which a crash in the meantime cancels.
    Input {
        node: NodeId,
        crashes: u32,
        input: Input,
        cause: Random,
    },
    SyncEnd {
        node: NodeId,
        crashes: u32,
    },
}

#[derive(Default)]
struct Machine {
    /// None: the node is down.
    process: Option<Box<dyn Process>>,
    disk: Disk,
    /// The nodes that it was told of, if they are not the cluster's members.
    contacts: Option<Rc<[NodeId]>>,
    /// Its last report of a leader or of the living since its start.
    belief: Option<Claim>,
    crashes: u32,
    clock_ahead_ms: i64,
    is_syncing: bool,
    is_stalled: bool,
    /// The rest of the last call's effects, each with its cause.
    effects: VecDeque<(Effect, Random)>,
    /// What has arrived and is not handled yet.
    inbox: VecDeque<(Input, Random)>,
}

struct World<'a> {
    system: System,
    plan: &'a Plan,
    parameters: Rc<BTreeMap<String, String>>,
    now: Duration,
    queue: Queue<Due>,
    topology: Topology,
    /// From node 1 on.
    machines: Vec<Machine>,
    clients: Clients,
    adversary: Adversary<'a>,
    trace: Trace,
    calls: usize,
    calls_max: usize,
    parameters_read: BTreeSet<String>,
}

/// Simulates a plan until its last request has ended.
pub(crate) fn run(system: System, plan: &Plan) -> Run {
    let mut world = World {
        system,
        plan,
        parameters: Rc::new(plan.parameters.clone()),
        now: Duration::ZERO,
        queue: Queue::new(),
        topology: Topology::new(plan.nodes),
        machines: (0..plan.nodes).map(|_| Machine::default()).collect(),
        clients: Clients::new(plan),
        adversary: Adversary::new(&plan.ambushes),
        trace: Trace::default(),
        calls: 0,
        calls_max: calls_max(plan),
        parameters_read: BTreeSet::new(),
    };
    let halt = world.play().err();
    let disks = world.machines.iter().map(|machine| &machine.disk);
    Run {
        disk_bytes: disks.map(Disk::bytes).collect(),
        history: world.clients.history,
        trace: world.trace,
        end: world.now.max(plan.until),
        calls: world.calls,
        parameters_read: world.parameters_read,
        halt: halt.map(|halt| (halt, world.now)),
    }
}

/// Far more calls than a sensible design needs, even with a timer every millisecond on each node.
fn calls_max(plan: &Plan) -> usize {
    let millis = (plan.last_start() + 2 * TIMEOUT).as_millis() as usize;
    20_000 + 100 * plan.steps.len() + millis * plan.nodes as usize
}

impl World<'_> {
    fn play(&mut self) -> Result<(), Halt> {
        for (at, act) in self.plan.acts() {
            self.queue.push(at, Due::Act(act));
        }
        for (place, step) in self.plan.steps.iter().enumerate() {
            self.queue.push(step.at, Due::Step(place));
        }
        for node in 1..=self.plan.nodes {
            self.start(node)?;
        }
        let last_start = self.plan.last_start();
        while let Some((at, due)) = self.queue.pop() {
            if at > last_start && !self.clients.are_waiting() {
                break;
            }
            self.now = at;
            self.handle(due)?;
        }
        Ok(())
    }

    fn handle(&mut self, due: Due) -> Result<(), Halt> {
        match due {
            Due::Act(Act::Aimed(aim)) => {
                for act in self.adversary.resolve(aim, &self.topology) {
                    self.act(act)?;
                }
            }
            Due::Ask(intent) => self.ask(*intent),
            Due::Act(act) => self.act(act)?,
            Due::Step(place) => self.ask(self.clients.first_request(&self.plan.steps[place])),
            Due::End(id, response) => self.end_request(id, response),
            Due::Arrival {
                sent,
                is_lost,
                cause,
            } => self.arrive(sent, is_lost, cause)?,
            Due::Input {
                node,
                crashes,
                input,
                cause,
            } => {
                if self.machine(node).crashes == crashes {
                    self.machine(node).inbox.push_back((input, cause));
                    self.advance(node)?;
                }
            }
            Due::SyncEnd { node, crashes } => {
                let machine = self.machine(node);
                if machine.crashes == crashes {
                    machine.disk.finish_sync();
                    machine.is_syncing = false;
                    self.advance(node)?;
                }
            }
        }
        Ok(())
    }

    fn act(&mut self, act: Act) -> Result<(), Halt> {
        self.topology.apply(&act);
        self.record(Event::Act(act.clone()));
        match act {
            Act::Kill(node) => self.crash(node),
            Act::Start(node) if self.machine(node).process.is_none() => self.start(node)?,
            Act::Join => {
                self.machines.push(Machine::default());
                self.start(self.topology.last_node)?;
            }
            Act::JoinThrough(contact) => {
                let node = self.topology.last_node;
                self.machines.push(Machine::default());
                self.machine(node).contacts = Some([contact, node].into());
                self.start(node)?;
            }
            Act::Clock { node, ahead_ms } => self.machine(node).clock_ahead_ms = ahead_ms,
            Act::Backup(node) => self.machine(node).disk.back_up(),
            Act::Restore(node) => self.machine(node).disk.restore(),
            Act::Damage(node, period) => self.machine(node).disk.damage(period),
            Act::Stall(node) => self.machine(node).is_stalled = true,
            // These change only the topology.
            Act::Start(_) | Act::Remove(_) | Act::Isolate(_) => {}
            Act::Cut(..) | Act::Mend(..) | Act::Partition(_) | Act::Heal => {}
            Act::Aimed(_) => unreachable!("the adversary resolves it"),
        }
        Ok(())
    }

    fn crash(&mut self, node: NodeId) {
        let machine = self.machine(node);
        let unsynced = machine.disk.unsynced();
        machine.disk.crash();
        machine.process = None;
        machine.belief = None;
        machine.crashes += 1;
        machine.is_syncing = false;
        machine.is_stalled = false;
        machine.effects.clear();
        machine.inbox.clear();
        if unsynced > 0 {
            self.record(Event::RecordsLost(node, unsynced));
        }
    }

    fn start(&mut self, node: NodeId) -> Result<(), Halt> {
        let cause = Random::new(self.plan.seed).fork((node, self.now));
        let start = self.system.start;
        self.call(node, "start", cause, |machine, call| {
            machine.process = Some(start(call, machine.disk.records()));
        })?;
        self.advance(node)
    }

    /// Sends a client's request, unless all nodes are down.
    fn ask(&mut self, mut intent: Intent) {
        let Some(node) = self.topology.running_from(intent.via) else {
            return;
        };
        intent.via = node;
        let id = intent.id;
        let place = self.clients.begin(intent, self.now);
        self.record(Event::Began(place));
        let request = self.clients.history[place].request.clone();
        let cause = Random::new(self.plan.seed).fork(id);
        self.schedule_input(node, CLIENT_DELAY, Input::Request { id, request }, cause);
        self.schedule(TIMEOUT, Due::End(id, None));
    }

    fn end_request(&mut self, id: RequestId, response: Option<Response>) {
        let Some(place) = self.clients.end(id, response, self.now) else {
            return;
        };
        self.record(Event::Ended(place));
        if let Some(intent) = self.clients.next_request(place) {
            self.ask(intent);
        }
    }

    /// Lets a node work until it has to wait for its disk, or has nothing to do.
    fn advance(&mut self, node: NodeId) -> Result<(), Halt> {
        while !self.machine(node).is_syncing {
            if let Some((effect, cause)) = self.machine(node).effects.pop_front() {
                self.perform(node, effect, cause);
            } else if let Some((input, cause)) = self.machine(node).inbox.pop_front() {
                if let Input::Timer(timer) = &input {
                    self.record(Event::TimerFired(node, Rc::clone(timer)));
                }
                self.call(node, input.method(), cause, |machine, call| {
                    let process = machine.process.as_mut();
                    process
                        .expect("a crash empties the inbox")
                        .handle(call, input);
                })?;
            } else {
                break;
            }
        }
        Ok(())
    }

    /// Runs one method of a node, and queues its effects.
    fn call(
        &mut self,
        node: NodeId,
        method: &'static str,
        cause: Random,
        invoke: impl FnOnce(&mut Machine, &mut Call),
    ) -> Result<(), Halt> {
        self.calls += 1;
        if self.calls > self.calls_max || self.trace.events.len() > 4 * self.calls_max {
            return Err(Halt::Endless);
        }
        let contacts = self.machine(node).contacts.clone();
        let mut call = Call {
            node,
            members: contacts.unwrap_or_else(|| Rc::clone(&self.topology.members)),
            clock: self.clock(node),
            random: cause.fork("node"),
            is_first: self.calls == 1,
            trouble: None,
            last_node: self.topology.last_node,
            parameters: Rc::clone(&self.parameters),
            parameters_read: Vec::new(),
            effects: Vec::new(),
        };
        let seed = self.plan.seed;
        let machine = self.machine(node);
        let guarded = || panics::catch(|| invoke(machine, &mut call));
        let panic = watchdog::watch(seed, node, method, guarded).err();
        if let Some(trouble) = panic.map(Trouble::Panic).or(call.trouble) {
            // The notes lead up to the failure, so they are what the student wants to see.
            for effect in call.effects {
                if let Effect::Note(text) = effect {
                    self.note(node, text);
                }
            }
            return Err(Halt::Failed {
                node,
                method,
                trouble,
            });
        }
        let mut position = 0_u32;
        for effect in call.effects {
            // A note must not change the run that it is meant to explain.
            if !matches!(effect, Effect::Note(_)) {
                position += 1;
            }
            machine.effects.push_back((effect, cause.fork(position)));
        }
        self.parameters_read.extend(call.parameters_read);
        Ok(())
    }

    fn perform(&mut self, node: NodeId, effect: Effect, mut cause: Random) {
        match effect {
            Effect::Send { to, message, .. } if to == node => {
                self.record(Event::SentToSelf(node, Rc::clone(&message)));
                let input = Input::Message { from: to, message };
                self.machine(node).inbox.push_back((input, cause));
            }
            Effect::Send { to, message, bytes } => {
                let is_duplicated = cause.chance(self.plan.duplication);
                let sent = self.transmit(node, to, &message, bytes, Duration::ZERO, cause);
                self.record(Event::Sent(sent));
                if is_duplicated {
                    let delay = self.plan.duplicate_delay;
                    let copy = self.transmit(node, to, &message, bytes, delay, cause.fork("copy"));
                    self.record(Event::Duplicated(copy));
                }
            }
            Effect::Reply { id, response } => {
                self.schedule(CLIENT_DELAY, Due::End(id, Some(response)));
            }
            Effect::SetTimer { delay, timer } => {
                self.schedule_input(node, delay, Input::Timer(timer), cause);
            }
            Effect::Append { record, bytes } => {
                self.record(Event::Appended(node, Rc::clone(&record)));
                let now = self.now;
                self.machine(node).disk.append(record, bytes, now);
            }
            Effect::Sync if self.machine(node).disk.unsynced() == 0 => {}
            Effect::Sync => {
                let duration = if self.machine(node).is_stalled {
                    STALLED_SYNC
                } else {
                    self.plan.disk.sample(&mut cause)
                };
                self.record(Event::SyncBegan(node, duration));
                self.machine(node).is_syncing = true;
                let crashes = self.machine(node).crashes;
                self.schedule(duration, Due::SyncEnd { node, crashes });
            }
            Effect::Note(text) => self.note(node, text),
            Effect::Report(claim) => self.report(node, claim),
        }
    }

    /// Records a report unless it repeats the node's belief, and lets the adversary react.
    fn report(&mut self, node: NodeId, claim: Claim) {
        if !matches!(claim, Claim::Applied { .. }) {
            let earlier = self.machine(node).belief.replace(claim.clone());
            if earlier.as_ref() == Some(&claim) {
                return;
            }
        }
        let ambush = self.adversary.observe(node, &claim, self.now);
        self.record(Event::Reported(node, claim));
        let Some(ambush) = ambush else {
            return;
        };
        self.schedule(Duration::ZERO, Due::Act(Act::Isolate(vec![node])));
        for step in &ambush.steps {
            let mut intent = self.clients.first_request(step);
            intent.via = node;
            self.schedule(step.at, Due::Ask(Box::new(intent)));
        }
        if let Some(delay) = ambush.crash_after {
            self.schedule(delay, Due::Act(Act::Kill(node)));
            self.schedule(delay, Due::Act(Act::Start(node)));
        }
    }

    /// Puts one copy of a message on the network.
    fn transmit(
        &mut self,
        from: NodeId,
        to: NodeId,
        message: &Rc<dyn Payload>,
        bytes: usize,
        extra_delay: Duration,
        mut cause: Random,
    ) -> Rc<Sent> {
        let sent = Rc::new(Sent {
            id: self.trace.events.len(),
            at: self.now,
            delay: self.plan.link.sample(&mut cause) + extra_delay,
            from,
            to,
            message: Rc::clone(message),
            bytes,
        });
        let arrival = Due::Arrival {
            sent: Rc::clone(&sent),
            is_lost: cause.chance(self.plan.loss) || self.topology.is_cut(from, to),
            cause,
        };
        self.schedule(sent.delay, arrival);
        sent
    }

    fn arrive(&mut self, sent: Rc<Sent>, is_lost: bool, cause: Random) -> Result<(), Halt> {
        let node = sent.to;
        let is_down = self.machine(node).process.is_none();
        if is_lost || is_down || self.topology.is_cut(sent.from, node) {
            self.record(Event::Lost(sent));
            return Ok(());
        }
        let input = Input::Message {
            from: sent.from,
            message: Rc::clone(&sent.message),
        };
        self.record(Event::Delivered(sent));
        self.machine(node).inbox.push_back((input, cause));
        self.advance(node)
    }

    fn schedule_input(&mut self, node: NodeId, delay: Duration, input: Input, cause: Random) {
        let due = Due::Input {
            node,
            crashes: self.machine(node).crashes,
            input,
            cause,
        };
        self.schedule(delay, due);
    }

    fn schedule(&mut self, delay: Duration, due: Due) {
        self.queue.push(self.now.saturating_add(delay), due);
    }

    fn clock(&mut self, node: NodeId) -> Duration {
        let ahead_ms = self.machine(node).clock_ahead_ms;
        let offset = Duration::from_millis(ahead_ms.unsigned_abs());
        if ahead_ms < 0 {
            CLOCK_AT_START + self.now - offset
        } else {
            CLOCK_AT_START + self.now + offset
        }
    }

    fn machine(&mut self, node: NodeId) -> &mut Machine {
        &mut self.machines[node as usize - 1]
    }

    fn record(&mut self, event: Event) {
        self.trace.events.push((self.now, event));
    }

    fn note(&mut self, node: NodeId, text: String) {
        self.trace.notes.push(Note {
            at: self.now,
            events_before: self.trace.events.len(),
            node,
            text,
        });
    }
}
