//! Compares scripts with a real Redis: what they answer, and what they leave.
//!
//! Start one that stores nothing, then run the test that is ignored:
//!
//! ```text
//! redis-server --port 29379 --bind 127.0.0.1 --save ''
//! cargo test -p mds-exec --test redis -- --ignored
//! ```
//!
//! It empties database 7. Redis 7.2.11 was compared.

#![allow(clippy::unwrap_used, reason = "this is a test")]

use bytes::Bytes;
use mds_commands::{Found, Reply, Stored, WorkingSet};
use mds_exec::{Libraries, Policy, Program, Script};
use mds_testkit::client::Client;
use mds_types::Body;

const BYTES_MAX: usize = 1 << 20;
const NOW_MS: u64 = 1_700_000_000_000;

/// Each runs on one key, with the arguments `me` and `60000`, after those before it.
const SCRIPTS: &str = include_str!("scripts.lua");

#[test]
#[ignore = "needs a Redis: see the top of this file"]
fn scripts_do_what_they_do_in_redis() {
    let mut redis = Client::of_redis(7);
    let mut stored: Option<Stored> = None;
    let (mut compared, mut differences) = (0, String::new());
    for text in SCRIPTS.split("\n\n").filter(|text| !text.starts_with("--")) {
        let [theirs] = redis.ask([&["EVAL", text, "1", "key", "me", "60000"]]);
        let arguments = vec!["me".into(), "60000".into()];
        let mut db = WorkingSet::new(NOW_MS, BYTES_MAX, 0);
        let found = stored.as_ref().map(|stored| Found {
            body: stored.body.clone(),
            expires_at_ms: stored.expires_at_ms,
            version: None,
        });
        db.place("key".into(), found);
        let ours = match Script::new(text.to_owned().into(), vec!["key".into()], arguments) {
            Ok(script) => Program::from(script).run(&mut db),
            Err(why) => Reply::Error(why.into()),
        };
        // As the client of this test, which speaks RESP 2, would hear it.
        let ours = match ours {
            Reply::Line(text) => Reply::Bulk(text),
            Reply::Boolean(yes) => Reply::Integer(yes.into()),
            other => other,
        };
        if let Some((_, Some(changed))) = db.into_results().next() {
            stored = Some(changed);
        }
        let left = match &stored {
            Some(Stored {
                body: Body::Value(bytes),
                ..
            }) => Reply::Bulk(bytes.clone()),
            _ => Reply::Nil,
        };
        let [value] = redis.ask([&["GET", "key"]]);
        let theirs = (theirs, value);
        if theirs != (ours.clone(), left.clone()) {
            differences += &format!("\n{text}\n  here  {ours:?} {left:?}\n  Redis {theirs:?}\n");
        }
        compared += 1;
    }
    assert!(compared > 100, "{compared} scripts");
    assert!(differences.is_empty(), "{differences}");
}

/// The text of a library, behind its first line.
const LIBRARIES: &[&str] = &[
    "return 1",
    "return 1 +",
    "error('x')",
    "redis.call('get', 'x')",
    "redis.register_function('f', 1)",
    "redis.register_function('f')",
    "redis.register_function(1, 2, 3)",
    "redis.register_function('f-g', function() end)",
    "redis.register_function('f', redis.log) redis.register_function('f', redis.log)",
    "redis.register_function{function_name='f'}",
    "redis.register_function{callback=redis.log}",
    "redis.register_function{function_name='f', callback=1}",
    "redis.register_function{function_name='f', callback=redis.log, flags={'x'}}",
    "redis.register_function{function_name='f', callback=redis.log, flags='no-writes'}",
    "redis.register_function{function_name='f', callback=redis.log, what=1}",
    "redis.register_function('f', redis.log) x = 1",
    "redis.register_function('f', redis.log) return y",
    "redis.register_function{function_name=1, callback=redis.log, description=2}",
    "redis.register_function('other', redis.log)",
    "local function one(keys, args) return { #keys, #args, keys[1], args[1] } end
    redis.register_function('one', one)
    redis.register_function('get', function(keys) return redis.call('get', keys[1]) end)
    redis.register_function('set', function(keys, args)
        return redis.call('set', keys[1], args[1])
    end)
    redis.register_function{function_name='peek', flags={'no-writes'}, callback=function(keys)
        return redis.call('get', keys[1])
    end}
    redis.register_function{function_name='liar', flags={'no-writes'}, callback=function(keys)
        return redis.call('set', keys[1], 1)
    end}
    redis.register_function('fail', function() error('oops') end)
    redis.register_function('fail2', function() error({ err = 'MY own' }) end)
    redis.register_function('wrong', function(keys) redis.call('lpush', keys[1]) end)
    redis.register_function('global', function() return KEYS end)
    redis.register_function('write', function() z = 1 end)
    redis.register_function('late', function() redis.register_function('h', one) end)
    redis.register_function('types', function()
        return { type(cjson), type(struct), type(redis.call), type(redis.register_function) }
    end)",
];

