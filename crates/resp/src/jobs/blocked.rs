//! Commands that wait until there is something to take: `BLPOP` and its kin.
//!
//! Each is an ordinary command, put to a vote like any other. If that finds nothing, its client
//! waits until the keys' replicas say that something may have come, and the command is tried again.
//! A client that goes away while it waits has taken nothing.

use std::borrow::Cow;

use bytes::Bytes;
use mds_commands::{Awaited, Reply, Wait};
use mds_exec::{Program, Transaction};
use mds_node::api::{Now, Op, Outcome, RequestError, Tag};
use mds_types::planted;

use super::failed;
use crate::pipeline::answer::Answer;

/// A client looks again after so long, though nobody has said anything: whoever should have may be
/// gone.
const AWAIT_MS_MAX: u64 = 5_000;

/// `XREADGROUP CLAIM` looks again after a tenth of its idle time, within these bounds.
const CLAIM_MS_MIN: u64 = 100;
const CLAIM_MS_MAX: u64 = 1_000;

const UNBLOCKED: &str = "UNBLOCKED client unblocked via CLIENT UNBLOCK";

/// One such command.
#[derive(Debug)]
pub(crate) struct Blocked {
    keys: Vec<Bytes>,
    program: Program,
    wait: Wait,
    started_ns: u64,
    /// None: it waits for ever.
    until_ns: Option<u64>,
    /// How many replicas have the result of a vote, at least.
    replicas: u8,
    step: Step,
    /// Its latest request.
    pub(crate) request: Option<Tag>,
    /// Its reply if it finds nothing in time.
    if_nothing: Reply,
    answer: Option<Answer>,
}

/// What was asked last.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Step {
    /// Where the streams end now: what comes between two tries is not to be missed.
    Ends,
    /// The command itself.
    Try,
    /// To be told when something has come.
    Await,
}

impl Blocked {
    /// `keys`: those that the command names, each once.
    pub(crate) fn new(keys: Vec<Bytes>, program: Program, wait: Wait, replicas: u8) -> Blocked {
        Blocked {
            keys,
            program,
            wait,
            started_ns: 0,
            until_ns: None,
            replicas,
            step: Step::Try,
            request: None,
            if_nothing: Reply::NilArray,
            answer: None,
        }
    }

    pub(super) fn start(&mut self, now: Now, wanted: &mut Vec<(u32, Op)>) {
        self.started_ns = now.mono_ns;
        let timeout_ms = self.wait.timeout_ms;
        self.until_ns =
            timeout_ms.map(|ms| now.mono_ns.saturating_add(ms.saturating_mul(1_000_000)));
        if self.wait.from_now.is_empty() {
            return self.look(wanted);
        }
        self.step = Step::Ends;
        let last = |(_, key): &(usize, Bytes)| {
            let words = ["XREVRANGE", "", "+", "-", "COUNT", "1"];
            let mut words = words.map(|word| Bytes::from_static(word.as_bytes()));
            words[1] = key.clone();
            Program::builtin(words)
        };
        let questions = self.wait.from_now.iter().map(last).collect();
        let program = Transaction::new(questions, Vec::new()).into();
        let keys = self.keys.clone();
        wanted.push((0, Op::Update { keys, program }));
    }

    /// Puts the ids of the last entries in the place of what means "from now on".
    fn begin_at(&mut self, ends: &Reply) {
        let Reply::Array(ends) = ends else {
            return;
        };
        let mut words = self.program.words().to_vec();
        for ((place, _), entries) in self.wait.from_now.iter().zip(ends) {
            words[*place] = match entries.clone().decoded() {
                Reply::Array(entries) => match entries.first() {
                    None => Bytes::from_static(b"0-0"),
                    Some(Reply::Array(entry)) => match entry.first() {
                        Some(Reply::Bulk(id)) => id.clone(),
                        _ => continue,
                    },
                    Some(_) => continue,
                },
                // The command says itself what is wrong.
                _ => continue,
            };
        }
        self.program = Program::builtin(words);
    }

    fn look(&mut self, wanted: &mut Vec<(u32, Op)>) {
        self.step = Step::Try;
        let (keys, program) = (self.keys.clone(), self.program.clone());
        wanted.push((0, Op::Update { keys, program }));
    }

