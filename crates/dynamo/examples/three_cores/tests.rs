//! The example, and the paths of the default hooks that it does not take.

use mds_dynamo::ticker::TICK_NS;

use super::*;

fn after(ns: u64) -> MachineTime {
    MachineTime {
        mono_ns: NOW.mono_ns + ns,
        wall_us: NOW.wall_us + ns / 1_000,
    }
}

#[test]
fn the_example_runs() {
    main();
}

#[test]
fn writes_that_wait_for_the_clock_are_stamped_in_their_order() {
    let mut cluster = Cluster::new();
    for value in ["milk", "bread"] {
        let node = &mut cluster.machines[A].node;
        node.write(NOW, KEY.into(), Some(value.into()), TAG);
    }
    assert_eq!(cluster.machines[A].node.core.operations(), 0, "no pong yet");
    cluster.expect("the clocks are compared", ["bread"; 3]);
    let answers = cluster.machines[A].node.take_answers();
    assert_eq!(answers.len(), 2);
    assert!(answers.iter().all(|(_, result)| result.is_ok()));
}

#[test]
fn a_write_that_waits_for_the_clock_is_refused_at_its_deadline() {
    let mut cluster = Cluster::new();
    let node = &mut cluster.machines[A].node;
    node.write(NOW, KEY.into(), Some("milk".into()), TAG);
    assert!(node.take_answers().is_empty());
    node.on_timer(after(node.core.config.timeout_ns(None)));
    let answers = node.take_answers();
    let is_refused = matches!(answers[..], [(TAG, Err(RequestError::Overloaded(_)))]);
    assert!(is_refused, "{answers:?}");
}

#[test]
fn requests_without_a_quorum_are_refused() {
    let mut cluster = Cluster::new();
    cluster.write(A, "milk").unwrap();
    cluster.disconnect(C);
    let unavailable = RequestError::Unavailable {
        needed: 2,
        got: 1,
        of: 3,
    };
    assert_eq!(cluster.write(C, "bread").unwrap_err(), unavailable);
    assert_eq!(cluster.read(C).unwrap_err(), unavailable);
    cluster.expect("nothing was done", ["milk"; 3]);
}

#[test]
fn a_write_that_replicas_reject_is_answered() {
    let mut cluster = Cluster::new();
    cluster.write(C, "jam").unwrap();
    cluster.disconnect(C);
    for value in ["eggs", "tea", "milk"] {
        cluster.write(A, value).unwrap();
    }
    // C has seen none of these versions, and time stands still, so its next one is older.
    cluster.connect(C, A);
    cluster.connect(C, B);
    let error = cluster.write(C, "bread").unwrap_err();
    assert_eq!(error, RequestError::Undecided);
    assert_eq!(cluster.read(C).unwrap(), "milk");
}

#[test]
fn a_tick_delivers_hints() {
    let mut cluster = Cluster::new();
    cluster.write(A, "milk").unwrap();
    cluster.disconnect(C);
    cluster.write(A, "bread").unwrap();
    cluster.connect(C, A);
    cluster.machines[A].node.on_timer(after(TICK_NS));
    cluster.expect("A hands its hint to C", ["bread"; 3]);
}
