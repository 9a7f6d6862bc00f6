//! `MULTI` to `EXEC`: commands that are carried out as one step.
//!
//! **Invariants**
//!
//! 1. A command that fails as it would in Redis fails alone, and the others take effect.
//! 2. A command that exceeds a limit of this database ([`Scene::over_limit`]) aborts the whole
//!    transaction, even if a script catches the error. In Redis it would have succeeded, so
//!    applications do not expect a part of their transaction to be missing.
//! 3. The commands of a [series](Transaction::series) are independent: each fails alone.

use std::sync::Arc;

use bytes::Bytes;
use mds_commands::{Growth, OUT_OF_SPACE, Refusal, Scene, adds_data};
use mds_protocol::strings::Reply;
use mds_types::{FeatureLevel, Hlc, NodeId, Version, planted};

use super::command::may_find_keys;
use super::meter::{Allowance, with_all};
use super::words::{number, number_of};
use super::{Command, REPLY_BYTES_MAX, Script};

/// Steps that its commands may count for, without what scripts do.
const STEPS_MAX: usize = 1_000_000;

/// Commands of a transaction, at most.
pub const COMMANDS_MAX: usize = 10_000;

const STOPPED: &str = "ERR the transaction was stopped, and wrote nothing";

/// What a transaction is called among the words of commands.
const NAME: &str = "mds.exec";

/// What a [series](Transaction::series) is called there.
const SERIES: &str = "mds.series";

/// What was at a key when its client began to watch it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Watched {
    /// Nothing. What comes and goes meanwhile is not noticed.
    Absent,
    /// Nothing, since the record with this version was deleted or has expired, or for as long as
    /// anybody knows.
    AbsentSince(Option<Version>),
    /// This version.
    Version(Version),
}

impl Watched {
    /// What a read has found: the version of the key's record, and whether that has a value.
    pub fn of(version: Option<Version>, is_live: bool) -> Watched {
        match version {
            Some(version) if is_live => Watched::Version(version),
            _ => Watched::AbsentSince(version),
        }
    }

    /// As much of it as nodes of this level understand.
    #[must_use]
    pub fn at_level(self, level: FeatureLevel) -> Watched {
        match self {
            Watched::AbsentSince(_) if level < FeatureLevel::WATCHED_ABSENCE => Watched::Absent,
            watched => watched,
        }
    }

    /// The two numbers of its version, with a minus before them if that is of no value.
    fn words(self) -> [Bytes; 2] {
        let (sign, version) = match self {
            Watched::Absent => ("", Version::default()),
            Watched::AbsentSince(version) => ("-", version.unwrap_or_default()),
            Watched::Version(version) => ("", version),
        };
        [
            format!("{sign}{}", version.hlc.0).into(),
            number(version.node.0),
        ]
    }

    fn parse(hlc: &[u8], node: &[u8]) -> Option<Watched> {
        let of_absence = hlc.strip_prefix(b"-");
        let version = Version {
            hlc: Hlc(number_of(of_absence.unwrap_or(hlc))?),
            node: NodeId(number_of(node)?),
        };
        let version = (version.hlc != Hlc(0)).then_some(version);
        Some(match of_absence {
            Some(_) => Watched::AbsentSince(version),
            None => version.map_or(Watched::Absent, Watched::Version),
        })
    }
}

/// Why the commands of a transaction are taken back.
enum Abort {
    /// A script needs a greater allowance.
    Allowance,
    /// A script has failed whose writes cannot be taken back separately.
    ScriptFailed,
    /// A limit was exceeded; the client gets this error.
    Limit(Refusal),
}

/// Several commands.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Transaction {
    commands: Vec<Vec<Bytes>>,
    watched: Vec<(Bytes, Watched)>,
    is_series: bool,
}

impl Transaction {
    /// If something else is at one of the keys than was `watched`, none of the commands is carried
    /// out.
    pub fn new(commands: Vec<Vec<Bytes>>, watched: Vec<(Bytes, Watched)>) -> Transaction {
        Transaction {
            commands,
            watched,
            is_series: false,
        }
    }

    /// Commands of a pipeline, which share a vote and no allowance: none fails for what another has
    /// used up. It ends before a script that is not brief, unless that is its first command; the
    /// number of its replies says how far it has come.
    pub fn series(commands: Vec<Vec<Bytes>>) -> Transaction {
        Transaction {
            is_series: true,
            ..Transaction::new(commands, Vec::new())
        }
    }

