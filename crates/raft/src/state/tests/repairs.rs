//! The invariants of repairs.

use super::*;

const NOW_MS: u64 = 1_800_000_000_000;

fn cluster(nodes: u64, replicas: u8) -> ClusterState {
    let member = |number: u64| NewMember {
        incarnation: IncarnationId(u128::from(number) << 64 | u128::from(number)),
        info: MemberInfo {
            weight: 100,
            ..MemberInfo::default()
        },
    };
    let mut state = ClusterState::default();
    let quorum = replicas / 2 + 1;
    let born = Command::Born {
        cluster: ClusterId(1),
        config: ClusterConfig {
            replicas,
            read_quorum: quorum,
            write_quorum: quorum,
            ..ClusterConfig::default()
        },
        members: (1..=nodes).map(member).collect(),
    };
    assert_eq!(state.apply(&born), Response::Done);
    state.level = levels::SELF_REPAIR;
    let version = state.topology.version;
    state.acked = (1..=nodes).map(|it| (NodeId(it), version)).collect();
    state
}

fn damaged(partitions: &[u16]) -> StoreReport {
    let damage = Damage {
        is_total: partitions.is_empty(),
        partitions: partitions.iter().copied().collect(),
    };
    StoreReport {
        damage: Some(damage),
        ..StoreReport::default()
    }
}

fn salvaged(missing: &[u16]) -> StoreReport {
    StoreReport {
        damage: None,
        salvaged_ms: NOW_MS,
        missing: missing.iter().copied().collect(),
        is_proven_intact: false,
    }
}

fn report(state: &mut ClusterState, node: u64, report: StoreReport) -> Option<RepairStage> {
    let (member, boot) = (NodeId(node), 0);
    state.apply(&Command::ReportStore {
        member,
        boot,
        report,
    });
    state.repairs.open.get(&member).map(|it| it.stage)
}

fn is_granted(state: &mut ClusterState, node: u64, at_ms: u64) -> bool {
    let member = NodeId(node);
    state.apply(&Command::GrantRepair { member, at_ms }) == Response::Done
}

#[test]
fn repairs_run_one_after_the_other_and_once_a_day() {
    let state = &mut cluster(3, 3);
    assert!(!is_granted(state, 1, NOW_MS), "nothing was reported");
    report(state, 1, damaged(&[4]));
    report(state, 2, damaged(&[5]));
    assert!(is_granted(state, 1, NOW_MS));
    assert_eq!(report(state, 1, damaged(&[4])), Some(RepairStage::Granted));
    assert!(!is_granted(state, 2, NOW_MS));
    assert_eq!(
        report(state, 1, salvaged(&[4])),
        Some(RepairStage::Refilling)
    );
    assert!(!is_granted(state, 2, NOW_MS));
    assert_eq!(
        ClusterState::decode(&state.encode().unwrap()).unwrap(),
        *state
    );
    assert_eq!(report(state, 1, salvaged(&[])), None);
    assert!(is_granted(state, 2, NOW_MS));
    report(state, 2, salvaged(&[]));

    report(state, 1, damaged(&[6]));
    assert!(!is_granted(state, 1, NOW_MS + REPAIR_INTERVAL_MS - 1));
    assert!(is_granted(state, 1, NOW_MS + REPAIR_INTERVAL_MS));
}

#[test]
fn nothing_is_granted_with_one_copy_or_with_two_damaged_replicas() {
    for state in &mut [cluster(1, 1), cluster(3, 1)] {
        report(state, 1, damaged(&[4]));
        assert!(!is_granted(state, 1, NOW_MS));
    }
    for other in [&[4, 5][..], &[]] {
        let state = &mut cluster(3, 3);
        report(state, 1, damaged(&[4]));
        report(state, 2, damaged(other));
        assert!(!is_granted(state, 1, NOW_MS) && !is_granted(state, 2, NOW_MS));
    }
}

#[test]
fn a_restart_withdraws_only_the_report_of_a_store_that_did_not_open() {
    let state = &mut cluster(3, 3);
    report(state, 1, damaged(&[4]));
    report(state, 2, damaged(&[]));
    let stages = [1, 2].map(|node| report(state, node, StoreReport::default()));
    assert_eq!(stages, [Some(RepairStage::Reported), None]);
}

#[test]
fn the_ring_stands_still_between_a_grant_and_its_salvage() {
    let state = &mut cluster(3, 3);
    let change = Command::BeginTransition {
        request: mds_types::RequestId(1),
        change: RingChange {
            reweigh: [(NodeId(3), 200)].into(),
            ..RingChange::default()
        },
    };
    report(state, 1, damaged(&[4]));
    let mut changing = state.clone();
    assert_eq!(changing.apply(&change), Response::Done);
    assert!(!is_granted(&mut changing, 1, NOW_MS));

    assert!(is_granted(state, 1, NOW_MS));
    assert!(matches!(state.apply(&change), Response::NotYet(_)));
    let alone = state.formed_anew(ClusterId(2), &[NodeId(1)].into());
    assert_eq!(alone.repairs.granted(NodeId(1)), None);
    report(state, 1, salvaged(&[4]));
    assert_eq!(state.apply(&change), Response::Done);
}

#[test]
fn a_report_is_withdrawn_at_level_15_by_the_running_member_and_before_a_grant() {
    let is_withdrawn = |state: &mut ClusterState, node, boot| {
        let member = NodeId(node);
        state.apply(&Command::WithdrawDamage { member, boot });
        !state.repairs.open.contains_key(&member)
    };
    let state = &mut cluster(3, 3);
    report(state, 1, damaged(&[4]));
    report(state, 2, damaged(&[5]));
    assert!(!is_withdrawn(state, 1, 0));
    state.level = levels::WITHDRAWN_DAMAGE;
    assert!(!is_withdrawn(state, 1, 7));
    assert!(is_withdrawn(state, 1, 0));
    assert!(is_granted(state, 2, NOW_MS));
    assert!(!is_withdrawn(state, 2, 0));
    report(state, 2, salvaged(&[5]));
    assert!(!is_withdrawn(state, 2, 0));
}
