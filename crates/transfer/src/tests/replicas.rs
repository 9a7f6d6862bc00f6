//! A scripted master: the link of a replica, comparing, and the cut-over.

use std::collections::VecDeque;
use std::io::{self, Read, Write};
use std::sync::{Arc, Mutex};

use mds_commands::Reply;

use super::*;
use crate::cutover::{Options, finish};
use crate::redis::{
    Connect, Connection, Master, Notifications, Synced, masters, read_command, receive_snapshot,
    sync,
};
use crate::rescan::{Rescan, Watcher};
use crate::verify::Verifier;

/// Answers each command by a function, and hands out a few bytes at a time.
struct Scripted<F>(F, VecDeque<u8>);

impl<F: FnMut(&[&str]) -> Vec<u8>> Write for Scripted<F> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let mut rest = bytes;
        while let Some((words, _)) = read_command(&mut rest).unwrap() {
            let words = Vec::from_iter(words.iter().map(|it| str::from_utf8(it).unwrap()));
            self.1.extend(self.0(&words));
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl<F> Read for Scripted<F> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.1.read(&mut buffer[..7])
    }
}

pub(super) fn scripted(answer: impl FnMut(&[&str]) -> Vec<u8> + Send + 'static) -> Connection {
    Connection::new(
        "old:1".to_owned(),
        Box::new(Scripted(answer, VecDeque::new())),
    )
}

#[test]
fn a_snapshot_ends_at_its_length_or_its_mark() {
    let (mark, data) = ("m".repeat(39) + "!", "data".repeat(20) + &"m".repeat(39));
    for (framed, is_whole) in [
        (format!("${}\r\n{data}*1\r\n", data.len()), true),
        (format!("$EOF:{mark}\r\n{data}{mark}"), true),
        (format!("$999\r\n{data}"), false),
        (format!("$EOF:{mark}\r\n{data}"), false),
    ] {
        let mut connection = scripted(move |words| match words {
            ["PSYNC", "?", "-1"] => format!("\n+FULLRESYNC id 7\r\n\n\n{framed}").into(),
            _ => b"-ERR unknown option\r\n".to_vec(),
        });
        assert_eq!(
            sync(&mut connection, None),
            Ok(Synced::Full("id".into(), 7))
        );
        let mut snapshot = Vec::new();
        assert_eq!(
            receive_snapshot(&mut connection, &mut snapshot).is_ok(),
            is_whole
        );
        assert!(!is_whole || snapshot == data.as_bytes());
    }
}

#[test]
fn a_stream_continues_at_the_next_byte() {
    let mut connection = scripted(|words| match words {
        ["PSYNC", "old", "8"] => b"+CONTINUE new\r\n".to_vec(),
        _ => b"-NOPERM no\r\n".to_vec(),
    });
    assert_eq!(
        sync(&mut connection, Some(("old", 7))),
        Ok(Synced::Continued("new".into()))
    );
    assert_eq!(
        sync(&mut connection, None),
        Ok(Synced::Forbidden("NOPERM no".into()))
    );
}

/// A master with the keys `a` and `b` in database 0.
#[derive(Default)]
struct Source {
    data: Fake,
    /// Its offset, and how much that grows whenever it is asked for.
    offset: Mutex<(u64, u64)>,
    settings: Mutex<Vec<String>>,
    /// Further lines of `INFO`.
    info: Mutex<&'static str>,
    /// The reply to `CLIENT LIST`, unless that is refused.
    clients: Mutex<Option<&'static str>>,
    /// The next `SCAN` finds its connection closed.
    has_timed_out: Mutex<bool>,
}

impl Source {
    fn setting(&self, name: &str) -> String {
        let settings = self.settings.lock().unwrap();
        let last = settings.iter().rev().find_map(|it| it.strip_prefix(name));
        last.unwrap_or("0").trim().to_owned()
    }
}

