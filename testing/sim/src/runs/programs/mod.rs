//! Programs: clients that are written as blocking code, as the flows of `mds-transfer` are.
//!
//! Each has a thread, which is used as a coroutine. The world waits while a program runs, and the
//! program waits for an event otherwise.
//!
//! - [`archive`] runs `backup create`, `prune` and `verify` on a [`location`] that fails.
//! - [`import`] loads a keyspace, crashes and resumes, while another client tries to write there.
//! - [`redis_replica`] feeds a replica with the differences between snapshots.
//! - [`restore`] restores a backup of the database with the search indexes.
//! - [`stray_writes`] leaves writes on one replica while deltas are taken.
//! - [`witness`] writes keys that depend on a replica, and then damages it.
//!
//! **Invariant**: only one of these threads runs at a time, and no program reads a real clock. So a
//! seed still determines its run.

pub(crate) mod archive;
pub(crate) mod import;
mod location;
pub(crate) mod redis_replica;
pub(crate) mod restore;
mod snapshots;
pub(crate) mod stray_writes;
pub(crate) mod witness;

use std::panic::resume_unwind;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle};

use mds_node::api::{Op, Outcome, Request, RequestOptions};

use crate::random::Random;
use crate::runs::World;
use crate::world::event::{Asker, ClientEvent, Event};
use crate::world::faults::MILLISECOND_NS;

/// The number of the first program among the clients.
pub(crate) const FIRST: usize = crate::workloads::backups::CLIENT + 1;

const TIMEOUT_MS: u32 = 1_500;
const STACK_BYTES: usize = 16 * 1024 * 1024;

/// What a program asks of the world.
enum Wish {
    Do(Box<dyn FnOnce(&mut World) + Send>),
    NextEvent,
}

/// The world at a program's latest event.
#[derive(Clone, Copy)]
struct Moment {
    now_ns: u64,
    /// The faults have not ended yet.
    is_working: bool,
}

/// The world's end of a program.
struct Program {
    wishes: Receiver<Wish>,
    events: Sender<(ClientEvent, Moment)>,
    thread: JoinHandle<()>,
}

/// All programs of a run.
#[derive(Default)]
pub(crate) struct Programs {
    /// `None` for one that has ended.
    all: Vec<Option<Program>>,
    is_resting: bool,
}

impl Programs {
    /// The programs finish what they have to, and end.
    pub(crate) fn rest(&mut self) {
        self.is_resting = true;
    }

    pub(crate) fn have_ended(&self) -> bool {
        self.all.iter().all(Option::is_none)
    }
}

impl Drop for Programs {
    fn drop(&mut self) {
        for program in self.all.drain(..).flatten() {
            drop((program.wishes, program.events));
            let _ = program.thread.join();
        }
    }
}

impl World {
    /// Starts a program, and runs it until it waits.
    fn spawn(&mut self, random: Random, main: impl FnOnce(&Link) + Send + 'static) {
        let ((wish, wishes), (events, event)) = (channel(), channel());
        let client = FIRST + self.programs.all.len();
        let link = Link {
            client,
            nodes: self.founders,
            wishes: wish,
            state: Mutex::new(LinkState {
                events: event,
                random,
                attempts: 0,
                moment: self.moment(),
            }),
        };
        let bug = crate::runs::mutations::switched_on();
        let thread = thread::Builder::new()
            .stack_size(STACK_BYTES)
            .spawn(move || {
                mds_mutations::switch(bug);
                main(&link);
            });
        let program = Program {
            wishes,
            events,
            thread: thread.expect("the simulator can start a thread"),
        };
        self.programs.all.push(None);
        self.serve_program(client, program);
    }

    fn moment(&self) -> Moment {
        Moment {
            now_ns: self.env.now_ns,
            is_working: !self.programs.is_resting,
        }
    }

    pub(crate) fn on_program_event(&mut self, client: usize, event: ClientEvent) {
        if let Some(program) = self.programs.all[client - FIRST].take() {
            let _ = program.events.send((event, self.moment()));
            self.serve_program(client, program);
        }
    }

    fn serve_program(&mut self, client: usize, program: Program) {
        while let Ok(wish) = program.wishes.recv() {
            match wish {
                Wish::Do(act) => act(self),
                Wish::NextEvent => return self.programs.all[client - FIRST] = Some(program),
            }
        }
        if program.thread.join().is_err() {
            let detail = "a client panicked: see the message on standard error".to_owned();
            self.env.violated("nothing panics", detail);
        }
    }
}

