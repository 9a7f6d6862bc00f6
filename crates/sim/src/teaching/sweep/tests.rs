use super::*;

fn sweep(base: &str, axes: &[&str], seeds: usize) -> Result<Sweep, String> {
    let axes = axes.iter().map(|axis| Axis::parse(axis));
    Sweep::new(base, axes.collect::<Result<_, _>>()?, seeds)
}

fn finish(sweep: &mut Sweep, runs: impl IntoIterator<Item = usize>) -> String {
    let finish = |run| sweep.finish(run, measure(&sweep.scenario(run)).unwrap());
    runs.into_iter().map(finish).collect()
}

/// The metrics of one run, by name.
fn measured(scenario: &str) -> BTreeMap<&'static str, f64> {
    let values = METRICS.iter().zip(measure(scenario).unwrap());
    let known = values.filter_map(|(metric, value)| Some((metric.name, value?)));
    known.collect()
}

const MODEL: &str = "system=wars&ops=50&reads=0&after=0&link=1&seed=5";

/// The paper's LNKD-DISK, with coordinators that hold no replica.
const LNKD_DISK: &str = "r=1&w=1&reads=0&via=non-replica&every=50&keys=1000000\
    &link=0.9122*pareto(0.235,10)+0.0878*exp(rate=1.66)\
    &disk=0.38*pareto(1.05,1.51)+0.62*exp(rate=0.183)";

#[test]
fn a_resumed_sweep_gives_the_files_of_an_uninterrupted_one() {
    let plan = || sweep(MODEL, &["r,w=1,2", "disk=exp(5),uniform(1,9)"], 3).unwrap();
    let (mut whole, mut first, mut second) = (plan(), plan(), plan());
    assert!(
        whole
            .scenario(7)
            .ends_with("&r=2&w=2&disk=uniform(1,9)&seed=6")
    );
    finish(&mut whole, 0..12);
    let mut csv = first.csv() + &finish(&mut first, [3, 0, 7, 1]);
    assert!(first.svg("", &[0]).contains("8 of 12 runs are missing"));
    csv.truncate(csv.len() - 9);
    second.resume(&csv).unwrap();
    let left = second.unfinished();
    assert_eq!(left, [1, 2, 4, 5, 6, 8, 9, 10, 11]);
    finish(&mut second, left);
    assert_eq!(second.csv(), whole.csv());
    assert_eq!(second.svg("a", &[0, 4]), whole.svg("a", &[0, 4]));
    let other = plan().resume(&csv.replace("link=1", "link=2"));
    assert_eq!(other.unwrap_err(), "line 2 is not a run of this sweep");
    assert!(plan().resume("").is_err());
}

#[test]
fn intervals_follow_the_t_distribution() {
    let interval = |metric: usize, values: &[f64]| METRICS[metric].estimate(values)?.interval;
    // The standard error of these is 0.9574, and t is 2.262 at nine degrees of freedom.
    let (low, high) = interval(0, &Vec::from_iter((1..=10).map(f64::from))).unwrap();
    assert!((low - 3.334).abs() < 0.002 && (high - 7.666).abs() < 0.002);
    assert_eq!(interval(4, &[90.0, 100.0]).unwrap().1, 100.0);
    assert_eq!(interval(0, &[1.0]), None);
    assert_eq!(METRICS[0].estimate(&[]), None);
}

#[test]
fn a_chart_has_a_bar_for_each_point_and_keeps_text_as_text() {
    let mut sweep = sweep(MODEL, &["disk=1,2,3", "r=1,2"], 2).unwrap();
    assert!(!sweep.svg("", &[0, 9]).contains("NaN"));
    finish(&mut sweep, 0..12);
    let svg = sweep.svg("<b> & c", &[2]);
    assert!(svg.contains("<title>&lt;b&gt; &amp; c</title>") && !svg.contains("<b>"));
    assert!(svg.contains("<title>disk = 3, r = 2: 4.00 ± 0.00 ms</title>"));
    assert_eq!(svg.matches("m-3 0V").count(), 6);
}

#[test]
fn what_is_wrong_is_named_before_anything_runs() {
    for (base, axis, why) in [
        ("ops=0", "r=1", "ops=0: it must be a number from 1"),
        ("reads=2", "r=1", "reads=2: it must be a probability"),
        ("until=5", "r=1", "a workload ends with its last request"),
        ("", "opps=1", "for the workload, ops, every"),
        ("", "r=1,4", "r is 4"),
        ("", "r", "expected a parameter and its values"),
        ("", "r=1,1", "the value 1 is given twice"),
        ("", "seed=1,2", "--seeds varies the seed"),
        ("", "down=4,5", "one of the 5 nodes must stay up"),
        ("", "hedge=soon", "auto, off or milliseconds"),
        ("", "system=wars", "needs link, disk, after and reads=0"),
        ("nodes=3", "via=non-replica", "needs more nodes than n"),
    ] {
        let said = sweep(base, &[axis], 1).unwrap_err();
        assert!(said.contains(why), "{base} {axis}: {said}");
    }
    let said = measure("ops=1&link=20000").unwrap_err();
    assert!(said.contains("the cluster did not form"), "{said}");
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
