//! Scripts of locks and limiters, what they may see, and what they may take.

use std::sync::OnceLock;
use std::time::{Duration, Instant};

use bytes::Bytes;
use mds_commands::{Reply, WorkingSet};
use mds_testkit::one_key::{Change, Value, change_of};

use crate::{Allowance, Program, SCRIPT_BYTES_MAX, Script, Transaction, check, limit_time};

const NOW_MS: u64 = 1_700_000_000_123;
const BYTES_MAX: usize = 1 << 20;

/// What a script comes to on one string key.
trait OnOneKey {
    fn apply(&self, now_ms: u64, bytes_max: usize, current: Option<&Value>) -> (Change, Reply);

    fn answer(&self, now_ms: u64, current: Option<&Value>) -> Reply {
        self.apply(now_ms, BYTES_MAX, current).1
    }
}

impl OnOneKey for Program {
    fn apply(&self, now_ms: u64, bytes_max: usize, current: Option<&Value>) -> (Change, Reply) {
        let mut db = WorkingSet::new(now_ms, bytes_max, 0);
        db.place("key".into(), current.map(|value| value.found(None)));
        change_of(db, "key", |db| self.run(db))
    }
}

fn value(text: &str) -> Value {
    Value {
        bytes: Bytes::from(text.to_owned()),
        expires_at_ms: None,
    }
}

fn script(text: &str, arguments: &[&str]) -> Program {
    let arguments = arguments.iter().map(|word| Bytes::from((*word).to_owned()));
    let keys = vec![Bytes::from_static(b"key")];
    Script::new(text.to_owned().into(), keys, arguments.collect())
        .expect("a script")
        .into()
}

/// Runs a script on a key that has nothing.
fn reply(text: &str) -> Reply {
    script(text, &[]).apply(NOW_MS, BYTES_MAX, None).1
}

fn error(text: &str) -> String {
    match reply(text) {
        Reply::Error(why) => why.into_owned(),
        other => panic!("{text} has answered {other:?}"),
    }
}

fn bulk(text: &str) -> Reply {
    Reply::Bulk(Bytes::from(text.to_owned()))
}

#[test]
fn a_lock_is_extended_and_released_by_its_owner_alone() {
    let extend = "if redis.call('get', KEYS[1]) == ARGV[1] then \
         return redis.call('pexpire', KEYS[1], ARGV[2]) else return 0 end";
    let release = "if redis.call('get', KEYS[1]) == ARGV[1] then \
         return redis.call('del', KEYS[1]) else return 0 end";
    let held = value("me");
    let run = |text, owner| script(text, &[owner, "500"]).apply(NOW_MS, BYTES_MAX, Some(&held));
    assert_eq!(run(extend, "you"), (Change::Nothing, Reply::Integer(0)));
    let extended = Value {
        expires_at_ms: Some(NOW_MS + 500),
        ..held.clone()
    };
    assert_eq!(
        run(extend, "me"),
        (Change::Put(extended), Reply::Integer(1))
    );
    assert_eq!(run(release, "you"), (Change::Nothing, Reply::Integer(0)));
    assert_eq!(run(release, "me"), (Change::Delete, Reply::Integer(1)));
}

#[test]
fn a_script_sees_what_it_has_written_and_leaves_nothing_if_it_fails() {
    let count = "local n = redis.call('incr', KEYS[1]) \
         if n == 1 then redis.call('pexpire', KEYS[1], 60000) end \
         return {n, redis.call('pttl', KEYS[1])}";
    let (change, said) = script(count, &[]).apply(NOW_MS, BYTES_MAX, None);
    let counted = Value {
        expires_at_ms: Some(NOW_MS + 60_000),
        ..value("1")
    };
    assert_eq!(change, Change::Put(counted));
    assert_eq!(
        said,
        Reply::Array(vec![Reply::Integer(1), Reply::Integer(60_000)])
    );
    for failing in [
        "redis.call('set', KEYS[1], 1) error('no')",
        "redis.call('set', KEYS[1], 1) redis.call('incrby', KEYS[1], 'x')",
        "redis.call('set', KEYS[1], 1) while true do end",
    ] {
        let (change, said) = script(failing, &[]).apply(NOW_MS, BYTES_MAX, None);
        assert_eq!(change, Change::Nothing, "{failing}");
        assert!(matches!(said, Reply::Error(_)), "{failing}");
    }
    let (change, _) = script(
        "redis.call('set', KEYS[1], 1) redis.call('del', KEYS[1])",
        &[],
    )
    .apply(NOW_MS, BYTES_MAX, None);
    assert_eq!(change, Change::Delete);
    // An error that is returned is an answer like any other.
    let returned = "redis.call('set', KEYS[1], 1) return redis.error_reply('no')";
    let (change, said) = script(returned, &[]).apply(NOW_MS, BYTES_MAX, None);
    assert_eq!(change, Change::Put(value("1")));
    assert_eq!(said, Reply::Error("ERR no".into()));
}

