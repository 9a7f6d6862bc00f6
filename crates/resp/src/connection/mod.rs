//! One client connection: its input, its reply slots, and what it has chosen for itself.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use mds_access::{User, Users};
use mds_commands::{Flags, Reply};
use mds_node::api::{Now, Op, RequestOptions};
use mds_node::front::{Endpoint, RdbOptions};
use mds_types::Version;

use super::action::Action;
use super::answer::Answer;
use super::codec::{Command, Parser};
use super::commands::{Queue, Watch};
use super::epilogue::{Aside, Epilogue};
use super::hazards::Hazards;
use super::output::Output;
use super::reply::Protocol;
use super::routing::Routing;
use super::slab::Key;
use super::space::Space;
use super::subscriptions::Names;
use super::tally::Begun;
use super::tracking::{Kept, Tracking};

/// Commands of one connection whose replies are not all written: no further command is parsed, and
/// the shell is asked to read no more, until some are.
pub const PIPELINE_MAX: usize = 1024;
/// Reply bytes that a client has not taken: nothing more is read from it, and no further command of
/// it is started, beyond this, unless it takes nothing at all until all of its pipeline is written.
pub const OUTPUT_BYTES_PAUSE: usize = 1024 * 1024;
/// What [`OUTPUT_BYTES_PAUSE`] is while clients together leave a lot untaken.
pub const OUTPUT_BYTES_PAUSE_CROWDED: usize = 64 * 1024;

/// The size of a connection's replies that is assumed until it has had some.
const REPLY_BYTES_ASSUMED: usize = 1024 * 1024;

/// An idle connection keeps room for no more replies.
const SLOTS_KEPT: usize = 32;

/// The approximate memory of a subscription or a watched key.
const NAME_BYTES: usize = 256;

/// What a client reads behind its last replies that has left too many of them unread.
const TOO_MUCH_UNREAD: &str = "ERR too many replies are unread: read while you write, or send \
    shorter pipelines. This connection is closed; unanswered commands may or may not have been \
    executed";

/// What a client has chosen for its requests, by `MDS.CONSISTENCY`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Consistency {
    pub(super) read_quorum: Option<u8>,
    pub(super) write_quorum: Option<u8>,
    pub(super) timeout_ms: Option<u32>,
    /// Whether reads must see what the connection has seen, though that may take more replicas than
    /// it chose.
    pub(super) session: bool,
}

impl Default for Consistency {
    fn default() -> Consistency {
        Consistency {
            read_quorum: None,
            write_quorum: None,
            timeout_ms: None,
            session: true,
        }
    }
}

/// The place of one reply, in the order of the commands.
#[derive(Debug)]
struct Slot {
    protocol: Protocol,
    begun: Begun,
    /// Its client does not want the reply.
    is_silent: bool,
    state: SlotState,
}

/// Which replies a client wants.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) enum Replies {
    #[default]
    All,
    None,
    /// All but the next one.
    AllButNext,
}

#[derive(Debug)]
enum SlotState {
    Waiting,
    Ready(Answer),
}

