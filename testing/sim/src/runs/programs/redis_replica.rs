//! The program that feeds a Redis replica during the faults, as a node does after `PSYNC`.
//!
//! **Invariant**: after the copy and after each transaction, the replica equals a full read of the
//! snapshot. A link that ends is followed by a new copy.

use std::cell::Cell;

use bytes::Bytes;
use mds_node::api::{Op, Outcome};
use mds_node::snapshot::{SnapshotOp, SnapshotOutcome};
use mds_transfer::cut::{Cut, Cuts, Query, Source, Wanted};
use mds_transfer::feed::{Abilities, Feed, Model, TransactionWriter};
use mds_transfer::{Error, Page, Pinned, Pins, Result};
use mds_types::Record;
use mds_types::changes::ChangePage;
use mds_types::database::key_in;

use super::snapshots::{changes_op, cut_of, source, take_op, token_of};
use super::{Link, stray_writes};
use crate::checks::keys::STRAY_PREFIX;
use crate::random::Random;
use crate::runs::{PARTITION_COUNT, World};
use crate::world::faults::SECOND_NS;

const INVARIANT: &str = "a Redis replica equals the snapshot that it was sent";

const PAUSE_NS_MAX: u64 = SECOND_NS / 2;

/// The older snapshot is dropped before one step in this many, as if a member had restarted.
const LOST_PIN_ONE_IN: u64 = 10;

const FLUSH_ONE_IN: u64 = 3;

/// After so many failed steps in a row, the replica connects to another node.
const FAILURES_MAX: usize = 5;

pub(crate) fn start(world: &mut World, random: &Random) {
    world.spawn(random.part("Redis replica", 0), |link| {
        let replica = Replica {
            link,
            node: Cell::new(0),
        };
        while link.is_working() {
            link.sleep(link.below(PAUSE_NS_MAX));
            replica.node.set(link.below(link.nodes as u64) as usize);
            match replica.follow() {
                Ok(None) => {}
                Ok(Some(difference)) => return link.violated(INVARIANT, difference),
                Err(Error::Input(why)) => return link.violated(INVARIANT, why),
                Err(ended) => link.say(format!("the link of the Redis replica ends: {ended}")),
            }
        }
    });
}

struct Replica<'a> {
    link: &'a Link,
    /// The node that has the link.
    node: Cell<usize>,
}

impl Replica<'_> {
    /// Runs one link. Returns how the replica has come to differ, if it has.
    fn follow(&self) -> Result<Option<String>> {
        let mut stream = Vec::new();
        let mut writer = TransactionWriter::new(&mut stream);
        let redis_8 = Abilities::of(None, true);
        let mut feed = Feed::copy(self, PARTITION_COUNT, redis_8, &mut writer)?;
        let ended = self.follow_from(&mut feed, stream);
        self.release(&feed.snapshot().id);
        ended
    }

    fn follow_from(&self, feed: &mut Feed, mut stream: Vec<u8>) -> Result<Option<String>> {
        let mut model = Model::default();
        let mut failures = 0;
        while self.link.is_working() && failures < FAILURES_MAX {
            if let Err(why) = model.apply(&std::mem::take(&mut stream)) {
                return Ok(Some(format!("the replica has refused {why}")));
            }
            if failures == 0
                && let Some(difference) = self.compare(&mut model, feed.snapshot())?
            {
                return Ok(Some(difference));
            }
            if self.link.below(LOST_PIN_ONE_IN) == 0 {
                self.release(&feed.snapshot().id);
            }
            self.write_or_flush();
            self.link.sleep(self.link.below(PAUSE_NS_MAX));
            match feed.step(self, &mut stream) {
                Ok(_) => failures = 0,
                Err(Error::Unavailable(_)) => {
                    stream.clear();
                    failures += 1;
                }
                Err(ended) => return Err(ended),
            }
            if !stream.is_empty() {
                self.link.reached("difference sent to a Redis replica");
            }
        }
        Ok(None)
    }

    /// Other clients flush so soon after their writes that no snapshot lies between.
    fn write_or_flush(&self) {
        let database = stray_writes::DATABASE;
        let op = if self.link.below(FLUSH_ONE_IN) == 0 {
            stray_writes::flush_or_reload(self.link)
        } else {
            let name = format!("{STRAY_PREFIX}replica-{}", self.link.below(u64::MAX));
            let key = key_in(database, name.as_bytes());
            Op::Put {
                value: key.clone(),
                key,
                expires_at_ms: None,
            }
        };
        self.link.ask_at(self.node.get(), vec![op], None);
    }

    /// A snapshot that can no longer be read is not compared.
    fn compare(&self, model: &mut Model, cut: &Cut) -> Result<Option<String>> {
        let records = Pinned {
            pins: self,
            cut,
            partition_count: PARTITION_COUNT,
        };
        match model.difference_from(&records, cut.at_ms) {
            Ok(None) => {
                self.link.reached("Redis replica equals its snapshot");
                Ok(None)
            }
            Err(Error::Unavailable(_)) => Ok(None),
            other => other,
        }
    }

    fn ask(&self, op: SnapshotOp) -> Result<SnapshotOutcome> {
        let ops = vec![Op::Snapshot(Box::new(op))];
        match self.link.ask_at(self.node.get(), ops, None).remove(0) {
            Ok(Outcome::Snapshot(outcome)) => Ok(*outcome),
            other => Err(Error::Unavailable(format!("{other:?}"))),
        }
    }

    fn read(&self, op: SnapshotOp) -> Result<Page> {
        match self.ask(op)? {
            SnapshotOutcome::Page { records, next } => Ok(Page { records, next }),
            other => Err(Error::Unavailable(format!("{other:?}"))),
        }
    }
}

impl Cuts for Replica<'_> {
    fn source(&self) -> Result<Source> {
        Ok(source())
    }

    fn take(&self, wanted: &Wanted) -> Result<Cut> {
        cut_of(self.ask(take_op(wanted))?)
    }

    fn page(&self, token: &str, after: Option<Bytes>) -> Result<Option<Page>> {
        Pins::page(self, token, after).map(Some)
    }

    fn changes(&self, queries: &[Query]) -> Result<Vec<Option<ChangePage>>> {
        match self.ask(changes_op(queries)?)? {
            SnapshotOutcome::Changes(pages) => Ok(pages),
            _ => Ok(Vec::new()),
        }
    }

    fn release(&self, id: &str) {
        let _ = id.parse().map(|id| self.ask(SnapshotOp::Release(id)));
    }
}

impl Pins for Replica<'_> {
    fn page(&self, token: &str, after: Option<Bytes>) -> Result<Page> {
        let token = token_of(token)?;
        self.read(SnapshotOp::Page { token, after })
    }

    /// Only the first key, so that no page can end before it.
    fn get(&self, token: &str, keys: &[Bytes]) -> Result<Vec<Option<Record>>> {
        let token = token_of(token)?;
        let keys = keys[..1].to_vec();
        let mut page = self.read(SnapshotOp::Get { token, keys })?;
        Ok(vec![page.records.pop()])
    }
}
