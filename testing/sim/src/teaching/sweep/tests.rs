use std::collections::BTreeMap;

use mds_mutations::{Mutation, switch};

use super::*;

type Named = BTreeMap<&'static str, f64>;

fn named(measured: Measured) -> Named {
    let values = metrics::OF_CODE.iter().zip(measured);
    let known = values.filter_map(|(metric, value)| Some((metric.name, value?)));
    known.collect()
}

/// The metrics of one run, by name.
fn measured(scenario: &str) -> Named {
    named(Code.measure(scenario, None).unwrap().remove(0))
}

const MODEL: &str = "system=wars&reads=0&after=0&link=1&disk=1";

/// The paper's LNKD-DISK, with coordinators that hold no replica.
const LNKD_DISK: &str = "r=1&w=1&reads=0&via=non-replica&every=50&keys=1000000\
    &link=0.9122*pareto(0.235,10)+0.0878*exp(rate=1.66)\
    &disk=0.38*pareto(1.05,1.51)+0.62*exp(rate=0.183)";

#[test]
fn what_is_wrong_is_named_before_anything_runs() {
    for (scenario, why) in [
        ("ops=0", "ops=0: it must be a number from 1"),
        ("reads=2", "reads=2: it must be a probability"),
        ("until=5", "a workload ends with its last request"),
        ("opps=1", "for the workload, ops, every"),
        ("r=4", "r is 4"),
        ("down=5", "one of the 5 nodes must stay up"),
        ("hedge=soon", "auto, off or milliseconds"),
        ("system=wars", "needs link, disk, after and reads=0"),
        ("nodes=3&via=non-replica", "needs more nodes than n"),
        ("partitions=6", "a power of two"),
        ("zipf=1&keys=1000001", "at most 1000000 keys"),
        ("ops=100&acts=2000.kill.3", "Raise `ops`"),
        ("acts=20.start.3", "the node runs already"),
        ("acts=1.kill.3,2.kill.3", "the node is down already"),
        ("acts=1.cut.1.2,2.mend.1.3", "the link is not cut"),
        ("acts=1.thaw.1", "the node is not frozen"),
        ("acts=1.kill.1&acts=2.kill.2", "`acts` is set twice"),
        ("acts=1.delete.1.key-7", "belong to the workload"),
    ] {
        let said = Code.check(scenario, None).unwrap_err();
        assert!(said.contains(why), "{scenario}: {said}");
    }
    assert!(Code.check("ops=10&every=10", Some(60)).is_err());
    assert!(Code.check(MODEL, Some(60)).is_err());
    let said = format!("{:?}", Code.measure("ops=1&link=20000", None));
    assert!(said.contains("the cluster did not form"), "{said}");
}

#[test]
fn only_what_can_have_no_effect_is_idle() {
    for (scenario, expected) in [
        ("reads=1&after=5&value=99&hedge=5", "after,value"),
        ("reads=0&hedge=5&keys=1&zipf=1", "hedge,zipf"),
        ("reads=0&hedge=auto&acts=(10.kill.3,20.start.3)", ""),
        ("reads=1&r=1&w=3", "w"),
        ("reads=0&r=1&w=3", "r"),
        ("reads=0&n=5", ""),
        ("down=1&acts=10.start.1,10.start.2", ""),
        (&format!("{MODEL}&every=50&buckets=4"), "buckets"),
    ] {
        let idle = Vec::from_iter(Code.check(scenario, None).unwrap().into_keys());
        assert_eq!(idle.join(","), expected, "{scenario}");
    }
}

#[test]
fn a_write_that_loses_to_an_earlier_one_is_missed() {
    let base = "ops=60&every=100&reads=0&after=0&keys=1&nodes=9&r=3&w=1&via=non-replica";
    let skewed = measured(&format!("{base}&acts=0.clock.1.-400,0.clock.2.-400"));
    assert!(skewed["stale"] > 0.0, "{skewed:?}");
    let base = "ops=60&every=10&reads=0&keys=20&link=1&disk=1&nodes=9&r=3&w=1&via=non-replica";
    let skewed = measured(&format!("{base}&acts=0.clock.1.-400,0.clock.2.-400"));
    assert!(skewed["lost"] > 0.0, "{skewed:?}");
}

#[test]
fn traffic_follows_the_replicas_of_the_keys() {
    // A whole second, because the nodes probe their links once in each.
    let base = "ops=1000&every=1&reads=0&link=1&disk=1&via=non-replica&keys=1000";
    let even = measured(&format!("{base}&partitions=64&value=1000"));
    // A write goes to three replicas, and each acknowledges it.
    assert!((6.0..6.5).contains(&even["messages"]), "{even:?}");
    assert!((3_000.0..3_500.0).contains(&even["bytes"]), "{even:?}");
    assert!(even["balance"] < 1.15, "{even:?}");
    // With one partition or one popular key, two nodes get all acknowledgements.
    for narrow in ["partitions=1", "zipf=10"] {
        let run = measured(&format!("{base}&{narrow}"));
        assert!(run["balance"] > 1.2, "{narrow}: {run:?}");
    }
}

