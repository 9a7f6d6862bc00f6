//! Clients that ask one question after another, through any node, and repeat none: what has no
//! answer may have happened, once.

use mds_node::api::{Op, Outcome, Request, RequestError, RequestOptions};

use crate::random::Random;
use crate::world::env::Env;
use crate::world::event::{Asker, ClientEvent};
use crate::world::faults::MILLISECOND_NS;

/// How long a client waits for an answer, nanoseconds.
const PATIENCE_NS: u64 = 2_500 * MILLISECOND_NS;

/// How long it lets a node try, milliseconds.
const TIMEOUT_MS: u32 = 2_000;

/// What a client hears.
#[derive(Clone, Debug)]
pub(crate) enum Answer {
    /// Nothing, and it may have happened.
    None,
    /// It has not happened.
    Refused,
    /// This.
    Is(Outcome),
}

impl Answer {
    fn of(result: Result<Outcome, RequestError>, env: &mut Env) -> Answer {
        match result {
            Ok(outcome) => Answer::Is(outcome),
            Err(
                RequestError::Undecided
                | RequestError::Unknown { .. }
                | RequestError::TimedOut { .. },
            ) => Answer::None,
            Err(error @ (RequestError::BadRequest(_) | RequestError::TooLarge { .. })) => {
                let invariant = "a valid request is never refused as invalid";
                env.violated(invariant, error.to_string());
                Answer::Refused
            }
            Err(_) => Answer::Refused,
        }
    }
}

/// What an event comes to.
pub(crate) enum Turn {
    /// This member is to ask something.
    Ask(usize),
    /// The question of this number has ended.
    Ended(usize, Answer),
}

struct Member {
    random: Random,
    /// The number of the attempt, and of the question that it is about.
    waits_for: Option<(u64, usize)>,
    attempts: u64,
}

/// Some of them.
pub(crate) struct Crowd {
    /// The number of the first one among all clients.
    first: usize,
    members: Vec<Member>,
    nodes: usize,
    is_over: bool,
}

impl Crowd {
    /// `name`: by which their randomness is split off.
    pub(crate) fn new(
        random: &Random,
        name: &'static str,
        first: usize,
        members: usize,
        nodes: usize,
    ) -> Crowd {
        let member = |index| Member {
            random: random.part(name, index),
            waits_for: None,
            attempts: 0,
        };
        Crowd {
            first,
            members: (0..members).map(member).collect(),
            nodes,
            is_over: false,
        }
    }

    /// All begin.
    pub(crate) fn begin(&mut self, env: &mut Env) {
        for index in 0..self.members.len() {
            self.think(index, env);
        }
    }

    /// Nobody asks anything new.
    pub(crate) fn rest(&mut self) {
        self.is_over = true;
    }

    pub(crate) fn are_idle(&self) -> bool {
        self.members.iter().all(|member| member.waits_for.is_none())
    }

    /// What a member draws its questions from.
    pub(crate) fn random(&mut self, index: usize) -> &mut Random {
        &mut self.members[index].random
    }

    fn think(&mut self, index: usize, env: &mut Env) {
        let delay_ns = self.members[index].random.below(60 * MILLISECOND_NS);
        env.client_after(delay_ns, self.first + index, ClientEvent::Next);
    }

    pub(crate) fn on_event(
        &mut self,
        client: usize,
        event: ClientEvent,
        env: &mut Env,
    ) -> Option<Turn> {
        let index = client - self.first;
        let (ended, result) = match event {
            ClientEvent::Next => return (!self.is_over).then_some(Turn::Ask(index)),
            ClientEvent::Reply { attempt, result } => (attempt, Some(*result)),
            ClientEvent::Refused { attempt } => {
                let error = RequestError::NotReady(String::new());
                (attempt, Some(Err(error)))
            }
            ClientEvent::Broken { attempt } | ClientEvent::Timeout { attempt } => (attempt, None),
        };
        let member = &mut self.members[index];
        let (_, question) = member.waits_for.take_if(|(waiting, _)| *waiting == ended)?;
        let answer = result.map_or(Answer::None, |result| Answer::of(result, env));
        self.think(index, env);
        Some(Turn::Ended(question, answer))
    }

    /// A member asks the question of this number, through any node.
    pub(crate) fn ask(&mut self, index: usize, question: usize, op: Op, env: &mut Env) {
        let node = self.members[index].random.index(self.nodes);
        self.ask_node(index, question, node, op, RequestOptions::default(), env);
    }

    /// A member asks the question of this number, through this node and with these options.
    pub(crate) fn ask_node(
        &mut self,
        index: usize,
        question: usize,
        node: usize,
        op: Op,
        options: RequestOptions,
        env: &mut Env,
    ) {
        let member = &mut self.members[index];
        member.attempts += 1;
        let attempt = member.attempts;
        member.waits_for = Some((attempt, question));
        let options = RequestOptions {
            timeout_ms: Some(TIMEOUT_MS),
            ..options
        };
        let delay_ns = member.random.between(20_000, 200_000);
        let client = self.first + index;
        let from = Asker { client, attempt };
        env.ask_node(delay_ns, node, from, Request { op, options });
        env.client_after(PATIENCE_NS, client, ClientEvent::Timeout { attempt });
    }
}
