//! Ends the connections of a stopping node.
//!
//! **Invariants**
//!
//! 1. A command that has started is answered, and no other has any effect. So a client can resend
//!    its unanswered commands to another node.
//! 2. A blocked command ends as if its client had [hung up](super::hang_up), and consumes nothing.
//! 3. A replica stays, because it has yet to get the last writes.

use mds_node::front::Dismissal;

use super::Conn;
use crate::front::RespFront;

fn includes(dismissal: Dismissal, conn: &Conn) -> bool {
    match dismissal {
        Dismissal::Idle => conn.is_idle() && !conn.transaction.is_open(),
        Dismissal::OutsideTransaction => !conn.transaction.is_open(),
        Dismissal::All => conn.transaction.deferred.is_none(),
    }
}

impl Conn {
    pub(crate) fn has_had_last_reply(&self) -> bool {
        self.wants_close() || self.waits.is_waiting_for_shutdown && self.has_one_command()
    }
}

impl RespFront {
    pub(crate) fn end_if_dismissed(&mut self, id: u64, dismissal: Dismissal) {
        if let Some(conn) = self.conn_mut(id)
            && !conn.ending
            && !conn.client.is_replica
            && includes(dismissal, conn)
        {
            conn.end_before(conn.slots.next_slot());
            self.close_input(id);
        }
    }
}