#[test]
fn what_has_expired_is_not_there() {
    let expired = Value {
        expires_at_ms: Some(NOW_MS),
        ..value("old")
    };
    let read = script("return redis.call('get', KEYS[1])", &[]);
    assert_eq!(
        read.apply(NOW_MS, BYTES_MAX, Some(&expired)),
        (Change::Nothing, Reply::Nil)
    );
}

#[test]
fn random_numbers_differ_from_run_to_run_unless_they_are_seeded() {
    let runs = |text: &str| {
        let run = |seed| script(text, &[]).run(&mut WorkingSet::new(NOW_MS, BYTES_MAX, seed));
        [run(1), run(2)]
    };
    let [first, second] = runs("return tostring(math.random())");
    assert_ne!(first, second);
    let seeded = runs("math.randomseed(0) return tostring(math.random())");
    assert_eq!(seeded, [bulk("0.17082803611217"), bulk("0.17082803611217")]);
}

#[test]
fn nothing_is_left_for_the_next_script() {
    let drawn = reply("return tostring(math.random())");
    for spoiling in [
        "string.find = nil string.own = 1 redis.call = nil",
        "rawset(_G, 'own', 1) rawset(string, 'own', 1)",
        "math.randomseed(7) return math.random()",
        "redis.setresp(3)",
        "loadstring([[rawset(_G, 'own', 1) string.own = 1]])()",
        "getmetatable('').__index = nil",
        "setmetatable(_G, nil)",
        "setmetatable(string, {__index = {}})",
        "KEYS[1] = 'other'",
        "local t = {} for i = 1, 1e5 do t[i] = {} end",
    ] {
        let first = reply(spoiling);
        let seen = "return {('ab'):find('b'), tostring(string.own), tostring(rawget(_G, 'own')), \
             redis.call('get', KEYS[1]) == false and 'none', tostring(math.random())}";
        let clean = [Reply::Integer(2), bulk("nil"), bulk("nil"), bulk("none")];
        let Reply::Array(seen) = reply(seen) else {
            panic!("after {spoiling}: {:?}", reply(seen));
        };
        assert_eq!(seen[..1], clean[..1], "{spoiling} {first:?}");
        assert_eq!(seen[1..4], clean[1..], "{spoiling}");
        assert_eq!(seen[4], drawn, "{spoiling}");
    }
}

#[test]
fn there_is_no_way_out() {
    for name in [
        "io", "loadfile", "dofile", "require", "package", "debug", "newproxy", "getfenv",
        "setfenv", "print", "module",
    ] {
        let why = error(&format!("return {name}"));
        assert!(
            why.contains("nonexistent global variable") && why.contains(name),
            "{why}"
        );
    }
    assert!(error("own = 1").contains("Attempt to modify a readonly table"));
    assert!(error("return string.dump(function() end)").contains("nil value"));
    assert!(error("return loadstring('return io')()").contains("nonexistent global"));
    let names =
        "local names = {} for name in pairs(os) do names[#names + 1] = name end return names";
    assert_eq!(reply(names), Reply::Array(vec![bulk("clock")]));
    let binary = r"local it = {'\27LuaQ'} assert(load(function() return table.remove(it) end))";
    assert!(error(binary).contains("binary chunk"));
    assert!(error(r"assert(loadstring('\27LuaQ'))").contains("binary chunk"));
    let bytecode = Script::new(Bytes::from_static(b"\x1bLuaQ"), Vec::new(), Vec::new());
    let said = Program::from(bytecode.expect("short enough")).answer(NOW_MS, None);
    assert!(matches!(said, Reply::Error(_)), "{said:?}");
}

