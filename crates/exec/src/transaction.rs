//! `MULTI` to `EXEC`: commands that run atomically.
//!
//! **Invariants**
//!
//! 1. A command that fails as it would in Redis fails alone, and the others take effect.
//! 2. A command that exceeds a limit of this database ([`WorkingSet::over_limit`]) aborts the whole
//!    transaction. In Redis it would have succeeded, so applications do not expect a part of their
//!    transaction to be missing.
//! 3. The commands of a [batch](Transaction::batch) are independent: each fails alone.
//! 4. A script that needs [answers](Answers) aborts the transaction with its questions.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;

use bytes::Bytes;
use mds_commands::{Growth, Refusal, Reply, WorkingSet};
use mds_types::{Hlc, NodeId, Version, planted};

use crate::words::{number, number_of};
use crate::{Allowance, Answers, Needs, Program, Trace};

/// The most commands in a transaction.
pub const COMMANDS_MAX: usize = 200_000;

/// A transaction with more commands runs only with the last allowance.
const BRIEF_COMMANDS_MAX: usize = 10_000;

/// How often a transaction starts again to take back just one more script.
const RESTARTS_MAX: usize = 3;

/// On the wire, this precedes a script whose text is that of an earlier command. The index of that
/// command and the place of the missing word follow it.
const SAME_TEXT: &str = "=";

const STOPPED: &str = "ERR the transaction was stopped, and wrote nothing";

/// The first word of a transaction on the wire.
const NAME: &str = "mds.exec";

/// The first word of a [batch](Transaction::batch).
const BATCH: &str = "mds.series";

/// The state of a key at the time of `WATCH`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Watched {
    /// Absent. A value that is created and deleted again in the meantime is not noticed.
    Absent,
    /// Absent since the record with this version was deleted or expired. `None`: no record exists.
    AbsentSince(Option<Version>),
    /// This version.
    Version(Version),
    /// A hash with expiring fields, in this version and at this Unix time in milliseconds. A field
    /// that expires later changes the hash, although its version stays until the field is purged.
    Fields(Version, u64),
}

impl Watched {
    /// What a read has found: the version of the key's record, and whether that has a value.
    pub fn of(version: Option<Version>, is_live: bool) -> Watched {
        match version {
            Some(version) if is_live => Watched::Version(version),
            _ => Watched::AbsentSince(version),
        }
    }

    /// The two numbers of its version, with a leading minus if the key is absent. A time follows
    /// the second number, after `@`.
    fn words(self) -> [Bytes; 2] {
        let (sign, version) = match self {
            Watched::Absent => ("", Version::default()),
            Watched::AbsentSince(version) => ("-", version.unwrap_or_default()),
            Watched::Version(version) | Watched::Fields(version, _) => ("", version),
        };
        let node = match self {
            Watched::Fields(_, at_ms) => format!("{}@{at_ms}", version.node.0).into(),
            _ => number(version.node.0),
        };
        [format!("{sign}{}", version.hlc.0).into(), node]
    }

    fn parse(hlc: &[u8], node: &[u8]) -> Option<Watched> {
        let of_absence = hlc.strip_prefix(b"-");
        let mut parts = node.splitn(2, |byte| *byte == b'@');
        let version = Version {
            hlc: Hlc(number_of(of_absence.unwrap_or(hlc))?),
            node: NodeId(number_of(parts.next()?)?),
        };
        if let Some(at_ms) = parts.next() {
            return Some(Watched::Fields(version, number_of(at_ms)?));
        }
        let version = (version.hlc != Hlc(0)).then_some(version);
        Some(match of_absence {
            Some(_) => Watched::AbsentSince(version),
            None => version.map_or(Watched::Absent, Watched::Version),
        })
    }
}

/// Why the commands of a transaction are rolled back.
enum Abort {
    /// A script needs a greater allowance.
    Allowance,
    /// The script with this index has failed, and its writes cannot be taken back separately.
    ScriptFailed(usize),
    /// A limit was exceeded, or a script has questions; the front-end gets this error.
    Limit(Refusal),
}