fn connect(source: &Arc<Source>) -> Vec<Master> {
    let answer = |source: &Source, words: &[&str]| {
        let bulk =
            |text: &[u8]| [format!("${}\r\n", text.len()).as_bytes(), text, b"\r\n"].concat();
        let text = match words {
            ["INFO", _] => {
                let mut offset = source.offset.lock().unwrap();
                offset.0 += offset.1;
                let info = format!(
                    "role:master\nmaster_replid:id\nmaster_repl_offset:{}\ndb0:2\n{}",
                    offset.0,
                    source.info.lock().unwrap()
                );
                return bulk(info.as_bytes());
            }
            ["DUMP", key] => match source.data.ask(Some(0), format!("DUMP {key}").leak()) {
                Reply::Bulk(dump) => return bulk(&dump),
                _ => "$-1",
            },
            ["CONFIG", "SET", setting @ ..] => {
                source.settings.lock().unwrap().push(setting.join(" "));
                "+OK"
            }
            ["CONFIG", "GET", name] => &format!("*2\r\n+name\r\n+{}", source.setting(name)),
            ["SCAN", ..] if std::mem::take(&mut *source.has_timed_out.lock().unwrap()) => {
                return Vec::new();
            }
            ["SCAN", ..] => "*2\r\n+0\r\n*2\r\n+a\r\n+b",
            ["CLIENT", "LIST", ..] => match *source.clients.lock().unwrap() {
                Some(clients) => return bulk(clients.as_bytes()),
                None => "-NOPERM no",
            },
            ["RANDOMKEY"] => "+a",
            ["EXISTS", "a" | "b"] => ":1",
            ["EXISTS", _] => ":0",
            ["PEXPIRETIME"] => "-ERR wrong number of arguments",
            ["PEXPIRETIME", _] => ":-1",
            _ => "-ERR unknown command",
        };
        format!("{text}\r\n").into_bytes()
    };
    let source = source.clone();
    let connect: Connect = Arc::new(move |_: &str| {
        let source = source.clone();
        Ok(scripted(move |words| answer(&source, words)))
    });
    masters(&connect, "old:1").unwrap()
}

fn source() -> Arc<Source> {
    let data = imported(&aof("SADD a x y z;SET b 1"));
    Arc::new(Source {
        data,
        ..Source::default()
    })
}

#[test]
fn a_comparison_names_each_kind_of_difference() {
    for (commands, expected) in [
        ("SADD a z y x;SET b 1", ""),
        (
            "SADD a x y;SET b 1",
            "key `a` of database 0: the values differ",
        ),
        (
            "RPUSH a x y z;SET b 1",
            "it is a set in Redis, and a list here",
        ),
        (
            "SADD a x y z",
            "key `b` of database 0: it exists only in Redis",
        ),
        (
            "SADD a x y z;MSET b 1 c 1",
            "key `c` of database 0: it exists only here",
        ),
        (
            "SADD a x y z;SET b 1 PXAT 4102444800000",
            "it expires never in Redis",
        ),
    ] {
        let (cluster, mut masters) = (imported(&aof(commands)), connect(&source()));
        let mut verifier = Verifier::new(cluster.records(), None, Rules::default(), &mut masters);
        verifier.compare_all(&mut |_| ()).unwrap();
        let different = verifier.report.different;
        assert_eq!(different.count, u64::from(!expected.is_empty()));
        assert!(
            different.examples.concat().contains(expected),
            "{different:?}"
        );
    }
}

/// An import that follows, has run these commands, and has a checkpoint far ahead.
fn following<'a>(cluster: &'a Fake, commands: &str) -> Session<'a> {
    let mut session = Session::begin(cluster, &plan(Mapping::All)).unwrap();
    let mut importer = Importer::new(Rules::default(), Some(session.loader(0, 1)));
    file::read(&mut &aof(commands)[..], true, &mut importer).unwrap();
    let checkpoint = Checkpoint {
        offset: 1_000,
        database: 2,
    };
    assert_eq!(session.checkpoint(0), Ok(None));
    session
        .save(0, importer.loader().unwrap(), checkpoint)
        .unwrap();
    assert_eq!(session.checkpoint(0), Ok(Some(checkpoint)));
    let link = Link {
        replication_id: Some("id".to_owned()),
        run_id: None,
        slots: Slots::all(),
    };
    session.follow(vec![link]).unwrap();
    session
}

