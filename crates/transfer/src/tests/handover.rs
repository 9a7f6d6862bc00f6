//! A handover that fails or dies at any step never leaves both sides writable.

use std::cell::Cell;
use std::collections::VecDeque;
use std::io::{self, Read, Write};
use std::sync::{Arc, Mutex};

use mds_types::random::SplitMix64;

use super::kit::Fake;
use crate::handover::{Comparison, Handover, Outcome, abort};
use crate::redis::{Connect, Connection, Replication, masters, read_command};
use crate::{Error, Result, Session};

/// A Redis without keys.
struct Redis {
    is_master: bool,
    replication_id: &'static str,
    is_read_only: bool,
    min_replicas: String,
    refuses_promotion: bool,
    ignores_maxmemory: bool,
    save_points: &'static str,
    clients: &'static str,
    /// Its reply to `INFO memory`, `INFO stats` and `INFO persistence`.
    figures: &'static str,
    /// What that becomes once the comparison has begun.
    figures_when_compared: Option<&'static str>,
    /// With it, connections break before or after a command.
    faults: Option<SplitMix64>,
}

impl Default for Redis {
    fn default() -> Redis {
        Redis {
            is_master: false,
            replication_id: "ours",
            is_read_only: true,
            min_replicas: "0".to_owned(),
            refuses_promotion: false,
            ignores_maxmemory: true,
            save_points: "3600 1",
            clients: "",
            figures: "",
            figures_when_compared: None,
            faults: None,
        }
    }
}

impl Redis {
    fn reply(&mut self, words: &[&str]) -> String {
        let text = |text: &str| format!("${}\r\n{text}\r\n", text.len());
        let id = self.replication_id;
        match words {
            ["INFO", "replication"] if self.is_master => text(&format!(
                "role:master\nmaster_replid:new\nmaster_replid2:{id}"
            )),
            ["INFO", "replication"] => text(&format!(
                "role:slave\nmaster_link_status:up\nslave_read_only:{}\nmaster_replid:{id}\n\
                 master_repl_offset:7",
                u8::from(self.is_read_only)
            )),
            ["INFO", "server"] => text("run_id:1"),
            ["INFO", "memory" | "stats" | "persistence"] => text(self.figures),
            ["INFO", "keyspace"] => {
                self.figures = self.figures_when_compared.unwrap_or(self.figures);
                text("")
            }
            ["INFO", _] => text(""),
            ["CONFIG", "GET", name @ "replica-ignore-maxmemory"] if !self.ignores_maxmemory => {
                format!("*2\r\n{}{}", text(name), text("no"))
            }
            ["CONFIG", "GET", "save"] => {
                format!("*2\r\n{}{}", text("save"), text(self.save_points))
            }
            ["CONFIG", "GET", name] => format!("*2\r\n{}{}", text(name), text(&self.min_replicas)),
            ["CONFIG", "SET", _, value] => {
                self.min_replicas = (*value).to_owned();
                text("OK")
            }
            ["REPLICAOF", "NO", "ONE"] if !self.refuses_promotion => {
                self.is_master = true;
                text("OK")
            }
            ["CLIENT", "LIST", ..] => text(self.clients),
            ["SELECT", _] => text("OK"),
            ["EXISTS", _] => ":0\r\n".to_owned(),
            ["DUMP", _] => "$-1\r\n".to_owned(),
            ["PTTL", _] => ":-2\r\n".to_owned(),
            _ => "-ERR unknown command\r\n".to_owned(),
        }
    }

    fn may_break(&mut self) -> io::Result<()> {
        if self
            .faults
            .as_mut()
            .is_some_and(|random| random.below(6) == 0)
        {
            return Err(io::ErrorKind::ConnectionReset.into());
        }
        Ok(())
    }
}

struct Socket {
    redis: Arc<Mutex<Redis>>,
    replies: VecDeque<u8>,
}

impl Write for Socket {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let mut redis = self.redis.lock().unwrap();
        let mut rest = bytes;
        while let Some((words, _)) = read_command(&mut rest).unwrap() {
            let words = Vec::from_iter(words.iter().map(|word| str::from_utf8(word).unwrap()));
            redis.may_break()?;
            self.replies.extend(redis.reply(&words).bytes());
            redis.may_break()?;
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Read for Socket {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.replies.read(buffer)
    }
}

#[derive(Default)]
struct Sides {
    cluster: Fake,
    redis: Arc<Mutex<Redis>>,
    is_interrupted: Cell<bool>,
    is_announced_while_open: Cell<bool>,
    sentinel_count: u64,
}

impl Sides {
    fn with(redis: Redis) -> Sides {
        let sides = Sides::default();
        *sides.redis.lock().unwrap() = redis;
        sides
    }

    fn hand_over(&self) -> Result<Outcome> {
        let redis = self.redis.clone();
        let connect: Connect = Arc::new(move |address| {
            let socket = Socket {
                redis: redis.clone(),
                replies: VecDeque::new(),
            };
            Ok(Connection::new(address.to_owned(), Box::new(socket)))
        });
        let confirm = || {
            if self.is_interrupted.get() {
                return Err(Error::Unavailable("interrupted".to_owned()));
            }
            Ok(())
        };
        let handover = Handover {
            cluster: &self.cluster,
            replication: &|| {
                Ok(Replication::parse(
                    b"master_replid:ours\nmaster_repl_offset:7",
                ))
            },
            confirm: &confirm,
            replica: &mut masters(&connect, "old:6379")?.remove(0),
            target: "redis://old:6379".to_owned(),
            comparison: Comparison::AsNeeded,
            users: vec!["default".to_owned(), "shop".to_owned()],
            sentinel_count: self.sentinel_count,
            announce: &|_| self.is_announced_while_open.set(self.is_cluster_writable()),
            seed: 1,
        };
        handover.run()
    }