/// One client connection.
#[derive(Debug)]
pub(super) struct Conn {
    pub(super) id: u64,
    pub(super) peer: String,
    /// Where it has reached this node.
    pub(super) endpoint: Option<Endpoint>,
    /// The keys that it sees.
    pub(super) space: Space,
    pub(super) input: BytesMut,
    pub(super) parser: Parser,
    /// Who it is; none: it has to log in first.
    pub(super) user: Option<Arc<User>>,
    /// Whether its user may, so that no command needs a closer look.
    pub(super) may_do_everything: bool,
    /// Something is done for it elsewhere. Nothing is parsed meanwhile.
    pub(super) is_waiting_for_errand: bool,
    /// That errand is a login.
    pub(super) is_logging_in: bool,
    /// The next command is not looked at before all earlier ones are answered.
    pub(super) is_fenced: bool,
    /// What is left to do for its `EXEC`.
    pub(super) epilogue: Option<Box<Epilogue>>,
    /// What it listens to.
    pub(super) listens_to: Names,
    /// Sharded channels among these.
    pub(super) sharded: usize,
    /// The commands since `MULTI`.
    pub(super) queue: Option<Box<Queue>>,
    pub(super) watches: Vec<Watch>,
    /// What it wants to hear of keys that it keeps.
    pub(super) tracking: Option<Box<Tracking>>,
    /// Keys that the command in hand reads, and that the client keeps.
    pub(super) kept: Kept,
    /// Such keys of commands that have just started.
    pub(super) started: Kept,
    /// A command that waits for others in flight. Nothing is parsed meanwhile.
    pub(super) stalled: Option<Action>,
    /// Its words, for another permission check; or a command that was paused before it was planned.
    pub(super) stalled_command: Command,
    /// The user may have changed since the command in hand was checked.
    pub(super) is_user_changed: bool,
    /// `CLIENT PAUSE` holds its next command.
    pub(super) is_held: bool,
    /// The job of its blocking command.
    pub(super) blocked: Option<Key>,
    pub(super) is_monitor: bool,
    /// What it has set with `REPLCONF`.
    pub(super) rdb_options: RdbOptions,
    /// What it has declared with `READONLY`, `CLIENT CAPA` and `CLIENT NO-TOUCH`.
    pub(super) is_readonly: bool,
    pub(super) follows_redirects: bool,
    pub(super) is_no_touch: bool,
    pub(super) hazards: Hazards,
    /// Whether it goes by the map of slots.
    pub(super) routing: Routing,
    pub(super) protocol: Protocol,
    pub(super) consistency: Consistency,
    pub(super) name: Bytes,
    pub(super) library: Bytes,
    pub(super) library_version: Bytes,
    pub(super) last_command: &'static str,
    /// The command in hand, as it is counted.
    pub(super) begun: Begun,
    replies: Replies,
    /// The client does not want the reply to the command in hand.
    is_silent: bool,
    pub(super) opened: Option<Now>,
    pub(super) active: Now,
    /// Says goodbye: no more commands; to be closed when all replies are out.
    pub(super) ending: bool,
    /// The client has closed its sending side, or has left.
    pub(super) is_input_closed: bool,
    /// More output than any client may leave unread: nothing is added to it any more.
    is_full_of_replies: bool,
    /// The client does not read, and its output takes room that others need: to be closed at once.
    pub(super) is_cut: bool,
    pub(super) dirty: bool,
    /// Bytes the shell has taken and the client has not.
    pub(super) backlog: usize,
    /// Untaken bytes that are allowed to a client that takes nothing until it has written all.
    allowed: usize,
    /// Untaken bytes of this connection that are in the sum of all connections.
    pub(super) counted: usize,
    untaken_bytes_max: usize,
    pub(super) output: Output,
    /// The size of its recent replies. It rises at once and falls slowly.
    pub(super) reply_bytes: usize,
    /// The size of its recent commands. It rises at once and falls slowly.
    pub(super) command_bytes: usize,
    /// It is counted among the connections that share the [window](super::throttle).
    pub(super) has_share: bool,
    /// When it last sent or took bytes, monotonic nanoseconds.
    pub(super) progress_ns: u64,
    /// Pushes that follow the reply of the transaction or script in flight.
    late_pushes: Output,
    /// Since when its unread output is above the soft limit, monotonic nanoseconds.
    pub(super) above_soft_limit_ns: Option<u64>,
    slots: VecDeque<Slot>,
    /// Number of the first slot.
    first: u64,
    seen: Option<Version>,
    /// Replicas that held the connection's last write when it was answered.
    last_acked: Option<u8>,
}

