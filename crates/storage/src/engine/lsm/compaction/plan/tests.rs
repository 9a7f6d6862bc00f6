use super::*;
use crate::engine::lsm::version::LEVEL_0;

const TABLE_BYTES: u64 = 64 << 20;

fn table(id: u64, keys: Range<u64>, bytes: u64) -> TableShape {
    TableShape {
        id: FileId(id),
        first_key: keys.start.to_be_bytes().into(),
        last_key: (keys.end - 1).to_be_bytes().into(),
        bytes,
        hidden_bytes: 0,
        hidden_blob_bytes: 0,
        snapshot_bytes: 0,
        has_kept_hidden: false,
        removal_bytes: 0,
        has_blob_refs: false,
        highest_seqno: 0,
        clean_below: 1,
    }
}

/// So many tables in the last level, each with a hundred keys.
fn settled(tables: u64) -> Shape {
    let mut runs = vec![Vec::new(); LEVEL_0];
    runs[0] = (0..tables)
        .map(|id| table(id, 100 * id..100 * id + 100, TABLE_BYTES))
        .collect();
    Shape {
        runs,
        table_bytes_max: TABLE_BYTES,
        room_bytes: u64::MAX,
        spare_bytes: u64::MAX,
        is_trusted: true,
        ..Shape::default()
    }
}

fn add_flushes(shape: &mut Shape, count: u64) {
    let keys = 0..100 * shape.runs[0].len() as u64;
    shape
        .runs
        .extend((0..count).map(|run| vec![table(1_000_000 + run, keys.clone(), TABLE_BYTES / 2)]));
}

#[test]
fn the_flush_of_a_start_begins_no_merge_unless_one_was_due_before() {
    for (runs, is_after_first_flush, is_due) in
        [(4, false, true), (4, true, false), (5, true, true)]
    {
        let mut shape = settled(4);
        add_flushes(&mut shape, runs);
        shape.is_after_first_flush = is_after_first_flush;
        assert_eq!(shape.level_0_work().step.is_some(), is_due, "{runs} runs");
    }
}

#[test]
fn no_step_grows_with_the_tree() {
    for tables in [16, 160, 1_600, 16_000] {
        let mut shape = settled(tables);
        assert!(Turns::default().take(&Plan::of(&shape)).is_none());
        add_flushes(&mut shape, 8);
        for table in &mut shape.runs[0] {
            table.hidden_bytes = table.bytes / 2;
        }
        shape.runs[0][5].hidden_bytes = TABLE_BYTES;
        let plan = Plan::of(&shape);
        let step = |job| plan.work(job).step.as_ref().unwrap();
        assert_eq!(step(Job::Level0).read_bytes, 4 * TABLE_BYTES);
        assert_eq!(step(Job::Garbage).inputs, [FileId(5)].into());
    }
}

#[test]
fn in_a_large_tree_flushes_are_merged_with_each_other_before_they_go_down() {
    const FLUSH_BYTES: u64 = TABLE_BYTES / 5;
    // The sizes of the runs in flushes, and the first of those that are merged within level 0.
    let cases = [
        (100, [1, 1, 1, 1, 1, 1, 1, 1], Some(0)),
        (100, [8, 1, 1, 1, 1, 1, 1, 1], Some(1)),
        (100, [8, 7, 6, 1, 1, 1, 1, 1], Some(3)),
        (100, [8, 7, 6, 5, 1, 1, 1, 1], None),
        (16_000, [40, 1, 1, 1, 1, 1, 1, 1], None),
        (30, [8, 1, 1, 1, 1, 1, 1, 1], None),
        (15, [1, 1, 1, 1, 1, 1, 1, 1], None),
    ];
    for (tables, sizes, first_merged) in cases {
        let mut shape = settled(tables);
        for (run, flushes) in (1_000_000..).zip(sizes) {
            let table = table(run, 0..100 * tables, flushes * FLUSH_BYTES);
            shape.runs.push(vec![table]);
        }
        let Action::Merge { run, .. } = shape.level_0_work().step.unwrap().action else {
            panic!("{sizes:?} are not merged");
        };
        assert_eq!(run.checked_sub(LEVEL_0), first_merged, "{sizes:?}");
    }
}

#[test]
fn a_table_is_split_if_its_merge_does_not_fit() {
    let mut shape = settled(4);
    shape.runs[1] = vec![table(9, 0..400, TABLE_BYTES)];
    let mut action = |room_tables| {
        shape.room_bytes = room_tables * TABLE_BYTES;
        shape.levels_work().step.map(|step| step.action)
    };
    assert_eq!(
        action(5),
        Some(Action::Merge {
            run: 0,
            cuts: Vec::new()
        })
    );
    assert_eq!(
        action(4),
        Some(Action::Merge {
            run: 1,
            cuts: vec![200u64.to_be_bytes().into()]
        })
    );
    assert_eq!(action(0), None);
}