/// Commands and scripts that run as one program.
#[derive(PartialEq, Eq, Debug)]
pub struct Transaction {
    commands: Vec<Program>,
    watched: Vec<(Bytes, Watched)>,
    is_batch: bool,
}

impl Transaction {
    /// If one of the `watched` keys has changed, no command runs and the reply is a nil array.
    pub fn new(commands: Vec<Program>, watched: Vec<(Bytes, Watched)>) -> Transaction {
        Transaction {
            commands,
            watched,
            is_batch: false,
        }
    }

    /// Consecutive commands of a pipeline. Each has its own allowance. The batch stops before a
    /// script that needs more than [`Allowance::BRIEF`], unless that is its first command. The
    /// number of replies shows how many commands ran.
    pub fn batch(commands: Vec<Program>) -> Transaction {
        Transaction {
            is_batch: true,
            ..Transaction::new(commands, Vec::new())
        }
    }

    /// Its commands, without the scripts whose text an earlier one has.
    fn with_each_text_once(&self) -> impl Iterator<Item = &Program> {
        let mut seen = HashSet::new();
        let is_new = move |it: &&Program| it.script().is_none_or(|it| seen.insert(it.text_id()));
        self.commands.iter().filter(is_new)
    }

    /// The [`Script::text_id`](crate::Script::text_id) of each of its scripts.
    pub(crate) fn text_ids(&self) -> BTreeSet<(usize, usize)> {
        let scripts = self.commands.iter().filter_map(Program::script);
        scripts.map(|script| script.text_id()).collect()
    }

    /// Its form on the wire.
    pub(crate) fn words(&self) -> Arc<[Bytes]> {
        let name = if self.is_batch { BATCH } else { NAME };
        let lengths = self
            .commands
            .iter()
            .map(|command| 1 + command.words().len());
        let mut words = Vec::with_capacity(2 + 3 * self.watched.len() + lengths.sum::<usize>());
        words.push(Bytes::from_static(name.as_bytes()));
        words.push(number(self.watched.len() as u64));
        for (key, watched) in &self.watched {
            words.push(key.clone());
            words.extend(watched.words());
        }
        let mut texts = HashMap::new();
        for (index, command) in self.commands.iter().enumerate() {
            let (mut head, mut tail) = (&command.words()[..], &[][..]);
            if let Some(script) = command.script()
                && let first = *texts.entry(script.text_id()).or_insert(index)
                && first < index
            {
                let place = head.len() - script.words_after_text() - 1;
                words.extend([SAME_TEXT.into(), number(first as u64), number(place as u64)]);
                (head, tail) = (&head[..place], &head[place + 1..]);
            }
            words.push(number((head.len() + tail.len()) as u64));
            words.extend(head.iter().chain(tail).cloned());
        }
        words.into()
    }

    /// Parses that form. `None`: the words are not a transaction.
    pub(crate) fn parse(words: &[Bytes]) -> Option<Result<Transaction, String>> {
        let [name, count, rest @ ..] = words else {
            return None;
        };
        let is_batch = name == BATCH;
        if name != NAME && !is_batch {
            return None;
        }
        let parsed = parse_rest(count, rest).map(|it| Transaction { is_batch, ..it });
        Some(parsed.ok_or_else(|| {
            "the transaction is truncated, or has a command that this node does not know".to_owned()
        }))
    }

    /// Whether it has watched keys.
    pub(crate) fn is_watching(&self) -> bool {
        !self.watched.is_empty()
    }

    pub(crate) fn has_scripts(&self) -> bool {
        self.commands.iter().any(Program::has_scripts)
    }

    pub(crate) fn may_publish(&self) -> bool {
        self.commands.iter().any(Program::may_publish)
    }

