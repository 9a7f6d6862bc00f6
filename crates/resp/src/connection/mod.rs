//! One client connection.
//!
//! [`Conn`] is made of parts, each with its own state and methods. Its own methods are those that
//! span several parts: writing a reply, ending, and deciding whether to read more.

pub(crate) mod admin_tasks;
mod auth;
mod client_info;
pub(crate) mod clients;
mod cork;
mod dismissal;
mod hang_up;
pub(crate) mod ids;
mod input;
pub(crate) mod outbound;
mod output;
pub(crate) mod session;
pub(crate) mod slots;
pub(crate) mod space;
mod transaction;

use std::sync::Arc;

use mds_access::{User, Users};
use mds_commands::{Flags, Reply};
use mds_node::front::Endpoint;

use self::auth::Auth;
use self::client_info::ClientInfo;
use self::input::{Input, Waits};
use self::outbound::Outbound;
use self::session::{Consistency, Session};
use self::slots::{Replies, Slots};
use self::space::Space;
use self::transaction::TransactionState;
use crate::limits::output::LISTENER_BYTES_MAX;
use crate::nodes::routing::Routing;
use crate::pipeline::answer::Answer;
use crate::pipeline::deferred::{DeferredCommands, DeferredStep};
use crate::pipeline::hazards::Hazards;
use crate::pubsub::subscriptions::Subscribed;
use crate::pubsub::tracking::Caching;
use crate::reply::Protocol;

/// Commands of one connection whose replies are not all written: no further command is parsed, and
/// the shell is asked to read no more, until some are.
pub const PIPELINE_MAX: usize = 1024;
/// The approximate memory of a subscription or a watched key.
const NAME_BYTES: usize = 256;

/// What a client reads behind its last replies that has left too many of them unread.
const TOO_MUCH_UNREAD: &str = "ERR too many replies are unread: read while you write, or send \
    shorter pipelines. This connection is closed; unanswered commands may or may not have been \
    executed";

/// One client connection.
#[derive(Debug, Default)]
pub(crate) struct Conn {
    pub(crate) id: u64,
    pub(crate) peer: String,
    /// Where it has reached this node.
    pub(crate) endpoint: Option<Endpoint>,
    /// The keys that it sees.
    pub(crate) space: Space,
    pub(crate) protocol: Protocol,
    pub(crate) client: ClientInfo,
    pub(crate) auth: Auth,
    pub(crate) session: Session,
    pub(crate) routing: Routing,

    // The way of a command, from its bytes to those of its reply.
    pub(crate) input: Input,
    pub(crate) waits: Waits,
    pub(crate) hazards: Hazards,
    cork: cork::Cork,
    pub(crate) slots: Slots,
    pub(crate) output: Outbound,

    // The modes that a client can enter.
    pub(crate) transaction: TransactionState,
    pub(crate) subscribed: Subscribed,
    pub(crate) caching: Caching,
    pub(crate) is_monitor: bool,

    /// It takes no more commands, and is closed when all its replies are written.
    pub(crate) ending: bool,
    /// It is closed at once, whatever has not been written.
    pub(crate) is_cut: bool,
    /// It is in the list of connections whose output the shell has to look at.
    pub(crate) dirty: bool,
    /// It is counted among the connections that share the [capacity](crate::limits::throttle).
    pub(crate) has_share: bool,
    /// When it last sent or took bytes, monotonic nanoseconds.
    pub(crate) progress_ns: u64,
}

impl Conn {
    pub(crate) fn new(id: u64, peer: String, untaken_bytes_max: usize, space: Space) -> Conn {
        Conn {
            id,
            peer,
            space,
            output: Outbound::new(untaken_bytes_max),
            ..Conn::default()
        }
    }

    /// Whether the command in hand has none before or behind it that it could be mixed up with.
    pub(crate) fn is_alone(&self) -> bool {
        self.slots.is_empty() && self.input.bytes.is_empty() && !self.transaction.is_open()
    }

    /// It is this user from now on.
    pub(crate) fn log_in(&mut self, user: &Arc<User>) {
        self.auth.log_in(user);
        self.input.parser.is_guarded = false;
    }

    /// The keys that its next command sees: in a transaction, after a queued `SELECT`.
    pub(crate) fn next_space(&self) -> Space {
        let queued = self
            .transaction
            .queue
            .as_ref()
            .and_then(|queue| queue.selected());
        queued.unwrap_or(self.space)
    }

    /// The user as which a script of its next command runs.
    pub(crate) fn script_user(&self) -> Option<Arc<User>> {
        let database = self.next_space().database().unwrap_or(0);
        Some(self.auth.user.as_ref()?.in_database(database))
    }

