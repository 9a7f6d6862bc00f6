//! A row of the command table: everything that is known about one command.
//!
//! `COMMAND`, access control, scripts, transactions, pipelines, the refusal on a full disk and the
//! command reference all read these rows. No other code lists command names.
//!
//! **Invariants**
//!
//! 1. Arity, Redis' flags, key positions and ACL categories are those of Redis 7.4.
//! 2. A subcommand's row describes it, and the function or handler of its command runs it.

mod flags;
mod keys;

use bytes::Bytes;

pub use self::flags::{CATEGORIES, Categories, Flags, Group};
pub use self::keys::{Channels, Keys, Need, Places};
use crate::args::wrong_number;
use crate::call::{Call, Outcome};
use crate::types::string::set::Set;
use crate::{Handler, Refusal, Reply, Stored};

/// Finds what a command does with its keys, if its options make that differ from its row.
type Access = fn(&[Bytes]) -> Option<Need>;

/// Parses a command as a form of `SET`.
type AsSet = fn(&[Bytes]) -> Result<Set<'_>, Refusal>;

/// A command or subcommand.
#[derive(Clone, Copy)]
pub struct Spec {
    /// In upper case. A subcommand is named like `XGROUP|CREATE`.
    pub name: &'static str,
    /// The number of words, including the name. A negative number is a minimum.
    pub arity: i64,
    /// Its properties.
    pub flags: Flags,
    /// Which arguments are keys, and how it accesses them.
    pub keys: Keys,
    /// Which arguments are pub/sub channels.
    pub channels: Channels,
    /// Its group in `COMMAND DOCS`.
    pub group: Group,
    /// What it does, in one line.
    pub summary: &'static str,
    /// The arguments of a subcommand, for `HELP`.
    pub syntax: &'static str,
    /// Its subcommands.
    pub subcommands: &'static [Spec],
    /// How the RESP front-end serves it.
    pub handler: Handler,
    /// A command's position in [`all`](crate::all).
    pub id: u16,
    /// ACL categories that replace the one of its group.
    pub(crate) categories: &'static [Categories],
    pub(crate) access: Option<Access>,
    /// Recognizes the calls of a write command that only read.
    pub(crate) only_reads: Option<fn(&[Bytes]) -> bool>,
    /// Marks the forms of `SET`, which can be [blind writes](Spec::blind_write).
    pub(crate) set: Option<AsSet>,
    /// None: it needs a connection, so only its handler can serve it.
    pub(crate) run: Option<fn(&mut Call<'_>) -> Outcome>,
}

/// Declares rows of one [`Group`]:
///
/// ```text
/// "NAME" arity [FLAGS] keys => function, "Summary", other_field_of_spec: value;
/// ```
///
/// Commands that differ only in a parameter share a function. Their rows pass the parameter, as in
/// `|call| pop(call, Side::Left)`.
macro_rules! commands {
    ($group:ident: $(
        $name:literal $arity:literal [$($flag:ident)*] $keys:expr $(=> $run:expr)?,
        $summary:literal $(, $field:ident: $value:expr)*;
    )*) => {{
        use $crate::spec::row::*;
        &[$($crate::Spec {
            name: $name,
            arity: $arity,
            flags: $crate::Flags::empty()$(.union($crate::Flags::$flag))*,
            keys: $keys,
            group: $crate::Group::$group,
            summary: $summary,
            $(run: Some($run),)?
            $($field: $value,)*
            ..$crate::Spec::DEFAULT
        }),*]
    }};
}
pub(crate) use commands;

/// The names that are in scope in a row.
pub(crate) mod row {

    pub(crate) use super::keys::shorthand::*;
    pub(crate) use super::{Categories as Acl, Channels};
    pub(crate) use crate::Handler;
}

impl Spec {
    /// The fields that a row does not set.
    pub(crate) const DEFAULT: Spec = Spec {
        name: "",
        arity: 0,
        flags: Flags::empty(),
        keys: row::NO_KEYS,
        channels: Channels::None,
        group: Group::Generic,
        summary: "",
        syntax: "",
        subcommands: &[],
        handler: Handler::Keyed,
        id: 0,
        categories: &[],
        access: None,
        only_reads: None,
        set: None,
        run: None,
    };

    /// Whether it has all of these flags.
    pub fn has(&self, flags: Flags) -> bool {
        self.flags.contains(flags)
    }

    /// Whether it has a function, so that it can run in a script, in a transaction or on any node.
    pub fn is_runnable(&self) -> bool {
        self.run.is_some()
    }

    /// Whether a script can call it: it has a function, or the script engine serves it itself.
    pub fn is_scriptable(&self) -> bool {
        use Handler::{FlushDb, Keys, Memory, Object, Publish, Scan, Spublish, Wait, WaitAof};
        let is_of_engine = matches!(
            self.handler,
            FlushDb | Keys | Scan | Publish | Spublish | Object | Memory | Wait | WaitAof
        );
        self.is_runnable() || is_of_engine || self.is_question()
    }

    /// Whether it changes nothing, and only the front-end of a script's client can answer it.
    pub fn is_question(&self) -> bool {
        use Handler::{Cluster, Command, DbSize, Info, Memory, PubSub, RandomKey, Select};
        matches!(
            self.handler,
            Cluster | Command | DbSize | Info | Memory | PubSub | RandomKey | Select
        )
    }

    /// Whether its arity allows this number of words.
    pub fn takes(&self, words: usize) -> bool {
        let least = self.arity.unsigned_abs() as usize;
        words == least || self.arity < 0 && words > least
    }

    /// The name of a subcommand without that of its command.
    pub fn own_name(&self) -> &'static str {
        self.name.rsplit('|').next().unwrap_or(self.name)
    }

