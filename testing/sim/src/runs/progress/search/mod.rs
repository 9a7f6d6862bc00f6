//! Search indexes during the faults and after them.
//!
//! **Invariants**
//!
//! 1. A query agrees with the documents, and an index stays until it is dropped ([`clients`]).
//! 2. Each replica without a gap has [correct indexes](indexes), at any time.
//! 3. After the faults, every build finishes, and every index answers.
//! 4. Eviction takes documents out of their indexes, and takes no index.
//! 5. The pages of dropped and flushed indexes are collected.

mod clients;

use mds_types::database::{client_key, prefix};

use super::cache::set_limit_of;
use super::contents::{await_agreement, live_keys};
use super::sessions::{insist, insist_on_all};
use crate::checks::indexes::{self, Verified};
use crate::runs::World;
use crate::runs::redis::await_collected_pages;
use crate::workloads::documents::queries::{self, Answer, Query};
use crate::workloads::documents::{DATABASE, INDEXES, KEYS, RESTORED_DATABASE, draw_hash, words};
use crate::workloads::redis::reply::Reply;
use crate::world::connection::ClientInput;
use crate::world::faults::SECOND_NS;
use crate::world::feature::Feature;
pub(crate) use clients::{FIRST_CLIENT, Searchers};

const BUILT: &str = "every replica gets the finished search indexes";
const EVICTED: &str = "the documents of a search index are evicted";

/// The databases whose indexes outlast the other clients.
const DATABASES: [u8; 2] = [DATABASE, RESTORED_DATABASE];

/// A replica is verified at one step of a client in this many.
const VERIFIED_ONE_IN: u64 = 5;

/// One run in this many ends by deleting the indexes.
const EMPTIED_ONE_IN: u64 = 4;

/// The limits of a cache, from room for few documents to room for all.
const CACHE_BYTES_MIN: u64 = 1_500;
const CACHE_BYTES_MAX: u64 = 8_000;

const WAIT_NS_MAX: u64 = 60 * SECOND_NS;

impl World {
    pub(crate) fn on_searcher_input(&mut self, client: usize, input: &ClientInput) {
        self.searchers.on_input(client, input, &mut self.env);
        let is_step = self.searchers.is_working && matches!(input, ClientInput::Wake);
        if is_step && self.searchers.random.below(VERIFIED_ONE_IN) == 0 {
            let node = self.searchers.random.index(self.machines.len());
            // Until its repair, a replica cannot know of a record that its disk has lost.
            if !self.env.is_damaged(node) {
                verify_replica(self, node, DATABASE);
            }
        }
    }
}

pub(super) fn make_cache(world: &mut World) {
    let bytes_max = world
        .searchers
        .random
        .between(CACHE_BYTES_MIN, CACHE_BYTES_MAX);
    set_limit_of(world, DATABASE, bytes_max);
}

/// `None` if the node has no state of the database, or a wrong one.
fn verify_replica(world: &mut World, node: usize, database: u8) -> Option<Verified> {
    let records = world.machines[node]
        .process
        .as_ref()?
        .database_state(database)?;
    match indexes::verify(database, &records) {
        Ok(verified) => {
            let reached = &mut world.env.reached;
            reached.add("indexed document verified", verified.documents as u64);
            reached.add("unfinished index verified", verified.is_building.into());
            Some(verified)
        }
        Err(why) => {
            let detail = format!("in database {database} of node {}, {why}", node + 1);
            world.env.violated(indexes::INVARIANT, detail);
            None
        }
    }
}

/// Waits until each replica has finished and correct indexes.
fn verify_replicas(world: &mut World, database: u8) {
    let until_ns = world.env.now_ns + WAIT_NS_MAX;
    for node in 0..world.machines.len() {
        while world.env.violations.is_empty()
            && let Some(process) = &world.machines[node].process
            && process
                .holders(prefix(database))
                .contains(&process.node_id())
        {
            let state = match verify_replica(world, node, database) {
                Some(verified) if verified.is_building => "an unfinished index",
                Some(_) => break,
                None => "a gap",
            };
            if world.env.now_ns >= until_ns {
                let detail = format!("database {database} has {state} on node {}", node + 1);
                world.violated_progress(BUILT, &detail);
            }
            world.run_for(SECOND_NS / 2);
        }
    }
}

/// Creates the indexes that the database lacks. A transaction hides the errors of the others. Its
/// write makes a batch, so that a new replica has one to compare its state with.
fn create_all(world: &mut World, database: u8) {
    let mut commands = vec![words("MULTI"), words("INCR checks")];
    commands.extend(INDEXES.map(|index| index.create()));
    commands.push(words("EXEC"));
    insist_on_all(world, Some(database), &commands);
}

fn check_all(world: &mut World, database: u8) {
    for index in INDEXES {
        let query = Query::draw(&mut world.searchers.random, index);
        // Outside a transaction, a query waits for the build.
        insist_on_all(world, Some(database), &[query.search()]);
        let verdict = match insist_on_all(world, Some(database), &query.transaction(Vec::new())) {
            Reply::Array(replies) => query.judge(&replies),
            other => Err(format!("EXEC returns {other:?}")),
        };
        if !matches!(verdict, Ok(Answer::Found(_))) {
            world.violated_progress(queries::INVARIANT, &format!("{verdict:?}"));
        }
    }
    verify_replicas(world, database);
}

/// Writes documents that exceed any limit together.
fn check_eviction(world: &mut World) {
    let padding = " ".repeat(2 * CACHE_BYTES_MAX as usize / KEYS.len());
    for key in KEYS {
        let mut write = draw_hash(&mut world.searchers.random, key);
        write.extend(["text".to_owned(), padding.clone()]);
        insist_on_all(
            world,
            Some(DATABASE),
            &[words(&format!("DEL {key}")), write],
        );
    }
    world.await_no_defect(WAIT_NS_MAX, EVICTED, |world| {
        let mut documents = live_keys(world, DATABASE, None);
        documents.retain(|record| KEYS.iter().any(|key| client_key(&record.key) == *key));
        let count = documents.len();
        (count > KEYS.len() / 2).then(|| format!("{count} are left"))
    });
    check_all(world, DATABASE);
    world.env.reached.count("indexed documents evicted");
}

/// The faults have ended, and the ring is at rest.
pub(crate) fn check_recovered(world: &mut World) {
    await_agreement(world);
    if world.env.has(Feature::Backups) {
        create_all(world, RESTORED_DATABASE);
        check_all(world, RESTORED_DATABASE);
        // A recipe needs it empty.
        insist(world, Some(RESTORED_DATABASE), "FLUSHDB");
    }
    create_all(world, DATABASE);
    check_all(world, DATABASE);
    if world.env.has(Feature::Cache) {
        check_eviction(world);
    }
    if world.searchers.random.below(EMPTIED_ONE_IN) == 0 {
        insist(world, Some(DATABASE), "FLUSHDB");
        await_collected_pages(world, is_indexed);
    }
}

/// Whether a keyspace is one of [`DATABASES`].
pub(crate) fn is_indexed(keyspace: Option<u8>) -> bool {
    keyspace.is_some_and(|database| DATABASES.contains(&database))
}
