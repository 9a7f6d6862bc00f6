//! Commands that need several requests: gather the answers for many keys, combine the values of
//! some, or walk over partitions.
//!
//! A job says which requests it wants, hears their answers one by one, and makes a reply when none
//! is in flight any more. It submits nothing itself, so each is a plain value that a test can
//! drive.
//!
//! But for [`Snapshot`] none of these is atomic, and none pretends to be: every key is read and
//! written by itself. If one request fails, no new ones are wanted, and the reply is the error of
//! the earliest part that failed; what was written stays written.

mod blocked;
mod census;
pub(crate) mod cursors;
mod gather;
mod libraries;
pub(crate) mod long_reads;
mod random_key;
mod read_ahead;
mod read_window;
pub(crate) mod running;
mod scan;
mod script_queries;
mod search;
mod snapshot;
mod walk;

use bytes::Bytes;
use mds_commands::Reply;
use mds_node::api::{Now, Op, Outcome, RequestError};

use crate::connection::space::Space;
use crate::pipeline::answer::{Answer, error_reply};
use crate::pipeline::hazards::Access;

pub(super) use blocked::Blocked;
pub(super) use census::Census;
pub use gather::GATHER_IN_FLIGHT_MAX;
pub(super) use gather::{Gather, GatherKind};
pub(super) use libraries::{OnLibraries, Task as LibraryTask, libraries_in};
pub(super) use random_key::{KeyRanges, RandomKey};
pub use scan::SCAN_PAGES_MAX;
pub(super) use scan::Scan;
pub(super) use script_queries::{QueryHost, ScriptQueries};
pub(super) use search::Search;
pub use snapshot::COMBINED_BYTES_MAX;
pub(super) use snapshot::{Evaluated, Snapshot};
pub use walk::{KEYS_MAX, WALK_IN_FLIGHT_MAX};
pub(super) use walk::{Walk, WalkKind};

/// A command that needs several requests.
#[derive(Debug)]
pub(super) enum Job {
    /// One or two requests for each of some keys.
    Gather(Gather),
    /// One that waits until there is something.
    Blocked(Blocked),
    /// One that shows or changes the libraries of functions.
    Libraries(OnLibraries),
    /// A script that may ask which keys there are, or about the server.
    ScriptQueries(Box<ScriptQueries>),
    /// Reads of some keys, as if at one moment.
    Snapshot(Snapshot),
    /// All partitions, several at a time.
    Walk(Walk),
    /// A few pages from a cursor on.
    Scan(Scan),
    /// Any key.
    RandomKey(RandomKey),
    /// How many keys there are.
    Census(Box<Census>),
    /// A command on a search index.
    Search(Search),
}

impl Job {
    /// The keys that it touches, and how.
    pub(super) fn keys(&self) -> (&[Bytes], Access) {
        match self {
            Job::Gather(gather) => (gather.keys(), gather.access()),
            Job::Snapshot(snapshot) if let Some(keys) = snapshot.keys() => (keys, Access::Read),
            // It gets in nobody's way.
            Job::Census(_) => (&[], Access::Read),
            _ => (&[], Access::Everything),
        }
    }

    /// Sets the seed of the commands that it evaluates on this node.
    pub(super) fn set_seed(&mut self, seed: u64) {
        match self {
            Job::Snapshot(snapshot) => snapshot.seed = seed,
            Job::ScriptQueries(queries) => queries.seed = seed,
            _ => {}
        }
    }

    /// The key, if the job reads exactly one and does nothing else.
    pub(super) fn only_read(&self) -> Option<&Bytes> {
        match self {
            Job::Snapshot(snapshot) => match snapshot.keys()? {
                [key] => Some(key),
                _ => None,
            },
            _ => None,
        }
    }

    /// The key at which its client looks with this part, if it does, and for the first time.
    pub(super) fn looks_up(&self, part: u32) -> Option<&Bytes> {
        match self {
            Job::Gather(gather) => gather.looks_up(part),
            Job::Snapshot(snapshot) => snapshot.looks_up(part),
            _ => None,
        }
    }

    /// Whether one replica is enough to read this part: it can be told whether it is the right one.
    pub(super) fn needs_one_replica(&self, part: u32) -> bool {
        matches!(self, Job::Snapshot(snapshot) if snapshot.needs_one_replica(part))
    }

