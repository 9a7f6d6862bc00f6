//! Libraries of functions: `FUNCTION` and `FCALL`.
//!
//! All nodes have the same ones, as they are one value of the database, at a key that no client's
//! command names. So whoever calls a function reads that value first, from R replicas; and whoever
//! changes it has the change voted on, on condition that nobody else was faster.

use std::sync::Arc;

use bytes::Bytes;
use mds_access::User;
use mds_commands::{OUT_OF_SPACE, Reply};
use mds_exec::{Libraries, Policy, Program, Script, Transaction, Watched};
use mds_node::api::{Now, Op, Outcome, RequestError};
use mds_types::database::LIBRARIES;

use super::snapshot::Snapshot;
use super::{ScriptQueries, failed, unexpected};
use crate::connection::space::Space;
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
    Call(Call),
    /// The function is only looked up, for a transaction.
    Queue(Call),
}

/// A function with what it is given.
#[derive(Clone, Debug)]
pub(crate) struct Call {
    pub(crate) function: Bytes,
    pub(crate) keys: Vec<Bytes>,
    pub(crate) arguments: Vec<Bytes>,
    /// It has to be one that never writes.
    pub(crate) is_read: bool,
    /// Its keys may lie in several slots.
    pub(crate) is_cluster: bool,
    /// The front-end wants to know which commands it calls.
    pub(crate) is_traced: bool,
    /// Whose rights it needs.
    pub(crate) user: Option<Arc<User>>,
}

impl Call {
    fn script(&self, libraries: &Libraries) -> Result<Script, String> {
        let found = libraries.find(&self.function);
        let (library, function) = found.ok_or("ERR Function not found")?;
        if self.is_read && !function.is_read() {
            let why = "ERR Can not execute a script with write flag using *_ro command.";
            return Err(why.to_owned());
        }
        let name = Bytes::from(function.name.clone());
        let text = library.text.clone();
        let script = Script::of_function(text, name, self.keys.clone(), self.arguments.clone());
        let script = match &self.user {
            Some(user) => script.given_by(user),
            None => script,
        };
        Ok(match function.is_read() {
            true => script.read_only(),
            false => script,
        })
    }
}

/// One such command.
#[derive(Debug)]
pub(crate) struct OnLibraries {
    task: Task,
    step: Step,
    tries: usize,
    now: Now,
    /// How many replicas have the result of a vote, at least.
    replicas: u8,
    answer: Option<Answer>,
}

/// What was asked last.
#[derive(Debug)]
enum Step {
    /// Which libraries there are.
    Read,
    /// To store others; the client hears this then.
    Change(Reply),
    /// To carry a function out.
    Call,
    /// To read what a function that does not write looks at.
    CallToRead(Box<Snapshot>),
    /// To carry out a function that may have questions.
    ScriptQueries(Box<ScriptQueries>),
    /// Nothing more: the function was looked up.
    Queued(Box<Result<Script, String>>),
}

impl OnLibraries {
    pub(crate) fn new(task: Task, replicas: u8) -> OnLibraries {
        OnLibraries {
            task,
            step: Step::Read,
            tries: 0,
            now: Now::default(),
            replicas,
            answer: None,
        }
    }

    /// Where the keys are that it asks for, for a client that sees these.
    pub(super) fn space(&self, of_client: Space) -> Space {
        match self.step {
            Step::Read | Step::Change(_) | Step::Queued(_) => Space::Cluster,
            Step::Call | Step::CallToRead(_) => of_client,
            Step::ScriptQueries(ref queries) => queries.space(of_client),
        }
    }

    pub(super) fn queries(&mut self) -> Option<&mut ScriptQueries> {
        match &mut self.step {
            Step::ScriptQueries(queries) => Some(queries),
            _ => None,
        }
    }

    pub(super) fn snapshot(&mut self) -> Option<&mut Snapshot> {
        match &mut self.step {
            Step::CallToRead(snapshot) => Some(snapshot),
            _ => None,
        }
    }

    pub(super) fn start(&mut self, now: Now, wanted: &mut Vec<(u32, Op)>) {
        (self.now, self.step) = (now, Step::Read);
        let key = Bytes::from_static(LIBRARIES);
        wanted.push((0, Op::Get { key }));
    }

    pub(super) fn on_done(
        &mut self,
        now: Now,
        part: u32,
        result: Result<Outcome, RequestError>,
        wanted: &mut Vec<(u32, Op)>,
    ) {
        match &mut self.step {
            Step::CallToRead(snapshot) => return snapshot.on_done(part, result, wanted),
            Step::ScriptQueries(queries) => return queries.on_done(now, part, result, wanted),
            _ => {}
        }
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
                    return self.start(now, wanted);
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
            (Step::Call, Ok(Outcome::Updated { reply, .. })) => {
                Some(Answer::Written(reply, self.replicas))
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
            Task::Call(call) => {
                let call = call.clone();
                return self.call(libraries, &call, wanted);
            }
            Task::Queue(call) => {
                self.step = Step::Queued(Box::new(call.script(libraries)));
                return Ok(None);
            }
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

    fn call(
        &mut self,
        libraries: &Libraries,
        call: &Call,
        wanted: &mut Vec<(u32, Op)>,
    ) -> Result<Option<Answer>, String> {
        let script = call.script(libraries)?;
        let is_read = script.is_read();
        let mut keys = script.keys_to_load();
        let program = Program::from(script);
        let queries = ScriptQueries::new(
            &keys,
            &program,
            call.is_cluster,
            self.replicas,
            call.is_traced,
        );
        if let Some(mut queries) = queries {
            queries.start(self.now, wanted);
            self.step = Step::ScriptQueries(queries);
            return Ok(None);
        }
        if keys.is_empty() {
            keys = match crate::commands::run_without_keys(self.now, &program) {
                Ok(said) => return Ok(Some(Answer::Reply(said))),
                Err(keys) => keys,
            };
            if call.is_cluster {
                crate::commands::check_one_slot(&keys)?;
            }
        }
        if is_read {
            let mut snapshot = Box::new(Snapshot::new(keys, program));
            snapshot.start(self.now, wanted);
            self.step = Step::CallToRead(snapshot);
        } else {
            wanted.push((0, Op::Update { keys, program }));
            self.step = Step::Call;
        }
        Ok(None)
    }

    /// If it was for a transaction: the function, or why it cannot be called. The outer error is
    /// that nobody can say.
    pub(crate) fn take_queued(&mut self) -> Option<Result<Result<Script, String>, Reply>> {
        let Task::Queue(_) = self.task else {
            return None;
        };
        let step = std::mem::replace(&mut self.step, Step::Read);
        Some(match (step, self.answer.take()) {
            (Step::Queued(script), _) => Ok(*script),
            (_, Some(Answer::Reply(error))) => Err(error),
            _ => Err(failed(Err(unexpected()))),
        })
    }

    pub(super) fn finish(self) -> Answer {
        match (self.answer, self.step) {
            (Some(answer), _) => answer,
            (None, Step::CallToRead(snapshot)) => snapshot.finish(),
            (None, Step::ScriptQueries(queries)) => queries.finish(),
            (None, _) => Answer::Reply(Reply::Nil),
        }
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
