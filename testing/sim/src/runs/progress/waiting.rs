//! Clients that wait for the writes of others, in a healthy cluster.
//!
//! **Invariants**
//!
//! 1. A client that leaves while it is blocked takes nothing, whatever it has sent behind the
//!    blocked command. A client that stays gets the next element, through any node.
//! 2. A write through any node sends its keyspace event, and invalidates the key for a client that
//!    tracks it.

use super::WAIT_NS_MAX;
use super::probes::DATABASES;
use super::sessions::{ask, connect, connect_beside, insist};
use crate::checks::exemptions::Exemption;
use crate::random::Random;
use crate::runs::World;
use crate::workloads::redis::reply::Reply;
use crate::world::faults::{MILLISECOND_NS, SECOND_NS};
use crate::world::regions::Layout;

const WOKEN: &str = "an element goes to a blocked client that is still connected";
const NOTIFIED: &str = "a write notifies subscribers and tracking clients on all nodes";

/// A command that blocks without a timeout, and one that ends its wait.
const BLOCKING: [(&str, &str); 6] = [
    ("BLPOP {q}jobs 0", "RPUSH {q}jobs job"),
    ("BRPOP {q}other {q}jobs 0", "RPUSH {q}jobs job"),
    ("BLMOVE {q}jobs {q}taken LEFT RIGHT 0", "RPUSH {q}jobs job"),
    ("BLMPOP 0 1 {q}jobs LEFT", "RPUSH {q}jobs job"),
    ("BZPOPMIN {q}jobs 0", "ZADD {q}jobs 1 job"),
    ("BZMPOP 0 1 {q}jobs MAX", "ZADD {q}jobs 1 job"),
];

/// What a client may send behind a blocked command before it leaves.
const BEHIND: [&[&str]; 4] = [&[], &["QUIT"], &["GET {q}other"], &["BLPOP {q}jobs 0"]];

/// A client leaves up to this long after it has blocked, and its node has seen that after as long.
const LEAVE_NS_MAX: u64 = 100 * MILLISECOND_NS;

/// All nodes know of a new setting and of a tracking client after this time.
const SPREAD_NS: u64 = 2 * SECOND_NS;

/// Across regions, a command may take this many round trips more.
const ROUND_TRIPS_MAX: u64 = 8;

fn distance_ns(world: &World) -> u64 {
    let farthest_ms = world.env.layout.as_ref().map_or(0, Layout::farthest_ms);
    ROUND_TRIPS_MAX * farthest_ms * MILLISECOND_NS
}

pub(super) fn check_workers(world: &mut World, random: &mut Random) {
    let keyspace = [None, Some(DATABASES[1])][random.index(2)];
    let (block, push) = BLOCKING[random.index(BLOCKING.len())];
    let behind = BEHIND[random.index(BEHIND.len())];
    let [leaving, staying] = [(); 2].map(|()| connect(world, keyspace));

    let sessions = &world.probes.sessions;
    sessions.send(leaving, &[block], &mut world.env);
    sessions.send(leaving, behind, &mut world.env);
    world.run_for(random.below(LEAVE_NS_MAX));
    (world.probes.sessions).send(staying, &[block], &mut world.env);
    world.probes.sessions.close(leaving, &mut world.env);
    // The first attempt of its command may still be running, and would take an element.
    world.run_for(LEAVE_NS_MAX + distance_ns(world));

    insist(world, keyspace, push);
    let is_woken = world.run(
        world.env.now_ns + WAIT_NS_MAX + distance_ns(world),
        |world| {
            let replies = world.probes.sessions.replies(staying);
            matches!(replies, Some([Reply::Array(_) | Reply::Text(_)]))
        },
    );
    let layout = world.env.layout.as_ref();
    let may_time_out =
        keyspace.is_none() && layout.is_some_and(Layout::has_epochs_shorter_than_a_round);
    let has_timed_out = matches!(
        world.probes.sessions.replies(staying),
        Some([Reply::Error(error)]) if error.starts_with("UNKNOWN")
    );
    let exemptions = &world.env.watch.exemptions;
    if !is_woken && !exemptions.grant_if(Exemption::ShortEpochs, may_time_out && has_timed_out) {
        let replies = world.probes.sessions.take_replies(staying);
        let detail = format!("{block} got {replies:?} after another one and {behind:?} had left");
        world.violated_progress(WOKEN, &detail);
    }
    world.probes.sessions.close(staying, &mut world.env);
    world.env.reached.count("client left while blocked");
}

pub(super) fn check_notifications(world: &mut World) {
    let database = DATABASES[2];
    let keyspace = Some(database);
    let channels = [
        format!("__keyspace@{database}__:watched"),
        "__redis__:invalidate".to_owned(),
    ];
    insist(world, keyspace, "CONFIG SET notify-keyspace-events K$");
    let subscriber = connect(world, keyspace);
    let Reply::Integer(id) = ask(world, subscriber, "CLIENT ID") else {
        return world.violated_progress(NOTIFIED, "CLIENT ID has failed");
    };
    let subscribe = format!("SUBSCRIBE {}", channels.join(" "));
    (world.probes.sessions).send(subscriber, &[subscribe], &mut world.env);
    let reader = connect_beside(world, subscriber, keyspace);
    ask(world, reader, &format!("CLIENT TRACKING ON REDIRECT {id}"));
    world.run_for(SPREAD_NS);
    ask(world, reader, "GET watched");
    world.probes.sessions.take_replies(subscriber);

    insist(world, keyspace, "SET watched v");
    let has_heard_all = world.run(
        world.env.now_ns + WAIT_NS_MAX + distance_ns(world),
        |world| {
            let messages = world.probes.sessions.replies(subscriber).unwrap_or(&[]);
            channels.iter().all(|channel| {
                let channel = Reply::text(channel);
                let is_of_it =
                    |it: &Reply| matches!(it, Reply::Array(all) if all.contains(&channel));
                messages.iter().any(is_of_it)
            })
        },
    );
    if !has_heard_all {
        let messages = world.probes.sessions.take_replies(subscriber);
        world.violated_progress(NOTIFIED, &format!("the subscriber got {messages:?}"));
    }
    for id in [subscriber, reader] {
        world.probes.sessions.close(id, &mut world.env);
    }
    world.env.reached.count("subscriber notified");
}