    /// The script in it that may have questions.
    pub(super) fn queries(&mut self) -> Option<&mut ScriptQueries> {
        match self {
            Job::ScriptQueries(queries) => Some(queries),
            _ => None,
        }
    }

    /// The read in it that the front-end has to evaluate.
    pub(super) fn snapshot(&mut self) -> Option<&mut Snapshot> {
        match self {
            Job::Snapshot(snapshot) => Some(snapshot),
            _ => None,
        }
    }

    /// The bytes that it has collected for its reply.
    pub(super) fn collected_bytes(&self) -> usize {
        match self {
            Job::Gather(gather) => gather.bytes,
            Job::Snapshot(snapshot) => snapshot.bytes,
            Job::Walk(walk) => walk.bytes,
            Job::ScriptQueries(queries) => queries.collected_bytes(),
            _ => 0,
        }
    }

    /// Whether its client waits for others.
    pub(super) fn waits(&self) -> bool {
        matches!(self, Job::Blocked(_))
    }

    /// What it works on now, for a client that sees these keys.
    pub(super) fn space(&self, of_client: Space) -> Space {
        match self {
            Job::Libraries(_) => Space::Cluster,
            Job::ScriptQueries(queries) => queries.space(of_client),
            Job::Census(census) => census.space,
            Job::Walk(walk) if walk.is_flushall() => Space::EachDatabase,
            _ => of_client,
        }
    }

    /// Asks for the first requests, each with a number that comes back with its answer.
    pub(super) fn start(&mut self, now: Now, wanted: &mut Vec<(u32, Op)>) {
        match self {
            Job::Gather(gather) => gather.want_more(wanted),
            Job::Snapshot(snapshot) => snapshot.start(now, wanted),
            Job::Blocked(blocked) => blocked.start(now, wanted),
            Job::Libraries(libraries) => libraries.start(wanted),
            Job::ScriptQueries(queries) => queries.start(now, wanted),
            Job::Walk(walk) => walk.start(wanted),
            Job::Scan(scan) => wanted.push((0, scan.next_page())),
            Job::RandomKey(random) => wanted.extend(random.next_page().map(|op| (0, op))),
            Job::Census(census) => census.start(wanted),
            Job::Search(search) => search.start(now, wanted),
        }
    }

    /// Takes an answer, and asks for what follows from it.
    pub(super) fn on_done(
        &mut self,
        now: Now,
        part: u32,
        result: Result<Outcome, RequestError>,
        wanted: &mut Vec<(u32, Op)>,
    ) {
        match self {
            Job::Gather(gather) => gather.on_done(now, part, result, wanted),
            Job::Snapshot(snapshot) => snapshot.on_done(part, result, wanted),
            Job::Blocked(blocked) => blocked.on_done(now, result, wanted),
            Job::Libraries(libraries) => libraries.on_done(result, wanted),
            Job::ScriptQueries(queries) => queries.on_done(now, part, result, wanted),
            Job::Walk(walk) => walk.on_done(part, result, wanted),
            Job::Scan(scan) => wanted.extend(scan.on_done(result).map(|op| (0, op))),
            Job::RandomKey(random) => wanted.extend(random.on_done(result).map(|op| (0, op))),
            Job::Census(census) => census.on_done(part, result, wanted),
            Job::Search(search) => search.on_done(now, part, result, wanted),
        }
    }

    /// The reply, once nothing is in flight.
    pub(super) fn finish(self) -> Answer {
        match self {
            Job::Gather(gather) => gather.finish(),
            Job::Snapshot(snapshot) => snapshot.finish(),
            Job::Blocked(blocked) => blocked.finish(),
            Job::Libraries(libraries) => libraries.finish(),
            Job::ScriptQueries(queries) => queries.finish(),
            Job::Walk(walk) => Answer::Reply(walk.finish()),
            Job::Scan(scan) => Answer::Reply(scan.finish()),
            Job::RandomKey(random) => Answer::Reply(random.finish()),
            Job::Census(census) => Answer::Reply(census.finish()),
            Job::Search(search) => search.finish(),
        }
    }
}

/// The error for an answer of the wrong kind. The core never gives one; saying so beats a panic.
fn unexpected() -> RequestError {
    RequestError::NotReady("internal error: the response does not match the request".to_owned())
}

/// The reply to a request that has failed, or whose answer is of the wrong kind.
fn failed(result: Result<Outcome, RequestError>) -> Reply {
    error_reply(&result.err().unwrap_or_else(unexpected))
}