    /// The row of the subcommand that the first argument names, or else this row.
    pub fn resolve(&self, argument: &[u8]) -> &Spec {
        let is_named = |sub: &&Spec| argument.eq_ignore_ascii_case(sub.own_name().as_bytes());
        self.subcommands.iter().find(is_named).unwrap_or(self)
    }

    /// Checks the number of words and the subcommand, and returns the row that describes the call.
    ///
    /// # Errors
    /// The error reply.
    pub fn check(&self, words: &[Bytes]) -> Result<&Spec, Refusal> {
        let row = words.get(1).map_or(self, |argument| self.resolve(argument));
        if !row.takes(words.len()) {
            return Err(wrong_number(row.name));
        }
        match words.get(1) {
            Some(unknown) if !row.subcommands.is_empty() => {
                let (unknown, name) = (String::from_utf8_lossy(unknown), self.name);
                Err(format!("ERR unknown subcommand '{unknown}'. Try {name} HELP.").into())
            }
            _ => Ok(row),
        }
    }

    /// Its flags in `COMMAND INFO`. With `movablekeys` a Cluster client asks for its keys.
    pub fn reported_flags(&self) -> Flags {
        match self.keys.places {
            Places::None | Places::Range(..) => self.flags,
            _ => self.flags | Flags::MOVABLEKEYS,
        }
    }

    /// Its ACL categories. Redis derives those of the flags by the same rules.
    pub fn categories(&self) -> Categories {
        let own = match (self.categories, self.subcommands) {
            ([], []) => self.group.category(),
            (own, _) => own.iter().copied().collect(),
        };
        own | self.flags.categories()
    }

    /// The positions of its keys among these words, each with the access that it needs.
    pub fn accesses(&self, words: &[Bytes]) -> impl Iterator<Item = (usize, Need)> + use<> {
        let by_options = self.access.and_then(|access| access(words));
        let needs = std::iter::once(self.keys.first).chain(std::iter::repeat(self.keys.rest));
        // The "keys" of a sharded pub/sub command are channels, which only select a slot.
        let keys = match self.has(Flags::PUBSUB) {
            true => row::NO_KEYS,
            false => self.keys,
        };
        let needs = needs.map(move |need| by_options.unwrap_or(need));
        keys.of(words).zip(needs)
    }

    /// Whether this call counts as a write, which a read-only script may not make.
    pub(crate) fn is_write(&self, words: &[Bytes]) -> bool {
        self.has(Flags::WRITE) && !self.only_reads.is_some_and(|only_reads| only_reads(words))
    }

    /// Whether it may write with these words.
    pub fn writes_with(&self, words: &[Bytes]) -> bool {
        self.is_write(words)
            && (!matches!(self.keys.places, Places::Stored(_)) || self.keys.of(words).count() > 1)
    }

    /// Whether it may add data with these words. It is refused then while disk space is low.
    pub fn adds_data(&self, words: &[Bytes]) -> bool {
        self.has(Flags::DENYOOM) && self.writes_with(words)
    }

    fn blind_set<'a>(&self, words: &'a [Bytes]) -> Option<Set<'a>> {
        let set = self.set?(words).ok();
        set.filter(|set| set.is_blind() && self.takes(words.len()))
    }

    /// Whether the effect and the reply of this call are independent of what is stored.
    pub fn is_blind(&self, words: &[Bytes]) -> bool {
        self.blind_set(words).is_some()
    }

    /// What a [blind](Spec::is_blind) call stores at its key, or its error reply. It can be written
    /// without a Paxos round, and its reply is `OK`. The caller checks the size limit.
    pub fn blind_write(&self, words: &[Bytes], now_ms: u64) -> Option<Result<Stored, Refusal>> {
        Some(self.blind_set(words)?.stored(words, now_ms))
    }

    fn is_of_strings(&self) -> bool {
        matches!(
            self.group,
            Group::String | Group::Bitmap | Group::HyperLogLog
        )
    }

    /// Whether it may look into a collection, and so need more than the records of its keys.
    pub fn opens_collections(&self) -> bool {
        !self.is_of_strings() && !self.has(Flags::EXPIRY)
    }

    /// Whether it may unblock a client that waits for a key, as in `BLPOP`.
    pub fn may_unblock(&self) -> bool {
        self.opens_collections()
            && !matches!(
                self.group,
                Group::Hash | Group::Set | Group::Json | Group::Search
            )
    }

    /// Whether it may add its arguments to a collection, so that their length has to be checked.
    /// String and JSON commands check their own results, and a `STORE` has only key names.
    pub(crate) fn adds_arguments(&self) -> bool {
        let stores = self.keys.rest == Need::READ || matches!(self.keys.places, Places::Stored(_));
        self.has(Flags::DENYOOM) && !stores && !self.is_of_strings() && self.group != Group::Json
    }

    /// The reply to its subcommand `HELP`.
    pub fn help(&self) -> Reply {
        let title = format!("{} <subcommand> [<arg> ...]. Subcommands are:", self.name);
        let lines = self.subcommands.iter().flat_map(|sub| {
            let usage = format!("{} {}", sub.own_name(), sub.syntax);
            [usage.trim_end().to_owned(), format!("    {}.", sub.summary)]
        });
        let lines = std::iter::once(title).chain(lines);
        Reply::Array(lines.map(|line| Reply::Line(line.into())).collect())
    }

    /// The error reply to a subcommand with invalid options.
    pub fn wrong_options(&self, subcommand: &[u8]) -> Refusal {
        let (subcommand, name) = (String::from_utf8_lossy(subcommand), self.name);
        format!(
            "ERR unknown subcommand or wrong number of arguments for '{subcommand}'. Try {name} \
            HELP."
        )
        .into()
    }
}

impl std::fmt::Debug for Spec {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.name)
    }
}
