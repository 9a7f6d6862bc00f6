//! What counts towards a script's limits, and what exceeding one does to a transaction.

#![allow(clippy::unwrap_used, reason = "this is a test")]

use std::cell::Cell;
use std::time::Duration;

use bytes::Bytes;
use mds_commands::{Reply, WorkingSet};
use mds_exec::{Allowance, Program, Script, Transaction, limit_time};
use mds_testkit::allocations::{Counting, measure};

#[global_allocator]
static COUNTING: Counting = Counting;

fn working_set(bytes_max: usize) -> WorkingSet {
    let mut db = WorkingSet::new(1_000, bytes_max, 0);
    for key in ["key", "other"] {
        db.place(key.into(), None);
    }
    db
}

fn script(text: &str, arguments: Vec<Bytes>) -> Program {
    Script::new(text.to_owned().into(), vec!["key".into()], arguments)
        .unwrap()
        .into()
}

fn reply(text: &str) -> Reply {
    script(text, Vec::new()).run(&mut working_set(16 << 20))
}

fn eval(text: &str) -> Program {
    script(text, Vec::new())
}

fn words(line: &str) -> Vec<Bytes> {
    line.split(' ').map(|it| it.to_owned().into()).collect()
}

fn command(line: &str) -> Program {
    Program::builtin(words(line))
}

fn transaction(commands: Vec<Program>) -> Program {
    Transaction::new(commands, Vec::new()).into()
}

fn within(time: Duration, program: &Program, db: &mut WorkingSet) -> Reply {
    program.run_within(db, &mut Allowance::full(time)).unwrap()
}

fn is_error(reply: &Reply, part: &str) -> bool {
    matches!(reply, Reply::Error(why) if why.contains(part))
}

/// Commands that exceed a limit where values have 1,000 bytes at most.
fn over_limits() -> Vec<Program> {
    let long = "x".repeat(1_001);
    let library = "#!lua name=l\nredis.register_function('f', function() while true do end end)";
    let function = Script::of_function(library.into(), "f".into(), Vec::new(), Vec::new());
    let scripts = [
        "while true do end",
        "local s = 'x' for _ = 1, 30 do s = s .. s end",
        "local t = {} for i = 1, 100001 do t[i] = i end return t",
        "local s = ('x'):rep(1e6) local t = {} for i = 1, 17 do t[i] = s end return t",
        "local t = 1 for _ = 1, 129 do t = {t} end return t",
        "return ('x'):rep(1e9)",
        "pcall(string.rep, 'x', 1e9)",
        "return redis.call('setrange', 'other', 1000, 'x')",
        "redis.pcall('setrange', 'other', 1000, 'x')",
        "loadstring((' '):rep(5e6))",
        "cmsgpack.unpack(('\\145'):rep(200))",
        "redis.call('keys', '*')",
    ];
    let commands = [
        format!("set other {long}"),
        format!("mset other {long}"),
        format!("rpush other {long}"),
        "setrange other 1000 x".to_owned(),
        "setbit other 8000 1".to_owned(),
        "srandmember other -2000000".to_owned(),
    ];
    let all = scripts.map(eval).into_iter();
    let all = all.chain(commands.map(|line| command(&line)));
    all.chain([function.into()]).collect()
}

const TIME: Duration = Duration::from_millis(50);

#[test]
fn a_limit_aborts_the_whole_transaction() {
    let publish = eval("redis.call('publish', 'c', 'm') return redis.call('incr', KEYS[1])");
    for (case, failing) in over_limits().into_iter().enumerate() {
        // With a failed script before it, the transaction runs a second time.
        for second in [command("incr key"), eval("error('no')")] {
            let commands = vec![
                publish.clone(),
                second,
                failing.clone(),
                command("incr key"),
            ];
            let mut db = working_set(1_000);
            let all = transaction(commands);
            let reply = within(TIME, &all, &mut db);
            let why = "wrote nothing: command 3 exceeds a limit";
            assert!(is_error(&reply, why), "case {case}: {reply:?}");
            assert!(!db.is_changed() && !db.is_there(b"key"));
            assert_eq!(db.take_messages(), []);
        }
    }
}