/// Time that has passed since the first call.
fn clock() -> Duration {
    static START: OnceLock<Instant> = OnceLock::new();
    START.get_or_init(Instant::now).elapsed()
}

#[test]
fn whatever_a_script_tries_it_is_stopped() {
    limit_time(clock);
    for endless in [
        "while true do end",
        "local t = {} for i = 1, 40 do t['k' .. i] = 1 end \
         for i = 29, 0, -1 do t[2 ^ i] = 1 end while true do table.insert(t, 1, 0) end",
        "while true do coroutine.resume(coroutine.create(function() while true do end end)) end",
        "while true do pcall(coroutine.wrap(function() while true do end end)) end",
        "local function f() for _ = 1, 2 do coroutine.resume(coroutine.create(f)) end end f()",
        "while true do pcall(loadstring('while true do end')) end",
        "local t = {('x'):rep(1e6)} for _ = 1, 14 do t = {t, t} end return cjson.encode(t)",
        "for i = 1, 1e9 do redis.call('setrange', i, 1e6, 'x') end",
        "while true do pcall(function() while true do end end) end",
        "local f = function() while true do end end while true do xpcall(f, f) end",
        "local function f() return pcall(f) end while true do f() end",
        "repeat local ok = pcall(string.rep, 'x', 1e6) until false",
        "return ('a'):rep(30000):find(('a-'):rep(6) .. 'b')",
        "return ('a'):rep(30000):gsub(('a*'):rep(9) .. 'b', '')",
        "for _ in ('a'):rep(30000):gmatch('.-.-.-b') do end",
        "local s = ('x'):rep(1e6) while true do local t = s .. 'y' end",
        "local t = {} while true do t[#t + 1] = ('x'):rep(1e5) .. #t end",
        "local s = 'x' while true do s = s .. s end",
        "local s = 'x' while true do pcall(function() s = s .. s end) end",
        "while true do redis.sha1hex(('x'):rep(1e6)) end",
        "while true do redis.pcall('incr', KEYS[1]) end",
        "local t = {} for i = 1, 5e4 do t[i] = i % 7 end while true do table.sort(t) end",
        "while true do redis.log(redis.LOG_DEBUG, 'again') end",
    ] {
        let within = |mut allowance| {
            script(endless, &[])
                .run_within(&mut WorkingSet::new(NOW_MS, BYTES_MAX, 0), &mut allowance)
        };
        assert_eq!(within(Allowance::BRIEF), None, "{endless}");
        let why = format!("{:?}", within(Allowance::full(Duration::from_millis(50))));
        assert!(
            why.contains("was stopped, and wrote nothing"),
            "{endless}: {why}"
        );
    }
}

#[test]
fn what_is_too_large_is_refused_by_name() {
    for too_much in [
        ("return ('x'):rep(1e9)", "resulting string too large"),
        ("table.insert({}, -2e9, 1)", "position out of bounds"),
        ("table.insert({}, 2 ^ 31, 1)", "position out of bounds"),
        ("return (''):rep(1e9)", ""),
        (
            "return ('x'):rep(1e6):gsub('x', ('y'):rep(1e5))",
            "resulting string too large",
        ),
        ("local t = {} t[1] = t return t", "nested too deeply"),
        (
            "local t = {} for i = 1, 2e5 do t[i] = i end return t",
            "too many items",
        ),
        (
            "local s, t = ('x'):rep(1e6), {} for i = 1, 20 do t[i] = s end return t",
            "too long",
        ),
        (
            "local function f() return 1 + f() end return f()",
            "stack overflow",
        ),
    ] {
        let said = format!("{:?}", reply(too_much.0));
        assert!(said.contains(too_much.1), "{}: {said}", too_much.0);
    }
    assert_eq!(reply("return 1"), Reply::Integer(1));
}

#[test]
fn time_stands_still() {
    let time = "local t = redis.call('time') return {t[1], t[2]}";
    let parts = vec![bulk("1700000000"), bulk("123000")];
    assert_eq!(reply(time), Reply::Array(parts));
}