#[test]
fn a_follower_by_notifications_records_a_barrier_only_when_it_has_all_before_it() {
    let (cluster, source) = (Fake::default(), source());
    let mut session = following(&cluster, "SET a wrong;SET gone 1");
    session.take_over().unwrap();
    let (notifications, mut masters) = (Notifications::new(session.id(), 0), connect(&source));
    let mut rescan = Rescan::new(&session, (0, 1), Rules::default(), &notifications);
    let barrier = || session.checkpoint(0).unwrap().map(|it| it.offset);
    let mut step = |watcher: Watcher<'_>| rescan.step(&mut masters[0], watcher);

    // The subscription is lost again during the pass.
    notifications.heard().has_gap = true;
    notifications.heard().barrier = Some(5);
    step(&mut |_| {
        notifications.heard().has_gap = true;
        Ok(())
    })
    .unwrap();
    assert_eq!(barrier(), None);
    assert_eq!(content(&cluster), content(&source.data));

    step(&mut |_| Ok(())).unwrap();
    source.data.ask(Some(0), "INCR b");
    source.data.ask(Some(0), "DEL a");
    notifications.heard().add_key(0, b"a");
    notifications.heard().barrier = Some(6);
    step(&mut |_| Ok(())).unwrap();
    assert_eq!(barrier(), Some(6));
    assert_eq!(cluster.ask(Some(0), "EXISTS a"), Reply::Integer(0));
    assert_eq!(
        cluster.ask(Some(0), "GET b"),
        Reply::text("1"),
        "not notified"
    );
}

#[test]
fn a_cut_over_opens_only_equal_data_and_takes_its_fence_back_otherwise() {
    for (commands, fences, growth, expected) in [
        ("SADD a x y z;SET b 1", true, 1, ""),
        ("SADD a x y z;SET b 1", false, 0, ""),
        ("SADD a x y z;SET b 1", false, 1, "is still being written"),
        ("SADD a x;SET b 1", true, 0, "1 keys differ"),
    ] {
        let (cluster, source) = (Fake::default(), source());
        source.offset.lock().unwrap().1 = growth;
        let options = Options {
            fences,
            compares_all: false,
            ignores_sentinels: false,
        };
        let outcome = finish(
            following(&cluster, commands),
            &mut connect(&source),
            options,
            &|| Ok(()),
        );
        let why = outcome.err().map(|it| it.to_string()).unwrap_or_default();
        assert!(
            why.contains(expected) && why.is_empty() == expected.is_empty(),
            "{why}"
        );
        assert_eq!(cluster.lock().load.is_none(), why.is_empty());
        let settings = source.settings.lock().unwrap();
        let last = settings
            .iter()
            .rfind(|it| it.starts_with("min-replicas-to-write"));
        assert_eq!(
            last.is_some_and(|it| !it.ends_with(" 0")),
            fences && why.is_empty()
        );
    }
}

#[test]
fn an_interrupted_cut_over_lifts_the_fence_of_a_killed_one_too() {
    let (cluster, source) = (Fake::default(), source());
    let setting = || source.setting("min-replicas-to-write");
    source
        .settings
        .lock()
        .unwrap()
        .push("min-replicas-to-write 2".into());
    let mut killed = following(&cluster, "SADD a x y z;SET b 1");
    fence::raise(&mut killed, &mut connect(&source)).unwrap();
    assert_eq!(setting(), "9999");
    let current = || Session::current(&cluster).unwrap().unwrap();
    let options = Options {
        fences: true,
        compares_all: false,
        ignores_sentinels: false,
    };
    let interrupt = || Err(Error::Unavailable("interrupted".into()));
    let error = finish(current(), &mut connect(&source), options, &interrupt).unwrap_err();
    assert!(error.to_string().starts_with("interrupted"));
    assert_eq!(setting(), "2");
    assert_eq!(current().note().fences, []);
}

#[test]
fn a_cut_over_ignores_expiries_but_needs_the_master_of_the_present_stream() {
    for (info, expected) in [
        ("rdb_changes_since_last_save:7", "Ok("),
        ("role:slave", "URL of its master"),
        ("slave0:ip=db2,port=6379,lag=0", "refuses CLIENT LIST"),
        ("master_replid:new\nmaster_replid2:id", "has been restarted"),
    ] {
        let (cluster, source) = (Fake::default(), source());
        (
            source.offset.lock().unwrap().1,
            *source.info.lock().unwrap(),
        ) = (1, info);
        let options = Options {
            fences: false,
            compares_all: false,
            ignores_sentinels: false,
        };
        let session = following(&cluster, "SADD a x y z;SET b 1");
        let outcome = finish(session, &mut connect(&source), options, &|| Ok(()));
        assert!(format!("{outcome:?}").contains(expected), "{outcome:?}");
    }
}

