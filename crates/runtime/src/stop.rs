//! How a node lets its Redis clients go before a planned stop.
//!
//! It announces the stop to the other nodes and to load balancers, and keeps serving. Then it
//! closes its ports, and dismisses the connections in [`STAGES`]. In the end a Redis replica gets
//! the last writes.
//!
//! **Invariants**
//!
//! 1. The core and HTTP serve until the last stage has ended. So no command is refused, and a load
//!    balancer can tell this node from a dead one.
//! 2. Only the sending side is closed after the last reply. Closing a socket with unread input
//!    resets the connection, which can discard replies on their way. A load balancer does the
//!    same once the process is gone. So it stays until each client has closed its connection, or
//!    has had the time to read its replies.
//! 3. Every wait has a limit.

use std::cell::Cell;
use std::time::Duration;

use mds_node::front::Dismissal;
use tokio::time::Instant;

use super::clients::Client;
use super::clock;
use super::data_loop::{DataLoop, FAREWELL_MAX};

/// The notice ends early when no request has been answered for this long.
const QUIET: Duration = Duration::from_millis(300);

/// How often that is checked.
const QUIET_CHECK_EVERY: Duration = Duration::from_millis(50);

/// Each stage with its longest duration. The first lets pipelines end whole, the second
/// transactions, and the third the commands in flight.
const STAGES: [(Dismissal, Duration); 3] = [
    (Dismissal::Idle, Duration::from_millis(500)),
    (Dismissal::OutsideTransaction, Duration::from_millis(1_500)),
    (Dismissal::All, Duration::from_millis(1_000)),
];

/// A slow client needs this long for each byte of its replies: it reads 50 kB a second.
const READING_PER_BYTE: Duration = Duration::from_micros(20);

/// A client has at most this long to read what has left the node.
const READING_MAX: Duration = Duration::from_secs(3);

/// How long a Redis replica may take to catch up: the default of Redis' `shutdown-timeout`.
const REPLICA_WAIT_MAX: Duration = Duration::from_secs(10);
const REPLICA_CHECK_EVERY: Duration = Duration::from_millis(10);

/// What the data thread is asked to do before a stop.
pub(super) enum StopStep {
    /// With the time for which it is announced.
    TakeLeave(Duration),
    AwaitReplica,
}

/// Until when the replies of a client may be on their way, in the kernel or in a proxy. A pool's
/// idle connections never close by themselves, so a stop cannot simply wait for all to close.
#[derive(Default)]
pub(super) struct Delivery {
    /// The output that was queued, and has not left completely.
    queued_bytes: Cell<usize>,
    until: Cell<Option<Instant>>,
}

impl Delivery {
    pub(super) fn on_output(&self, bytes: usize) {
        self.queued_bytes.update(|queued| queued + bytes);
    }

    /// The socket has taken all output but so many bytes.
    pub(super) fn on_send(&self, unsent: usize) {
        if unsent == 0 && self.queued_bytes.get() > 0 {
            self.on_sent(Instant::now());
        }
    }

    fn on_sent(&self, now: Instant) {
        let bytes = u32::try_from(self.queued_bytes.take()).unwrap_or(u32::MAX);
        let begin = self.until.get().map_or(now, |until| until.max(now));
        let end = begin + READING_PER_BYTE * bytes;
        self.until.set(Some(end.min(now + READING_MAX)));
    }
}

impl DataLoop {
    /// Announces the stop for up to `notice`, and then lets the clients go.
    pub(super) async fn take_leave(&self, notice: Duration) {
        self.announce_stop(notice).await;
        let end = Instant::now()
            + STAGES
                .iter()
                .map(|(_, time_max)| time_max)
                .sum::<Duration>();
        for (dismissal, time_max) in STAGES {
            self.dismiss_clients(dismissal);
            self.until(time_max, || self.has_sent_last_replies()).await;
        }
        let have_left = || self.clients.borrow().values().all(Client::is_replica);
        self.until(FAREWELL_MAX, have_left).await;
        while Instant::now() < end && self.may_have_replies_under_way() {
            tokio::time::sleep(QUIET_CHECK_EVERY).await;
        }
    }

    /// Waits until a Redis replica has all writes that were acknowledged so far.
    pub(super) async fn await_replica(&self) {
        let until = Instant::now() + REPLICA_WAIT_MAX;
        while self.is_needed_by_replica() {
            if Instant::now() >= until {
                tracing::warn!("stopping, although the Redis replica may lack the last writes");
                return;
            }
            self.schedule_flush();
            tokio::time::sleep(REPLICA_CHECK_EVERY).await;
        }
    }

    fn is_needed_by_replica(&self) -> bool {
        let mut core = self.core.borrow_mut();
        let now = core.now(clock::machine());
        self.front.borrow_mut().is_needed_by_replica(now, &*core)
    }

    fn may_have_replies_under_way(&self) -> bool {
        let now = Some(Instant::now());
        let clients = self.clients.borrow();
        clients
            .values()
            .any(|client| client.delivery.until.get() > now)
    }

    async fn announce_stop(&self, notice: Duration) {
        self.core.borrow_mut().begin_leaving(clock::machine());
        self.publish_health(clock::machine(), &self.core.borrow());
        self.schedule_flush();
        let until = Instant::now() + notice;
        let mut quiet_since = Instant::now();
        let mut seen = self.core.borrow().answered();
        while Instant::now() < until && quiet_since.elapsed() < QUIET {
            tokio::time::sleep(QUIET_CHECK_EVERY).await;
            let answered = self.core.borrow().answered();
            if std::mem::replace(&mut seen, answered) != answered {
                quiet_since = Instant::now();
            }
        }
    }

    /// Closes the ports, and dismisses these connections. Others are checked after each reply.
    pub(super) fn dismiss_clients(&self, dismissal: Dismissal) {
        self.closed.send_replace(true);
        self.dismissal.update(|before| before.max(Some(dismissal)));
        for &conn in self.clients.borrow().keys() {
            self.front.borrow_mut().dismiss(conn, dismissal);
        }
        self.schedule_flush();
    }

    fn has_sent_last_replies(&self) -> bool {
        let front = self.front.borrow();
        let clients = self.clients.borrow();
        clients
            .iter()
            .filter(|(_, client)| !client.is_replica())
            .all(|(&conn, client)| front.has_had_last_reply(conn) && client.socket.unsent() == 0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_to_read_follows_the_bytes_that_were_sent_recently() {
        let start = Instant::now();
        let delivery = Delivery::default();
        let send = |bytes, at_ms| {
            delivery.on_output(bytes);
            delivery.on_sent(start + Duration::from_millis(at_ms));
            (delivery.until.get().unwrap() - start).as_millis()
        };
        assert_eq!(send(5_000, 0), 100);
        assert_eq!(send(5_000, 10), 200);
        assert_eq!(send(50, 1_000), 1_001);
        assert_eq!(send(usize::MAX, 2_000), 5_000);
    }
}