#[test]
fn a_script_travels_as_words() {
    let sent = script("return {KEYS[1], ARGV[1], ARGV[2]}", &["a", "b"]);
    let words = sent.words();
    assert_eq!(words[2..4], ["1", "key"]);
    let arrived = Program::parse(words.clone()).expect("a script");
    assert!(!arrived.is_versioned());
    let said = arrived.run(&mut WorkingSet::new(NOW_MS, BYTES_MAX, 0));
    assert_eq!(said, Reply::Array(vec![bulk("key"), bulk("a"), bulk("b")]));
    let parse = |name: &'static str| Program::parse([name.into(), "key".into()]);
    for name in ["GET", "HSET"] {
        assert_eq!(parse(name).unwrap().spec().unwrap().name, name);
    }
    assert!(parse("SUBSCRIBE").is_err());
}

#[test]
fn a_script_may_ask_for_keys_that_it_was_not_given() {
    let mut db = WorkingSet::new(NOW_MS, BYTES_MAX, 0);
    db.place(Bytes::from_static(b"key"), None);
    let push = "redis.call('rpush', KEYS[1] .. ':more', 'a') return redis.call('llen', 'other')";
    assert_eq!(script(push, &[]).run(&mut db), Reply::Integer(0));
    assert_eq!(db.missing(), ["key:more", "other"]);
}

#[test]
fn texts_are_checked_before_they_run() {
    assert_eq!(check(&Bytes::from_static(b"return 1")), Ok(()));
    let why = check(&Bytes::from_static(b"return =")).unwrap_err();
    let expected = "ERR Error compiling script (new function): user_script:1: unexpected symbol \
         near '='";
    assert_eq!(why, expected);
    let long = Bytes::from(vec![b' '; SCRIPT_BYTES_MAX + 1]);
    assert!(check(&long).unwrap_err().contains("the limit is 4194304"));
    let check = |text: &'static str| check(&Bytes::from_static(text.as_bytes()));
    assert_eq!(check("#!lua flags=allow-stale,no-writes\nreturn 1"), Ok(()));
    assert!(check("#!python").unwrap_err().contains("Unexpected engine"));
    assert!(
        check("#!lua flags=fast")
            .unwrap_err()
            .contains("Unexpected flag")
    );
    assert!(
        check("#!lua name=x")
            .unwrap_err()
            .contains("Unknown lua shebang option")
    );
}

#[test]
fn a_script_that_only_reads_cannot_write() {
    let write = script("return redis.call('set', KEYS[1], 1)", &[]);
    let write = Program::from(write.script().unwrap().clone().read_only());
    let said = format!("{:?}", write.answer(NOW_MS, None));
    assert!(
        said.contains("not allowed from read-only scripts"),
        "{said}"
    );
    let read = script(
        "#!lua flags=no-writes\nreturn redis.call('strlen', KEYS[1])",
        &[],
    );
    assert!(read.script().unwrap().is_read());
    assert_eq!(read.answer(NOW_MS, Some(&value("abc"))), Reply::Integer(3));
}

#[test]
fn errors_are_as_bounded_as_replies() {
    for long in [
        "error(string.rep('x', 1000000))",
        "return redis.error_reply(string.rep('x', 1000000))",
        "return {err = string.rep('x', 1000000)}",
    ] {
        assert!(error(long).len() <= 64 * 1024, "{long}");
    }
}

#[test]
fn a_list_is_unpacked_as_far_as_there_is_room() {
    for range in [
        "-2, 2147483647",
        "0, 2147483647",
        "-2147483648, -2",
        "1, 1e300",
        "1, 8001",
    ] {
        let said = error(&format!("return {{unpack({{1, 2, 3}}, {range})}}"));
        assert!(
            said.contains("too many results to unpack"),
            "{range}: {said}"
        );
    }
    let says = |code: &str| script(code, &[]).answer(NOW_MS, None);
    let numbers =
        |numbers: &[i64]| Reply::Array(numbers.iter().copied().map(Reply::Integer).collect());
    assert_eq!(says("return {unpack({1, 2, 3})}"), numbers(&[1, 2, 3]));
    assert_eq!(says("return {unpack({1, 2, 3}, 2, '3')}"), numbers(&[2, 3]));
    assert_eq!(says("return {unpack({1, 2, 3}, 9e9, 5)}"), numbers(&[]));
    assert_eq!(
        says("return select('#', unpack({1}, -1, 5))"),
        Reply::Integer(7)
    );
    let most = "local t = {} for i = 1, 7999 do t[i] = i end return select('#', unpack(t))";
    assert_eq!(says(most), Reply::Integer(7_999));
    assert!(error("return unpack('text')").contains("table expected"));
}

