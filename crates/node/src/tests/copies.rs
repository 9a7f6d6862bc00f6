//! What the refill and the full repair of one large partition cost, and how they resume.

use mds_storage::Engine;
use mds_testkit::costs::{Growth, assert_growth, assert_growth_with_buffers};
use mds_types::random::SplitMix64;
use mds_types::{Body, Hlc, Record, Version};

use super::trio::{Trio, id};
use super::*;
use crate::CopyConfig;

const RECORD_BYTES: u64 = 1_000;

const SMALL: CopyConfig = CopyConfig {
    bytes_per_s: 1_000_000,
    page_bytes: 4_096,
    checkpoint_pages: 4,
    run_pages: 4,
};

/// Their values do not compress.
fn records(count: u64, epoch: u64, wall_us: u64) -> Vec<Record> {
    let mut random = SplitMix64::new(epoch);
    let record = |number| Record {
        key: format!("{{t}}{number:06}").into(),
        version: Version {
            hlc: Hlc::from_physical_us(wall_us),
            node: id(1),
        },
        epoch: Epoch(epoch),
        expires_at_ms: None,
        body: Body::Value((0..120).flat_map(|_| random.draw().to_le_bytes()).collect()),
    };
    (0..count).map(record).collect()
}

fn filled(count: u64, copies: CopyConfig) -> Trio {
    let mut trio = Trio::with_small_files();
    let records = records(count, 1, trio.now.wall_us);
    trio.pass_ms(200);
    for node in 1..=3 {
        trio.node(node).core.config.copies = copies;
        trio.load(node, records.clone());
    }
    trio
}

/// Node 3 has lost its settled records, and refills them once epoch 5 begins.
fn wiped(count: u64, copies: CopyConfig) -> Trio {
    let mut trio = filled(count, copies);
    trio.enter(3);
    trio.pass_ms(1_000);
    trio.wipe(3);
    trio.pass_ms(500);
    trio
}

impl Trio {
    /// Returns the milliseconds until the condition holds.
    fn ms_until(&mut self, mut holds: impl FnMut(&mut Trio) -> bool) -> u64 {
        let elapsed_ms = (0..60_000).step_by(2).find(|_| {
            self.tick(2_000);
            self.run();
            holds(self)
        });
        elapsed_ms.expect("it holds within a minute")
    }

    fn move_third_away(&mut self, round_trip_ms: u64) {
        for (from, to) in [(1, 3), (3, 1), (2, 3), (3, 2)] {
            self.one_way_ms
                .insert((id(from), id(to)), round_trip_ms / 2);
        }
        self.pass_ms(40_000);
    }

    fn restart_third(&mut self) {
        let view = self.node(3).core.view.clone();
        let copies = self.node(3).core.config.copies;
        self.kill(3);
        self.pass_ms(100);
        self.restart(3);
        self.node(3).core.config.copies = copies;
        self.node(3).core.on_view(view);
        self.revive(3);
    }

    fn copied_records(&mut self, number: u64) -> Vec<Record> {
        let reader = self.node(number).io.store().reader();
        reader
            .scan(reader.partition_of(b"{t}"), None, 1 << 20)
            .unwrap()
    }

    fn finish_refill(&mut self) {
        self.ms_until(|trio| trio.is_whole(3));
        assert!(self.copied_records(3) == self.copied_records(1));
    }
}

#[test]
fn a_refill_costs_the_same_for_each_record_and_holds_a_bounded_amount() {
    assert_growth(Growth::Linear, 500, |count| {
        let mut trio = wiped(count, SMALL);
        let appended = |trio: &mut Trio| trio.node(3).disk.counts().appended_bytes;
        let appended_before = appended(&mut trio);
        let costs = trio.costs_of(|trio| {
            trio.enter(5);
            trio.ms_until(|trio| trio.is_whole(3));
        });
        trio.finish_refill();
        let stats = trio.sync_stats(3);
        let times = costs.read_bytes / (count * RECORD_BYTES);
        assert!(times == 2, "once at each source: {costs:?}");
        assert_eq!(stats.streamed, count);
        assert!(stats.messages < 400 + count / 2, "{stats:?}");
        let logged_bytes = appended(&mut trio) - appended_before;
        assert!(logged_bytes < count * RECORD_BYTES / 3, "{logged_bytes}");
        costs
    });
}

