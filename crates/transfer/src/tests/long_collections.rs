//! Long hashes, sets and sorted sets, whose elements are loaded in the order of their trees.

use mds_commands::{Reply, Sizes};
use mds_types::random::SplitMix64;

use super::*;
use crate::key_load::{KeyLoad, Sorting};
use crate::temp::MemorySpace;

const KINDS: [Kind; 4] = [Kind::Hash, Kind::ExpiringHash, Kind::Set, Kind::SortedSet];

fn key(kind: Kind) -> Key {
    Key {
        database: 0,
        name: "k".into(),
        kind,
        expires_at_ms: None,
    }
}

/// Pieces with names of 40 bytes, which are drawn from so many, and with scattered values.
fn pieces(kind: Kind, count: u64, names: u64) -> Vec<Piece> {
    let mut random = SplitMix64::new(count);
    let piece = |_| {
        let name = Bytes::from(format!("{:040}", random.below(names)));
        let value = random.below(1_000_000);
        let at_ms =
            (kind == Kind::ExpiringHash && value.is_multiple_of(2)).then_some(2 * NOW_MS + value);
        match kind {
            Kind::Set => Piece::Element(name),
            Kind::SortedSet => Piece::Member(name, (value % 5_000) as f64 - 100.5),
            _ => Piece::Field(name, value.to_string().into(), at_ms),
        }
    };
    (0..count).map(piece).collect()
}

fn cluster() -> Fake {
    let cluster = Fake::default();
    cluster.lock().sizes = Some(Sizes::default());
    cluster
}

/// Loads one key, or resumes that.
fn load(cluster: &Fake, mapping: Mapping, kind: Kind, pieces: &[Piece]) -> Result<()> {
    let session = Session::begin(cluster, &plan(mapping))?;
    if session.note().stage == Stage::Loaded {
        return session.finish(&[], &mut []);
    }
    let rules = Rules {
        mapping,
        ..Rules::default()
    };
    let mut importer = Importer::new(rules, Some(session.loader(0, 1)));
    hand_over(kind, pieces, &mut importer)?;
    session.finish(&[], &mut Vec::from_iter(importer.into_parts().1))
}

fn hand_over(kind: Kind, pieces: &[Piece], sink: &mut dyn Sink) -> Result<()> {
    sink.begin(&key(kind))?;
    pieces
        .iter()
        .try_for_each(|piece| sink.piece(piece.clone()))?;
    sink.end()
}

/// The commands for a key. Without `memory_bytes` they are in the order of the pieces.
fn commands(kind: Kind, pieces: &[Piece], memory_bytes: Option<usize>) -> Vec<Vec<Bytes>> {
    let space = memory_bytes.map(|memory_bytes| MemorySpace { memory_bytes });
    let sorting = space.as_ref().map(|space| Sorting {
        space,
        splits_sorted_sets: true,
    });
    let mut load = KeyLoad::new(key(kind), Some(0), sorting);
    let mut commands = Vec::new();
    let mut push = |command| {
        commands.push(command);
        Ok(())
    };
    for piece in pieces {
        load.piece(piece.clone(), &mut push).unwrap();
    }
    load.end(&mut push).unwrap();
    commands
}

/// The last piece of each name.
fn distinct(pieces: &[Piece]) -> Vec<Piece> {
    let named = |piece: &Piece| match piece {
        Piece::Element(name) | Piece::Field(name, ..) | Piece::Member(name, _) => {
            (name.clone(), piece.clone())
        }
        _ => unreachable!(),
    };
    let by_name = std::collections::BTreeMap::from_iter(pieces.iter().map(named));
    by_name.into_values().collect()
}

fn assert_has(cluster: &Fake, keyspace: Keyspace, kind: Kind, pieces: &[Piece]) {
    let pieces = distinct(pieces);
    let mut digest = digest::Digest::new(0);
    hand_over(kind, &pieces, &mut digest).unwrap();
    let found = content(cluster).into_values();
    assert!(found.eq(digest.summary), "{kind:?}");
    // An export reads only the tree of the scores.
    for piece in &pieces {
        if let Piece::Member(member, score) = piece {
            let reply = cluster.ask(keyspace, &format!("ZSCORE k {}", member.escape_ascii()));
            assert_eq!(reply, Reply::double(*score));
        }
    }
}