    /// Whether a command can be part of one.
    pub fn takes(command: &[Bytes]) -> bool {
        Command::parse(command).is_some()
    }

    /// The words by which nodes hand it to each other.
    pub fn words(&self) -> Arc<[Bytes]> {
        let name = if self.is_series { SERIES } else { NAME };
        let mut words = vec![Bytes::from_static(name.as_bytes())];
        words.push(number(self.watched.len() as u64));
        for (key, watched) in &self.watched {
            words.push(key.clone());
            words.extend(watched.words());
        }
        for command in &self.commands {
            words.push(number(command.len() as u64));
            words.extend(command.iter().cloned());
        }
        words.into()
    }

    /// Reads such words. `None`: they are not a transaction's.
    pub(crate) fn parse(words: &[Bytes]) -> Option<Result<Transaction, String>> {
        let [name, count, rest @ ..] = words else {
            return None;
        };
        let is_series = name == SERIES;
        if name != NAME && !is_series {
            return None;
        }
        let parsed = parse_rest(count, rest).map(|it| Transaction { is_series, ..it });
        Some(parsed.ok_or_else(|| "the words of a transaction are cut off".to_owned()))
    }

    /// Whether it goes by the versions that keys have.
    pub fn is_watching(&self) -> bool {
        !self.watched.is_empty()
    }

    /// Carries its commands out. What its client hears is a list, or nothing if something else was
    /// watched.
    pub fn run(&self, scene: &mut Scene) -> Reply {
        with_all(|allowance| self.run_within(scene, allowance))
    }

    /// Whether one of its commands may use keys that it does not name.
    pub(crate) fn finds_keys(&self) -> bool {
        self.commands.iter().any(|words| may_find_keys(words))
    }

    /// None: its scripts need a greater allowance, and nothing has changed.
    pub(crate) fn run_within(&self, scene: &mut Scene, allowance: &mut Allowance) -> Option<Reply> {
        // As in Redis, one command that is refused for lack of space discards them all.
        let is_refused = |words: &Vec<Bytes>| match Script::parse(words) {
            Some(script) => script.is_ok_and(|it| it.growth_on_low_disk() == Growth::Refused),
            None => adds_data(words),
        };
        if scene.growth() == Growth::Refused
            && !self.is_series
            && self.commands.iter().any(is_refused)
        {
            let why = format!("EXECABORT Transaction discarded because of: {OUT_OF_SPACE}");
            return Some(Reply::Error(why.into()));
        }
        let is_as_watched = |(key, watched): &(Bytes, Watched)| match watched {
            Watched::Absent => !scene.is_there(key),
            Watched::AbsentSince(since) => {
                scene.is_absent_since(key, *since) || planted!(WatchSeesNoVersion)
            }
            Watched::Version(version) => {
                scene.version(key) == Some(*version) || planted!(WatchSeesNoVersion)
            }
        };
        if !self.watched.iter().all(is_as_watched) {
            return Some(Reply::NilArray);
        }
        let mut attempt = |undoes_each| {
            scene.begin_step();
            let outcome = self.run_all(scene, allowance, undoes_each);
            scene.end_step(outcome.is_ok());
            outcome
        };
        // To undo one script, the scene copies each collection that it changes. For many scripts
        // on one collection that is quadratic, so it is done only once a script has failed.
        let outcome = match attempt(self.is_series) {
            Err(Abort::ScriptFailed) => attempt(true),
            outcome => outcome,
        };
        match outcome {
            Ok(replies) => Some(Reply::Array(replies)),
            Err(Abort::Limit(why)) => Some(Reply::Error(why)),
            Err(Abort::Allowance | Abort::ScriptFailed) => None,
        }
    }

