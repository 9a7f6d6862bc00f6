//! The order of replies: each command has a slot, in which an early answer waits for earlier ones.

use std::collections::VecDeque;

use mds_commands::Reply;

use crate::pipeline::answer::Answer;
use crate::reply::Protocol;
use crate::stats::Begun;

/// An idle connection keeps room for at most this many slots.
const SLOTS_KEPT: usize = 32;

/// Which replies a client wants: `CLIENT REPLY`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) enum Replies {
    #[default]
    All,
    None,
    /// All but the next one.
    AllButNext,
}

/// The place of one reply.
#[derive(Debug)]
struct Slot {
    protocol: Protocol,
    begun: Begun,
    /// See [`Slots::script`].
    script: Option<Box<str>>,
    /// Its client does not want the reply.
    is_silent: bool,
    answer: Option<Answer>,
}

/// The commands of a connection whose replies are not written yet, numbered in their order.
#[derive(Debug, Default)]
pub(crate) struct Slots {
    slots: VecDeque<Slot>,
    /// The number of the first slot.
    pub(super) first: u64,
    /// The current command, as it is counted.
    pub(crate) begun: Begun,
    /// The SHA-1 of the script, or the name of the function, that the current command runs.
    pub(crate) script: Option<Box<str>>,
    replies: Replies,
    /// The client does not want the reply to the current command.
    pub(super) is_silent: bool,
}

impl Slots {
    pub(super) fn len(&self) -> usize {
        self.slots.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.slots.is_empty()
    }

    /// The slot that the next command gets.
    pub(crate) fn next_slot(&self) -> u64 {
        self.first + self.slots.len() as u64
    }

    /// The next command becomes the current one.
    pub(crate) fn next_command(&mut self) {
        self.is_silent = self.replies != Replies::All;
        if self.replies == Replies::AllButNext {
            self.replies = Replies::All;
        }
    }

    /// Its client wants these replies, beginning with that of the command in hand.
    pub(crate) fn want_replies(&mut self, wanted: Replies) {
        if wanted != Replies::AllButNext || self.replies != Replies::None {
            self.replies = wanted;
        }
        self.is_silent = self.replies != Replies::All;
    }

    /// Appends the slot of the current command, and returns its number.
    pub(super) fn push(&mut self, protocol: Protocol, answer: Option<Answer>) -> u64 {
        self.slots.push_back(Slot {
            protocol,
            begun: self.begun,
            script: self.script.take(),
            is_silent: self.is_silent,
            answer,
        });
        self.next_slot() - 1
    }

    /// Appends a message that answers no command.
    pub(super) fn push_message(&mut self, protocol: Protocol, message: Reply) {
        self.slots.push_back(Slot {
            protocol,
            begun: Begun::default(),
            script: None,
            is_silent: false,
            answer: Some(Answer::Reply(message)),
        });
    }

    fn index(&self, slot: u64) -> usize {
        slot.wrapping_sub(self.first) as usize
    }

    /// The command in a slot.
    pub(crate) fn begun_of(&self, slot: u64) -> Begun {
        self.slots
            .get(self.index(slot))
            .map_or(Begun::default(), |slot| slot.begun)
    }

    /// The script or function that the command in a slot runs.
    pub(crate) fn script_of(&self, slot: u64) -> Option<&str> {
        self.slots.get(self.index(slot))?.script.as_deref()
    }

    /// Has a slot answered in a protocol that was chosen after its command began.
    pub(super) fn set_protocol(&mut self, slot: u64, protocol: Protocol) {
        if let Some(slot) = self.slots.get_mut(self.index(slot)) {
            slot.protocol = protocol;
        }
    }

    /// Stores an answer. False if its slot was dropped.
    pub(super) fn fill(&mut self, slot: u64, answer: Answer) -> bool {
        let Some(slot) = self.slots.get_mut(self.index(slot)) else {
            return false;
        };
        slot.answer = Some(answer);
        true
    }

    /// Removes the first slot if it has its answer. Returns that, its protocol, and whether it is
    /// silent.
    pub(super) fn pop_answered(&mut self) -> Option<(Answer, Protocol, bool)> {
        let slot = self.slots.pop_front_if(|slot| slot.answer.is_some())?;
        self.first += 1;
        Some((slot.answer?, slot.protocol, slot.is_silent))
    }

    /// Drops this slot and all later ones.
    pub(super) fn drop_from(&mut self, slot: u64) {
        self.slots
            .truncate(slot.saturating_sub(self.first) as usize);
    }

    /// Frees the memory of a long pipeline that has ended.
    pub(super) fn shrink(&mut self) {
        self.slots.shrink_to(SLOTS_KEPT);
    }
}