#[test]
fn a_page_is_written_about_once_and_hardly_read() {
    for kind in [Kind::Hash, Kind::Set, Kind::SortedSet] {
        let cluster = cluster();
        let pieces = pieces(kind, 40_000, u64::MAX);
        load(&cluster, Mapping::All, kind, &pieces).unwrap();
        let records = cluster.snapshot();
        let values = records.iter().filter_map(|record| record.value());
        let stored: usize = values.map(Bytes::len).sum();
        let inner = cluster.lock();
        let read = inner.read_bytes;
        let written = inner.written_bytes;
        assert!(2 * read < stored, "{kind:?}: {read} read for {stored}");
        assert!(2 * written < 3 * stored, "{kind:?}: {written} for {stored}");
    }
}

#[test]
fn the_last_of_repeated_names_stays_however_often_a_load_is_interrupted() {
    let mut crashes = 0;
    for (seed, kind) in (0..).zip([Kind::Hash, Kind::Set, Kind::SortedSet].repeat(4)) {
        let cluster = cluster();
        let pieces = pieces(kind, 5_500, [200, 2_000][seed % 2]);
        let keyspace = (seed < 6).then_some(0);
        cluster.lock().faults = Some(SplitMix64::new(seed as u64));
        cluster.lock().is_old = seed % 5 == 0;
        while let Err(error) = load(&cluster, Mapping::Into(keyspace), kind, &pieces) {
            assert_eq!(error, Error::Unavailable("crash".to_owned()), "seed {seed}");
            crashes += 1;
        }
        assert_has(&cluster, keyspace, kind, &pieces);
    }
    assert!(crashes > 3, "{crashes}");
}

#[test]
fn fields_keep_their_expiries() {
    let cluster = cluster();
    let pieces = pieces(Kind::ExpiringHash, 4_500, u64::MAX);
    load(&cluster, Mapping::All, Kind::ExpiringHash, &pieces).unwrap();
    assert_has(&cluster, Some(0), Kind::ExpiringHash, &pieces);
}

#[test]
fn the_commands_do_not_depend_on_the_memory() {
    for kind in KINDS {
        let pieces = pieces(kind, 6_000, 3_000);
        let with = |memory_bytes| commands(kind, &pieces, Some(memory_bytes));
        assert!(with(10_000) != commands(kind, &pieces, None), "{kind:?}");
        assert!(with(10_000) == with(usize::MAX), "{kind:?}");
    }
}

#[test]
fn a_hash_or_set_that_keeps_its_order_is_not_sorted() {
    let field = |n: u32| Piece::Field(n.to_string().into(), vec![0; 150].into(), None);
    let large = |n: u32| Piece::Field(n.to_string().into(), vec![0; 100_000].into(), None);
    let member = |n: u32| Piece::Element(n.to_string().into());
    for (kind, pieces) in [
        (Kind::Hash, Vec::from_iter((0..512).map(field))),
        (Kind::Hash, Vec::from_iter((0..8).map(large))),
        (Kind::Set, Vec::from_iter((0..4_000).map(member))),
    ] {
        assert!(commands(kind, &pieces, Some(0)) == commands(kind, &pieces, None));
    }
}

#[test]
fn a_sorted_set_is_split_only_if_the_load_began_so_and_cannot_end_within_it() {
    let cluster = cluster();
    cluster.lock().is_old = true;
    let splits = || {
        let session = Session::begin(&cluster, &plan(Mapping::All)).unwrap();
        let mut loader = session.loader(0, 1);
        let before = loader.sorting().splits_sorted_sets;
        loader.begin_transaction(1);
        assert!(!loader.sorting().splits_sorted_sets);
        before
    };
    assert!(!splits());
    cluster.lock().is_old = false;
    assert!(!splits());
    let session = Session::current(&cluster).unwrap().unwrap();
    session.abort().unwrap();
    assert!(splits());
}