/// The bytes are those that Redis' own library makes.
#[test]
fn messagepack_is_packed_and_unpacked() {
    let says = |code: &str| script(code, &[]).answer(NOW_MS, None);
    let packed = "return cmsgpack.pack(1, -1, 300, 1.5, 'a', {1, 2}, {a = true}, false)";
    let bytes = b"\x01\xff\xcd\x01\x2c\xca\x3f\xc0\x00\x00\xa1a\x92\x01\x02\x81\xa1a\xc3\xc2";
    assert_eq!(says(packed), Reply::Bulk(Bytes::from_static(bytes)));
    let unpacked = "local a, b = cmsgpack.unpack(cmsgpack.pack({'x', {y = 7}}, 'z'))
        return {a[1], a[2].y, b}";
    let expected = [Reply::text("x"), Reply::Integer(7), Reply::text("z")];
    assert_eq!(says(unpacked), Reply::Array(expected.to_vec()));
    let one = "local next, value = cmsgpack.unpack_one(cmsgpack.pack('a', 'b'), 2)
        return {next, value}";
    assert_eq!(
        says(one),
        Reply::Array(vec![Reply::Integer(-1), Reply::text("b")])
    );
    for broken in [r"'\146\1'", r"'\193'", r"'\165abc'"] {
        let said = says(&format!("return {{cmsgpack.unpack({broken})}}"));
        assert!(matches!(said, Reply::Error(_)), "{broken}: {said:?}");
    }
}

/// Else the answer would depend on the thread that it runs on.
#[test]
fn no_script_sees_that_a_brief_allowance_is_too_little() {
    let grow = "function() local s = 'x' for _ = 1, 21 do s = s .. s end return #s end";
    for text in [
        format!("return ({grow})()"),
        format!("return select(2, pcall({grow}))"),
        format!("return select(2, xpcall({grow}, function() return 0 end))"),
        format!("return select(2, coroutine.resume(coroutine.create({grow})))"),
        format!("return select(2, pcall(coroutine.wrap({grow})))"),
        "return #select(2, pcall(redis.call, 'get', KEYS[1]))".to_owned(),
        "return #redis.call('get', KEYS[1])".to_owned(),
    ] {
        let mut db = WorkingSet::new(NOW_MS, 1 << 22, 0);
        db.place("key".into(), None);
        db.run(&["SET".into(), "key".into(), vec![0; 1 << 21].into()])
            .unwrap();
        let script = script(&text, &[]);
        assert_eq!(
            script.run_within(&mut db, &mut { Allowance::BRIEF }),
            None,
            "{text}"
        );
        assert_eq!(script.run(&mut db), Reply::Integer(1 << 21), "{text}");
    }
}

/// Each script meets the brief allowance at another allocation, or at another step.
#[test]
fn no_limit_of_an_attempt_is_visible_to_a_script() {
    let works = [
        "return select('#', unpack(list))",
        "return select('#', held:byte(1, 1000))",
        "return select('#', coroutine.wrap(function() return unpack(list) end)()) ",
        "return 25 * #cjson.decode(cjson.encode({unpack(list, 1, 40)}))",
        "return 25 * #cmsgpack.unpack(cmsgpack.pack({unpack(list, 1, 40)}))",
        "for _ = 1, #held / 20 do end return 1000",
    ];
    let guards = [
        "work()",
        "select(2, pcall(work))",
        "select(2, xpcall(work, function() return 0 end))",
        "select(2, coroutine.resume(coroutine.create(work)))",
    ];
    for work in works {
        for guard in guards {
            let text = format!(
                "local list = {{}} for i = 1, 1000 do list[i] = i end
                local held = redis.call('get', KEYS[1])
                local function work() {work} end
                return {guard}"
            );
            let mut outcomes = Vec::new();
            for bytes in (300_000..540_000).step_by(4_000) {
                let mut db = WorkingSet::new(NOW_MS, BYTES_MAX, 0);
                db.place("key".into(), Some(value(&"x".repeat(bytes)).found(None)));
                // The stack and the strings of an earlier script would need no allocation.
                super::script::forget_engine();
                outcomes.push(script(&text, &[]).run_within(&mut db, &mut { Allowance::BRIEF }));
            }
            outcomes.dedup();
            assert_eq!(outcomes, [Some(Reply::Integer(1000)), None], "{text}");
        }
    }
}

