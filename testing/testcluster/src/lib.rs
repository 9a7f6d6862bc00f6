//! A cluster in memory that runs the real programs, for the tests of `transfer` and `backup`.

#![allow(missing_docs, clippy::unwrap_used, reason = "this is test code")]

mod fake;

use std::collections::BTreeMap;

use bytes::Bytes;
use mds_transfer::digest::{Digest, Summary};
use mds_transfer::export::Export;
use mds_transfer::*;
use mds_types::database::DatabaseCount;

pub use self::fake::{Fake, Inner, NOW_MS};

pub const COMMANDS: &str = include_str!("../../../crates/transfer/src/tests/fixtures/commands.txt");
pub const NEWER: &str = include_str!("../../../crates/transfer/src/tests/fixtures/newer.txt");
pub const INDEX: &str = "FT.CREATE i ON JSON PREFIX 1 j: SCHEMA $.n AS n NUMERIC";

/// An append-only file of commands, which are separated by line ends or semicolons.
pub fn aof(commands: &str) -> Vec<u8> {
    let mut file = String::new();
    for line in commands.split(['\n', ';']).filter(|line| !line.is_empty()) {
        file += &format!("*{}\r\n", line.split(' ').count());
        file.extend(
            line.split(' ')
                .map(|word| format!("${}\r\n{word}\r\n", word.len())),
        );
    }
    file.into()
}

pub fn plan(mapping: Mapping) -> Plan {
    Plan {
        source: "a file".to_owned(),
        fingerprint: "1".to_owned(),
        mapping,
        keyspaces: mapping
            .pairs(DatabaseCount::BASE)
            .into_iter()
            .map(|(_, it)| it)
            .collect(),
        replaces: false,
        seed: 1,
        scope: None,
    }
}

/// Imports a file as the command does, or resumes that.
pub fn import(cluster: &Fake, rules: &Rules, mut file: &[u8]) -> Result<Survey> {
    let target = match file {
        [b'R' | b'V', ..] => "rdb",
        [b'*', ..] => "aof",
        _ => "json_lines",
    };
    mds_testkit::corpus::keep(target, file);
    let session = Session::begin(cluster, &plan(rules.mapping))?;
    if session.note().stage == Stage::Loaded {
        return session.finish(&[], &mut []).map(|()| Survey::default());
    }
    let mut importer = Importer::new(rules.clone(), Some(session.loader(0, 1)));
    file::read(&mut file, true, &mut importer)?;
    let (survey, loader) = importer.into_parts();
    session.finish(&survey.libraries(), &mut Vec::from_iter(loader))?;
    Ok(survey)
}

pub fn imported(file: &[u8]) -> Fake {
    let cluster = Fake::default();
    import(&cluster, &Rules::default(), file).unwrap();
    cluster
}

pub fn export(records: &dyn Records, sink: &mut dyn Sink) -> Result<()> {
    let databases = Mapping::All
        .pairs(DatabaseCount::BASE)
        .into_iter()
        .map(|(number, it)| (it, number));
    let export = Export {
        records,
        keyspaces: databases.chain([(None, 0)]).collect(),
        skips_changing: false,
        clock: &|| fake::NOW_MS,
    };
    export.run(sink, &mut |_| ()).map(drop)
}

pub type Content = BTreeMap<(u64, Bytes), Summary>;

/// What `verify` compares of each key.
pub fn content(cluster: &Fake) -> Content {
    content_of(&cluster.records()).unwrap()
}

pub fn content_of(records: &dyn Records) -> Result<Content> {
    struct Summaries(Content, (u64, Bytes), Digest);

    impl Sink for Summaries {
        fn begin(&mut self, key: &Key) -> Result<()> {
            self.1 = (key.database, key.name.clone());
            self.2.begin(key)
        }

        fn piece(&mut self, piece: Piece) -> Result<()> {
            self.2.piece(piece)
        }

        fn end(&mut self) -> Result<()> {
            self.2.end()?;
            self.0
                .insert(self.1.clone(), self.2.summary.take().unwrap());
            Ok(())
        }

        fn library(&mut self, _: Bytes) -> Result<()> {
            Ok(())
        }
    }

    let mut sink = Summaries(Content::new(), (0, Bytes::new()), Digest::new(0));
    export(records, &mut sink).map(|()| sink.0)
}

/// Commands that make a value of each type that needs several pages and several pieces.
pub fn long_values() -> String {
    let many = |each: &dyn Fn(usize) -> String| String::from_iter((0..300).map(each));
    [
        format!("RPUSH l{}", many(&|n| format!(" element-{n}"))),
        format!("SADD s{}", many(&|n| format!(" member-{n}"))),
        format!("HSET h{}", many(&|n| format!(" field-{n} {n}"))),
        "HPEXPIREAT h 4102444800000 FIELDS 2 field-7 field-299".to_owned(),
        format!("ZADD z{}", many(&|n| format!(" {n}.1 member-{n}"))),
        many(&|n| format!("XADD x {}-1 n {n};", n + 1)),
        "XGROUP CREATE x g 0;XCLAIM x g c 0 1-1 200-1 TIME 5 RETRYCOUNT 1 FORCE".to_owned(),
        "XDEL x 1-1".to_owned(),
        "XADD x 18446744073709551615-18446744073709551615 last 1".to_owned(),
    ]
    .join(";")
}
