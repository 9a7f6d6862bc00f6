//! A program: a command, a script or a transaction, parsed and ready to run.
//!
//! **Invariants**
//!
//! 1. A program carries its [words](Program::words), the form in which nodes send it to each other.
//!    Parsing them gives the same program again, on older nodes too.
//! 2. A front-end builds a program once. Only a node that receives words parses them.
//! 3. Running a program changes nothing but the working set, so a run can be repeated or discarded.

use std::hash::{Hash, Hasher};
use std::sync::Arc;

use bytes::Bytes;
use mds_commands::{Flags, Growth, Handler, Published, Reply, Spec, WorkingSet, find};

use crate::load::BRIEF_WORDS_MAX;
use crate::{
    Allowance, Answers, LoadBatch, Maintenance, Needs, Script, TIME_MAX, Trace, Transaction,
};

/// The word before those of a [traced](Program::traced) program.
const TRACED: &str = "mds.traced";

/// A command, a script or a transaction. Clones share the words and the parsed form.
#[derive(Clone)]
pub struct Program {
    kind: Kind,
    words: Arc<[Bytes]>,
}

#[derive(Clone)]
enum Kind {
    Command(&'static Spec),
    Flush,
    Publish { is_sharded: bool },
    Script(Arc<Script>),
    Transaction(Arc<Transaction>),
    Load(Arc<LoadBatch>),
    Maintenance(Box<Maintenance>),
}

impl Program {
    /// A command whose row has been looked up. The row must be [runnable](Spec::is_runnable).
    pub fn command(spec: &'static Spec, words: Arc<[Bytes]>) -> Program {
        let kind = Kind::Command(spec);
        Program { kind, words }
    }

    /// Parses the words of a command, a script or a transaction. A command's arguments are checked
    /// when it runs.
    ///
    /// # Errors
    /// The words are malformed, or name a command that cannot run on keys.
    pub fn parse(words: impl Into<Arc<[Bytes]>>) -> Result<Program, String> {
        let words: Arc<[Bytes]> = words.into();
        match words.split_first() {
            Some((first, rest)) if first == TRACED => {
                let Program { kind, .. } = Program::parse_untraced(rest.into())?;
                Ok(Program { kind, words })
            }
            _ => Program::parse_untraced(words),
        }
    }

    fn parse_untraced(words: Arc<[Bytes]>) -> Result<Program, String> {
        if let Some(batch) = LoadBatch::parse(&words) {
            let kind = Kind::Load(Arc::new(batch?));
            return Ok(Program { kind, words });
        }
        match Transaction::parse(&words) {
            Some(transaction) => {
                let kind = Kind::Transaction(Arc::new(transaction?));
                Ok(Program { kind, words })
            }
            None => Program::parse_one(words),
        }
    }

    /// A command that this code composes itself.
    ///
    /// # Panics
    /// If the words are not a runnable command, a flush or a `PUBLISH`.
    pub fn builtin(words: impl IntoIterator<Item = impl Into<Bytes>>) -> Program {
        let words = words.into_iter().map(Into::into).collect();
        Program::parse_one(words).expect("the name of a built-in command")
    }

    /// The part of the `FLUSHALL` with this ID that flushes the database of a transaction.
    pub fn flushall(id: u64) -> Program {
        Program::builtin([b"FLUSHALL".to_vec(), id.to_le_bytes().to_vec()])
    }

    /// Parses a command or a script. `FLUSHALL` flushes only the database that it runs in.
    pub(crate) fn parse_one(words: Arc<[Bytes]>) -> Result<Program, String> {
        let spec = words.first().and_then(|name| find(name));
        let kind = match spec {
            Some(spec) if spec.is_runnable() => Kind::Command(spec),
            Some(spec) if matches!(spec.handler, Handler::FlushDb | Handler::FlushAll) => {
                Kind::Flush
            }
            Some(spec)
                if matches!(spec.handler, Handler::Publish | Handler::Spublish)
                    && spec.takes(words.len()) =>
            {
                let is_sharded = spec.handler == Handler::Spublish;
                Kind::Publish { is_sharded }
            }
            _ => {
                let script = Script::parse(&words).ok_or("this node does not know the command")?;
                Kind::Script(Arc::new(script?))
            }
        };
        Ok(Program { kind, words })
    }