#[test]
fn windows_show_when_a_node_was_down() {
    let scenario = "ops=80&every=50&nodes=3&w=3&link=1&disk=1&acts=990.kill.2,1990.start.2";
    let windows = Code.measure(scenario, Some(1_000)).unwrap();
    let windows = Vec::from_iter(windows.into_iter().map(named));
    let successful = [0, 1, 3].map(|index| windows[index]["writes_ok"]);
    assert_eq!((windows.len(), successful), (4, [100.0, 0.0, 100.0]));
    assert!(windows[1]["balance"] > 1.4, "{windows:?}");
    assert_eq!(windows[0]["lost"], 0.0);
}

#[test]
fn a_violated_invariant_stops_the_run_or_is_counted() {
    let scenario = "ops=20&every=20&reads=0&link=1&disk=exp(5)";
    switch(Some(Mutation::WriteQuorumShort));
    let stopped = Code.measure(scenario, None);
    let counted = measured(&format!("{scenario}&invariants=count"));
    switch(None);
    let said = format!("{stopped:?}");
    assert!(said.contains("but W is 2"), "{said}");
    assert!(counted["violations"] > 5.0, "{counted:?}");
    assert_eq!(counted["writes_ok"], 100.0);
}

#[test]
fn latencies_are_those_of_the_links_and_disks() {
    let run = measured("ops=60&every=50&link=10&disk=5&via=non-replica");
    assert!((20.0..20.5).contains(&run["read_p50"]), "{run:?}");
    assert!((25.0..25.5).contains(&run["write_p50"]), "{run:?}");
    let lossy = measured("ops=200&every=50&link=10&disk=5&w=3&loss=0.02");
    assert!(lossy["write_p99"] > 200.0, "{lossy:?}");
}

#[test]
fn only_quorums_that_do_not_overlap_give_stale_reads() {
    let base = "ops=150&reads=0&after=0&link=0.3&disk=exp(5)";
    assert!(measured(&format!("{base}&r=1&w=1"))["stale"] > 20.0);
    assert_eq!(measured(&format!("{base}&r=2&w=2"))["stale"], 0.0);
}

#[test]
fn requests_fail_when_their_quorum_is_down() {
    for failure in ["down=1", "acts=0.kill.2"] {
        let run = measured(&format!("ops=40&every=50&nodes=3&r=2&w=3&{failure}"));
        assert_eq!((run["reads_ok"], run["writes_ok"]), (100.0, 0.0));
    }
}

#[test]
fn hedging_cuts_the_tail() {
    let base = "ops=400&reads=1&every=50&link=0.98*1+0.02*40";
    let [off, on] = ["off", "5"].map(|hedge| measured(&format!("{base}&hedge={hedge}")));
    assert!(off["read_p99"] > 40.0 && off["hedges"] == 0.0, "{off:?}");
    assert!(on["read_p99"] < 10.0 && on["hedges"] > 0.0, "{on:?}");
}

#[test]
fn more_buckets_find_a_difference_with_fewer_bytes() {
    let base = "nodes=3&ops=800&reads=0&keys=1000000&every=1&epoch=5000&missed=4";
    let [one, many] = [1, 64].map(|it| measured(&format!("{base}&buckets={it}"))["repair"]);
    assert!(one > 2.0 * many && many > 0.0, "{one} {many}");
}

#[test]
fn the_nodes_are_as_stale_as_the_wars_model() {
    for (after_ms, expected) in [(0, 44.5), (10, 92.7)] {
        let fresh = |rest| measured(&format!("{LNKD_DISK}&after={after_ms}&{rest}"))["fresh"];
        let (model, code) = (fresh("system=wars&ops=100000"), fresh("ops=1500"));
        assert!((model - expected).abs() < 0.5, "{model}");
        // Three standard errors of so few reads. The recorded sweep has enough for two points.
        let tolerance = 3.0 * (model * (100.0 - model) / 1_500.0).sqrt();
        assert!((code - model).abs() < tolerance, "{code} {model}");
    }
}

#[test]
fn only_local_quorums_avoid_the_round_trip_between_regions() {
    let base = "ops=40&reads=0&after=0&link=1&disk=1&regions=us:3,eu:3&n=us:3,eu:3&rtt=100";
    let [local, each] = ["local", "each"].map(|it| measured(&format!("{base}&r={it}&w={it}")));
    assert!(
        local["write_p50"] < 5.0 && local["stale"] > 20.0,
        "{local:?}"
    );
    assert!(
        each["write_p50"] > 100.0 && each["stale"] == 0.0,
        "{each:?}"
    );
}
