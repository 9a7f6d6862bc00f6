//! Nodes that are close to their memory limit.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use mds_commands::Reply;

use super::paxos::{replicas, transaction, voting};
use super::scripts::eval;
use super::*;
use crate::memory::{Budget, Gauge, Memory};

const MIB: u64 = 1024 * 1024;

/// A gauge that rises with every measurement, as it does while a command allocates.
struct Rising {
    used: AtomicU64,
    step: u64,
}

impl Gauge for Rising {
    fn used_bytes(&self) -> u64 {
        self.used.fetch_add(self.step, Relaxed)
    }
}

impl Trio {
    /// Gives these nodes a limit of 256 MiB, of which they use a part that rises by `step_mib`.
    pub(super) fn use_memory(&mut self, numbers: &[u64], used_mib: u64, step_mib: u64) {
        for number in numbers {
            let (used, step) = ((used_mib * MIB).into(), step_mib * MIB);
            let gauge = Arc::new(Rising { used, step });
            let memory = Memory::new(Budget::new(Some(256 * MIB)), gauge);
            memory.measure();
            let core = &mut self.node(*number).core;
            core.layers.proposer.evaluator = Proposer::new(&memory).evaluator;
            core.config.pending_bytes_max = memory.budget().pending;
            core.config.memory = memory;
        }
    }
}

#[test]
fn a_large_read_is_refused_and_a_small_one_is_not() {
    let (mut trio, large) = (voting(), "v".repeat(100_000));
    trio.put(1, "large", &large).unwrap();
    trio.use_memory(&[1], 250, 0);
    trio.put(1, "small", "v").unwrap();
    assert_eq!(trio.get(1, "small"), Ok(Some("v".into())));
    assert_eq!(trio.get(1, "large"), Err(RequestError::OutOfMemory));
    assert_eq!(trio.get(2, "large"), Ok(Some(large.clone())));
    trio.use_memory(&[1], 100, 0);
    assert_eq!(trio.get(1, "large"), Ok(Some(large)));
}

#[test]
fn a_replica_without_memory_leaves_a_large_write_to_the_others_and_gets_it_later() {
    let (mut trio, large) = (voting(), "v".repeat(100_000));
    trio.use_memory(&[3], 250, 0);
    trio.put(1, "k", &large).unwrap();
    assert_eq!(trio.stored("k").iter().flatten().count(), 2);
    trio.use_memory(&[3], 100, 0);
    trio.pass_ms(2_000);
    assert_eq!(trio.stored("k"), vec![Some(large); 3]);
}

/// `SETRANGE` allocates all of a string there.
fn without_pages() -> Trio {
    let mut trio = voting();
    for node in trio.nodes.values_mut() {
        node.core.layers.config.collections.whole_bytes_max = 1 << 20;
    }
    trio
}

#[test]
fn a_short_command_with_a_large_result_is_refused_through_every_node() {
    let mut trio = without_pages();
    trio.use_memory(&[1, 2, 3], 200, 0);
    for number in 1..=3 {
        let refused = trio.command(number, "SETRANGE k 100000 x");
        assert_eq!(refused, Err(RequestError::OutOfMemory));
    }
    assert_eq!(trio.command(1, "APPEND k x"), Ok(Reply::Integer(1)));
}

#[test]
fn a_transaction_that_uses_up_the_memory_writes_nothing() {
    let mut trio = without_pages();
    trio.use_memory(&[1, 2, 3], 0, 20);
    let commands = ["SETRANGE k 100000 x;DEL k"; 10].join(";") + ";SET k done";
    let refused = trio.ask_for(1, transaction(&["k"], &commands));
    assert_eq!(refused, Err(RequestError::OutOfMemory));
    assert_eq!(trio.get(1, "k"), Ok(None));
    trio.use_memory(&[1, 2, 3], 0, 0);
    trio.ask_for(1, transaction(&["k"], &commands)).unwrap();
    assert_eq!(trio.get(1, "k"), Ok(Some("done".into())));
}