    /// The form in which nodes send it to each other.
    pub fn words(&self) -> &Arc<[Bytes]> {
        &self.words
    }

    /// The total length of its words.
    pub fn bytes(&self) -> usize {
        self.words.iter().map(Bytes::len).sum()
    }

    /// Its row, if it is a single command.
    pub fn spec(&self) -> Option<&'static Spec> {
        match self.kind {
            Kind::Command(spec) => Some(spec),
            _ => None,
        }
    }

    /// Its script, if it is one.
    pub fn script(&self) -> Option<&Script> {
        match &self.kind {
            Kind::Script(script) => Some(script),
            _ => None,
        }
    }

    /// Its batch, if it belongs to a load.
    pub fn load(&self) -> Option<&LoadBatch> {
        match &self.kind {
            Kind::Load(batch) => Some(batch),
            _ => None,
        }
    }

    /// Its task, if it is maintenance.
    pub fn maintenance(&self) -> Option<&Maintenance> {
        match &self.kind {
            Kind::Maintenance(task) => Some(task),
            _ => None,
        }
    }

    /// As [`Program::maintenance`], to change the task.
    pub fn maintenance_mut(&mut self) -> Option<&mut Maintenance> {
        match &mut self.kind {
            Kind::Maintenance(task) => Some(task),
            _ => None,
        }
    }

    /// Whether its client relies on the versions of its keys. No other program may then change them
    /// under the same version.
    pub fn is_versioned(&self) -> bool {
        match &self.kind {
            Kind::Command(spec) => spec.has(Flags::VERSIONED),
            Kind::Transaction(transaction) => transaction.is_watching(),
            _ => false,
        }
    }

    /// Whether it may unblock a client that waits for a key, as in `BLPOP`.
    pub fn may_unblock(&self) -> bool {
        self.spec().is_none_or(Spec::may_unblock)
    }

    /// Whether it is a script, or a transaction with one.
    pub fn has_scripts(&self) -> bool {
        match &self.kind {
            Kind::Script(_) => true,
            Kind::Transaction(transaction) => transaction.has_scripts(),
            _ => false,
        }
    }

    /// Whether it may publish messages other than keyspace events.
    pub fn may_publish(&self) -> bool {
        match &self.kind {
            Kind::Script(_) | Kind::Publish { .. } => true,
            Kind::Transaction(transaction) => transaction.may_publish(),
            _ => false,
        }
    }

    /// The indexes of the [words](Program::words) that are the texts of its scripts.
    pub fn text_places(&self) -> Vec<usize> {
        match &self.kind {
            Kind::Script(script) => vec![self.words.len() - script.words_after_text() - 1],
            Kind::Transaction(transaction) if transaction.has_scripts() => {
                let texts = transaction.text_ids();
                let id = |word: &Bytes| (word.as_ptr().addr(), word.len());
                let places = 0..self.words.len();
                (places.filter(|at| texts.contains(&id(&self.words[*at])))).collect()
            }
            _ => Vec::new(),
        }
    }

    /// Whether it may use keys that it does not name.
    pub fn finds_keys(&self) -> bool {
        match &self.kind {
            Kind::Command(spec) => spec.has(Flags::KEY_PATTERNS),
            Kind::Flush => true,
            Kind::Script(script) => script.finds_keys(),
            Kind::Transaction(transaction) => transaction.finds_keys(),
            Kind::Load(batch) => batch.commands.iter().any(Program::finds_keys),
            Kind::Publish { .. } | Kind::Maintenance(_) => false,
        }
    }

    /// Whether its reply certainly depends only on the keys that it names.
    pub fn keeps_to_named_keys(&self) -> bool {
        match &self.kind {
            Kind::Command(spec) => {
                let row = self.words.get(1).map_or(*spec, |word| spec.resolve(word));
                !self.finds_keys()
                    && row.takes(self.words.len())
                    && row.keys.of(&self.words).next().is_some()
            }
            Kind::Transaction(transaction) => transaction.keeps_to_named_keys(),
            _ => false,
        }
    }

    /// What its scripts may ask a front-end.
    pub fn needs(&self) -> Needs {
        match &self.kind {
            Kind::Script(script) => script.needs(),
            Kind::Transaction(transaction) => transaction.needs(),
            _ => Needs::default(),
        }
    }