#[test]
fn a_cut_over_is_refused_before_the_fence_while_a_sentinel_monitors_the_source() {
    let cluster = Fake::default();
    let source = source();
    *source.clients.lock().unwrap() = Some("id=4 addr=db2:5000 name=sentinel-0a-pubsub");
    let options = Options {
        fences: true,
        compares_all: false,
        ignores_sentinels: false,
    };
    let session = following(&cluster, "SADD a x y z;SET b 1");
    let error = finish(session, &mut connect(&source), options, &|| Ok(())).unwrap_err();
    assert!(
        error.to_string().starts_with("Sentinels on db2 "),
        "{error}"
    );
    assert!(source.settings.lock().unwrap().is_empty());
    let options = Options {
        ignores_sentinels: true,
        ..options
    };
    let session = Session::current(&cluster).unwrap().unwrap();
    finish(session, &mut connect(&source), options, &|| Ok(())).unwrap();
}

#[test]
fn a_closed_connection_is_opened_again_only_to_the_same_process() {
    let source = source();
    *source.info.lock().unwrap() = "run_id:1";
    let mut master = connect(&source).remove(0);
    for (info, is_same) in [("run_id:1", true), ("run_id:2", false)] {
        *source.info.lock().unwrap() = info;
        *source.has_timed_out.lock().unwrap() = true;
        assert_eq!(master.scan(&"0".into()).is_ok(), is_same);
    }
}

#[test]
fn dumps_are_requested_together_only_if_they_are_known_to_be_small() {
    for (size, expected) in [
        (":60", [3, 3, 3]),
        (":30000", [2, 2, 3]),
        (":110000", [1, 2, 3]),
        ("-NOPERM", [1, 2, 3]),
    ] {
        let (dumps, mut requested) = (Arc::new(Mutex::new(0)), Vec::new());
        let shared = dumps.clone();
        let answer = move |words: &[&str]| {
            *shared.lock().unwrap() += usize::from(words[0] == "DUMP");
            format!("{}\r\n", if words[0] == "MEMORY" { size } else { "$-1" }).into_bytes()
        };
        let connect: Connect = Arc::new(move |_| Ok(scripted(answer.clone())));
        let mut master = masters(&connect, "old:1").unwrap().remove(0);
        let dumped = master.dump(&["a", "b", "c"].map(Bytes::from), &|| 0, |_, _| {
            requested.push(*dumps.lock().unwrap());
            Ok(())
        });
        assert_eq!((dumped, requested), (Ok(()), expected.into()));
    }
}

#[test]
fn a_database_is_between_two_transactions_whenever_its_follower_dies() {
    let cluster = Fake::default();
    let session = following(&cluster, "MSET a 0 b 0");
    assert_eq!(session.is_at_checkpoints(), Ok(true));
    let mut importer = Importer::new(Rules::default(), Some(session.loader(0, 1)));
    let (stream, mut offset) = (aof("MULTI;INCR a;INCR a;INCRBY b 2;EXEC"), 1_000);
    for _ in 0..700 {
        let transaction = Transaction::read(&mut &stream[..], offset)
            .unwrap()
            .unwrap();
        offset = transaction.end;
        importer.replay_transaction(transaction).unwrap();
        assert_eq!(cluster.ask(Some(0), "GET a"), cluster.ask(Some(0), "GET b"));
    }
    assert_eq!(session.is_at_checkpoints(), Ok(false));
}

#[test]
fn a_cut_over_names_the_replicas_of_its_source_but_not_the_import() {
    let source = source();
    *source.info.lock().unwrap() = "slave0:ip=db2,port=6379,lag=0\nslave1:ip=db1,port=0,lag=0";
    let mut master = connect(&source).remove(0);
    let warnings = master.cut_over_warnings().unwrap();
    assert!(warnings[0].starts_with("Sentinels may monitor"));
    assert!(warnings[1].contains("replicas at db2:6379. "));
    assert_eq!(master.is_followed_by_tool(), Ok(true));
}