    /// Whether this is an error for who asks, but not for who waits already: what has come to its
    /// key is of another type. Members of a stream's group hear of it, for their group is gone; and
    /// so does who names further keys, as one of those may be wrong.
    fn passes_over(&self, reply: &Reply) -> bool {
        let is_wrong_type = matches!(reply, Reply::Error(why) if why.starts_with("WRONGTYPE"));
        is_wrong_type
            && self.has_waited()
            && self.keys.len() == self.wait.keys.len()
            && !matches!(self.wait.awaited, Awaited::GroupEntry(_))
    }

    pub(super) fn on_done(
        &mut self,
        now: Now,
        result: Result<Outcome, RequestError>,
        wanted: &mut Vec<(u32, Op)>,
    ) {
        let left_ns = self
            .until_ns
            .map(|until_ns| until_ns.saturating_sub(now.mono_ns));
        match result {
            Ok(Outcome::Updated { reply, .. }) if self.step == Step::Ends => {
                self.begin_at(&reply);
                self.look(wanted);
            }
            Ok(Outcome::Updated { .. }) if self.step == Step::Await => match left_ns {
                Some(0) => {}
                _ => {
                    self.look(wanted);
                    planted!(ServedTwice => self.look(wanted));
                }
            },
            Ok(Outcome::Updated { reply, version }) => {
                let is_passed_over = self.passes_over(&reply);
                let is_nothing = is_passed_over || matches!(reply, Reply::Nil | Reply::NilArray);
                if !is_passed_over || left_ns == Some(0) {
                    // Whose time is over hears that there is no list, `BLMOVE` too.
                    let reply = if is_nothing {
                        self.if_nothing.clone()
                    } else {
                        reply
                    };
                    self.answer = Some(Answer::Written(reply, self.replicas));
                }
                if is_nothing && left_ns != Some(0) {
                    self.step = Step::Await;
                    let left_ms =
                        left_ns.map_or(AWAIT_MS_MAX, |left_ns| left_ns.div_ceil(1_000_000));
                    let most_ms = self.wait.claims_after_ms.map_or(AWAIT_MS_MAX, |idle_ms| {
                        (idle_ms / 10).clamp(CLAIM_MS_MIN, CLAIM_MS_MAX)
                    });
                    let wait = Op::Await {
                        keys: self.wait.keys.clone(),
                        seen: version,
                        timeout_ms: left_ms.min(most_ms) as u32,
                        awaited: self.wait.awaited.clone(),
                        waited_us: now.mono_ns.saturating_sub(self.started_ns) / 1_000,
                    };
                    wanted.push((0, wait));
                }
            }
            result => self.answer = Some(Answer::Reply(failed(result))),
        }
    }

    /// The keys that it waits for.
    pub(crate) fn awaited(&self) -> &[Bytes] {
        &self.wait.keys
    }

    /// Whether it fails when one of these is deleted.
    pub(crate) fn needs_its_keys(&self) -> bool {
        (self.program.spec()).is_some_and(|spec| spec.name == "XREADGROUP")
    }

    /// Whether its first attempt has found nothing.
    pub(crate) fn has_waited(&self) -> bool {
        self.answer.is_some()
    }

    /// Whether it is between two attempts.
    pub(crate) fn is_waiting(&self) -> bool {
        self.step == Step::Await
    }

    /// The request with which it waits, if it does.
    pub(crate) fn wait_request(&self) -> Option<Tag> {
        self.request.filter(|_| self.is_waiting())
    }

    /// Makes no further attempt. Returns the answer, unless an attempt in flight decides it.
    pub(crate) fn unblock(&mut self, is_error: bool) -> Option<Answer> {
        self.until_ns = Some(0);
        if is_error {
            self.if_nothing = Reply::Error(UNBLOCKED.into());
        }
        self.is_waiting()
            .then(|| Answer::Reply(self.if_nothing.clone()))
    }

    /// Its words, if its latest request is an attempt to run it.
    pub(crate) fn attempt(&self) -> Option<&[Bytes]> {
        (self.step == Step::Try).then_some(self.program.words())
    }

    /// Ends it with this error in place of that attempt.
    pub(crate) fn refuse(&mut self, why: Cow<'static, str>) {
        self.answer = Some(Answer::Reply(Reply::Error(why)));
    }

    pub(super) fn finish(self) -> Answer {
        self.answer.unwrap_or(Answer::Reply(Reply::Nil))
    }
}