    /// The same program, in which the scripts that may ask have these answers.
    #[must_use]
    pub fn with_answers(&self, answers: &Arc<Answers>) -> Program {
        match &self.kind {
            Kind::Script(script) if script.needs() != Needs::default() => {
                Script::clone(script).with_answers(answers.clone()).into()
            }
            Kind::Transaction(transaction) => transaction.with_answers(answers).into(),
            _ => self.clone(),
        }
    }

    /// The same script or transaction, whose reply also holds the [`Trace`] of its scripts. It
    /// cannot be part of a transaction.
    #[must_use]
    pub fn traced(&self) -> Program {
        let words = self.words.iter().cloned();
        Program {
            kind: self.kind.clone(),
            words: std::iter::once(TRACED.into()).chain(words).collect(),
        }
    }

    /// Whether it is refused before it starts while commands may not add data.
    pub(crate) fn needs_space(&self) -> bool {
        match &self.kind {
            Kind::Command(spec) => {
                let row = self.words.get(1).map_or(*spec, |word| spec.resolve(word));
                row.adds_data(&self.words)
            }
            Kind::Script(script) => script.growth_on_low_disk() == Growth::Refused,
            _ => false,
        }
    }

    /// Runs it with the largest allowance, and returns its reply.
    pub fn run(&self, db: &mut WorkingSet) -> Reply {
        let reply = self.run_within(db, &mut Allowance::full(TIME_MAX));
        reply.unwrap_or(Reply::Nil)
    }

    /// Runs it and returns its reply. `None`: it needs a larger allowance, and has changed nothing.
    pub fn run_within(&self, db: &mut WorkingSet, allowance: &mut Allowance) -> Option<Reply> {
        let is_traced = self.words.first().is_some_and(|first| first == TRACED);
        let mut trace = is_traced.then(Trace::default);
        let reply = self.run_tracing(db, allowance, &mut trace)?;
        Some(match trace {
            Some(trace) => trace.attach(reply),
            None => reply,
        })
    }

    /// As [`Program::run_within`]. The calls of its scripts are added to `trace`, if there is one.
    pub(crate) fn run_tracing(
        &self,
        db: &mut WorkingSet,
        allowance: &mut Allowance,
        trace: &mut Option<Trace>,
    ) -> Option<Reply> {
        Some(match &self.kind {
            Kind::Command(spec) => db.run_spec(spec, &self.words).unwrap_or_else(Reply::Error),
            Kind::Flush => {
                let id = self.words.get(1).and_then(|word| word.first_chunk());
                db.flush(id.copied().map(u64::from_le_bytes))
                    .unwrap_or_else(Reply::Error)
            }
            Kind::Publish { is_sharded } => {
                let published = db.publish(Published {
                    channel: self.words[1].clone(),
                    message: self.words[2].clone(),
                    is_sharded: *is_sharded,
                });
                published.map_or_else(Reply::Error, |count| Reply::length(count.unwrap_or(0)))
            }
            Kind::Script(script) => script.run_within(db, allowance, trace)?,
            Kind::Transaction(transaction) => transaction.run_within(db, allowance, trace)?,
            Kind::Load(_) if self.words.len() > BRIEF_WORDS_MAX && !allowance.is_last => {
                return None;
            }
            Kind::Load(batch) => batch.run(db),
            Kind::Maintenance(task) => task.run(db),
        })
    }
}

impl From<Script> for Program {
    fn from(script: Script) -> Program {
        Program {
            words: script.words(),
            kind: Kind::Script(Arc::new(script)),
        }
    }
}

impl From<Transaction> for Program {
    fn from(transaction: Transaction) -> Program {
        Program {
            words: transaction.words(),
            kind: Kind::Transaction(Arc::new(transaction)),
        }
    }
}

impl From<Maintenance> for Program {
    fn from(task: Maintenance) -> Program {
        Program {
            words: task.words().into(),
            kind: Kind::Maintenance(Box::new(task)),
        }
    }
}

/// Programs are compared by their words.
impl PartialEq for Program {
    fn eq(&self, other: &Program) -> bool {
        self.words == other.words
    }
}

impl Eq for Program {}

impl Hash for Program {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.words.hash(state);
    }
}

impl std::fmt::Debug for Program {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.maintenance() {
            Some(task) => task.fmt(f),
            None => self.words.fmt(f),
        }
    }
}