    /// Whether one of its commands may use keys that it does not name.
    pub(crate) fn finds_keys(&self) -> bool {
        self.with_each_text_once().any(Program::finds_keys)
    }

    /// See [`Program::keeps_to_named_keys`].
    pub(crate) fn keeps_to_named_keys(&self) -> bool {
        !self.is_watching() && self.commands.iter().all(Program::keeps_to_named_keys)
    }

    /// What its scripts may ask a front-end.
    pub(crate) fn needs(&self) -> Needs {
        let needs = self.with_each_text_once().map(Program::needs);
        needs.fold(Needs::default(), Needs::union)
    }

    /// The same transaction, in which the scripts that may ask have these answers.
    pub(crate) fn with_answers(&self, answers: &Arc<Answers>) -> Transaction {
        let commands = self.commands.iter().map(|it| it.with_answers(answers));
        Transaction {
            commands: commands.collect(),
            watched: self.watched.clone(),
            ..*self
        }
    }

    /// None: its scripts need a greater allowance, and nothing has changed.
    pub(crate) fn run_within(
        &self,
        db: &mut WorkingSet,
        allowance: &mut Allowance,
        trace: &mut Option<Trace>,
    ) -> Option<Reply> {
        if self.commands.len() > BRIEF_COMMANDS_MAX && !allowance.is_last {
            return None;
        }
        // Nothing can abort these, so they need no savepoint, which would copy their collections.
        if self.is_batch && !self.has_scripts() {
            let replies = self.commands.iter().map(|command| command.run(db));
            return Some(Reply::Array(replies.collect()));
        }
        // As in Redis, one command that is refused for lack of space discards them all.
        if db.growth() == Growth::Refused
            && !self.is_batch
            && self.commands.iter().any(Program::needs_space)
        {
            let why = format!(
                "EXECABORT Transaction discarded because of: {}",
                db.shortage.error()
            );
            return Some(Reply::Error(why.into()));
        }
        let is_as_watched = |(key, watched): &(Bytes, Watched)| match watched {
            Watched::Absent => !db.is_there(key),
            Watched::AbsentSince(since) => {
                db.is_absent_since(key, *since) || planted!(WatchSeesNoVersion)
            }
            Watched::Version(version) => {
                db.version(key) == Some(*version) || planted!(WatchSeesNoVersion)
            }
            Watched::Fields(version, at_ms) => {
                db.version(key) == Some(*version) && !db.has_field_expired_since(key, *at_ms)
            }
        };
        if !self.watched.iter().all(is_as_watched) {
            return Some(Reply::NilArray);
        }
        // To undo one script, the working set copies each collection that it changes. For many
        // scripts on one collection that is quadratic, so it is done only for those that have
        // failed after a write, as long as they are few.
        let mut failed = Vec::new();
        loop {
            let undoes_each = self.is_batch || failed.len() > RESTARTS_MAX;
            db.begin_step();
            *trace = trace.as_ref().map(|_| Trace::default());
            let is_undone = |index| undoes_each || failed.contains(&index);
            let outcome = self.run_all(db, allowance, trace, is_undone);
            db.end_step(outcome.is_ok());
            match outcome {
                Ok(replies) => return Some(Reply::Array(replies)),
                Err(Abort::Limit(why)) => return Some(Reply::Error(why)),
                Err(Abort::Allowance) => return None,
                Err(Abort::ScriptFailed(index)) => failed.push(index),
            }
        }
    }

