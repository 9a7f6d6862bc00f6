//! A live import of JSON documents, from a source that is written between any two commands.

use std::sync::{Arc, Mutex};

use mds_commands::Reply;
use mds_types::random::SplitMix64;

use super::replicas::scripted;
use super::*;
use crate::redis::{Connect, Master, masters};
use crate::reread::Replayer;

/// `%` and `&` stand for two different keys.
const WRITES: [&str; 12] = [
    r#"JSON.SET % $ {"n":0,"o":{"n":1}}"#,
    r#"JSON.SET % $ {"n":5} NX"#,
    "JSON.NUMINCRBY % $..n 1",
    "JSON.NUMINCRBY % $.n 7",
    "JSON.MSET % $.n 1 % $.m 2",
    "JSON.DEL %",
    "RENAME % &",
    "COPY % & REPLACE",
    "PEXPIREAT % 4102444800000",
    "DEL %",
    "RPUSH % e",
    "INCR counter",
];

struct Source {
    data: Fake,
    stream: Vec<u8>,
    random: SplitMix64,
    writes_left: u32,
}

impl Source {
    fn new(seed: u64, writes_left: u32) -> Arc<Mutex<Source>> {
        Arc::new(Mutex::new(Source {
            data: Fake::with_search(""),
            stream: Vec::new(),
            random: SplitMix64::new(seed),
            writes_left,
        }))
    }

    fn write(&mut self, command: &str) {
        if !matches!(self.data.ask(Some(0), command), Reply::Error(_)) {
            self.stream.extend(aof(command));
        }
    }

    fn may_write(&mut self) {
        while self.writes_left > 0 && self.random.below(3) == 0 {
            self.writes_left -= 1;
            let key = self.random.below(3);
            let command = WRITES[self.random.below(WRITES.len() as u64) as usize]
                .replace('%', &key.to_string())
                .replace('&', &((key + 1) % 3).to_string());
            self.write(&command);
        }
    }

    fn reply(&mut self, words: &[&str]) -> Vec<u8> {
        self.may_write();
        let reply = match words {
            ["INFO", _] => Reply::string(format!(
                "master_replid:id\nmaster_repl_offset:{}",
                self.stream.len()
            )),
            ["DUMP" | "PEXPIRETIME", _] => self.data.ask(Some(0), &words.join(" ")),
            _ => return b"-ERR wrong number of arguments\r\n".to_vec(),
        };
        match reply {
            Reply::Bulk(text) => {
                [format!("${}\r\n", text.len()).as_bytes(), &text, b"\r\n"].concat()
            }
            Reply::Integer(number) => format!(":{number}\r\n").into(),
            _ => b"$-1\r\n".to_vec(),
        }
    }
}

fn connect(source: &Arc<Mutex<Source>>) -> Master {
    let source = source.clone();
    let connect: Connect = Arc::new(move |_| {
        let source = source.clone();
        Ok(scripted(move |words| source.lock().unwrap().reply(words)))
    });
    masters(&connect, "old:1").unwrap().remove(0)
}

/// Begins the next run at the checkpoint.
fn resume(cluster: &Fake) -> Result<(Session<'_>, Replayer<'_>)> {
    let mut session = Session::begin(cluster, &plan(Mapping::Into(Some(0))))?;
    session.amend(|note| *note.follow.rereading_runs.get_or_insert(0) += 1)?;
    let importer = Importer::new(Rules::default(), Some(session.loader(0, 1)));
    let offset = session.checkpoint(0)?.unwrap_or_default().offset;
    let replayer = Replayer::new(&session, importer, offset);
    Ok((session, replayer))
}

/// Returns false at the end of the stream.
fn replay_next(replayer: &mut Replayer<'_>, source: &Mutex<Source>) -> Result<bool> {
    let offset = replayer.offset();
    let next = Transaction::read(
        &mut &source.lock().unwrap().stream[offset as usize..],
        offset,
    )?;
    next.map_or(Ok(false), |next| replayer.replay(next).map(|()| true))
}

fn save(session: &Session<'_>, replayer: &mut Replayer<'_>) -> Result<u64> {
    let checkpoint = replayer.checkpoint();
    session.save(0, replayer.importer.loader().unwrap(), checkpoint)?;
    Ok(checkpoint.offset)
}

fn follow(cluster: &Fake, source: &Arc<Mutex<Source>>, random: &mut SplitMix64) -> Result<()> {
    let (session, mut replayer) = resume(cluster)?;
    let mut master = connect(source);
    loop {
        source.lock().unwrap().may_write();
        replay_next(&mut replayer, source)?;
        if replayer.needs_reads() && random.below(5) == 0 {
            replayer.read(&mut master, "id", &|| 0)?;
        }
        replayer.load_reached(|_| true)?;
        if random.below(4) == 0 {
            let offset = save(&session, &mut replayer)?;
            let source = source.lock().unwrap();
            if offset == source.stream.len() as u64 {
                assert_eq!(content(cluster), content(&source.data));
                if source.writes_left == 0 {
                    return Ok(());
                }
            }
        }
    }
}

#[test]
fn at_the_checkpoint_of_the_last_write_all_keys_are_equal_despite_crashes() {
    for seed in 0..100 {
        let source = Source::new(seed, 100);
        let cluster = Fake::with_search("");
        cluster.lock().faults = Some(SplitMix64::new(!seed));
        let mut random = SplitMix64::new(seed << 32);
        while let Err(error) = follow(&cluster, &source, &mut random) {
            assert_eq!(error.to_string(), "crash", "{seed}");
        }
    }
}

#[test]
fn without_its_source_an_import_replays_the_last_writes_and_names_the_other_documents() {
    let source = Source::new(0, 0);
    let writes = "JSON.MSET a $ [] b $ [];JSON.ARRAPPEND a $ 1;SET s v;JSON.ARRAPPEND b $ 2";
    writes
        .split(';')
        .for_each(|command| source.lock().unwrap().write(command));
    let cluster = Fake::with_search("");
    let (session, mut replayer) = resume(&cluster).unwrap();
    while replay_next(&mut replayer, &source).unwrap() {}
    // These values are of a master that has failed over since.
    replayer.read(&mut connect(&source), "id", &|| 0).unwrap();
    replayer.load_reached(|_| false).unwrap();
    save(&session, &mut replayer).unwrap();

    let (session, mut replayer) = resume(&cluster).unwrap();
    replayer.without_source(&session, 0).unwrap();
    while replay_next(&mut replayer, &source).unwrap() {}
    save(&session, &mut replayer).unwrap();
    assert!(
        replayer
            .warning()
            .unwrap()
            .ends_with("1, such as `a` of database 0.")
    );
    assert_eq!(cluster.ask(Some(0), "JSON.GET b"), Reply::text("[2]"));
}