/// A program's end of the world. When the run is over, a call that waits unwinds the thread.
struct Link {
    client: usize,
    nodes: usize,
    wishes: Sender<Wish>,
    /// Only one thread uses it, but `mds_transfer::Cluster` has to be `Sync`.
    state: Mutex<LinkState>,
}

struct LinkState {
    events: Receiver<(ClientEvent, Moment)>,
    random: Random,
    attempts: u64,
    moment: Moment,
}

impl Link {
    fn state(&self) -> MutexGuard<'_, LinkState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn below(&self, bound: u64) -> u64 {
        self.state().random.below(bound)
    }

    fn now_ns(&self) -> u64 {
        self.state().moment.now_ns
    }

    fn is_working(&self) -> bool {
        self.state().moment.is_working
    }

    /// Acts on the world. No simulated time passes.
    fn tell(&self, act: impl FnOnce(&mut World) + Send + 'static) {
        let _ = self.wishes.send(Wish::Do(Box::new(act)));
    }

    /// As [`Link::tell`], with a result.
    fn look<T: Send + 'static>(&self, look: impl FnOnce(&mut World) -> T + Send + 'static) -> T {
        let (sender, result) = channel();
        self.tell(move |world| drop(sender.send(look(world))));
        result
            .recv()
            .unwrap_or_else(|_| resume_unwind(Box::new(())))
    }

    fn reached(&self, name: &'static str) {
        self.tell(move |world| world.env.reached.count(name));
    }

    fn say(&self, text: String) {
        self.tell(move |world| world.env.line(|| text));
    }

    fn violated(&self, invariant: &'static str, detail: String) {
        self.tell(move |world| world.env.violated(invariant, detail));
    }

    fn next_event(&self) -> ClientEvent {
        let _ = self.wishes.send(Wish::NextEvent);
        let mut state = self.state();
        let received = state.events.recv();
        let (event, moment) = received.unwrap_or_else(|_| resume_unwind(Box::new(())));
        state.moment = moment;
        event
    }

    /// Reserves numbers for requests, and plans a timeout that has the first of them.
    fn set_timer(&self, after_ns: u64, requests: usize) -> u64 {
        let (client, attempt) = (self.client, self.state().attempts);
        self.state().attempts += requests.max(1) as u64;
        let event = ClientEvent::Timeout { attempt };
        self.tell(move |world| world.env.after(after_ns, Event::Client { client, event }));
        attempt
    }

    fn sleep(&self, ns: u64) {
        let timer = self.set_timer(ns, 0);
        while !matches!(self.next_event(), ClientEvent::Timeout { attempt } if attempt == timer) {}
    }

    /// Sends requests to a random node at once, and waits for all answers.
    fn ask_all(&self, ops: Vec<Op>, load: Option<u64>) -> Vec<Result<Outcome, String>> {
        self.ask_at(self.below(self.nodes as u64) as usize, ops, load)
    }

    fn ask_at(&self, node: usize, ops: Vec<Op>, load: Option<u64>) -> Vec<Result<Outcome, String>> {
        let client = self.client;
        let first = self.set_timer(u64::from(TIMEOUT_MS + 50) * MILLISECOND_NS, ops.len());
        let mut answers = vec![None; ops.len()];
        self.tell(move |world| {
            for (attempt, op) in (first..).zip(ops) {
                let options = RequestOptions {
                    load,
                    timeout_ms: Some(TIMEOUT_MS),
                    ..RequestOptions::default()
                };
                let (asker, request) = (Asker { client, attempt }, Request { op, options });
                world.env.ask_node(50_000, node, asker, request);
            }
        });
        let lost = || Err(format!("node {} has not answered", node + 1));
        while answers.iter().any(Option::is_none) {
            let (attempt, answer) = match self.next_event() {
                ClientEvent::Timeout { attempt } if attempt == first => break,
                ClientEvent::Reply { attempt, result } => {
                    (attempt, result.map_err(|error| error.to_string()))
                }
                ClientEvent::Refused { attempt } | ClientEvent::Broken { attempt } => {
                    (attempt, lost())
                }
                ClientEvent::Timeout { .. } | ClientEvent::Next => continue,
            };
            if let Some(index) = attempt.checked_sub(first) {
                answers[index as usize] = Some(answer);
            }
        }
        let answers = answers.into_iter();
        answers.map(|it| it.unwrap_or_else(lost)).collect()
    }

    fn ask(&self, op: Op, load: Option<u64>) -> Result<Outcome, String> {
        self.ask_all(vec![op], load).remove(0)
    }
}