#[test]
fn the_text_of_an_error_stops_no_script() {
    let text = "return select(2, pcall(error, 'not enough memory', 0))";
    assert_eq!(reply(text), bulk("not enough memory"));
}

#[test]
fn the_scripts_of_a_transaction_share_one_allowance() {
    let count = script(
        "for _ = 1, 2000 do end return redis.call('incr', KEYS[1])",
        &[],
    );
    let all = Program::from(Transaction::new(vec![count; 100], Vec::new()));
    let mut db = WorkingSet::new(NOW_MS, BYTES_MAX, 0);
    db.place("key".into(), None);
    assert_eq!(all.run_within(&mut db, &mut { Allowance::BRIEF }), None);
    assert_eq!(
        all.run(&mut db),
        Reply::Array((1..=100).map(Reply::Integer).collect())
    );
}

#[test]
fn garbage_does_not_count_as_memory() {
    let text = "local s, n = ('x'):rep(1e5), 0 for i = 1, 2000 do n = #(i .. s) end return n";
    assert_eq!(reply(text), Reply::Integer(100_004));
}

#[test]
fn coroutines_yield_what_commands_answer() {
    let text = "local next = coroutine.wrap(function()
        while true do coroutine.yield(redis.call('incr', KEYS[1])) end
    end)
    return next() + next() + loadstring('return #KEYS')()";
    assert_eq!(reply(text), Reply::Integer(4));
}

#[test]
fn numbers_reach_commands_in_their_shortest_text() {
    for (number, text) in [
        ("0.1", "0.1"),
        ("1e17", "100000000000000000"),
        ("5e18", "5e+18"),
        ("-0.0", "0"),
    ] {
        assert_eq!(
            reply(&format!("return redis.call('echo', {number})")),
            Reply::text(text)
        );
    }
}

