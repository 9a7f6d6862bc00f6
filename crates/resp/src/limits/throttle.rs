//! Backpressure: the front-end keeps its requests below the limits at which they are refused or
//! time out.
//!
//! Redis clients do not retry after `BUSY`. So requests wait here while too many are in flight, and
//! their timeouts start when they leave. Each database has its own queue, and so has the Cluster
//! port. A queue may have one [`Window`] in flight, which follows the rate at which its requests
//! are answered. All queues together stay within the node's *capacity* ([`Submit::capacity`]),
//! which bounds memory. The connections that pipeline share that equally, and are not read from
//! beyond their share.
//!
//! A *reserve* as large as the capacity keeps one slow database, or a stream of large values, from
//! holding up everything else. It takes the small requests of clients that do not pipeline, and of
//! queues that have little in flight.
//!
//! **Invariants**
//!
//! 1. The capacity and the reserve are each exceeded by one request at most, and the bytes of the
//!    reserve never. A request of several commands needs room for only one, or single commands
//!    would take each place that is freed.
//! 2. Requests leave a queue in their order. Only a connection's sole command passes the queue, so
//!    the commands of each connection keep their order.
//! 3. A request waits only while others are in flight, and the queues take turns.
//! 4. While a queue is long, its connections have one command in progress each. That bounds it.
//! 5. A client that waits for a key takes no room.
//! 6. A short sole command waits only while the reserve is full.

use std::collections::VecDeque;

use mds_node::api::{FRONT_RESP, Load, Now, Op, Request, Submit, Tag};
use mds_node::memory::LARGE_BYTES;
use mds_node::{WINDOW_BYTES_MIN, Window};
use mds_types::database::{BASE_DATABASES, database_of};

use super::passing_queue::{Lane, PassingQueue};
use crate::connection::Conn;
use crate::slab::Key;

/// One for each base database, and the last one for the Cluster port. Each further database shares
/// the queue of a base database, so that the part of a queue does not shrink with their number.
const QUEUES: usize = BASE_DATABASES as usize + 1;

/// What a key or an argument counts for besides its content. No part of a node counts more.
const WORD_BYTES: usize = 64;

/// The sole command of a connection passes a full window if it is this short.
const SHORT_BYTES: usize = 1024;

/// A script on the Cluster port takes this much of the window at least. It may publish or write
/// far more than its arguments, and scripts on different keys all run at once.
const SCRIPT_BYTES_MIN: usize = WINDOW_BYTES_MIN / 16;

#[derive(Debug, Default)]
struct Queue {
    requests: PassingQueue<(Key, Request, Cost)>,
    waiting: Load,
    in_flight: Load,
    window: Window,
    /// What the requests in flight take of the window.
    window_used: usize,
}

/// What a request needs.
#[derive(Clone, Copy, Debug)]
struct Cost {
    queue: usize,
    /// Of the capacity or the reserve. Each operation of a pipeline counts as a request.
    load: Load,
    window_bytes: usize,
}

#[derive(Clone, Copy, Debug)]
enum Pool {
    Capacity,
    Reserve,
}

/// The room that a request in flight takes.
#[derive(Clone, Copy, Debug)]
struct Permit {
    pool: Pool,
    cost: Cost,
    started_ns: u64,
}

/// The requests between the front-end and the core.
#[derive(Debug, Default)]
pub(crate) struct Throttle {
    capacity: Load,
    latency_target_ns: Option<u64>,
    /// By [`Pool`].
    in_flight: [Load; 2],
    /// By the index of the pending request.
    permits: Vec<Option<Permit>>,
    queues: [Queue; QUEUES],
    /// The queues that are not empty, in the order of their turns.
    turns: VecDeque<usize>,
    /// The number of requests that have had to wait.
    arrivals: u64,
    /// The connections that pipeline.
    pipelines: usize,
}

fn queue_of(database: Option<u8>) -> usize {
    database.map_or(QUEUES - 1, |number| usize::from(number % BASE_DATABASES))
}

/// What an operation counts for.
pub(crate) fn bytes_of(op: &Op) -> usize {
    let content = match op {
        Op::Get { key } | Op::Delete { key } => key.len(),
        Op::Put { key, value, .. } => key.len() + value.len(),
        Op::Update { keys, program } => {
            let words = keys.iter().chain(program.words().iter());
            words.map(|word| word.len() + WORD_BYTES).sum()
        }
        Op::Pipeline { ops, .. } => return ops.iter().map(|command| bytes_of(&command.op)).sum(),
        _ => 0,
    };
    content + WORD_BYTES
}