    /// Resets the connection to its state before `AUTH`.
    pub(crate) fn log_out(&mut self, users: &Users) {
        if users.is_open() {
            return self.log_in(users.default_user());
        }
        self.input.parser.is_guarded = true;
        self.auth.log_out();
    }

    /// What `RESET` undoes, but for who it is.
    pub(crate) fn reset(&mut self) {
        self.protocol = Protocol::default();
        self.session.consistency = Consistency::default();
        self.slots.want_replies(Replies::All);
        self.client.reset();
        self.transaction.reset();
        self.caching.tracking = None;
        self.is_monitor = false;
        self.routing = Routing::default();
        if self.space.database().is_some() {
            self.space = Space::Database(0);
        }
    }

    /// The slot before which all replies are written; none while `EXEC` collects its reply.
    pub(crate) fn written_slots(&self) -> Option<u64> {
        self.transaction
            .deferred
            .is_none()
            .then_some(self.slots.first)
    }

    /// Takes the next place in the order of replies.
    pub(crate) fn reserve_slot(&mut self) -> u64 {
        self.caching.start_reading();
        self.slots.push(self.protocol, None)
    }

    /// A reply that is known at once: written if nothing is before it, else kept in its place.
    pub(crate) fn answer_now(&mut self, answer: Answer) {
        self.caching.start_reading();
        if self.slots.is_empty() {
            self.write(answer, self.protocol, self.slots.is_silent);
        } else {
            self.slots.push(self.protocol, Some(answer));
        }
    }

    /// The reply of a slot has come: writes all that are now in order.
    pub(crate) fn answer(&mut self, slot: u64, answer: Answer) {
        if !self.slots.fill(slot, answer) {
            return;
        }
        while let Some((answer, protocol, is_silent)) = self.slots.pop_answered() {
            self.write(answer, protocol, is_silent);
        }
        if self.slots.is_empty() && self.input.bytes.is_empty() {
            self.slots.shrink();
        }
    }

    fn write(&mut self, answer: Answer, protocol: Protocol, mut is_silent: bool) {
        if self.space.database().is_some() && answer.is_of_unknown_outcome() {
            return self.break_off();
        }
        let mut reply = self.session.reply_for(answer);
        if let Some(mut deferred) = self.transaction.deferred.take() {
            self.waits.is_fenced = true;
            match deferred.take(reply, &mut self.space) {
                Some(whole) => (reply, is_silent) = (whole, deferred.is_silent),
                None => {
                    self.transaction.deferred = Some(deferred);
                    return;
                }
            }
        }
        if self.output.put(reply, protocol, is_silent) {
            // Replies of what was begun before there were so many.
            self.slots.drop_from(self.slots.first);
            self.end_unread();
        }
    }

    /// Ends a connection whose client leaves more unread than it may. It is told so behind the
    /// replies that it has.
    pub(crate) fn end_unread(&mut self) {
        tracing::warn!(
            client = %self.peer,
            bytes = self.output.untaken_bytes(),
            "closing a client that does not read its replies"
        );
        self.end_with(Reply::Error(TOO_MUCH_UNREAD.into()));
    }

    /// Ends the connection in place of the next reply. Where a single Redis answers with an error
    /// it has done nothing, and software made for it relies on that; if it dies with a command, its
    /// clients see their connections break, and know what to do.
    fn break_off(&mut self) {
        self.end_before(self.slots.first);
    }

    /// Ends the connection after the replies before this slot. No further command starts.
    pub(crate) fn end_before(&mut self, slot: u64) {
        self.ending = true;
        self.input.discard();
        self.transaction.deferred = None;
        self.slots.drop_from(slot);
    }

    /// Says something that answers no command. As in Redis, what a transaction or a script causes
    /// follows its reply. Returns the bytes that were copied.
    pub(crate) fn push(&mut self, said: &Reply) -> usize {
        let running = self.slots.begun_of(self.slots.first).row();
        let is_late = self.transaction.deferred.is_some()
            || running.is_some_and(|row| row.has(Flags::SCRIPT));
        self.push_when(said, is_late)
    }

    /// Says something that answers no command, now or after the next reply.
    pub(crate) fn push_when(&mut self, said: &Reply, is_late: bool) -> usize {
        if self.ending || self.is_cut {
            return 0;
        }
        if self.waits.confirmations == 0 {
            return self.output.push(said, self.protocol, is_late);
        }
        let bytes = said.approximate_bytes(size_of::<Reply>());
        self.waits.held_message_bytes += bytes;
        self.is_cut |= self.waits.held_message_bytes > LISTENER_BYTES_MAX;
        self.slots.push_message(self.protocol, said.clone());
        bytes
    }