impl Conn {
    pub(super) fn new(id: u64, peer: String, untaken_bytes_max: usize, space: Space) -> Conn {
        Conn {
            id,
            peer,
            endpoint: None,
            space,
            input: BytesMut::new(),
            parser: Parser::default(),
            user: None,
            may_do_everything: false,
            is_waiting_for_errand: false,
            is_logging_in: false,
            is_fenced: false,
            epilogue: None,
            listens_to: Names::new(),
            sharded: 0,
            queue: None,
            watches: Vec::new(),
            tracking: None,
            kept: Kept::default(),
            started: Kept::default(),
            stalled: None,
            stalled_command: Command::default(),
            is_user_changed: false,
            is_held: false,
            blocked: None,
            is_monitor: false,
            rdb_options: RdbOptions::default(),
            is_readonly: false,
            follows_redirects: false,
            is_no_touch: false,
            hazards: Hazards::default(),
            routing: Routing::default(),
            protocol: Protocol::default(),
            consistency: Consistency::default(),
            name: Bytes::new(),
            library: Bytes::new(),
            library_version: Bytes::new(),
            last_command: "NULL",
            begun: Begun::default(),
            replies: Replies::default(),
            is_silent: false,
            opened: None,
            active: Now::default(),
            ending: false,
            is_input_closed: false,
            is_full_of_replies: false,
            is_cut: false,
            dirty: false,
            backlog: 0,
            allowed: 0,
            counted: 0,
            untaken_bytes_max,
            output: Output::default(),
            reply_bytes: REPLY_BYTES_ASSUMED,
            command_bytes: 0,
            has_share: false,
            progress_ns: 0,
            late_pushes: Output::default(),
            above_soft_limit_ns: None,
            slots: VecDeque::new(),
            first: 0,
            seen: None,
            last_acked: None,
        }
    }

    /// Whether the command in hand has none before or behind it that it could be mixed up with.
    pub(super) fn is_alone(&self) -> bool {
        self.slots.is_empty()
            && self.input.is_empty()
            && self.queue.is_none()
            && self.epilogue.is_none()
            && self.watches.is_empty()
    }

    /// It is this user from now on.
    pub(super) fn log_in(&mut self, user: &Arc<User>) {
        self.may_do_everything = user.may_do_everything();
        self.parser.is_guarded = false;
        self.user = Some(user.clone());
        self.is_user_changed = true;
    }

    /// The keys that its next command sees: in a transaction, after a queued `SELECT`.
    pub(super) fn next_space(&self) -> Space {
        let queued = self.queue.as_ref().and_then(|queue| queue.selected());
        queued.unwrap_or(self.space)
    }

    /// The user as which a script of its next command runs.
    pub(super) fn script_user(&self) -> Option<Arc<User>> {
        let database = self.next_space().database().unwrap_or(0);
        Some(self.user.as_ref()?.in_database(database))
    }

    /// It is whoever has not logged in.
    pub(super) fn log_out(&mut self, users: &Users) {
        if users.is_open() {
            return self.log_in(users.default_user());
        }
        self.parser.is_guarded = true;
        self.may_do_everything = false;
        self.user = None;
    }

    /// What `RESET` undoes, but for who it is.
    pub(super) fn reset(&mut self) {
        self.protocol = Protocol::default();
        self.consistency = Consistency::default();
        self.want_replies(Replies::All);
        self.name = Bytes::new();
        self.queue = None;
        self.watches = Vec::new();
        self.tracking = None;
        (self.is_monitor, self.is_readonly, self.is_no_touch) = (false, false, false);
        self.routing = Routing::default();
        if self.space.database().is_some() {
            self.space = Space::Database(0);
        }
    }

    /// The options of this request, submitted now.
    pub(super) fn options(&self, op: &Op) -> RequestOptions {
        // A write always comes after what its client has seen.
        let carries_token =
            self.consistency.session || matches!(op, Op::Put { .. } | Op::Delete { .. });
        RequestOptions {
            read_quorum: self.consistency.read_quorum,
            write_quorum: self.consistency.write_quorum,
            timeout_ms: self.consistency.timeout_ms,
            seen: self.seen.filter(|_| carries_token),
            ..RequestOptions::default()
        }
    }

    /// Remembers the greatest version that this client has had to do with.
    pub(super) fn saw(&mut self, version: Option<Version>) {
        self.seen = self.seen.max(version);
    }

    /// Seconds since the first command and since the last.
    pub(super) fn age_and_idle(&self, now: Now) -> (u64, u64) {
        let since =
            |then: Now| Duration::from_nanos(now.mono_ns.saturating_sub(then.mono_ns)).as_secs();
        (since(self.opened.unwrap_or(now)), since(self.active))
    }