fn cost_of(op: &Op) -> Cost {
    let (database, requests) = match op {
        Op::Get { key } | Op::Delete { key } | Op::Put { key, .. } => (database_of(key), 1),
        Op::Update { keys, .. } => (keys.first().and_then(|key| database_of(key)), 1),
        Op::Pipeline { database, ops } => (Some(*database), ops.len()),
        _ => (None, 1),
    };
    let scripts = match op {
        Op::Update { program, .. } if database.is_none() && program.has_scripts() => {
            program.text_places().len()
        }
        _ => 0,
    };
    let bytes = bytes_of(op);
    Cost {
        queue: queue_of(database),
        load: Load { requests, bytes },
        window_bytes: bytes.max(scripts * SCRIPT_BYTES_MIN),
    }
}

pub(crate) fn tag_of(pending: Key) -> Tag {
    Tag {
        front: FRONT_RESP,
        id: pending.into(),
    }
}

impl Throttle {
    /// Takes the core's current limits.
    pub(crate) fn follow(&mut self, core: &dyn Submit) {
        self.capacity = core.capacity();
        self.latency_target_ns = core.latency_target_ns();
    }

    /// Submits a request now, or when there is room. `is_alone` tells whether its connection has no
    /// other command in progress.
    pub(crate) fn submit(
        &mut self,
        now: Now,
        (pending, request): (Key, Request),
        is_alone: impl Fn() -> bool,
        core: &mut dyn Submit,
    ) {
        if matches!(request.op, Op::Await { .. }) {
            return core.submit(now, request, tag_of(pending));
        }
        let cost = cost_of(&request.op);
        let is_first = self.queues[cost.queue].requests.is_empty();
        let permit = is_first.then(|| self.permit(now, cost)).flatten();
        match permit.or_else(|| self.permit_to_pass(now, cost).filter(|_| is_alone())) {
            Some(permit) => self.start(now, (pending, request), permit, core),
            None => {
                self.turns.extend(is_first.then_some(cost.queue));
                let queue = &mut self.queues[cost.queue];
                queue.waiting.add(cost.load);
                let lane = if cost.load.bytes <= SHORT_BYTES && is_alone() {
                    Lane::Passing
                } else {
                    Lane::InOrder
                };
                self.arrivals += 1;
                queue
                    .requests
                    .push(lane, self.arrivals, (pending, request, cost));
            }
        }
    }

    /// A request is answered. Submits those that have waited for its room.
    pub(crate) fn on_done(
        &mut self,
        now: Now,
        pending: Key,
        is_success: bool,
        core: &mut dyn Submit,
    ) {
        if let Some(permit) = self.permits.get_mut(pending.index()).and_then(Option::take) {
            let cost = permit.cost;
            self.in_flight[permit.pool as usize].remove(cost.load);
            let queue = &mut self.queues[cost.queue];
            queue.in_flight.remove(cost.load);
            queue.window_used -= cost.window_bytes;
            if is_success && let Some(target_ns) = self.latency_target_ns {
                let window = &mut queue.window;
                window.acknowledge(cost.window_bytes, permit.started_ns, now.mono_ns, target_ns);
            }
        }
        while let Some((request, permit)) = self.next(now).or_else(|| self.next_passing(now)) {
            self.start(now, request, permit, core);
        }
    }

    /// The first request of the next queue that has room.
    fn next(&mut self, now: Now) -> Option<((Key, Request), Permit)> {
        let (turn, lane, permit) = self.turns.iter().enumerate().find_map(|(turn, &queue)| {
            let (lane, (.., cost)) = self.queues[queue].requests.front()?;
            Some((turn, lane, self.permit(now, *cost)?))
        })?;
        self.turns.remove(turn);
        self.turns.push_back(permit.cost.queue);
        Some((self.dequeue(permit.cost.queue, lane)?, permit))
    }