#[test]
fn a_script_cannot_catch_a_limit() {
    for (attempt, limit) in [
        (
            "redis.pcall('setrange', 'other', 1000, 'x')",
            "maximum allowed size",
        ),
        (
            "pcall(redis.call, 'rpush', 'other', ('x'):rep(1001))",
            "limit of 1000 bytes",
        ),
        ("xpcall(f, tostring)", "too large"),
        ("coroutine.resume(coroutine.create(f))", "too large"),
        ("loadstring((' '):rep(5e6))", "longer than a script"),
    ] {
        let text = format!(
            "local function f() return ('x'):rep(1e9) end \
            redis.call('incr', KEYS[1]); {attempt} return redis.call('incr', KEYS[1])"
        );
        let mut db = working_set(1_000);
        let reply = eval(&text).run(&mut db);
        assert!(
            is_error(&reply, "wrote nothing") && is_error(&reply, limit),
            "{reply:?}"
        );
        assert!(!db.is_changed());
    }
}

#[test]
fn a_program_that_uses_too_many_keys_writes_nothing() {
    let each = (0..20).map(|number| command(&format!("set {number} v")));
    let script = eval("for i = 1, 20 do redis.pcall('set', i, 'v') end");
    for program in [transaction(each.collect()), script] {
        let mut db = working_set(1_000);
        db.limit_keys(10);
        assert!(is_error(&program.run(&mut db), "more than 10 keys"));
        assert!(!db.is_changed());
    }
}

#[test]
fn scripts_that_use_up_their_steps_together_write_nothing() {
    let job = eval("for _ = 1, 100000 do end return redis.call('rpush', KEYS[1], 'job')");
    let mut db = working_set(1_000);
    let all = transaction(vec![job; 400]);
    let reply = within(TIME, &all, &mut db);
    assert!(is_error(&reply, "too many steps"), "{reply:?}");
    assert!(!db.is_there(b"key"));
}

#[test]
fn a_limit_leaves_the_other_commands_of_a_pipeline_and_later_transactions() {
    let incr = eval("return redis.call('incr', KEYS[1])");
    for (case, failing) in over_limits().into_iter().enumerate() {
        let mut db = working_set(1_000);
        let alone = within(TIME, &failing, &mut db);
        let series = Transaction::batch(vec![failing.clone(), incr.clone()]);
        let replies = within(TIME, &series.into(), &mut db);
        let expected = Reply::Array(vec![alone, Reply::Integer(1)]);
        assert_eq!(replies, expected, "case {case}");
        within(TIME, &failing, &mut db);
        let next = transaction(vec![incr.clone()]);
        assert_eq!(next.run(&mut db), Reply::Array(vec![Reply::Integer(2)]));
    }
}

#[test]
fn a_script_that_fails_by_itself_is_taken_back_alone() {
    let push = |then: &str| eval(&format!("redis.call('rpush', KEYS[1], 'x') {then}"));
    let commands = vec![push(""), push("error('no')"), push(""), command("llen key")];
    let Reply::Array(replies) = transaction(commands).run(&mut working_set(1_000)) else {
        panic!("the transaction was aborted");
    };
    assert!(is_error(&replies[1], "no"));
    assert_eq!(replies[3], Reply::Integer(2));
}

#[test]
fn scripts_of_a_transaction_do_not_copy_their_collection_each() {
    let job = eval("return redis.call('rpush', KEYS[1], 'job')");
    // The first script of a thread creates the Lua state.
    reply("return 1");
    let [few, many] = [300, 3_000].map(|count| {
        let all = transaction(vec![job.clone(); count]);
        measure(|| assert!(matches!(all.run(&mut working_set(1_000)), Reply::Array(_))))
    });
    let is_linear = many.allocated < 17 * few.allocated && many.peak < 17 * few.peak;
    assert!(is_linear, "{few:?}, then {many:?}");
}