    /// Runs the commands in order. `is_undone`: whether the script with an index can be taken back
    /// alone.
    fn run_all(
        &self,
        db: &mut WorkingSet,
        allowance: &mut Allowance,
        trace: &mut Option<Trace>,
        is_undone: impl Fn(usize) -> bool,
    ) -> Result<Vec<Reply>, Abort> {
        let (mut steps, mut bytes, limits) = (0, 0, *allowance);
        let exceeded = |why: String| match limits.is_last {
            true => Abort::Limit(format!("{STOPPED}: {why}").into()),
            false => Abort::Allowance,
        };
        let mut replies = Vec::with_capacity(self.commands.len());
        // Other requests may have run on this working set before.
        db.take_exceeded_limit();
        for (index, command) in self.commands.iter().enumerate() {
            // A script pays for its own words, and its text is compiled once.
            let words = command.spec().map_or(&[][..], |_| command.words());
            steps += db.steps_of(command.spec(), words) + db.take_extra_steps();
            if steps > limits.command_steps {
                return Err(exceeded("its commands process too much data".to_owned()));
            }
            let may_wait = self.is_batch && !replies.is_empty();
            if may_wait {
                *allowance = Allowance::BRIEF;
            }
            let reply = match command.script() {
                Some(script) if !is_undone(index) => {
                    let effects = db.effects();
                    let outcome = script.run_without_undo(db, allowance, trace);
                    match outcome.ok_or(Abort::Allowance)? {
                        Ok(reply) => Some(reply),
                        Err(why) => (db.effects() == effects).then_some(Reply::Error(why)),
                    }
                }
                _ => match command.run_tracing(db, allowance, trace) {
                    None if may_wait => break,
                    None => return Err(Abort::Allowance),
                    reply => reply,
                },
            };
            if let Some(why) = db.take_exceeded_limit().filter(|_| !self.is_batch) {
                let why = why.strip_prefix("ERR ").unwrap_or(&why);
                let why = format!("{STOPPED}: command {} exceeds a limit: {why}", index + 1);
                return Err(Abort::Limit(why.into()));
            }
            let reply = reply.ok_or(Abort::ScriptFailed(index))?;
            if let (Reply::Error(questions), Some(script)) = (&reply, command.script())
                && script.is_asking(&reply)
            {
                return Err(Abort::Limit(questions.clone()));
            }
            bytes += bytes_of(&reply);
            if bytes > limits.reply_bytes {
                let most = limits.reply_bytes;
                return Err(exceeded(format!(
                    "its replies are too long: the limit is {most} bytes"
                )));
            }
            replies.push(reply);
        }
        Ok(replies)
    }
}

fn parse_rest(count: &[u8], mut rest: &[Bytes]) -> Option<Transaction> {
    let mut watched = Vec::new();
    for _ in 0..number_of(count)? {
        let [key, hlc, node, others @ ..] = rest else {
            return None;
        };
        watched.push((key.clone(), Watched::parse(hlc, node)?));
        rest = others;
    }
    let size = |word: &Bytes| usize::try_from(number_of(word)?).ok();
    let mut commands = Vec::<Program>::new();
    while !rest.is_empty() {
        let mut shared = None;
        if let [sign, first, place, others @ ..] = rest
            && sign == SAME_TEXT
        {
            let text = commands.get(size(first)?)?.script()?.text();
            shared = Some((size(place)?, text));
            rest = others;
        }
        let count = size(rest.split_off_first()?)?;
        let command = rest.split_off(..count)?;
        let words = match shared {
            Some((place, text)) => {
                let (head, tail) = command.split_at_checked(place)?;
                head.iter().chain([text]).chain(tail).cloned().collect()
            }
            None => command.into(),
        };
        commands.push(Program::parse_one(words).ok()?);
    }
    Some(Transaction::new(commands, watched))
}

fn bytes_of(reply: &Reply) -> usize {
    let pairs = |pairs: &[(Reply, Reply)]| {
        let pairs = pairs.iter();
        pairs
            .map(|(one, other)| bytes_of(one) + bytes_of(other))
            .sum()
    };
    match reply {
        Reply::Bulk(bytes)
        | Reply::Double(bytes)
        | Reply::Line(bytes)
        | Reply::BigNumber(bytes)
        | Reply::Verbatim(_, bytes) => bytes.len(),
        Reply::Error(text) => text.len(),
        Reply::Encoded(encoded) => encoded.bytes(),
        Reply::Array(replies)
        | Reply::Push(replies)
        | Reply::Set(replies)
        | Reply::Shaped(_, replies) => replies.iter().map(bytes_of).sum(),
        Reply::Map(entries) | Reply::Pairs(entries) | Reply::ByKey(entries) => pairs(entries),
        Reply::Ok
        | Reply::Status(_)
        | Reply::Nil
        | Reply::NilArray
        | Reply::Integer(_)
        | Reply::Boolean(_) => 0,
    }
}