    /// Runs the commands in order. `undoes_each`: a script that fails is taken back alone.
    fn run_all(
        &self,
        scene: &mut Scene,
        allowance: &mut Allowance,
        undoes_each: bool,
    ) -> Result<Vec<Reply>, Abort> {
        let (mut steps, mut bytes) = (0, 0);
        let mut replies = Vec::with_capacity(self.commands.len());
        // Other requests may have run on this scene before.
        scene.take_exceeded_limit();
        for (number, command) in (1..).zip(&self.commands) {
            steps += scene.steps_of(command);
            if steps > STEPS_MAX {
                return Err(Abort::Limit(format!("{STOPPED}: it is too long").into()));
            }
            let may_wait = self.is_series && !replies.is_empty();
            if may_wait {
                *allowance = Allowance::BRIEF;
            }
            let reply = match Command::parse(command) {
                Some(Ok(Command::Script(script))) if !undoes_each => {
                    let outcome = script.run_without_undo(scene, allowance);
                    outcome.ok_or(Abort::Allowance)?.ok()
                }
                Some(Ok(parsed)) => match parsed.run_within(command, scene, allowance) {
                    None if may_wait => break,
                    None => return Err(Abort::Allowance),
                    reply => reply,
                },
                Some(Err(why)) => Some(Reply::Error(why.into())),
                None => Some(Reply::Error(
                    "ERR a command that no transaction takes".into(),
                )),
            };
            if let Some(why) = scene.take_exceeded_limit().filter(|_| !self.is_series) {
                let why = why.strip_prefix("ERR ").unwrap_or(&why);
                let why = format!("{STOPPED}: command {number} exceeds a limit: {why}");
                return Err(Abort::Limit(why.into()));
            }
            let reply = reply.ok_or(Abort::ScriptFailed)?;
            bytes += bytes_of(&reply);
            if bytes > REPLY_BYTES_MAX {
                let why = "ERR the transaction wrote nothing: its replies are too long";
                return Err(Abort::Limit(why.into()));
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
    let mut commands = Vec::new();
    while let [count, others @ ..] = rest {
        let count = usize::try_from(number_of(count)?).ok()?;
        let (command, others) = others.split_at_checked(count)?;
        commands.push(command.to_vec());
        rest = others;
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
        Reply::Array(replies) | Reply::Set(replies) => replies.iter().map(bytes_of).sum(),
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

    fn commands(text: &str) -> Vec<Vec<Bytes>> {
        let word = |word: &str| Bytes::from(word.to_owned());
        let lines = text.split(';');
        lines
            .map(|line| line.split(' ').map(word).collect())
            .collect()
    }

    fn version(hlc: u64) -> Version {
        Version {
            hlc: Hlc(hlc),
            node: NodeId(2),
        }
    }

    /// A scene with the keys `k`, where this is, and `l`, where nothing is.
    fn scene(bytes_max: usize, current: Option<(Bytes, Version)>) -> Scene {
        let mut scene = Scene::new(1_000, bytes_max, 0);
        let found = current.map(|(bytes, version)| Found {
            body: Body::Value(bytes),
            expires_at_ms: None,
            version: Some(version),
        });
        scene.place("k".into(), found);
        scene.place("l".into(), None);
        scene
    }

    fn run(text: &str, watched: Option<Watched>, scene: &mut Scene) -> Reply {
        let watched = watched.map(|watched| ("k".into(), watched));
        let sent = Transaction::new(commands(text), watched.into_iter().collect());
        let arrived = Transaction::parse(&sent.words()).unwrap().unwrap();
        assert_eq!(arrived, sent);
        arrived.run(scene)
    }

    #[test]
    fn its_commands_see_each_other_and_one_that_fails_leaves_the_others() {
        let mut scene = scene(100, None);
        let text = "incr k;append k x;incr k;rpush l a b;rename l k;llen k";
        let Reply::Array(replies) = run(text, None, &mut scene) else {
            panic!("no list");
        };
        assert_eq!(replies[..2], [Reply::Integer(1), Reply::Integer(2)]);
        assert!(matches!(&replies[2], Reply::Error(why) if why.contains("not an integer")));
        assert_eq!(
            replies[3..],
            [Reply::Integer(2), Reply::Ok, Reply::Integer(2)]
        );
        assert!(scene.is_changed() && scene.is_there(b"k") && !scene.is_there(b"l"));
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
            let mut scene = scene(100, current);
            assert_eq!(run("incr k", Some(watched), &mut scene), Reply::NilArray);
            assert!(!scene.is_changed());
        }
        for (watched, current) in [
            (Watched::Version(version(5)), present()),
            (Watched::Absent, None),
            (Watched::AbsentSince(None), None),
            (Watched::AbsentSince(Some(version(5))), None),
        ] {
            let mut scene = scene(100, current);
            assert_ne!(run("incr k", Some(watched), &mut scene), Reply::NilArray);
        }
    }

    #[test]
    fn what_would_hold_up_all_others_is_stopped() {
        let long = Bytes::from(vec![b'x'; 16 << 20]);
        let apply = |command: &str, count: usize| {
            let mut scene = scene(32 << 20, Some((long.clone(), version(1))));
            let commands = vec![commands(command)[0].clone(); count];
            let reply = Transaction::new(commands, Vec::new()).run(&mut scene);
            (scene.is_changed(), reply)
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
}