#[test]
fn garbage_does_not_count_however_it_arises() {
    for text in [
        "local s = ('x'):rep(4e6) for i = 1, 40 do local part = s:sub(i) end",
        // One call of a library function, which joins ever longer pieces.
        "local t, s = {}, ('x'):rep(1e3) for i = 1, 2e4 do t[i] = i .. s end t = table.concat(t)",
        // What survived the last collection is dropped before one large allocation.
        "local t = {('a'):rep(3e7), ('b'):rep(3e7), ('c'):rep(3e7)} t = nil t = ('d'):rep(3e7)",
        "local t = {('a'):rep(3e7), ('b'):rep(3e7), ('c'):rep(3e7)} t[1], t[2] = nil, nil \
         t = t[3] .. 'x'",
        "local t = {('a'):rep(3e7), ('b'):rep(3e7), ('c'):rep(3e7)} t[1], t[2], t[3] = nil \
         for i = 1, 2e6 do t[i] = i end",
    ] {
        assert_eq!(reply(text), Reply::Nil, "{text}");
    }
    let kept = "local t = {} for i = 1, 4 do t[i] = tostring(i):rep(3e7) end";
    assert!(is_error(&reply(kept), "too much memory"));
}

/// A clock that advances by a millisecond whenever it is read.
fn ticking() -> Duration {
    thread_local!(static READS: Cell<u64> = const { Cell::new(0) });
    READS.set(READS.get() + 1);
    Duration::from_millis(READS.get())
}

#[test]
fn the_time_limit_stops_conversions_and_single_slow_instructions() {
    limit_time(ticking);
    let mut db = working_set(16 << 20);
    let many = vec![Bytes::from_static(b"x"); 50_000];
    db.run(&[words("rpush key"), many.clone()].concat())
        .unwrap();
    let json = format!("[{}1]", "1,".repeat(5_000));
    for (text, arguments) in [
        ("return 1", many),
        ("redis.call('lrange', KEYS[1], 0, -1)", Vec::new()),
        ("cjson.decode(ARGV[1])", vec![json.into()]),
        (
            "local a = {} for i = 1, 200 do a[i] = i end \
             local b = {} for i = 1, 200 do b[i] = a end return b",
            Vec::new(),
        ),
        (
            "for i = 1, 200 do local s = ARGV[1] .. i end",
            vec![vec![b'x'; 20_000].into()],
        ),
    ] {
        let reply = within(TIME, &script(text, arguments), &mut db);
        assert!(is_error(&reply, "takes too long"), "{text}");
    }
}

/// Keys with one hash share a chain, which `pairs` visits in the order of their insertion or its
/// reverse. So the order shows whether a byte is part of the hash, without measuring time.
#[test]
fn every_byte_of_a_string_is_hashed() {
    let text = "local unhashed = 0
        for _, length in ipairs({40, 256, 300}) do
            for place = 1, length do
                local t, before, behind = {}, ('x'):rep(place - 1), ('x'):rep(length - place)
                for i = 1, 64 do
                    t[before .. string.char(i * 37 % 251) .. behind] = i
                end
                local neighbours, last = 0, 0
                for _, i in pairs(t) do
                    neighbours, last = neighbours + (math.abs(i - last) == 1 and 1 or 0), i
                end
                unhashed = unhashed + (neighbours > 50 and 1 or 0)
            end
        end
        return unhashed";
    assert_eq!(reply(text), Reply::Integer(0));
}

#[test]
fn iterators_and_cached_scripts_leave_room_for_arguments_and_replies() {
    for number in 0..3_500 {
        assert_eq!(reply(&format!("return {number}")), Reply::Integer(number));
    }
    let text = "local kept, t = {}, {}
        for i = 1, 20000 do kept[i] = ('a b ' .. i):gmatch('%S+') kept[i]() end
        for i = 1, 7997 do t[i] = 'x' .. i end
        return {{kept[20000]()}, {redis.call('rpush', KEYS[1], unpack(t))}}";
    let lists = [Reply::text("b"), Reply::Integer(7_997)].map(|it| Reply::Array(vec![it]));
    assert_eq!(reply(text), Reply::Array(lists.into()));
}

#[test]
fn a_pause_while_lua_starts_fails_no_script() {
    /// It advances by an hour at each of its first reads, and then stands still.
    fn stalling() -> Duration {
        thread_local!(static READS: Cell<u64> = const { Cell::new(0) });
        READS.set(READS.get() + 1);
        Duration::from_secs(3_600 * READS.get().min(2))
    }
    let on_new_thread = std::thread::spawn(|| {
        limit_time(stalling);
        reply("return 1")
    });
    assert_eq!(on_new_thread.join().unwrap(), Reply::Integer(1));
}
