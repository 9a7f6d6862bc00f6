//! `FUNCTION`: shows and changes the libraries of functions.
//!
//! All nodes have the same ones, as they are one value of the database, at a key that no client's
//! command names. A command reads that value first, from R replicas. A change is made in a Paxos
//! round, on condition that nobody else was faster.

use std::sync::Arc;

use bytes::Bytes;
use mds_commands::{OUT_OF_SPACE, Reply};
use mds_exec::{Libraries, Policy, Program, Script, Transaction, Watched, check_length};
use mds_node::api::{Op, Outcome, RequestError};
use mds_types::database::LIBRARIES;

use super::failed;
use crate::pipeline::answer::Answer;

/// Somebody else may be faster so often.
const TRIES_MAX: usize = 16;

/// Stores the libraries that a delete leaves: unlike `SET`, also while the disks are low.
const SET_ON_LOW_DISK: &str = "#!lua flags=allow-oom\nreturn redis.call('SET', KEYS[1], ARGV[1])";

/// What is asked of the libraries.
#[derive(Clone, Debug)]
pub(crate) enum Task {
    List {
        pattern: Option<Bytes>,
        with_text: bool,
    },
    Dump,
    Stats,
    /// Its text, and whether it may take the place of another.
    Load(Bytes, bool),
    Delete(Bytes),
    Restore(Bytes, Policy),
    Flush,
}

/// The libraries that a read of their key has found.
pub(crate) fn libraries_in(result: Result<Outcome, RequestError>) -> Result<Arc<Libraries>, Reply> {
    let Ok(Outcome::Read { value, .. }) = result else {
        return Err(failed(result));
    };
    Libraries::read(value.as_ref()).map_err(|why| Reply::Error(damaged(&why).into()))
}

/// One such command.
#[derive(Debug)]
pub(crate) struct OnLibraries {
    task: Task,
    step: Step,
    tries: usize,
    /// How many replicas have the result of a vote, at least.
    replicas: u8,
    /// The longest library that all nodes can read.
    library_bytes_max: usize,
    answer: Option<Answer>,
}

/// What was asked last.
#[derive(Debug)]
enum Step {
    /// Which libraries there are.
    Read,
    /// To store others; the client hears this then.
    Change(Reply),
}

impl OnLibraries {
    pub(crate) fn new(task: Task, replicas: u8, library_bytes_max: usize) -> OnLibraries {
        OnLibraries {
            task,
            step: Step::Read,
            tries: 0,
            replicas,
            library_bytes_max,
            answer: None,
        }
    }

    /// Whether its reply promises that calls find certain libraries. Another client may have stored
    /// them just before.
    pub(super) fn is_change(&self) -> bool {
        !matches!(self.task, Task::List { .. } | Task::Dump | Task::Stats)
    }

    pub(super) fn start(&mut self, wanted: &mut Vec<(u32, Op)>) {
        self.step = Step::Read;
        let key = Bytes::from_static(LIBRARIES);
        wanted.push((0, Op::Get { key }));
    }

    pub(super) fn on_done(
        &mut self,
        result: Result<Outcome, RequestError>,
        wanted: &mut Vec<(u32, Op)>,
    ) {
        self.answer = match (&self.step, result) {
            (Step::Read, Ok(Outcome::Read { version, value, .. })) => {
                let was = version.filter(|_| value.is_some());
                let was = was.map_or(Watched::Absent, Watched::Version);
                let libraries = match self.task {
                    // These replace whatever is stored, so they work even if that is damaged.
                    Task::Flush | Task::Restore(_, Policy::Flush) => Ok(Arc::default()),
                    _ => Libraries::read(value.as_ref()).map_err(|why| damaged(&why)),
                };
                let said =
                    libraries.and_then(|libraries| self.advance_job(&libraries, was, wanted));
                said.unwrap_or_else(|why| Some(Answer::Reply(Reply::Error(why.into()))))
            }
            // Somebody else has changed them.
            (
                Step::Change(_),
                Ok(Outcome::Updated {
                    reply: Reply::NilArray,
                    ..
                }),
            ) => {
                self.tries += 1;
                if self.tries < TRIES_MAX {
                    return self.start(wanted);
                }
                let why = "BUSY other clients keep changing the function libraries: try again";
                Some(Answer::Reply(Reply::Error(why.into())))
            }
            (Step::Change(said), Ok(Outcome::Updated { reply, .. })) => {
                let refused = match reply {
                    Reply::Array(replies) => replies.into_iter().find(is_error),
                    Reply::Error(why) if why.ends_with(OUT_OF_SPACE) => {
                        Some(Reply::Error(OUT_OF_SPACE.into()))
                    }
                    reply => Some(reply).filter(is_error),
                };
                let said = refused.unwrap_or_else(|| said.clone());
                Some(Answer::Written(said, self.replicas))
            }
            (_, result) => Some(Answer::Reply(failed(result))),
        };
    }

    /// What follows from the libraries that there are: an answer, or a request.
    fn advance_job(
        &mut self,
        libraries: &Libraries,
        was: Watched,
        wanted: &mut Vec<(u32, Op)>,
    ) -> Result<Option<Answer>, String> {
        let said = |said: Reply| Ok(Some(Answer::Reply(said)));
        let mut changed = libraries.clone();
        let reply = match &self.task {
            Task::List { pattern, with_text } => {
                return said(libraries.list(pattern.as_deref(), *with_text));
            }
            Task::Dump => return said(Reply::Bulk(libraries.dump())),
            Task::Stats => return said(libraries.stats()),
            Task::Load(text, is_replacing) => Reply::string(changed.load(text, *is_replacing)?),
            Task::Delete(name) => match changed.delete(name) {
                true => Reply::Ok,
                false => return Err("ERR Library not found".to_owned()),
            },
            Task::Restore(dump, policy) => {
                changed.restore(dump, *policy)?;
                Reply::Ok
            }
            Task::Flush => {
                changed = Libraries::default();
                Reply::Ok
            }
        };
        for text in changed.texts() {
            check_length(text, self.library_bytes_max)?;
        }
        let is_empty_already = was == Watched::Absent;
        if changed == *libraries && (is_empty_already || !changed.is_empty()) {
            return Ok(Some(Answer::Reply(reply)));
        }
        let key = Bytes::from_static(LIBRARIES);
        let command = match changed.is_empty() {
            true => Program::builtin(["DEL".into(), key.clone()]),
            false if matches!(self.task, Task::Delete(_)) => {
                let text = Bytes::from_static(SET_ON_LOW_DISK.as_bytes());
                let script = Script::new(text, vec![key.clone()], vec![changed.dump()])?;
                script.into()
            }
            false => Program::builtin(["SET".into(), key.clone(), changed.dump()]),
        };
        let program = Transaction::new(vec![command], vec![(key.clone(), was)]).into();
        let keys = vec![key];
        wanted.push((0, Op::Update { keys, program }));
        self.step = Step::Change(reply);
        Ok(None)
    }

    pub(super) fn finish(self) -> Answer {
        self.answer.unwrap_or(Answer::Reply(Reply::Nil))
    }
}

fn damaged(why: &str) -> String {
    let why = why.strip_prefix("ERR ").unwrap_or(why);
    format!(
        "ERR the stored function libraries cannot be read ({why}). Run FUNCTION FLUSH and load \
        them again"
    )
}

fn is_error(said: &Reply) -> bool {
    matches!(said, Reply::Error(_))
}
