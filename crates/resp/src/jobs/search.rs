//! A command on a search index. It waits here while the index is being built, and
//! `FT.DROPINDEX DD` takes its steps from here, so that neither holds up the database.

use std::sync::Arc;

use bytes::Bytes;
use mds_access::User;
use mds_commands::search::{BUILDING, CATALOG_KEY, DROP_STEP, DROPPED_MEANWHILE};
use mds_commands::{Args, Awaited, Flags, Reply, Spec};
use mds_exec::Program;
use mds_node::api::{Now, Op, Outcome, RequestError};

use super::failed;
use crate::pipeline::answer::Answer;

/// How long a command waits for its index, and how often it looks meanwhile.
const WAIT_NS_MAX: u64 = 30_000_000_000;
const PAUSE_MS: u32 = 250;

/// The documents that a step deletes. Steps grow, so that they overtake clients that add more.
const FIRST_DELETIONS: usize = 256;
const MORE_DELETIONS: usize = 16;
const DELETIONS_MAX: usize = 8_192;

/// The numbers of its requests.
const ATTEMPT: u32 = 0;
const PAUSE: u32 = 1;

#[derive(Debug)]
pub(crate) struct Search {
    spec: &'static Spec,
    words: Arc<[Bytes]>,
    user: Option<Arc<User>>,
    /// The fewest replicas that store a change.
    replicas: u8,
    deadline_ns: u64,
    /// The size of the next step, if the command deletes documents.
    deletions: Option<usize>,
    reply: Reply,
}

fn keys() -> Vec<Bytes> {
    vec![Bytes::from_static(CATALOG_KEY)]
}

impl Search {
    pub(crate) fn new(
        spec: &'static Spec,
        words: Arc<[Bytes]>,
        user: Option<Arc<User>>,
        replicas: u8,
    ) -> Search {
        let deletes = spec.name == "FT.DROPINDEX" && words.len() == 3 && words.is(2, "DD");
        Search {
            spec,
            words,
            user,
            replicas,
            deadline_ns: 0,
            deletions: deletes.then_some(FIRST_DELETIONS),
            reply: Reply::Nil,
        }
    }

    pub(super) fn start(&mut self, now: Now, wanted: &mut Vec<(u32, Op)>) {
        self.deadline_ns = now.mono_ns + WAIT_NS_MAX;
        self.attempt(wanted);
    }

    fn attempt(&self, wanted: &mut Vec<(u32, Op)>) {
        let program = match self.deletions {
            Some(count) => {
                let mut words = vec![
                    DROP_STEP.into(),
                    self.words[1].clone(),
                    count.to_string().into(),
                ];
                if count > FIRST_DELETIONS {
                    words.push("CONTINUE".into());
                }
                Program::builtin(words)
            }
            None => Program::command(self.spec, self.words.clone()),
        };
        let confined = self
            .user
            .as_ref()
            .and_then(|user| user.confine(self.spec, program.words()));
        let program = confined.map_or(program, Program::builtin);
        wanted.push((
            ATTEMPT,
            Op::Update {
                keys: keys(),
                program,
            },
        ));
    }

    pub(super) fn on_done(
        &mut self,
        now: Now,
        part: u32,
        result: Result<Outcome, RequestError>,
        wanted: &mut Vec<(u32, Op)>,
    ) {
        if part == PAUSE {
            return self.attempt(wanted);
        }
        let Ok(Outcome::Updated { reply, version }) = result else {
            self.reply = failed(result);

            return;
        };
        match (&reply, &mut self.deletions) {
            (Reply::Error(why), _) if why == BUILDING && now.mono_ns < self.deadline_ns => {
                let pause = Op::Await {
                    keys: keys(),
                    seen: version,
                    timeout_ms: PAUSE_MS,
                    awaited: Awaited::AnyChange,
                    waited_us: 0,
                };
                wanted.push((PAUSE, pause));
            }
            (Reply::Nil, Some(count)) => {
                *count = DELETIONS_MAX.min(*count + MORE_DELETIONS);
                self.attempt(wanted);
            }
            _ => self.reply = reply,
        }
    }

    pub(super) fn finish(self) -> Answer {
        if self.deletions > Some(FIRST_DELETIONS)
            && let Reply::Error(why) = &self.reply
            && why != DROPPED_MEANWHILE
        {
            let why = format!("UNKNOWN some documents are deleted, so repeat the command: {why}");
            return Answer::Reply(Reply::Error(why.into()));
        }
        if self.spec.has(Flags::WRITE) && self.reply == Reply::Ok {
            return Answer::Written(self.reply, self.replicas);
        }
        Answer::Reply(self.reply)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_after_the_first_deletions_does_not_claim_that_nothing_was_done() {
        let program = Program::builtin(["FT.DROPINDEX", "i", "DD"]);
        let mut job = Search::new(program.spec().unwrap(), program.words().clone(), None, 1);
        for reply in [Reply::Nil, Reply::Error("LOADING".into())] {
            let outcome = Outcome::Updated {
                reply,
                version: Default::default(),
            };
            job.on_done(Now::default(), ATTEMPT, Ok(outcome), &mut Vec::new());
        }
        let answer = format!("{:?}", job.finish());
        assert!(answer.contains("UNKNOWN some documents"), "{answer}");
    }
}
