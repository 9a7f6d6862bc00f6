//! Seeded histories of single steps, against a map and against fjall's own reader.

use std::collections::BTreeMap;

use mds_types::random::SplitMix64;

use super::*;

type Content = BTreeMap<Bytes, Bytes>;

const KEYS: u64 = 600;

/// The engine's expected content, and the source of its runs.
struct Writer {
    random: SplitMix64,
    content: Content,
    snapshots: Vec<(Box<dyn Snapshot>, Content)>,
}

impl Writer {
    /// Takes a snapshot, and checks and drops any one if there are several.
    fn take_snapshot(&mut self, engine: &LsmEngine) {
        self.snapshots
            .push((engine.snapshot().unwrap(), self.content.clone()));
        if self.snapshots.len() > 3 {
            let (snapshot, expected) = self.snapshots.remove(self.random.below(3) as usize);
            assert!(content_of(&*snapshot) == expected);
        }
    }

    fn next_run(&mut self) -> Vec<RunItem> {
        let random = &mut self.random;
        let first = random.below(KEYS);
        let span = [KEYS, 60][random.below(2) as usize];
        let removal_percent = [0, 10, 90][random.below(3) as usize];
        let mut run = BTreeMap::new();
        for _ in 0..=random.below(80) {
            let length = [0, 100, 5_000, 20_000, 40_000][random.below(5) as usize];
            let value = Bytes::from(random.draw().to_le_bytes().repeat(length / 8));
            let number = (first + random.below(span)) % KEYS;
            run.insert(
                key(number as usize),
                (random.below(100) >= removal_percent).then_some(value),
            );
        }
        for (key, value) in run.clone() {
            match value {
                Some(value) => self.content.insert(key, value),
                None => self.content.remove(&key),
            };
        }
        run.into_iter().collect()
    }
}

fn content_of(snapshot: &dyn Snapshot) -> Content {
    let mut content = Content::new();
    let mut add = |key: &[u8], value| content.insert(Bytes::copy_from_slice(key), value).is_none();
    assert!(!snapshot.visit(b"a", b"z", &mut add).unwrap());
    for key in (0..KEYS as usize).map(key) {
        assert!(snapshot.get(&key).unwrap().as_ref() == content.get(&key));
    }
    content
}

fn check(by_hand: &ByHand, expected: &Content) {
    assert!(content_of(&*by_hand.engine.snapshot().unwrap()) == *expected);
    for key in (0..KEYS as usize).map(key) {
        assert!(
            by_hand.engine.get(&key).unwrap().as_ref() == expected.get(&key),
            "{key:?}"
        );
    }
}

/// Does what release 0.5.0 does after a rollback: it reads, flushes and compacts.
fn roll_back(path: &Path, writer: &mut Writer) {
    let (_database, records) = open_with_fjall(path).unwrap();
    for _ in 0..3 {
        ingest_with_fjall(&records, writer.next_run());
        if writer.random.coin() {
            records.major_compact().unwrap();
        }
    }
    let pairs = records.iter().map(|pair| pair.into_inner().unwrap());
    let pairs = pairs.map(|(key, value)| (Bytes::from_owner(key), Bytes::from_owner(value)));
    assert!(pairs.eq(writer.content.clone()));
}

/// Runs and snapshots arrive in the middle of steps, and the free space changes at random.
fn disturb_steps(by_hand: &mut ByHand, writer: &Arc<Mutex<Writer>>) {
    let engine = by_hand.engine.clone();
    let writer = writer.clone();
    let free_bytes = [MIB, 4 * MIB, u64::MAX][writer.lock().random.below(3) as usize];
    by_hand.compactor.free_bytes = Box::new(move || {
        let mut writer = writer.lock();
        match writer.random.below(200) {
            0 => return 0,
            1..5 => engine.ingest(&mut writer.next_run().into_iter()).unwrap(),
            5..12 => writer.take_snapshot(&engine),
            _ => {}
        }
        free_bytes
    });
}

fn run_history(seed: u64) {
    let directory = tempfile::tempdir().unwrap();
    drop(open_with_fjall(directory.path()).unwrap());
    let mut random = SplitMix64::new(seed);
    let writer = Arc::new(Mutex::new(Writer {
        random: random.split(),
        content: Content::new(),
        snapshots: Vec::new(),
    }));
    let first_converting_life = 2 * (seed % 4);
    for life in 0..5 {
        let mut by_hand = ByHand::open(directory.path(), &small_files());
        disturb_steps(&mut by_hand, &writer);
        writer.lock().take_snapshot(&by_hand.engine);
        for round in 0..16 {
            let run = writer.lock().next_run();
            by_hand.engine.ingest(&mut run.into_iter()).unwrap();
            if life >= first_converting_life && round == 8 {
                by_hand
                    .engine
                    .convert(|value| Some(Bytes::copy_from_slice(value)))
                    .unwrap();
            }
            for _ in 0..random.below(8) {
                by_hand.now += Duration::from_millis(300);
                by_hand.turn();
            }
            check(&by_hand, &writer.lock().content);
        }
        for (snapshot, expected) in writer.lock().snapshots.drain(..) {
            assert!(content_of(&*snapshot) == expected);
        }
        drop(by_hand);
        if life < first_converting_life && random.coin() {
            roll_back(directory.path(), &mut writer.lock());
        }
    }

    let mut by_hand = ByHand::open(directory.path(), &small_files());
    by_hand.settle();
    assert_eq!(by_hand.sweep(), Next::Rest(None));
    let content = &writer.lock().content;
    check(&by_hand, content);
    let version = by_hand.tree.version();
    let entries: u64 = version
        .tables()
        .map(|file| file.table.metadata.item_count)
        .sum();
    let blobs: u64 = version
        .blob_files
        .values()
        .map(|used| used.file.content.values)
        .sum();
    let large = content
        .values()
        .filter(|value| value.len() >= SEPARATED_BYTES_MIN);
    assert_eq!(
        blobs,
        large.count() as u64,
        "a dead value is left in a blob file"
    );
    // A relocation leaves a hidden reference to each of its values.
    assert!(
        entries <= content.len() as u64 + blobs,
        "{entries} entries are left"
    );
    assert_eq!(by_hand.bytes(), by_hand.engine.disk_bytes());
}

#[test]
#[ignore = "a long test, which .ci/run runs"]
fn no_step_changes_the_content_and_a_sweep_leaves_no_dead_value() {
    for seed in 0..mds_types::sweep::short_or_full(2, 4) {
        println!("seed {seed}");
        run_history(seed);
    }
}
