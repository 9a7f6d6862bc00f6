//! Days of a storage engine, and when they warn.

use super::*;

const MB: u64 = 1_000_000;
const MINUTE_S: u64 = 60;
const HOUR_S: u64 = 60 * MINUTE_S;
const STORE_SIZES: [u64; 3] = [10 * MB, 2_500 * MB, 1_000_000 * MB];

fn reading(live_bytes: u64, garbage_bytes: u64, debt_bytes: u64) -> BacklogReading {
    BacklogReading {
        engine_bytes: live_bytes + garbage_bytes,
        garbage_bytes,
        debt_bytes,
        is_stalled: false,
    }
}

/// Rises from zero to `height` in each period.
fn saw(second: u64, period_s: u64, height: u64) -> u64 {
    height * (second % period_s) / period_s
}

/// The first and the last minute of a day in which anything needs attention.
fn warned_minutes(reading_at: impl Fn(u64) -> BacklogReading) -> Option<(u64, u64)> {
    let mut trend = BacklogTrend::default();
    let mut minutes = Vec::new();
    for second in (0..24 * HOUR_S).step_by(2) {
        if trend.observe(second * 1_000, reading_at(second)) != CompactionReport::default() {
            minutes.push(second / MINUTE_S);
        }
    }
    Some((*minutes.first()?, *minutes.last()?))
}

#[test]
fn a_saw_tooth_is_well_at_any_pace() {
    for live in STORE_SIZES {
        for period_s in [7, 290, HOUR_S, 20 * HOUR_S] {
            let warned = warned_minutes(|second| {
                let garbage = live / 9 + saw(second, period_s, live * 3 / 7);
                reading(live, garbage, saw(second, 97, live.min(500 * MB)))
            });
            assert_eq!(warned, None, "{live} bytes, {period_s} s");
        }
    }
}

#[test]
fn a_bulk_load_is_well_although_its_backlog_grows_with_it() {
    let warned = warned_minutes(|second| {
        let live = second * 20 * MB;
        reading(live, live / 20, live / 5 + saw(second, 45, 500 * MB))
    });
    assert_eq!(warned, None);
}

#[test]
fn a_mass_deletion_is_well_although_its_space_takes_hours_to_return() {
    for size in STORE_SIZES {
        for deleting_s in [1, 20 * MINUTE_S] {
            let warned = warned_minutes(|second| {
                let deleted = size * second.min(deleting_s) / deleting_s;
                let garbage = deleted.saturating_sub(size * second / (6 * HOUR_S));
                reading(size - deleted, garbage, garbage)
            });
            assert_eq!(warned, None, "{size} bytes in {deleting_s} s");
        }
    }
}

#[test]
fn growth_under_a_saw_tooth_warns_in_stores_of_all_sizes() {
    for live in STORE_SIZES {
        let grown = |second| live + live * second / HOUR_S + saw(second, 20, live / 2);
        let garbage = warned_minutes(|second| reading(live, grown(second), 0));
        let debt = warned_minutes(|second| reading(live + grown(second), 0, grown(second)));
        assert_eq!([garbage, debt], [Some((30, 1_439)); 2], "{live} bytes");
    }
}

#[test]
fn slow_growth_and_bursts_add_up() {
    let slow = warned_minutes(|second| reading(100 * MB, 100 * MB + second * 200, 0));
    assert!(slow.is_some());
    let hourly = warned_minutes(|second| reading(MB, second / HOUR_S * 10 * MB, 0));
    assert!(matches!(hourly, Some((360..=370, 1_439))), "{hourly:?}");
    assert_eq!(warned_minutes(|second| reading(0, second, second)), None);
}

#[test]
fn the_warning_ends_when_compaction_catches_up() {
    let warned = warned_minutes(|second| {
        let garbage = HOUR_S.saturating_sub(second.abs_diff(HOUR_S)) * MB;
        reading(MB, garbage, 0)
    });
    assert!(matches!(warned, Some((30, 60..=75))), "{warned:?}");
}

#[test]
fn only_a_lasting_stall_warns() {
    let stall = |is_stalled| BacklogReading {
        is_stalled,
        ..BacklogReading::default()
    };
    assert_eq!(warned_minutes(|second| stall(second % 60 < 56)), None);
    assert_eq!(warned_minutes(|second| stall(second < 600)), Some((1, 9)));
}

#[test]
fn the_finding_names_the_size_and_a_stall_replaces_it() {
    let scene = Scene::three().says(2, |report| {
        report.compaction.growing_debt_bytes = Some(3 << 30);
    });
    assert_eq!(scene.kinds(), ["compaction_behind"]);
    assert_eq!(scene.commands(), ["mydatastore disk"]);
    let why = &scene.health().findings[0].why;
    assert!(why.contains("GiB of compaction debt on node-2."), "{why}");
    let scene = scene.says(2, |report| report.compaction.has_lasting_stall = true);
    assert_eq!(scene.kinds(), ["compaction_stalled"]);
}