#[cfg(test)]
mod tests {
    use mds_commands::Found;
    use mds_types::Body;

    use super::*;

    fn commands(text: &str) -> Vec<Program> {
        let word = |word: &str| Bytes::from(word.to_owned());
        let lines = text.split(';');
        lines
            .map(|line| Program::builtin(line.split(' ').map(word)))
            .collect()
    }

    fn version(hlc: u64) -> Version {
        Version {
            hlc: Hlc(hlc),
            node: NodeId(2),
        }
    }

    /// A working set with the keys `k`, where this is, and `l`, where nothing is.
    fn working_set(bytes_max: usize, current: Option<(Bytes, Version)>) -> WorkingSet {
        let mut db = WorkingSet::new(1_000, bytes_max, 0);
        let found = current.map(|(bytes, version)| Found {
            body: Body::Value(bytes),
            expires_at_ms: None,
            version: Some(version),
        });
        db.place("k".into(), found);
        db.place("l".into(), None);
        db
    }

    fn run(text: &str, watched: Option<Watched>, db: &mut WorkingSet) -> Reply {
        let watched = watched.map(|watched| ("k".into(), watched));
        let sent = Transaction::new(commands(text), watched.into_iter().collect());
        let arrived = Transaction::parse(&sent.words()).unwrap().unwrap();
        assert_eq!(arrived, sent);
        Program::from(arrived).run(db)
    }

    #[test]
    fn its_commands_see_each_other_and_one_that_fails_leaves_the_others() {
        let mut db = working_set(100, None);
        let text = "incr k;append k x;incr k;rpush l a b;rename l k;llen k";
        let Reply::Array(replies) = run(text, None, &mut db) else {
            panic!("no list");
        };
        assert_eq!(replies[..2], [Reply::Integer(1), Reply::Integer(2)]);
        assert!(matches!(&replies[2], Reply::Error(why) if why.contains("not an integer")));
        assert_eq!(
            replies[3..],
            [Reply::Integer(2), Reply::Ok, Reply::Integer(2)]
        );
        assert!(db.is_changed() && db.is_there(b"k") && !db.is_there(b"l"));
    }

    #[test]
    fn it_does_nothing_if_something_else_is_watched() {
        let present = || Some((Bytes::from_static(b"7"), version(5)));
        for (watched, current) in [
            (Watched::Version(version(4)), present()),
            (Watched::Version(version(5)), None),
            (Watched::Absent, present()),
            (Watched::AbsentSince(Some(version(5))), present()),
        ] {
            let mut db = working_set(100, current);
            assert_eq!(run("incr k", Some(watched), &mut db), Reply::NilArray);
            assert!(!db.is_changed());
        }
        for (watched, current) in [
            (Watched::Version(version(5)), present()),
            (Watched::Absent, None),
            (Watched::AbsentSince(None), None),
            (Watched::AbsentSince(Some(version(5))), None),
        ] {
            let mut db = working_set(100, current);
            assert_ne!(run("incr k", Some(watched), &mut db), Reply::NilArray);
        }
    }