/// The expected texts are what Redis 7.4 answers.
#[test]
fn json_is_decoded_as_in_redis() {
    let shown = |json: &str| {
        let text = "local is_done, value = pcall(cjson.decode, ARGV[1])
            if not is_done then return (value:gsub('^user_script:1: ', '')) end
            return type(value) == 'number' and ('%.17g'):format(value) or cjson.encode(value)";
        script(text, &[json]).answer(NOW_MS, None)
    };
    let nested = |depth| format!("{}1{}", "[{\"a\":".repeat(depth), "}]".repeat(depth));
    assert_eq!(shown(&nested(500)), bulk(&nested(500)));
    let too_deep = "Found too many nested data structures (1001) at character 3001";
    assert_eq!(shown(&nested(501)), bulk(too_deep));
    for (json, expected) in [
        ("NaN", "nan"),
        ("-Infinity", "-inf"),
        ("1e999", "inf"),
        ("-0", "-0"),
        ("[+1, 007, 0x1.8p1, 1., -.5]", "[1,7,3,1,-0.5]"),
        ("\"a\tb\n\"", r#""a\tb\n""#),
        (r#""\u00e9\ud83d\ude00\u0000\/""#, r#""é😀\u0000\/""#),
        ("[null, true, {}]\0x", "[null,true,{}]"),
        ("", "Expected value but found T_END at character 1"),
        ("[1,]", "Expected value but found T_ARR_END at character 4"),
        ("1 2", "Expected the end but found T_NUMBER at character 3"),
        (
            "-",
            "Expected value but found invalid number at character 1",
        ),
        (
            r#""\ud83d""#,
            "Expected value but found invalid unicode escape code at character 2",
        ),
        (
            r#"{"a" 1}"#,
            "Expected colon but found T_NUMBER at character 6",
        ),
    ] {
        assert_eq!(shown(json), bulk(expected), "{json}");
    }
}

#[test]
fn json_keeps_numbers_bytes_and_long_strings() {
    for text in [
        "for i = 1, 1000 do
            local time = 1760000000 + i / 7919
            if cjson.decode(('%.17g'):format(time)) ~= time then return time end
        end
        return true",
        r"return cjson.decode(cjson.encode({'caf\233'}))[1] == 'caf\233'",
        r#"return #cjson.decode('"' .. ('x'):rep(7e6) .. '"') == 7e6"#,
        // The order of a table's keys depends on the order in which they were set.
        r#"local t, fields = {}, {}
        for i = 40, 1, -1 do t['k' .. i], fields[#fields + 1] = i, '"k' .. i .. '":' .. i end
        local decoded = cjson.decode('{' .. table.concat(fields, ',') .. '}')
        return cjson.encode(decoded) == cjson.encode(t)"#,
    ] {
        assert_eq!(reply(text), Reply::Integer(1), "{text}");
    }
}

/// Each expression is true in Redis 7.4.
#[test]
fn libraries_treat_unusual_values_as_redis_does() {
    for expression in [
        "pcall(redis.log, redis.LOG_DEBUG, 'found', false, nil, {}, 1)",
        "not pcall(redis.log, {}, 'x')",
        "redis.sha1hex(false) == redis.sha1hex('')",
        r#"cjson.encode({[1e15] = 1, a = 2}):find('"1e+15":1', 1, true)"#,
        "not pcall(cjson.encode, {[1 / 0] = 1, a = 2})",
        "bit.tobit(2 ^ 53 + 2) == 1",
        r"struct.pack('B', 2 ^ 64) == '\0'",
        r"select('#', cmsgpack.unpack_limit('\1\2\3', 0)) == 3",
        "select('#', (''):gmatch('a')()) == 0",
    ] {
        let said = reply(&format!("return ({expression}) and 1"));
        assert_eq!(said, Reply::Integer(1), "{expression}");
    }
}

#[test]
fn a_search_is_charged_for_what_it_passes() {
    let text = "local s, at, n = (('x'):rep(99) .. ','):rep(2e4), 0, 0
        repeat at, n = s:find(',', at + 1, true), n + 1 until not at
        return n";
    assert_eq!(reply(text), Reply::Integer(20_001));
}

#[test]
fn server_is_another_name_for_redis() {
    let text = "server.call('set', KEYS[1], server.SERVER_NAME) \
        return {server == redis, server.pcall('get', KEYS[1])}";
    let expected = vec![Reply::Integer(1), bulk("mydatastore")];
    assert_eq!(reply(text), Reply::Array(expected));
    let library = "#!lua name=l\nserver.register_function('f', function() \
        return server.call('ping') end)";
    let script = Script::of_function(library.into(), "f".into(), Vec::new(), Vec::new());
    let said = Program::from(script).answer(NOW_MS, None);
    assert_eq!(said, Reply::Line("PONG".into()));
}

#[test]
fn the_settings_of_cjson_last_for_one_script() {
    let sparse = "return cjson.encode({[20] = 1 / 3})";
    let set = "cjson.encode_sparse_array(true) cjson.encode_number_precision(3)";
    assert_eq!(reply(&format!("{set} {sparse}")), bulk(r#"{"20":0.333}"#));
    assert!(error(sparse).contains("excessively sparse array"));
    let own = "local json = cjson.new() json.encode_invalid_numbers('null') \
        return json.encode({1 / 0}) .. tostring(cjson.encode_invalid_numbers())";
    assert_eq!(reply(own), bulk("[null]false"));
    let arrays = "cjson.decode_array_with_array_mt(true) \
        return cjson.encode(cjson.decode('[[],{}]'))";
    assert_eq!(reply(arrays), bulk("[[],{}]"));
    for (text, why) in [
        (
            "cjson.encode_max_depth(1) cjson.encode({{}})",
            "nesting (2)",
        ),
        (
            "cjson.decode_max_depth(1) cjson.decode('[[]]')",
            "nested data",
        ),
        (
            "cjson.decode_invalid_numbers(false) cjson.decode('01')",
            "invalid number",
        ),
        ("cjson.encode_number_precision(15)", "between 1 and 14"),
    ] {
        assert!(error(text).contains(why), "{text}: {}", error(text));
    }
}

#[test]
fn the_smaller_functions_behave_as_in_redis() {
    for text in [
        "local parts = {'return ', 1} return load(function() return table.remove(parts, 1) end)()",
        "local start = os.clock() for i = 1, 1000 do end return os.clock() > start",
        "for name in pairs(redis) do if name == 'sha1hex' then return true end end",
        "local _, it = xpcall(function() redis.call('none') end, function(it) return it end) \
        return type(it) == 'table'",
        "local _, library = pairs(string) library.rep = nil return ('a'):rep(2) == 'aa'",
    ] {
        assert_eq!(reply(text), Reply::Integer(1), "{text}");
    }
    let why = "user_script:1: bad argument #1 to 'decode' (string expected, got table)";
    assert!(error("local it = cjson.decode({})").contains(why));
    assert!(error("load(function() return ('x'):rep(1000) end)").contains("longer"));
}

#[test]
fn the_name_of_a_library_may_be_quoted() {
    let text = "#!lua name=\"l\"\nredis.register_function('f', function() end)";
    let loaded = crate::Libraries::default().load(&text.into(), false);
    assert_eq!(loaded.as_deref(), Ok("l"));
}

/// Calls the function `f` of a library with this body.
fn call_of(body: &str) -> Program {
    let text = format!("#!lua name=l\n{body}\nredis.register_function('f', f)");
    Script::of_function(text.into(), "f".into(), Vec::new(), Vec::new()).into()
}

#[test]
fn a_library_stays_loaded() {
    let call = call_of("for i = 1, 1e6 do end local function f() return 1 end");
    let steps = || {
        let mut allowance = Allowance::MODEST;
        call.run_within(&mut WorkingSet::new(NOW_MS, BYTES_MAX, 0), &mut allowance)
    };
    // Loading it takes more steps than the call has.
    assert_eq!(
        [steps(), steps()],
        [Some(Reply::Integer(1)), Some(Reply::Integer(1))]
    );
}

#[test]
fn no_call_sees_what_an_earlier_one_has_done_to_its_library() {
    for body in [
        "local n = 0 local function f() n = n + 1 return n end",
        "local t = {n = 0} local function f() t.n = t.n + 1 return t.n end",
        "local t = {0} local function f() t[1] = t[1] + 1 return t[1] end",
        "local t = {{}} local function f() table.insert(t[1], 0) return #t[1] end",
        "local t = {1, 2} local function f() return table.remove(t, 1) end",
        "local t = {1, 0} local function f() local n = t[1] table.sort(t) return n end",
        "local t = {} local function f() local n = t.n or 1 rawset(t, 'n', 2) return n end",
        "local t = {} local function f() \
         local n = t.n or 1 setmetatable(t, {__index = {n = 2}}) return n end",
        "local function f() local n = rawget(_G, 'n') or 1 rawset(_G, 'n', 2) return n end",
    ] {
        let call = call_of(body);
        for _ in 0..3 {
            assert_eq!(call.answer(NOW_MS, None), Reply::Integer(1), "{body}");
        }
    }
}

#[test]
fn a_script_is_charged_for_what_it_keeps_and_not_for_what_it_overwrites() {
    let run = |command: &str| {
        let text = format!("local s = ('x'):rep(1e3) for i = 1, 2e4 do {command} end return 1");
        let mut db = WorkingSet::new(NOW_MS, 64 << 20, 0);
        db.place("key".into(), None);
        let mut allowance = Allowance::for_database(crate::DATABASE_TIME_MAX).with_memory(8 << 20);
        script(&text, &[])
            .run_within(&mut db, &mut allowance)
            .unwrap()
    };
    assert_eq!(run("redis.call('set', KEYS[1], s)"), Reply::Integer(1));
    assert_eq!(
        run("redis.call('hset', KEYS[1], 'f', s)"),
        Reply::Integer(1)
    );
    for growing in [
        "redis.call('rpush', KEYS[1], s)",
        "redis.call('hset', KEYS[1], i, s)",
    ] {
        assert!(matches!(run(growing), Reply::Error(why) if why.starts_with("OOM")));
    }
}

#[test]
fn a_reply_may_be_deeply_nested() {
    let nested = |depth| format!("local t = 1 for i = 1, {depth} do t = {{t}} end return t");
    assert!(matches!(reply(&nested(100)), Reply::Array(_)));
    assert!(error(&nested(200)).contains("nested too deeply"));
}