#[test]
fn a_script_gets_its_share_of_the_limit() {
    const TAKES_80_MB: &str =
        "local t = {} for i = 1, 80 do t[i] = string.rep('x', 1e6 + i) end return #t";
    let mut trio = voting();
    let run = |trio: &mut Trio| trio.ask_for(1, eval(TAKES_80_MB, &["k"])).unwrap();
    assert_eq!(run(&mut trio), Reply::Integer(80));
    trio.use_memory(&[1, 2, 3], 0, 0);
    let reply = run(&mut trio);
    let is_oom = |why: &str| why.starts_with("OOM") && why.contains("memory_max");
    assert!(
        matches!(&reply, Reply::Error(why) if is_oom(why)),
        "{reply:?}"
    );
}

#[test]
fn a_derived_bound_on_pending_values_names_the_memory_limit() {
    let mut trio = voting();
    let [first, ..] = replicas(&mut trio, "k");
    trio.use_memory(&[first], 0, 0);
    let core = &mut trio.node(first).core;
    core.pending_bytes = core.config.pending_bytes_max;
    assert_eq!(trio.put(first, "k", "v"), Err(RequestError::OutOfMemory));
    // As if it were set explicitly.
    trio.node(first).core.config.pending_bytes_max -= 1;
    let refused = trio.put(first, "k", "v");
    assert!(matches!(refused, Err(RequestError::Overloaded(_))));
}

#[test]
fn a_sequencer_takes_what_each_node_has_admitted() {
    let (mut trio, nodes) = sequencer::sequenced();
    for node in nodes {
        let config = &mut trio.node(node).core.config;
        (config.pending_max, config.pending_bytes_max) = (10, 10_000);
    }
    let append = format!("APPEND k {}", "v".repeat(900));
    let mut tags = Vec::new();
    for node in nodes.repeat(8) {
        tags.push(trio.submit(node, sequencer::command(&append), RequestOptions::default()));
    }
    for tag in tags {
        sequencer::wait(&mut trio, tag).unwrap();
    }
}

#[test]
fn a_build_without_memory_is_reported_and_holds_up_no_other() {
    use super::sequencer::{ask, command, sequenced};

    let (mut trio, [first, ..]) = sequenced();
    let run = |trio: &mut Trio, text: &str| ask(trio, first, command(text));
    // The first step of each index ends among these.
    for number in 0..600 {
        run(&mut trio, &format!("HSET b{number} g x"));
    }
    for number in 0..300 {
        run(&mut trio, &format!("HSET a{number} g x"));
    }
    let tags = Vec::from_iter((0..4_000).map(|number| format!("{number:0>200}")));
    run(&mut trio, &format!("HSET az g {}", tags.join(",")));
    trio.use_memory(&[first], 190, 0);
    run(&mut trio, "FT.CREATE stuck PREFIX 1 a SCHEMA g TAG");
    run(&mut trio, "FT.CREATE healthy PREFIX 1 b SCHEMA g TAG");
    trio.pass_ms(6_000);
    let found = run(&mut trio, "FT.SEARCH healthy * LIMIT 0 0");
    assert!(found.contains("600"), "{found}");
    let info = run(&mut trio, "FT.INFO stuck");
    assert!(info.contains("background indexing status"), "{info}");
    assert_eq!(trio.node(first).core.stats().stalled_builds.base_bits(), 1);

    trio.use_memory(&[first], 0, 0);
    trio.pass_ms(5_000);
    let found = run(&mut trio, "FT.SEARCH stuck * LIMIT 0 0");
    assert!(found.contains("301"), "{found}");
    assert_eq!(trio.node(first).core.stats().stalled_builds.base_bits(), 0);
}

#[test]
fn a_copy_that_is_too_large_for_one_batch_names_the_cause() {
    use super::sequencer::{ask, command, sequenced};

    let (mut trio, [first, second, _]) = sequenced();
    let push = format!("RPUSH list {}", "e".repeat(100_000));
    for _ in 0..60 {
        ask(&mut trio, first, command(&push));
    }
    trio.use_memory(&[first], 180, 0);
    let reply = ask(&mut trio, second, command("COPY list copy"));
    assert!(reply.contains("it would write 5 MiB"), "{reply}");
    assert_eq!(ask(&mut trio, second, command("EXISTS copy")), "0");
}
