//! Large commands, scripts and transactions: ten times the work may allocate about ten times the
//! memory, and the largest documented sizes fit into the allowance of a database.

#![allow(clippy::unwrap_used, reason = "this is a test")]

use bytes::Bytes;
use mds_commands::{Reply, WorkingSet};
use mds_exec::{Allowance, DATABASE_TIME_MIN, Program, Script, Transaction};
use mds_testkit::allocations::{Counting, measure};
use mds_types::limits::VALUE_BYTES_MAX;

#[global_allocator]
static COUNTING: Counting = Counting;

/// A script whose only argument is this number.
fn script(text: &'static str, size: usize) -> Program {
    let script = Script::new(text.into(), Vec::new(), vec![size.to_string().into()]);
    script.unwrap().into()
}

/// As the node that runs it receives it.
fn transaction(commands: impl Iterator<Item = Program>) -> Program {
    let sent = Transaction::new(commands.collect(), Vec::new());
    Program::parse(Program::from(sent).words().clone()).unwrap()
}

fn set(number: usize) -> Program {
    Program::builtin(["SET".into(), format!("key:{number}"), "v".into()])
}

fn mset(size: usize) -> Program {
    let value = Bytes::from(vec![b'v'; 200]);
    let pairs = (0..size).flat_map(|number| [format!("key:{number}").into(), value.clone()]);
    Program::builtin(["MSET".into()].into_iter().chain(pairs))
}

const WRITE: &str = "for i = 1, ARGV[1] do redis.call('set', 'key:' .. i, 'v') end";

const LOOK: &str = "for i = 1, ARGV[1] do redis.call('exists', 'key:' .. i) end";

/// Schedules jobs of 1 KiB in one script, and moves them to a list in another.
fn move_jobs(size: usize) -> [Program; 2] {
    let fill = "local job = ('j'):rep(1016)
        for i = 1, ARGV[1] do redis.call('zadd', 'delayed', i, ('%08d'):format(i) .. job) end";
    let due = "local due = redis.call('zrange', 'delayed', 0, -1)
        redis.call('zremrangebyrank', 'delayed', 0, #due - 1)
        for i = 1, #due, 100 do
            redis.call('rpush', 'queue', unpack(due, i, math.min(i + 99, #due)))
        end
        return due";
    [script(fill, size), script(due, size)]
}

/// Scripts on one list. Every tenth fails before it writes, and the last one after it has written.
fn failing_scripts(size: usize) -> Program {
    let text = "assert(ARGV[1] % 10 ~= 5) redis.call('rpush', 'k', 'job') assert(ARGV[1] ~= '0')";
    transaction((0..size).rev().map(|number| script(text, number)))
}

/// Runs programs with their keys absent at first, and encodes the results.
fn run(programs: &[Program], size: usize) {
    let mut db = WorkingSet::new(1_000, VALUE_BYTES_MAX, 0);
    let numbered = (0..=size).map(|number| format!("key:{number}"));
    for key in numbered.chain(["k", "delayed", "queue"].map(String::from)) {
        db.place(key.into(), None);
    }
    for program in programs {
        let reply = program.run_within(&mut db, &mut Allowance::for_database(DATABASE_TIME_MIN));
        if let Reply::Error(why) = reply.unwrap() {
            panic!("{why}");
        }
    }
    db.into_results().for_each(drop);
}

type Case = (&'static str, fn(usize) -> Vec<Program>, usize);

/// Each with its largest size.
const CASES: [Case; 6] = [
    ("MSET", |size| vec![mset(size)], 100_000),
    (
        "writes of a script",
        |size| vec![script(WRITE, size)],
        100_000,
    ),
    (
        "reads of a script",
        |size| vec![script(LOOK, size)],
        1_000_000,
    ),
    (
        "commands",
        |size| vec![transaction((0..size).map(set))],
        200_000,
    ),
    ("scripts", |size| vec![failing_scripts(size)], 200_000),
    ("jobs", |size| move_jobs(size).into(), 128 * 1024),
];

#[test]
fn allocations_grow_in_proportion_to_the_work() {
    // The first script of a thread creates the Lua state.
    run(&[script(LOOK, 1)], 1);
    for (name, programs, _) in CASES {
        let [few, many] = [500, 5_000].map(|size| measure(|| run(&programs(size), size)));
        let is_linear = many.allocated < 17 * few.allocated && many.peak < 17 * few.peak;
        assert!(is_linear, "{name}: {few:?}, then {many:?}");
    }
}

#[test]
#[ignore = "it takes minutes without optimisation; the nightly job slow-tests runs it"]
fn the_largest_sizes_fit_into_the_allowance_of_a_database() {
    for (name, programs, largest) in CASES {
        for size in [largest / 10, largest] {
            let started = std::time::Instant::now();
            let usage = measure(|| run(&programs(size), size));
            println!("{name}, {size}: {:?}, {usage:?}", started.elapsed());
        }
    }
}
