use super::*;

const A: NodeId = NodeId(1);
const B: NodeId = NodeId(2);

const STABLE: Situation = Situation {
    closed: Epoch(50),
    needed: Epoch(0),
    are_all_reachable: true,
    may_settle: true,
};

fn report(settled: u64, rows_lost: u64, target: u64) -> Report {
    Report {
        is_held: true,
        settled: Epoch(settled),
        chain: u128::from(settled),
        rows_lost: Epoch(rows_lost),
        target: Epoch(target),
        is_complete: false,
    }
}

fn complete(target: u64) -> Report {
    Report {
        is_complete: true,
        ..report(3, target, target)
    }
}

/// All three replicas have the target 40.
fn running() -> FullRepair {
    let mut repair = FullRepair::new(report(3, 40, 40), [A, B]);
    repair.heard(A, report(3, 40, 40));
    repair.heard(B, report(3, 40, 40));
    repair
}

/// Does all passes that can be done; their sources.
fn pull(repair: &mut FullRepair, reachable: &[NodeId]) -> Vec<NodeId> {
    let mut sources = Vec::new();
    while let Some((source, _)) = repair.next_page(|node| reachable.contains(&node)) {
        repair.page_done(source, None);
        sources.push(source);
    }
    sources.sort_unstable();
    sources
}

#[test]
fn a_repair_begins_when_all_are_reachable_and_the_lost_epochs_are_closed() {
    let begin = Some(Decision::SetTarget(Epoch(50)));
    let repair = FullRepair::new(report(3, 9, 0), [A, B]);
    assert_eq!(repair.decide(STABLE), begin);
    let one_away = Situation {
        are_all_reachable: false,
        ..STABLE
    };
    assert_eq!(repair.decide(one_away), None);
    assert_eq!(FullRepair::new(report(3, 51, 0), [A]).decide(STABLE), None);

    let mut with_rows = FullRepair::new(report(9, 0, 0), [A, B]);
    with_rows.heard(A, report(3, 9, 0));
    assert_eq!(with_rows.decide(STABLE), None, "it has settled those");
    with_rows.heard(A, report(3, 10, 0));
    assert_eq!(with_rows.decide(STABLE), begin);
    with_rows.heard(B, report(3, 45, 45));
    let join = Some(Decision::SetTarget(Epoch(45)));
    assert_eq!(with_rows.decide(one_away), join);
}

#[test]
fn the_target_stays_while_more_index_is_lost_unless_a_ring_change_needs_more() {
    let mut repair = running();
    assert!(!repair.set_own(report(3, 48, 40)));
    assert_eq!(repair.decide(STABLE), None);
    pull(&mut repair, &[A, B]);
    let changing = Situation {
        needed: Epoch(41),
        ..STABLE
    };
    let raise = Some(Decision::SetTarget(Epoch(50)));
    assert_eq!(repair.decide(changing), raise);
    assert!(repair.set_own(report(3, 50, 50)));
    assert!(!repair.report().is_complete);
    assert_eq!(
        pull(&mut repair, &[A, B]),
        [],
        "they may not have closed it"
    );
}

#[test]
fn the_watermark_rises_when_every_replica_is_complete() {
    let mut repair = running();
    let (source, after) = repair.next_page(|_| true).unwrap();
    assert_eq!(after, None);
    repair.page_done(source, Some("k".into()));
    assert_eq!(repair.next_page(|_| true), Some((source, Some("k".into()))));
    assert_eq!(pull(&mut repair, &[A, B]), [A, B]);
    repair.heard(A, complete(40));
    repair.heard(B, complete(39));
    assert_eq!(repair.decide(STABLE), None);
    assert!(repair.unconfirmed().eq([B]));
    repair.heard(B, complete(40));
    let settle = Decision::Settle(Epoch(40), chain_at(Epoch(40)));
    assert_eq!(repair.decide(STABLE), Some(settle));
    let moving = Situation {
        may_settle: false,
        ..STABLE
    };
    assert_eq!(repair.decide(moving), None);
    assert_eq!(repair.verified(), Some(Epoch(40)));
}

#[test]
fn a_pass_over_a_complete_member_replaces_one_that_is_cut_off() {
    let mut repair = running();
    let (source, _) = repair.next_page(|node| node == A).unwrap();
    repair.heard(A, complete(40));
    repair.page_done(source, None);
    assert!(!repair.report().is_complete, "that pass began too early");
    assert_eq!(pull(&mut repair, &[A]), [A]);
    assert!(repair.report().is_complete);
    assert_eq!(repair.decide(STABLE), None);
    repair.heard(A, report(40, 0, 0));
    assert_eq!(repair.decide(STABLE), Some(Decision::Settle(Epoch(40), 40)));
}

#[test]
fn a_member_that_has_settled_beyond_the_target_raises_it() {
    let mut repair = running();
    pull(&mut repair, &[A, B]);
    repair.heard(A, report(42, 0, 0));
    assert_eq!(repair.decide(STABLE), Some(Decision::SetTarget(Epoch(42))));
}

#[test]
fn one_contradiction_of_three_is_no_proof() {
    let mut repair = running();
    repair.heard(A, report(40, 0, 0));
    assert!(repair.contradicted_by(A));
    assert_eq!(pull(&mut repair, &[A]), [A]);
    assert_eq!(repair.decide(STABLE), None, "the other has to be heard");
    let mut contradicted_twice = repair.clone();
    assert_eq!(pull(&mut repair, &[A, B]), [B]);
    assert_eq!(repair.decide(STABLE), Some(Decision::Settle(Epoch(40), 40)));
    contradicted_twice.contradicted_by(B);
    assert_eq!(contradicted_twice.decide(STABLE), Some(Decision::Wipe));
    assert!(!contradicted_twice.report().is_complete);
}

#[test]
fn a_copy_is_lowered_only_when_no_member_has_its_watermark() {
    let copying = Report {
        is_held: false,
        ..report(5, 40, 40)
    };
    let mut repair = FullRepair::new(copying, [A, B]);
    repair.heard(A, report(4, 40, 40));
    assert_eq!(repair.decide(STABLE), None);
    assert_eq!(pull(&mut repair, &[A, B]), []);
    repair.heard(B, report(5, 40, 40));
    assert_eq!(repair.decide(STABLE), None);
    repair.heard(B, copying);
    assert_eq!(
        repair.decide(STABLE),
        Some(Decision::LowerCopy(Epoch(4), 4))
    );
}

#[test]
fn the_only_replica_needs_no_pass() {
    let repair = FullRepair::new(report(3, 40, 40), []);
    let settle = Decision::Settle(Epoch(40), chain_at(Epoch(40)));
    assert_eq!(repair.decide(STABLE), Some(settle));
}
