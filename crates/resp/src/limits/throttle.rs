//! Backpressure: the front-end keeps its requests below the limits at which a node refuses them.
//!
//! Redis clients do not retry after `BUSY`. So the requests in flight are limited to a *window*
//! ([`Submit::window`]). Further requests wait here, and their timeouts start when they leave. The
//! connections that pipeline share the window equally, and are not read from beyond their share.
//!
//! Each database has its own queue, and so has the Cluster port. A *reserve* as large as the window
//! keeps one slow database, or a stream of large values, from holding up everything else. It takes
//! the small requests of clients that do not pipeline, and of queues that have little in flight.
//!
//! **Invariants**
//!
//! 1. The window is exceeded by one request at most, and the reserve never.
//! 2. Requests leave a queue in their order. Only a connection's sole command passes the queue, so
//!    the commands of each connection keep their order.
//! 3. A request waits only while others are in flight, and the queues take turns.
//! 4. While a queue is long, its connections have one command in progress each. That bounds it.
//! 5. A client that waits for a key takes no room.

use std::collections::VecDeque;

use mds_node::api::{FRONT_RESP, Load, Now, Op, Request, Submit, Tag};
use mds_node::memory::LARGE_BYTES;
use mds_types::database::{DATABASE_COUNT, database_of};

use crate::connection::Conn;
use crate::slab::Key;

/// One for each database, and the last one for all other keys.
const QUEUES: usize = DATABASE_COUNT as usize + 1;

/// What a key or an argument counts for besides its content. No part of a node counts more.
const WORD_BYTES: usize = 64;

#[derive(Debug, Default)]
struct Queue {
    /// Each with its bytes.
    requests: VecDeque<(Key, Request, usize)>,
    waiting: Load,
    in_flight: Load,
}

#[derive(Clone, Copy, Debug)]
enum Pool {
    Window,
    Reserve,
}

/// The room that a request in flight takes.
#[derive(Clone, Copy, Debug)]
struct Permit {
    pool: Pool,
    queue: usize,
    bytes: usize,
}

/// The requests between the front-end and the core.
#[derive(Debug, Default)]
pub(crate) struct Throttle {
    window: Load,
    /// By [`Pool`].
    in_flight: [Load; 2],
    /// By the index of the pending request.
    permits: Vec<Option<Permit>>,
    queues: [Queue; QUEUES],
    /// The queues that are not empty, in the order of their turns.
    turns: VecDeque<usize>,
    /// The connections that pipeline.
    pipelines: usize,
}

fn queue_of(database: Option<u8>) -> usize {
    database.map_or(QUEUES - 1, usize::from)
}

/// The queue of a request, and its bytes.
fn classify(op: &Op) -> (usize, usize) {
    let (key, bytes) = match op {
        Op::Get { key } | Op::Delete { key } => (Some(key), key.len()),
        Op::Put { key, value, .. } => (Some(key), key.len() + value.len()),
        Op::Update { keys, program } => {
            let words = keys.iter().chain(program.words().iter());
            (keys.first(), words.map(|it| it.len() + WORD_BYTES).sum())
        }
        _ => (None, 0),
    };
    let database = key.and_then(|key| database_of(key));
    (queue_of(database), bytes + WORD_BYTES)
}

pub(crate) fn tag_of(pending: Key) -> Tag {
    Tag {
        front: FRONT_RESP,
        id: pending.into(),
    }
}

impl Throttle {
    /// Takes the core's current window.
    pub(crate) fn follow(&mut self, core: &dyn Submit) {
        self.window = core.window();
    }

    /// Submits a request now, or when there is room. `is_alone` tells whether its connection has no
    /// other command in progress.
    pub(crate) fn submit(
        &mut self,
        now: Now,
        (pending, request): (Key, Request),
        is_alone: impl FnOnce() -> bool,
        core: &mut dyn Submit,
    ) {
        if matches!(request.op, Op::Await { .. }) {
            return core.submit(now, request, tag_of(pending));
        }
        let (queue, bytes) = classify(&request.op);
        let is_first = self.queues[queue].requests.is_empty();
        let permit = is_first.then(|| self.permit(queue, bytes)).flatten();
        match permit.or_else(|| self.reserve(queue, bytes).filter(|_| is_alone())) {
            Some(permit) => self.start(now, (pending, request), permit, core),
            None => {
                self.turns.extend(is_first.then_some(queue));
                let queue = &mut self.queues[queue];
                queue.waiting.add(bytes);
                queue.requests.push_back((pending, request, bytes));
            }
        }
    }

    /// A request is answered. Submits those that have waited for its room.
    pub(crate) fn on_done(&mut self, now: Now, pending: Key, core: &mut dyn Submit) {
        let permit = self.permits.get_mut(pending.index()).and_then(Option::take);
        if let Some(Permit { pool, queue, bytes }) = permit {
            self.in_flight[pool as usize].remove(bytes);
            self.queues[queue].in_flight.remove(bytes);
        }
        while let Some((request, permit)) = self.next() {
            self.start(now, request, permit, core);
        }
    }

    /// The first request of the next queue that has room.
    fn next(&mut self) -> Option<((Key, Request), Permit)> {
        let (turn, permit) = self.turns.iter().enumerate().find_map(|(turn, &queue)| {
            let (.., bytes) = self.queues[queue].requests.front()?;
            Some((turn, self.permit(queue, *bytes)?))
        })?;
        self.turns.remove(turn);
        let queue = &mut self.queues[permit.queue];
        let (pending, request, bytes) = queue.requests.pop_front()?;
        queue.waiting.remove(bytes);
        match queue.requests.is_empty() {
            true => queue.requests = VecDeque::new(),
            false => self.turns.push_back(permit.queue),
        }
        Some(((pending, request), permit))
    }

    /// The room for the first request of a queue.
    fn permit(&self, queue: usize, bytes: usize) -> Option<Permit> {
        let pool = Pool::Window;
        if !self.in_flight[pool as usize].fills(self.window) {
            return Some(Permit { pool, queue, bytes });
        }
        let has_its_part = self.queues[queue].in_flight.fills(self.part_of_queue());
        self.reserve(queue, bytes).filter(|_| !has_its_part)
    }

    fn reserve(&self, queue: usize, bytes: usize) -> Option<Permit> {
        let (pool, limit) = (Pool::Reserve, self.window);
        let used = self.in_flight[pool as usize];
        let fits = used.requests < limit.requests && used.bytes + bytes <= limit.bytes;
        (fits && bytes <= LARGE_BYTES).then_some(Permit { pool, queue, bytes })
    }

    fn part_of_queue(&self) -> Load {
        self.window.divided_by(QUEUES)
    }

    fn start(
        &mut self,
        now: Now,
        (pending, request): (Key, Request),
        permit: Permit,
        core: &mut dyn Submit,
    ) {
        self.in_flight[permit.pool as usize].add(permit.bytes);
        self.queues[permit.queue].in_flight.add(permit.bytes);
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
        let by_bytes = self.window.bytes / (conn.input.command_bytes + WORD_BYTES);
        (self.window.requests.min(by_bytes) / self.pipelines.max(1)).max(1)
    }

    /// Counts a connection among those that share the window, for as long as it pipelines.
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