    /// The next command is in hand.
    pub(super) fn next_command(&mut self) {
        self.is_user_changed = false;
        self.is_silent = self.replies != Replies::All;
        if self.replies == Replies::AllButNext {
            self.replies = Replies::All;
        }
    }

    /// Its client wants these replies, beginning with that of the command in hand.
    pub(super) fn want_replies(&mut self, wanted: Replies) {
        if wanted != Replies::AllButNext || self.replies != Replies::None {
            self.replies = wanted;
        }
        self.is_silent = self.replies != Replies::All;
    }

    fn start_reading(&mut self) {
        if !self.kept.is_empty() {
            self.started.extend(std::mem::take(&mut self.kept));
        }
    }

    /// The slot that its next command gets.
    pub(super) fn next_slot(&self) -> u64 {
        self.first + self.slots.len() as u64
    }

    /// The slot before which all replies are written; none while `EXEC` collects its reply.
    pub(super) fn written_slots(&self) -> Option<u64> {
        self.epilogue.is_none().then_some(self.first)
    }

    /// Takes the next place in the order of replies.
    pub(super) fn reserve_slot(&mut self) -> u64 {
        self.start_reading();
        self.slots.push_back(Slot {
            protocol: self.protocol,
            begun: self.begun,
            is_silent: self.is_silent,
            state: SlotState::Waiting,
        });
        self.first + self.slots.len() as u64 - 1
    }

    /// A reply that is known at once: written if nothing is before it, else kept in its place.
    pub(super) fn answer_now(&mut self, answer: Answer) {
        self.start_reading();
        if self.slots.is_empty() {
            self.write(answer, (self.protocol, self.is_silent));
        } else {
            self.slots.push_back(Slot {
                protocol: self.protocol,
                begun: self.begun,
                is_silent: self.is_silent,
                state: SlotState::Ready(answer),
            });
        }
    }

    /// The command that a reply is awaited for.
    pub(super) fn begun(&self, slot: u64) -> Begun {
        let index = slot.wrapping_sub(self.first) as usize;
        self.slots
            .get(index)
            .map_or(Begun::default(), |slot| slot.begun)
    }

    /// The reply of a slot has come: writes all that are now in order.
    pub(super) fn answer(&mut self, slot: u64, answer: Answer) {
        let index = slot.wrapping_sub(self.first) as usize;
        let Some(place) = self.slots.get_mut(index) else {
            return;
        };
        place.state = SlotState::Ready(answer);
        while let Some(Slot {
            state: SlotState::Ready(_),
            ..
        }) = self.slots.front()
        {
            let Some(slot) = self.slots.pop_front() else {
                return;
            };
            self.first += 1;
            if let SlotState::Ready(answer) = slot.state {
                self.write(answer, (slot.protocol, slot.is_silent));
            }
        }
        if self.slots.is_empty() && self.input.is_empty() {
            self.slots.shrink_to(SLOTS_KEPT);
        }
    }

    /// Answers in a protocol that was chosen meanwhile.
    pub(super) fn answer_in(&mut self, slot: u64, protocol: Protocol, answer: Answer) {
        let index = slot.wrapping_sub(self.first) as usize;
        if let Some(place) = self.slots.get_mut(index) {
            place.protocol = protocol;
        }
        self.answer(slot, answer);
    }

    fn write(&mut self, answer: Answer, (protocol, mut is_silent): (Protocol, bool)) {
        if self.space.database().is_some() && answer.is_of_unknown_outcome() {
            return self.break_off();
        }
        let mut reply = match answer {
            Answer::Reply(reply) => reply,
            Answer::Written(reply, acked) => {
                self.last_acked = Some(acked);
                reply
            }
            Answer::AckedReplicas => self.further_replicas(),
            Answer::SyncedReplicas => {
                let first = Reply::Integer((self.last_acked != Some(0)).into());
                Reply::Array(vec![first, self.further_replicas()])
            }
        };
        if let Some(mut epilogue) = self.epilogue.take() {
            self.is_fenced = true;
            match epilogue.take(reply, &mut self.space) {
                Some(whole) => (reply, is_silent) = (whole, epilogue.is_silent),
                None => {
                    self.epilogue = Some(epilogue);
                    return;
                }
            }
        }
        // What is pushed is no reply.
        // A refusal says nothing about the size of the replies.
        if !matches!(reply, Reply::Error(_)) {
            self.reply_bytes -= self.reply_bytes / 8;
        }
        if !is_silent || matches!(reply, Reply::Push(_)) {
            self.reply_bytes = self.reply_bytes.max(self.output.put(reply, protocol));
        }
        if self.late_pushes.len() > 0 {
            self.output.append(std::mem::take(&mut self.late_pushes));
        }
        if self.untaken_bytes() > self.untaken_bytes_max && !self.is_full_of_replies {
            // Replies of what was begun before there were so many.
            self.is_full_of_replies = true;
            self.slots.clear();
            self.end_unread();
        }
    }