    /// The oldest short sole command, if the reserve has room. Its queue keeps its turn.
    fn next_passing(&mut self, now: Now) -> Option<((Key, Request), Permit)> {
        let queues = self.turns.iter().map(|&queue| &self.queues[queue].requests);
        let fronts = queues.filter_map(|requests| requests.front_of(Lane::Passing));
        let (_, (.., cost)) = fronts.min_by_key(|(arrival, _)| *arrival)?;
        let permit = self.reserve(now, *cost)?;
        Some((self.dequeue(permit.cost.queue, Lane::Passing)?, permit))
    }

    fn dequeue(&mut self, index: usize, lane: Lane) -> Option<(Key, Request)> {
        let queue = &mut self.queues[index];
        let (pending, request, cost) = queue.requests.pop(lane)?;
        queue.waiting.remove(cost.load);
        if queue.requests.is_empty() {
            self.turns.retain(|turn| *turn != index);
        }
        Some((pending, request))
    }

    /// Whether a queue has less in flight than its window and so many bytes more.
    fn is_window_open(&self, now: Now, queue: usize, extra_bytes: usize) -> bool {
        let queue = &self.queues[queue];
        self.latency_target_ns.is_none_or(|target_ns| {
            queue.window_used < queue.window.bytes(now.mono_ns, target_ns) + extra_bytes
        })
    }

    /// The room for the first request of a queue.
    fn permit(&self, now: Now, cost: Cost) -> Option<Permit> {
        if !self.is_window_open(now, cost.queue, 0) {
            return None;
        }
        if !self.in_flight[Pool::Capacity as usize].fills(self.capacity) {
            return Some(Permit {
                pool: Pool::Capacity,
                cost,
                started_ns: now.mono_ns,
            });
        }
        let has_its_part = self.queues[cost.queue]
            .in_flight
            .fills(self.part_of_queue());
        self.reserve(now, cost).filter(|_| !has_its_part)
    }

    /// The room for the sole command of a connection, ahead of its queue.
    fn permit_to_pass(&self, now: Now, cost: Cost) -> Option<Permit> {
        let fits = cost.load.bytes <= SHORT_BYTES
            || self.is_window_open(now, cost.queue, WINDOW_BYTES_MIN);
        self.reserve(now, cost).filter(|_| fits)
    }

    fn reserve(&self, now: Now, cost: Cost) -> Option<Permit> {
        let used = self.in_flight[Pool::Reserve as usize];
        let fits = used.requests < self.capacity.requests
            && used.bytes + cost.load.bytes <= self.capacity.bytes;
        (fits && cost.load.bytes <= LARGE_BYTES).then_some(Permit {
            pool: Pool::Reserve,
            cost,
            started_ns: now.mono_ns,
        })
    }

    /// A request takes no further command once it has so many.
    pub(crate) fn joined_max(&self) -> usize {
        self.part_of_queue().requests
    }

    fn part_of_queue(&self) -> Load {
        self.capacity.divided_by(QUEUES)
    }

    fn start(
        &mut self,
        now: Now,
        (pending, request): (Key, Request),
        permit: Permit,
        core: &mut dyn Submit,
    ) {
        let cost = permit.cost;
        self.in_flight[permit.pool as usize].add(cost.load);
        self.queues[cost.queue].in_flight.add(cost.load);
        self.queues[cost.queue].window_used += cost.window_bytes;
        if self.permits.len() <= pending.index() {
            self.permits.resize(pending.index() + 1, None);
        }
        self.permits[pending.index()] = Some(permit);
        core.submit(now, request, tag_of(pending));
    }

    /// The commands that a connection may have in progress, judging by its recent ones.
    pub(crate) fn share(&self, conn: &Conn) -> usize {
        let queue = &self.queues[queue_of(conn.space.database())];
        if queue.waiting.fills(self.part_of_queue()) {
            return 1;
        }
        let by_bytes = self.capacity.bytes / (conn.input.command_bytes + WORD_BYTES);
        (self.capacity.requests.min(by_bytes) / self.pipelines.max(1)).max(1)
    }

    /// Counts a connection among those that share the capacity, for as long as it pipelines.
    pub(crate) fn count(&mut self, conn: &mut Conn) {
        self.forget(conn);
        conn.has_share = conn.is_pipelining();
        self.pipelines += usize::from(conn.has_share);
    }

    /// A connection is closed. Its requests keep their room until they are answered.
    pub(crate) fn forget(&mut self, conn: &Conn) {
        self.pipelines -= usize::from(conn.has_share);
    }
}