#[test]
fn only_a_job_that_would_be_stalled_uses_the_reserve() {
    let mut shape = settled(100);
    add_flushes(&mut shape, 8);
    shape.runs[0][1].bytes = 3 * TABLE_BYTES;
    shape.unconverted = [FileId(1)].into();
    shape.room_bytes = 2 * TABLE_BYTES;
    shape.room_bytes_max = 8 * TABLE_BYTES;
    let plan = Plan::of(&shape);
    let written = |job| plan.work(job).step.as_ref().unwrap().written_bytes;
    assert_eq!(written(Job::Level0), 2 * TABLE_BYTES);
    assert_eq!(written(Job::Upkeep), 3 * TABLE_BYTES);
}

#[test]
fn the_sorted_flush_of_a_small_memtable_is_moved_in_a_tree_of_any_size() {
    for tables in [16, 160] {
        let mut shape = settled(tables);
        shape.runs.push(vec![table(1_000, 50_000..50_100, 3 << 20)]);
        let step = shape.level_0_work().step.unwrap();
        assert_eq!(step.action, Action::Move { run: 0 });
    }
}

#[test]
fn with_little_room_a_run_is_not_merged_into_the_whole_last_level() {
    let mut shape = settled(100);
    add_flushes(&mut shape, 8);
    shape.room_bytes = TABLE_BYTES / 2;
    assert_eq!(
        shape.level_0_work().step.unwrap().action,
        Action::Move { run: 3 }
    );
}

#[test]
fn a_little_garbage_is_freed_only_if_the_disk_needs_it() {
    let mut shape = settled(16);
    shape.runs[0][3].hidden_bytes = TABLE_BYTES / 8;
    assert_eq!(Plan::of(&shape).debt_bytes(), 0);
    shape.spare_bytes = 0;
    assert_eq!(Plan::of(&shape).debt_bytes(), TABLE_BYTES / 8);
}

#[test]
fn the_more_a_sweep_frees_the_less_it_costs() {
    let cost = |hidden_bytes| {
        let mut shape = settled(1);
        shape.runs[0][0].hidden_bytes = hidden_bytes;
        shape.sweep_cost_bytes()
    };
    assert_eq!(
        [0, TABLE_BYTES / 4, TABLE_BYTES / 2].map(cost),
        [TABLE_BYTES, TABLE_BYTES / 2, 0]
    );
}

#[test]
fn endless_flushes_leave_the_conversion_its_share() {
    let mut shape = settled(100);
    add_flushes(&mut shape, 8);
    shape.unconverted = [FileId(1)].into();
    let plan = Plan::of(&shape);
    let mut turns = Turns::default();
    let mut bytes = [0; 4];
    for _ in 0..100 {
        let (job, step) = turns.take(&plan).unwrap();
        bytes[job as usize] += step.read_bytes;
    }
    assert_eq!(bytes[Job::Upkeep as usize], bytes[Job::Level0 as usize]);
}

#[test]
fn a_run_moves_to_the_last_level_only_past_tables_that_may_share_no_key() {
    // The keys, and whether they are moved before and after a step has found a shared one.
    for (keys, is_tried, is_moved) in [
        (400..500, true, true),
        (399..500, false, false),
        (400..501, true, false),
    ] {
        let mut shape = settled(4);
        shape.runs.push(vec![table(8, 500..600, 1_000)]);
        shape.runs.push(vec![table(9, keys, TABLE_BYTES)]);
        let moving = Some(Step::moving(&shape.runs[LEVEL_0 + 1], 0));
        assert_eq!(shape.level_0_work().step == moving, is_tried);
        shape.cannot_pass.insert(FileId(9));
        assert_eq!(shape.level_0_work().step == moving, is_moved);
    }
}

#[test]
fn a_run_sinks_to_the_last_level_only_past_no_shared_key_and_onto_little_live_data() {
    let sinks = |change: fn(&mut Shape)| {
        let mut shape = settled(4);
        shape.runs.push(vec![table(9, 310..320, TABLE_BYTES)]);
        change(&mut shape);
        let step = shape.level_0_work().step;
        step.is_some_and(|step| step.inputs == [FileId(3), FileId(9)].into())
    };
    assert!(sinks(|_| {}));
    assert!(sinks(|shape| shape.runs[2].push(table(8, 319..330, 1))));
    assert!(!sinks(|shape| {
        shape.runs[2].push(table(8, 319..330, 1));
        shape.cannot_pass.insert(FileId(9));
    }));
    assert!(sinks(|shape| {
        shape.runs[2].push(table(8, 320..330, 1));
        shape.cannot_pass.insert(FileId(9));
    }));
    assert!(!sinks(|shape| shape.runs[0][3].bytes = 3 * TABLE_BYTES));
    assert!(!sinks(|shape| shape.runs[0][3].hidden_bytes = 1 << 25));
}
