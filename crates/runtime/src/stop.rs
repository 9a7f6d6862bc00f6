//! How a node lets its Redis clients go before a planned stop.
//!
//! It announces the stop to the other nodes and to load balancers, and keeps serving. Then it
//! closes its ports, and dismisses the connections in [`STAGES`].
//!
//! **Invariants**
//!
//! 1. The core and HTTP serve until the last stage has ended. So no command is refused, and a load
//!    balancer can tell this node from a dead one.
//! 2. Only the sending side is closed after the last reply. Closing a socket with unread input
//!    resets the connection, which can discard replies on their way. So the process stays while a
//!    client keeps sending.
//! 3. Every wait has a limit.

use std::time::Duration;

use mds_node::front::Dismissal;
use tokio::time::Instant;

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
        let have_all_left = || self.clients.borrow().is_empty();
        loop {
            self.until(FAREWELL_MAX, have_all_left).await;
            if !self.has_late_input.take() || Instant::now() >= end {
                return;
            }
        }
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
            .all(|(&conn, client)| front.has_had_last_reply(conn) && client.socket.unsent() == 0)
    }
}