#[test]
fn a_distant_copy_reaches_the_configured_rate_and_knows_its_end() {
    for round_trip_ms in [0, 70] {
        let mut trio = wiped(5_000, SMALL);
        trio.move_third_away(round_trip_ms);
        trio.enter(5);
        let first_ms = trio.ms_until(|trio| trio.sync_stats(3).streamed >= 2_500);
        let copying = trio.node(3).core.sync_report().copying;
        assert!(
            matches!(copying.bytes_left, Some(2_000_000..3_000_000)),
            "{copying:?}"
        );
        assert!(matches!(copying.seconds_left, Some(2..=4)), "{copying:?}");
        let took_ms = first_ms + trio.ms_until(|trio| trio.sync_stats(3).streamed == 5_000);
        assert!(
            (4_500..7_500).contains(&took_ms),
            "{took_ms} ms at {round_trip_ms}"
        );
    }
}

#[test]
fn a_refill_shows_progress_while_its_second_source_sends_no_records() {
    let mut trio = wiped(3_000, SMALL);
    trio.move_third_away(70);
    trio.enter(5);
    let copying = |trio: &mut Trio| trio.node(3).core.sync_report().copying;
    trio.ms_until(|trio| copying(trio).records == 3_000);
    let before = copying(&mut trio);
    trio.ms_until(|trio| copying(trio).checked_pages > before.checked_pages);
    assert_eq!(copying(&mut trio).bytes, before.bytes);
    assert!(!trio.is_whole(3));
}

#[test]
fn requests_pass_a_copy_on_a_thin_link() {
    let mut trio = wiped(6_000, CopyConfig::default());
    trio.move_third_away(70);
    trio.bytes_per_ms
        .extend([1, 2].map(|source| ((id(source), id(3)), 1_250)));
    trio.enter(5);
    while !trio.is_whole(3) {
        let tag = trio.submit(3, super::trio::get("{t}000001"), Default::default());
        let took_ms = trio.ms_until(|trio| trio.answers.contains_key(&tag));
        assert!(trio.answers[&tag].is_ok() && took_ms < 400, "{took_ms} ms");
    }
    assert_eq!(trio.sync_stats(3).streamed, 6_000);
}

#[test]
fn a_refill_continues_after_failed_pages_and_misses_no_record_of_either_source() {
    let mut trio = wiped(3_000, SMALL);
    let newer = records(3_000, 4, trio.now.wall_us).into_iter().step_by(50);
    let mut expected = trio.copied_records(1);
    for (index, record) in newer.enumerate() {
        expected[50 * index] = record.clone();
        trio.node(1 + index as u64 % 2)
            .io
            .store()
            .merge(&[record])
            .unwrap();
    }
    trio.enter(5);
    for count in [1_000, 2_000] {
        trio.ms_until(|trio| trio.sync_stats(3).streamed > count);
        trio.node(1).engine.fail_next_reads(1);
        trio.node(2).engine.fail_next_reads(1);
    }
    trio.ms_until(|trio| trio.is_whole(3));
    assert!(trio.copied_records(3) == expected);
    assert!(
        trio.sync_stats(3).streamed < 3_900,
        "{:?}",
        trio.sync_stats(3)
    );
}

#[test]
fn a_refill_continues_after_a_failed_ingestion_and_a_restart() {
    let mut trio = wiped(3_000, SMALL);
    trio.enter(5);
    trio.ms_until(|trio| trio.sync_stats(3).streamed > 1_000);
    trio.node(3).engine.fail_next_reads(8);
    trio.ms_until(|trio| trio.node(3).engine.disk_bytes() > 2_000 * RECORD_BYTES);
    trio.restart_third();
    trio.pass_ms(100);
    trio.enter(7);
    trio.finish_refill();
    assert!(trio.sync_stats(3).streamed < 1_200);
}

#[test]
fn a_full_repair_is_paced_and_continues_after_a_restart() {
    /// Four pages of 1,024 records in flight.
    const BUFFER_BYTES: u64 = 3_500_000;
    assert_growth_with_buffers(Growth::Linear, 1_000, BUFFER_BYTES, |count| {
        let copies = CopyConfig {
            checkpoint_pages: 1,
            ..SMALL
        };
        let mut trio = filled(count, copies);
        trio.lose_index(3);
        let left = |trio: &mut Trio| trio.node(3).core.sync_report().full_repair_bytes_left;
        let bytes = count * RECORD_BYTES;
        let costs = trio.costs_of(|trio| {
            trio.enter(3);
            let took_ms = trio.ms_until(|trio| (1..bytes * 11 / 10).contains(&left(trio)));
            assert!(took_ms + 1_100 >= count, "a pass in {took_ms} ms");
            trio.restart_third();
            let took_ms = trio.ms_until(|trio| trio.settled() == [Epoch(1); 3]);
            assert!(took_ms < count + 3_000, "the rest in {took_ms} ms");
        });
        assert!(costs.read_bytes < 16 * bytes, "{costs:?}");
        let stats = trio.sync_stats(3);
        assert!(stats.messages < 150 + count / 200, "{stats:?}");
        costs
    });
}