    fn is_cluster_writable(&self) -> bool {
        self.cluster.lock().load.is_none()
    }

    fn is_promoted(&self) -> bool {
        self.redis.lock().unwrap().is_master
    }

    #[track_caller]
    fn assert_refused(&self, words: &str) {
        let error = self.hand_over().unwrap_err().to_string();
        assert!(error.contains(words), "{error}");
        assert!(self.is_cluster_writable() && !self.is_promoted(), "{error}");
    }
}

#[test]
fn a_handover_lifts_the_fence_of_an_import_and_only_force_undoes_it() {
    let sides = Sides::with(Redis {
        min_replicas: "9999".to_owned(),
        ..Redis::default()
    });
    assert!(matches!(sides.hand_over(), Ok(Outcome::Promoted { .. })));
    assert!(sides.is_promoted() && !sides.is_cluster_writable());
    assert_eq!(sides.redis.lock().unwrap().min_replicas, "0");
    assert!(matches!(sides.hand_over(), Ok(Outcome::PromotedEarlier)));

    // `import abort` would delete the keys.
    assert!(Session::current(&sides.cluster).is_err());
    assert!(abort(&sides.cluster, false).is_err());
    assert!(abort(&sides.cluster, true).unwrap().is_some());
    assert!(sides.is_cluster_writable());
}

#[test]
fn a_handover_that_is_refused_or_interrupted_leaves_the_cluster_writable() {
    type Change = fn(&mut Redis);
    let changes: [(Change, &str); 8] = [
        (
            |redis| redis.clients = "id=4 addr=db2:5000 name=sentinel-0a-pubsub",
            "Sentinels on db2 ",
        ),
        (
            |redis| redis.figures = "rdb_last_bgsave_status:err",
            "BGSAVE",
        ),
        (|redis| redis.figures = "aof_last_write_status:err", "AOF"),
        (
            |redis| redis.figures = "maxmemory:5\nused_memory:9",
            "would evict",
        ),
        (|redis| redis.replication_id = "other", "does not follow"),
        (|redis| redis.is_read_only = false, "accepts writes already"),
        (|redis| redis.min_replicas = "1".to_owned(), "would refuse"),
        (|redis| redis.refuses_promotion = true, "refused REPLICAOF"),
    ];
    for (change, words) in changes {
        let sides = Sides::default();
        change(&mut sides.redis.lock().unwrap());
        sides.assert_refused(words);
    }
    let sides = Sides::default();
    sides.is_interrupted.set(true);
    sides.assert_refused("interrupted");
    sides.is_interrupted.set(false);
    sides.cluster.ask(Some(5), "SET lacking v");
    sides.assert_refused("key `lacking` of database 5");
}

#[test]
fn a_replica_that_may_have_had_errors_or_evictions_is_compared_in_full() {
    for figures in ["unexpected_error_replies:1", "evicted_keys:1", ""] {
        let sides = Sides::with(Redis {
            figures,
            ignores_maxmemory: !figures.is_empty(),
            ..Redis::default()
        });
        // The sample of the cluster's keys is its first page.
        for number in 0..20 {
            let command = format!("SET key{number} v");
            sides.cluster.ask(Some(0), &command);
        }
        sides.assert_refused("differs in 20 keys");
        assert!(sides.is_announced_while_open.get());
    }
}

#[test]
fn a_replica_that_fills_up_during_the_handover_is_not_promoted() {
    for (figures, words) in [
        ("maxmemory:5\nused_memory:9", "would evict"),
        ("evicted_keys:1", "has evicted keys"),
    ] {
        let sides = Sides::with(Redis {
            figures_when_compared: Some(figures),
            ..Redis::default()
        });
        sides.assert_refused(words);
    }
}

#[test]
fn a_failed_save_does_not_matter_without_save_points() {
    let sides = Sides::with(Redis {
        figures: "rdb_last_bgsave_status:err",
        save_points: "",
        ..Redis::default()
    });
    assert!(matches!(sides.hand_over(), Ok(Outcome::Promoted { .. })));
}

#[test]
fn under_faults_both_sides_are_never_writable_and_repeating_the_command_ends_it() {
    for seed in 0..300 {
        let sides = Sides::with(Redis {
            faults: Some(SplitMix64::new(seed)),
            ..Redis::default()
        });
        sides.cluster.lock().faults = Some(SplitMix64::new(!seed));
        while let Err(error) = sides.hand_over() {
            let error = error.to_string();
            let is_writable = sides.is_cluster_writable();
            assert!(!(is_writable && sides.is_promoted()), "{seed}: {error}");
            assert!(is_writable || !error.contains("accepts writes"), "{error}");
            if seed % 2 == 0 && abort(&sides.cluster, false) == Ok(Some("redis://old:6379".into()))
            {
                assert!(!sides.is_promoted(), "{seed}: {error}");
            }
        }
        assert!(sides.is_promoted() && !sides.is_cluster_writable());
    }
}

#[test]
fn a_sentinel_that_monitors_only_the_cluster_stops_a_handover() {
    let sides = Sides {
        sentinel_count: 1,
        ..Sides::default()
    };
    sides.assert_refused("monitor this cluster");
}

#[test]
fn a_handover_names_the_keys_and_the_users_that_stay_behind() {
    let sides = Sides::default();
    sides.cluster.ask(None, "SET cart v");
    let Ok(Outcome::Promoted { left_behind, .. }) = sides.hand_over() else {
        panic!("not promoted");
    };
    assert!(left_behind[0].contains("Cluster port"));
    assert!(left_behind[1].contains("users: shop."));
}