    #[test]
    fn a_field_that_expires_after_the_watch_aborts_it() {
        let mut source = WorkingSet::new(0, 1_000, 0);
        for command in commands("hset k a 1 b 2 c 3;hpexpireat k 500 fields 1 a") {
            command.run(&mut source);
        }
        let stored = source.into_results().next().unwrap().1.unwrap();
        for (watched_ms, now_ms, is_aborted) in
            [(1, 499, false), (499, 500, true), (500, 900, false)]
        {
            let mut db = WorkingSet::new(now_ms, 1_000, 0);
            let found = Found {
                body: stored.body.clone(),
                expires_at_ms: stored.expires_at_ms,
                version: Some(version(5)),
            };
            db.place("k".into(), Some(found));
            let watched = Watched::Fields(version(5), watched_ms);
            let reply = run("hset k d 4", Some(watched), &mut db);
            assert_eq!(reply == Reply::NilArray, is_aborted, "at {now_ms}");
        }
    }

    #[test]
    fn what_would_hold_up_all_others_is_stopped() {
        let long = Bytes::from(vec![b'x'; 16 << 20]);
        let apply = |command: &str, count: usize| {
            let mut db = working_set(32 << 20, Some((long.clone(), version(1))));
            let commands = vec![commands(command)[0].clone(); count];
            let reply = Program::from(Transaction::new(commands, Vec::new())).run(&mut db);
            (db.is_changed(), reply)
        };
        for (command, count) in [("append k x", 100), ("get k", 2)] {
            let (is_changed, reply) = apply(command, count);
            assert!(!is_changed);
            assert!(matches!(reply, Reply::Error(_)), "{command}");
        }
        assert!(apply("append k x", 2).0);
    }

    #[test]
    fn words_that_are_cut_off_are_refused() {
        let words = Transaction::new(commands("set k v"), Vec::new()).words();
        for end in 2..words.len() {
            let parsed = Transaction::parse(&words[..end]).unwrap();
            assert_eq!(parsed.is_ok(), end == 2, "{end}");
        }
    }

    /// Released nodes parse exactly these words.
    #[test]
    fn the_form_on_the_wire_is_stable() {
        let script = crate::Script::new("return 1".into(), vec!["k".into()], vec!["a".into()]);
        let commands = [commands("incr k"), vec![script.unwrap().into()]].concat();
        let watched = vec![("k".into(), Watched::AbsentSince(Some(version(5))))];
        let body = "2,incr,k,5,mds.eval,return 1,1,k,a";
        for (transaction, head) in [
            (
                Transaction::new(commands.clone(), watched),
                "mds.exec,1,k,-5,2",
            ),
            (Transaction::batch(commands), "mds.series,0"),
        ] {
            let words = Program::from(transaction).words().join(&b',');
            assert_eq!(words, format!("{head},{body}").as_bytes());
        }
    }

    #[test]
    fn the_text_of_a_script_is_sent_once() {
        let text = Bytes::from("return ARGV[1]");
        let call = |argument: &'static str| {
            let script = crate::Script::new(text.clone(), Vec::new(), vec![argument.into()]);
            Program::from(script.unwrap())
        };
        let commands = [commands("get k"), vec![call("a"), call("b")]].concat();
        let sent = Transaction::new(commands, Vec::new());
        let mut words = sent.words().to_vec();
        let expected = "mds.exec,0,2,get,k,4,mds.eval,return ARGV[1],0,a,=,1,1,3,mds.eval,0,b";
        assert_eq!(words.join(&b','), expected.as_bytes());
        assert_eq!(Transaction::parse(&words), Some(Ok(sent)));
        for (at, wrong) in [(11, "0"), (11, "2"), (12, "4")] {
            let right = std::mem::replace(&mut words[at], wrong.into());
            assert!(Transaction::parse(&words).unwrap().is_err());
            words[at] = right;
        }
    }

    #[test]
    fn unknown_commands_and_nested_transactions_are_refused() {
        for text in ["mds.exec 0 2 nosuch k", "mds.exec 0 2 mds.exec 0"] {
            let words: Vec<Bytes> = text.split(' ').map(Bytes::from).collect();
            assert!(Program::parse(words).is_err(), "{text}");
        }
    }
}
