//! What a user asks of a location, and the answers: an instant, or a refusal with other wishes.

use mds_transfer::Keyspace;

use super::events::Outline;
use super::manifest::name_of;
use super::time::utc;

/// Which instant is wanted.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub enum Which {
    /// The last one.
    #[default]
    Latest,
    /// The state at this time.
    At(u64),
    /// The state before the latest flush.
    BeforeFlush,
    /// The state whose keys a restore had closed by this time, before it deleted them.
    Undo(u64),
    /// The backup whose ID begins like this. `ID@MILLISECONDS` names an instant of its chain.
    Named(String),
}

/// The cluster that is to be restored.
#[derive(Clone, Default, Debug)]
pub struct Target {
    /// Its ID.
    pub cluster: String,
    /// Its flushes and its numbers of keys now. Only [`Which::BeforeFlush`] needs them.
    pub present: Option<Outline>,
    /// Whether the restore refuses existing keys. A new cluster then wants all keyspaces.
    pub is_empty: bool,
}

/// What a user asks for.
#[derive(Clone, Default, Debug)]
pub struct Wish {
    /// The instant.
    pub which: Which,
    /// The beginning of the ID of the cluster whose backups are meant.
    pub cluster: Option<String>,
    /// The keyspaces of the backup. Empty for all.
    pub keyspaces: Vec<Keyspace>,
    /// `None` for a command that only reads.
    pub target: Option<Target>,
    /// The time of the command.
    pub now_ms: u64,
}

/// The instant that answers a wish.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Choice {
    /// The name under which [`Repository::open`](super::Repository::open) finds it.
    pub name: String,
    /// The time that was asked for, or that of the flush.
    pub asked_ms: Option<u64>,
    /// For [`Which::BeforeFlush`], the keyspaces that were flushed.
    pub flushed: Vec<Keyspace>,
    /// Other keyspaces that the same command has emptied, or another after the same instant.
    pub left_out: Vec<Keyspace>,
    /// For [`Which::BeforeFlush`], the time of another flush in the day before, which stays.
    pub previous_flush_ms: Option<u64>,
    /// Why it may not be what was asked for. A restore refuses then, and a reader is warned.
    pub doubt: Option<Refusal>,
}

/// Why a wish is not granted, and what could be asked instead.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Refusal {
    /// A sentence without its full stop.
    pub why: String,
    /// The most likely one is first.
    pub alternatives: Vec<Alternative>,
}

impl From<String> for Refusal {
    fn from(why: String) -> Refusal {
        Refusal {
            why,
            alternatives: Vec::new(),
        }
    }
}

/// Another wish.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Alternative {
    /// What it restores, such as `the last instant before`.
    pub what: String,
    /// See [`Wish::which`].
    pub which: Which,
    /// See [`Wish::cluster`].
    pub cluster: Option<String>,
    /// The keyspaces to name. If empty, those that the user has named stay.
    pub keyspaces: Vec<Keyspace>,
}

impl Alternative {
    /// The words that ask for it on the command line.
    pub fn options(&self) -> Vec<String> {
        let mut words = match &self.which {
            Which::Latest | Which::Undo(_) => Vec::new(),
            Which::At(ms) => vec!["--at".to_owned(), utc(*ms)],
            Which::BeforeFlush => vec!["--before-flush".to_owned()],
            Which::Named(name) => vec!["--backup".to_owned(), name.clone()],
        };
        if let Some(cluster) = &self.cluster {
            words.extend(["--cluster".to_owned(), cluster.clone()]);
        }
        if !self.keyspaces.is_empty() {
            let names = Vec::from_iter(self.keyspaces.iter().copied().map(name_of));
            words.extend(["--db".to_owned(), names.join(",")]);
        }
        words
    }
}