/// A function, and whether it is called as one that only reads.
const CALLS: &[(&str, bool)] = &[
    ("one", false),
    ("ONE", true),
    ("set", false),
    ("set", true),
    ("get", false),
    ("peek", true),
    ("liar", false),
    ("fail", false),
    ("fail2", false),
    ("wrong", false),
    ("global", false),
    ("write", false),
    ("late", false),
    ("types", false),
    ("none", false),
];

#[test]
#[ignore = "needs a Redis: see the top of this file"]
fn functions_do_what_they_do_in_redis() {
    let mut redis = Client::of_redis(11);
    redis.ask([&["FUNCTION", "FLUSH"]]);
    let mut libraries = Libraries::default();
    let first_lines = [
        "",
        "#!lua",
        "#!lua\n",
        "#!js name=a\n",
        "#!lua a=b\n",
        "#!lua name=a-b\n",
    ];
    let first_lines = first_lines.into_iter().chain(["#!lua name=a name=b\n"]);
    let texts = first_lines.map(|line| line.to_owned() + "return 1");
    let named = |(number, text): (usize, &&str)| format!("#!lua name=l{}\n{text}", number % 19);
    for text in texts.chain(LIBRARIES.iter().enumerate().map(named)) {
        for options in [&["FUNCTION", "LOAD"][..], &["FUNCTION", "LOAD", "REPLACE"]] {
            let [theirs] = redis.ask([&[options, &[&text]].concat()[..]]);
            let ours = match libraries.load(&text.clone().into(), options.len() == 3) {
                Ok(name) => Reply::Bulk(name.into()),
                Err(why) => Reply::Error(why.into()),
            };
            assert_eq!(ours, theirs, "{text}");
        }
    }
    let mut db = WorkingSet::new(NOW_MS, BYTES_MAX, 0);
    db.place("key".into(), None);
    for (name, is_read) in CALLS {
        let command = if *is_read { "FCALL_RO" } else { "FCALL" };
        let [theirs] = redis.ask([&[command, name, "1", "key", "a", "b"]]);
        let ours = match libraries.find(name.as_bytes()) {
            None => Reply::Error("ERR Function not found".into()),
            Some((_, function)) if *is_read && !function.is_read() => {
                let why = "ERR Can not execute a script with write flag using *_ro command.";
                Reply::Error(why.into())
            }
            Some((library, function)) => {
                let name = Bytes::from(function.name.clone());
                let given = (vec!["key".into()], vec!["a".into(), "b".into()]);
                let script = Script::of_function(library.text.clone(), name, given.0, given.1);
                match function.is_read() {
                    true => Program::from(script.read_only()).run(&mut db),
                    false => Program::from(script).run(&mut db),
                }
            }
        };
        assert_eq!(ours, theirs, "{name}");
    }
    // Each takes the other's libraries.
    let [theirs] = redis.ask([&["FUNCTION", "DUMP"]]);
    let Reply::Bulk(theirs) = theirs else {
        panic!("{theirs:?}");
    };
    let mut restored = Libraries::default();
    restored.restore(&theirs, Policy::Append).unwrap();
    assert_eq!(restored, libraries);
    let ours = libraries.dump();
    let restore = [&b"FUNCTION"[..], b"RESTORE", &ours, b"FLUSH"];
    let [answer, stats] = redis.ask([&restore[..], &[b"FUNCTION", b"STATS"]]);
    assert_eq!(answer, Reply::Ok);
    assert!(format!("{stats:?}").contains("libraries_count"));
}