    /// How many replicas beyond the first have acknowledged its last write.
    fn further_replicas(&self) -> Reply {
        Reply::Integer(self.last_acked.unwrap_or(0).saturating_sub(1).into())
    }

    /// Ends a connection whose client leaves more unread than it may. It is told so behind the
    /// replies that it has.
    pub(super) fn end_unread(&mut self) {
        tracing::warn!(
            client = %self.peer,
            bytes = self.untaken_bytes(),
            "closing a client that does not read its replies"
        );
        self.end_with(Reply::Error(TOO_MUCH_UNREAD.into()));
    }

    /// Ends the connection in place of the next reply. Where a single Redis answers with an error
    /// it has done nothing, and software made for it relies on that; if it dies with a command, its
    /// clients see their connections break, and know what to do.
    fn break_off(&mut self) {
        self.end_before(self.first);
    }

    /// Ends the connection after the replies before this slot. No further command starts.
    pub(super) fn end_before(&mut self, slot: u64) {
        self.ending = true;
        self.input = BytesMut::new();
        self.stalled = None;
        self.stalled_command.clear();
        self.epilogue = None;
        self.slots
            .truncate(slot.saturating_sub(self.first) as usize);
    }

    /// Says something that answers no command. As in Redis, what a transaction or a script causes
    /// follows its reply. Returns the bytes that were copied.
    pub(super) fn push(&mut self, said: &Reply) -> usize {
        let running = self.slots.front().and_then(|slot| slot.begun.row());
        let is_late = self.epilogue.is_some() || running.is_some_and(|row| row.has(Flags::SCRIPT));
        self.push_when(said, is_late)
    }

    /// Says something that answers no command, now or after the next reply.
    pub(super) fn push_when(&mut self, said: &Reply, is_late: bool) -> usize {
        if self.ending || self.is_cut {
            return 0;
        }
        let output = match is_late {
            true => &mut self.late_pushes,
            false => &mut self.output,
        };
        output.put_shared(said, self.protocol)
    }

    /// Whether it waits for a key or for the end of a pause.
    pub(super) fn is_blocked(&self) -> bool {
        self.is_held || self.blocked.is_some()
    }

    /// The keys that it watches, each once, with their databases.
    pub(super) fn watched_keys(&self) -> impl Iterator<Item = (Option<u8>, &Bytes)> {
        BTreeSet::from_iter(self.watches.iter().map(Watch::place)).into_iter()
    }

    /// Says goodbye: what has been asked is answered, then comes this, and nothing else is taken
    /// any more.
    pub(super) fn end_with(&mut self, last: Reply) {
        self.ending = true;
        self.input = BytesMut::new();
        self.stalled = None;
        self.stalled_command.clear();
        if self.epilogue.take().is_some() {
            // A part of what `EXEC` answers must not pass for the whole.
            return self.break_off();
        }
        self.answer_now(Answer::Reply(last));
    }

    /// Whether it has at most one command in progress.
    pub(super) fn has_one_command(&self) -> bool {
        self.slots.len() <= 1
    }

    /// Whether it has several commands in progress, or would have if it were not held back.
    pub(super) fn is_pipelining(&self) -> bool {
        self.slots.len() + usize::from(!self.input.is_empty()) > 1 && !self.is_blocked()
    }

    /// Whether as many commands are in flight as are allowed.
    pub(super) fn is_full(&self, pipeline_max: usize) -> bool {
        self.slots.len() >= pipeline_max
    }

