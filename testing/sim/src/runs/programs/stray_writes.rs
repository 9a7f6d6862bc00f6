//! The program that leaves writes on a single replica, where a snapshot sees them and the next one
//! does not. Each key is written once. Other clients overwrite their keys so soon that a delta
//! could be wrong unnoticed.
//!
//! It cuts a node off from all but the followers' node, and writes through it. It cuts that last
//! link too, for a while: either after some snapshots have seen the writes, or before the writes,
//! so that the first snapshot to see them is one to which the node returns.

use bytes::Bytes;
use mds_exec::{Program, Transaction};
use mds_node::api::Op;
use mds_types::database::{BASE_DATABASES, key_in};

use super::Link;
use crate::checks::keys::STRAY_PREFIX;
use crate::random::Random;
use crate::runs::World;
use crate::world::event::Event;
use crate::world::faults::{Action, MILLISECOND_NS, SECOND_NS, Traffic, around};

/// The node that the followers ask first.
const OBSERVER: usize = 0;

/// No workload uses it.
pub(super) const DATABASE: u8 = BASE_DATABASES - 1;

const KEYS: usize = 8;
const FLUSH_ONE_IN: u64 = 3;

/// Several deltas of the fastest follower.
const SEEN_NS: u64 = 200 * MILLISECOND_NS;

/// Long enough for another node to become the sequencer, and to drop the pending batch.
const UNSEEN_NS_MAX: u64 = 3 * SECOND_NS;

pub(crate) fn start(world: &mut World, random: &Random) {
    world.spawn(random.part("stray writes", 0), |link| {
        let mut keys = (0..).map(|number| Bytes::from(format!("{STRAY_PREFIX}{number}")));
        while link.is_working() && link.nodes > 1 {
            let node = 1 + link.below(link.nodes as u64 - 1) as usize;
            let mut put = |database: Option<u8>| {
                let key = keys.next().unwrap_or_default();
                let key = database.map_or(key.clone(), |it| key_in(it, &key));
                Op::Put {
                    value: key.clone(),
                    key,
                    expires_at_ms: None,
                }
            };
            if link.below(FLUSH_ONE_IN) == 0 {
                link.ask_at(node, vec![flush_or_reload(link)], None);
            }
            // If the database has no sequencer, this node may become it.
            link.ask_at(node, vec![put(Some(DATABASE))], None);
            let apart_ns = isolate(link, node);
            let databases = [None; KEYS].into_iter().chain([Some(DATABASE)]);
            link.ask_at(node, databases.map(put).collect(), None);
            link.sleep(apart_ns);
        }
    });
}

/// A flush of [`DATABASE`], or a transaction that flushes it and writes a new key.
pub(super) fn flush_or_reload(link: &Link) -> Op {
    if link.below(2) == 0 {
        return Op::flush(DATABASE);
    }
    let name = Bytes::from(format!("{STRAY_PREFIX}reload-{}", link.below(u64::MAX)));
    let key = key_in(DATABASE, &name);
    let commands = vec![
        Program::builtin(["FLUSHDB"]),
        Program::builtin(["SET".into(), name, key.clone()]),
    ];
    Op::Update {
        keys: vec![key],
        program: Transaction::new(commands, Vec::new()).into(),
    }
}

/// Returns how long the cuts last.
fn isolate(link: &Link, node: usize) -> u64 {
    let (seen_first_ns, unseen_ns) = (link.below(2) * SEEN_NS, link.below(UNSEEN_NS_MAX));
    let is_observed = |pair: &(usize, usize)| pair.0 == OBSERVER || pair.1 == OBSERVER;
    let (last, others) = around(node, link.nodes).into_iter().partition(is_observed);
    let cut = |pairs, for_ns| Action::Cut {
        name: "writes left on one replica",
        traffic: Traffic::Data,
        pairs,
        for_ns,
    };
    let apart_ns = SEEN_NS + unseen_ns + SEEN_NS;
    if link.is_working() {
        link.tell(move |world| {
            world.act(cut(others, apart_ns));
            world
                .env
                .after(seen_first_ns, Event::Act(cut(last, unseen_ns)));
        });
    }
    apart_ns
}