    /// The other nodes know of one of its subscriptions.
    pub(crate) fn on_confirmed(&mut self) {
        self.waits.confirmations -= 1;
        self.waits.held_message_bytes = 0;
    }

    /// Whether its commands concern the clients of all nodes. In a Redis Cluster they do not.
    pub(crate) fn sees_all_nodes(&self) -> bool {
        self.space != Space::Cluster && !self.client.is_sentinel_only
    }

    /// Whether all its commands so far are answered.
    pub(crate) fn is_settled(&self) -> bool {
        self.hazards.allows_everything() && self.slots.is_empty()
    }

    /// Says goodbye: what has been asked is answered, then comes this, and nothing else is taken
    /// any more.
    pub(crate) fn end_with(&mut self, last: Reply) {
        self.ending = true;
        self.input.discard();
        if self.transaction.deferred.take().is_some() {
            // A part of what `EXEC` answers must not pass for the whole.
            return self.break_off();
        }
        self.answer_now(Answer::Reply(last));
    }

    /// Whether it has at most one command in progress.
    pub(crate) fn has_one_command(&self) -> bool {
        self.slots.len() <= 1
    }

    /// Whether it has several commands in progress, or would have if it were not held back.
    pub(crate) fn is_pipelining(&self) -> bool {
        self.slots.len() + usize::from(!self.input.bytes.is_empty()) > 1 && !self.waits.is_blocked()
    }

    /// Whether as many commands are in flight as are allowed.
    pub(crate) fn is_full(&self, pipeline_max: usize) -> bool {
        self.slots.len() >= pipeline_max
    }

    /// Whether no more should be read from this client now. A stalled command pauses only while
    /// what it waits for is running: else nothing but the shell's next word would start it.
    pub(crate) fn is_paused(&self, pause_bytes: usize, pipeline_max: usize) -> bool {
        self.ending
            || self.waits.holds_next_command()
            || self.is_at_fence()
            || self.is_full(PIPELINE_MAX)
            // Otherwise it is read from, so that a blocked client is noticed when it leaves.
            || self.is_full(pipeline_max) && self.has_more()
            || self.output.is_high(pause_bytes)
            || (self.input.stalled.is_some() && !self.is_settled())
    }

    /// Whether the connection is to be closed once its output is written.
    pub(crate) fn wants_close(&self) -> bool {
        (self.ending || self.input.is_closed && !self.has_more()) && self.slots.is_empty()
    }

    /// Whether nothing of this client is in hand: no command, and no part of one.
    pub(crate) fn is_idle(&self) -> bool {
        self.slots.is_empty() && !self.has_more()
    }

    /// Whether there are commands that were not begun, or a part of one.
    pub(crate) fn has_more(&self) -> bool {
        !self.input.is_empty() || self.transaction.deferred.is_some()
    }

    /// Whether the next command has to wait for the answers of all earlier ones.
    pub(crate) fn is_at_fence(&self) -> bool {
        (self.waits.is_fenced || self.transaction.deferred.is_some()) && !self.slots.is_empty()
    }

    /// The next answer is that of a transaction's vote on keys of `space`; these follow it.
    pub(crate) fn begin_deferred(&mut self, steps: Vec<(usize, DeferredStep)>, space: Space) {
        let before = std::mem::replace(&mut self.space, space);
        self.transaction.deferred = Some(Box::new(DeferredCommands::new(
            steps,
            before,
            self.slots.is_silent,
        )));
    }

    /// Whether anything that it has asked for is being done.
    pub(crate) fn is_serving(&self) -> bool {
        !self.slots.is_empty()
            || !self.subscribed.is_empty()
            || self.is_monitor
            || self.client.is_replica
            || self.waits.is_held
            || self.waits.is_waiting_for_links
            || self.waits.is_waiting_for_libraries
    }

    /// The approximate memory that closing it would free.
    pub(crate) fn held_bytes(&self) -> usize {
        let queued = self
            .transaction
            .queue
            .as_ref()
            .map_or(0, |queue| queue.memory_bytes());
        let names = self.subscribed.len() + self.transaction.watches.len();
        self.input.bytes.len() + self.output.untaken_bytes() + queued + names * NAME_BYTES
    }

    /// Bytes held for this connection.
    pub(crate) fn buffered_bytes(&self) -> usize {
        self.input.bytes.len() + self.output.buffer.len()
    }
}