    /// Whether so much output waits for the client that nothing further is started for it.
    pub(super) fn is_output_high(&self, pause_bytes: usize) -> bool {
        self.untaken_bytes() > self.allowed.max(pause_bytes)
    }

    /// Bytes of replies that the client has not taken.
    pub(super) fn untaken_bytes(&self) -> usize {
        self.output.len() + self.late_pushes.len() + self.backlog
    }

    /// Goes on although the client has not taken its output: it is busy with writing. As much again
    /// may come, or what there is room for, so that a long pipeline is held up a few times only.
    pub(super) fn allow_more(&mut self, room: usize) {
        let untaken = self.untaken_bytes();
        self.allowed = untaken + untaken.min(room);
    }

    /// Takes note of what the client has not taken yet.
    pub(super) fn set_backlog(&mut self, bytes: usize) {
        self.backlog = bytes;
        if self.untaken_bytes() <= OUTPUT_BYTES_PAUSE_CROWDED {
            self.allowed = 0;
        }
    }

    /// Whether no more should be read from this client now. A stalled command pauses only while
    /// what it waits for is running: else nothing but the shell's next word would start it.
    pub(super) fn is_paused(&self, pause_bytes: usize, pipeline_max: usize) -> bool {
        self.ending
            || self.is_held
            || self.is_waiting_for_errand
            || self.is_at_fence()
            || self.is_full(PIPELINE_MAX)
            // Otherwise it is read from, so that a blocked client is noticed when it leaves.
            || self.is_full(pipeline_max) && self.has_more()
            || self.is_output_high(pause_bytes)
            || (self.stalled.is_some() && !self.hazards.allows_everything())
    }

    /// Whether the connection is to be closed once its output is written.
    pub(super) fn wants_close(&self) -> bool {
        (self.ending || self.is_input_closed && !self.has_more()) && self.slots.is_empty()
    }

    /// Whether nothing of this client is in hand: no command, and no part of one.
    pub(super) fn is_idle(&self) -> bool {
        self.slots.is_empty() && !self.has_more()
    }

    /// Whether there are commands that were not begun, or a part of one.
    pub(super) fn has_more(&self) -> bool {
        self.stalled.is_some()
            || !self.stalled_command.is_empty()
            || self.epilogue.is_some()
            || !self.input.is_empty()
    }

    /// Whether the next command has to wait for the answers of all earlier ones.
    pub(super) fn is_at_fence(&self) -> bool {
        (self.is_fenced || self.epilogue.is_some()) && !self.slots.is_empty()
    }

    /// The next answer is that of a transaction's vote on keys of `space`; these follow it.
    pub(super) fn begin_epilogue(&mut self, asides: Vec<(usize, Aside)>, space: Space) {
        let before = std::mem::replace(&mut self.space, space);
        self.epilogue = Some(Box::new(Epilogue::new(asides, before, self.is_silent)));
    }

    /// Whether the connection is to be closed now, whatever has not been written.
    pub(super) fn must_close_now(&self) -> bool {
        self.is_cut
    }

    /// Whether anything that it has asked for is being done.
    pub(super) fn is_serving(&self) -> bool {
        !self.slots.is_empty() || !self.listens_to.is_empty() || self.is_monitor || self.is_held
    }

    pub(super) fn has_output(&self) -> bool {
        self.output.len() > 0
    }

    /// The next bytes for the socket. Of a long reply these are about `piece_bytes`.
    pub(super) fn take_output(&mut self, piece_bytes: usize) -> Option<BytesMut> {
        self.output.take(self.backlog == 0, piece_bytes)
    }

    /// The approximate memory that closing it would free.
    pub(super) fn held_bytes(&self) -> usize {
        let queued = self.queue.as_ref().map_or(0, |queue| queue.memory_bytes());
        let names = self.listens_to.len() + self.watches.len();
        self.input.len() + self.untaken_bytes() + queued + names * NAME_BYTES
    }

    /// Bytes held for this connection.
    pub(super) fn buffered_bytes(&self) -> usize {
        self.input.len() + self.output.len()
    }
}
