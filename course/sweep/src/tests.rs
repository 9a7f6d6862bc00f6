use std::path::PathBuf;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::{env, fs, process};

use super::*;

/// Every metric is `x` times ten, plus the seed and the window's index. `y` matters only at `x=2`.
#[derive(Default)]
struct Sum {
    runs: AtomicUsize,
}

fn number(scenario: &str, wanted: &str) -> f64 {
    let setting = settings(scenario).find(|(name, _)| *name == wanted);
    setting.map_or(0.0, |(_, value)| value.parse().unwrap())
}

impl Subject for Sum {
    fn metrics(&self) -> &'static [Metric] {
        &metrics::OF_CODE[3..5]
    }

    fn check(&self, scenario: &str, _: Option<u64>) -> Result<Idle, String> {
        let is_idle = scenario.contains("y=") && number(scenario, "x") != 2.0;
        let idle = is_idle.then(|| ("y".to_owned(), "x is not 2".to_owned()));
        Ok(idle.into_iter().collect())
    }

    fn measure(&self, scenario: &str, window_ms: Option<u64>) -> Result<Vec<Measured>, Stop> {
        self.runs.fetch_add(1, Ordering::Relaxed);
        if number(scenario, "x") == 13.0 {
            return Err(Stop::Failed("unlucky".to_owned()));
        }
        let sum = 10.0 * number(scenario, "x") + number(scenario, "seed");
        let windows = 0..window_ms.map_or(1, |_| 3);
        let period = |index: u8| vec![Some(sum + f64::from(index)); 2];
        Ok(windows.map(period).collect())
    }
}

fn plan(base: &str, axes: &[&str], seeds: usize) -> Plan {
    Plan {
        base: base.to_owned(),
        axes: axes.iter().map(|axis| Axis::parse(axis).unwrap()).collect(),
        seeds,
        window_ms: None,
    }
}

fn options(out: Option<PathBuf>) -> Options {
    Options {
        plot: Vec::new(),
        out,
        title: None,
        existing: Existing::Resume,
        jobs: None,
    }
}

fn sweep(plan: &Plan) -> Result<Results, Stop> {
    run(plan, &Sum::default(), &options(None), &mut |_, _| {})
}

#[test]
fn a_resumed_sweep_gives_the_files_of_an_uninterrupted_one() {
    let out = env::temp_dir().join(format!("mds-sweep-{}", process::id()));
    let options = options(Some(out));
    let paths = options.paths().unwrap();
    let read = || {
        paths
            .each_ref()
            .map(|path| fs::read_to_string(path).unwrap())
    };
    for window_ms in [None, Some(500)] {
        let mut plan = plan("link=\"a\"", &["x,z=1,2", "disk=uniform(1,9)"], 3);
        plan.window_ms = window_ms;
        let subject = Sum::default();
        let resume = |plan: &Plan| run(plan, &subject, &options, &mut |_, _| {});
        resume(&plan).unwrap();
        let whole = read();
        fs::write(&paths[0], &whole[0][..whole[0].len() - 2]).unwrap();
        resume(&plan).unwrap();
        assert_eq!(read(), whole);
        assert_eq!(subject.runs.load(Ordering::Relaxed), 6 + 1);

        plan.window_ms = Some(200);
        assert!(matches!(resume(&plan), Err(Stop::Refused(_))));
        plan.window_ms = window_ms;
        plan.base = "link=2".to_owned();
        let refusal = format!("{:?}", resume(&plan));
        assert!(refusal.contains("line 2 is not a run of this sweep"));
        assert_eq!(read(), whole);
        paths.iter().try_for_each(fs::remove_file).unwrap();
    }
}

#[test]
fn time_is_the_first_axis() {
    let mut plan = plan("", &["x=1,2"], 1);
    plan.window_ms = Some(500);
    let results = sweep(&plan).unwrap();
    assert_eq!(results.cells(&[0])[4], ["500", "2", "22.0"]);
    let csv = results.csv();
    assert!(csv.starts_with("time,x,seed,scenario,write_p99,stale\n0,1,1,&x=1&seed=1,11,11\n"));
}

#[test]
fn what_has_no_effect_or_breaks_down_is_named() {
    for (base, axes, why) in [
        ("y=1", &["x=1,3"][..], "`y` has no effect: x is not 2"),
        ("", &["x=1,2", "z=1,2"], "`z` has no effect: all its values"),
        ("", &["x=1", "x,z=2"], "`x` is varied twice"),
        ("", &["x=1,13"], "in the scenario '&x=13&seed="),
    ] {
        let said = format!("{:?}", sweep(&plan(base, axes, 2)));
        assert!(said.contains(why), "{said}");
    }
    assert!(sweep(&plan("y=1", &["x=1,2"], 2)).is_ok());
    for (axis, why) in [
        ("r", "expected a parameter and its values"),
        ("r=1,1", "the value 1 is given twice"),
        ("seed=1,2", "--seeds varies the seed"),
    ] {
        assert!(Axis::parse(axis).unwrap_err().contains(why), "{axis}");
    }
    assert!(plan("", &["acts=1.kill.1,2.kill.2"], 1).doubt().is_some());
    assert!(plan("", &["acts=(),(1.kill.1)"], 1).doubt().is_none());
}

#[test]
fn a_chart_has_a_bar_for_each_point_and_keeps_text_as_text() {
    let plan = plan("", &["x=1,2,9", "z=5"], 2);
    let empty = plan.no_results(metrics::OF_CODE).svg("", &[0, 9], "");
    assert!(empty.contains("6 of 6 runs are missing") && !empty.contains("NaN"));
    let results = sweep(&plan).unwrap();
    let svg = results.svg("<b> & c", &[0], "");
    assert!(svg.contains("<title>&lt;b&gt; &amp; c</title>") && !svg.contains("<b>"));
    assert!(svg.contains("<title>x = 9, z = 5: 91.5 ± 6.4 ms</title>"));
    assert_eq!(svg.matches("m-3 0V").count(), 3);
    let wide = Estimate::of(&[90.0, 100.0]).unwrap();
    assert_eq!(results.metrics[1].interval(wide).unwrap()[1], 100.0);
}

#[test]
fn only_a_change_beyond_the_noise_of_seeds_is_drift() {
    let axes = ["x=0,1,2,3,4,5,6,7,8,9,10,11,12,14,15,16,17,18,19,20"];
    let recorded = sweep(&plan("", &axes, 3)).unwrap();
    let drift = |runs: usize, change: Option<f64>| {
        let mut rerun = sweep(&plan("", &axes, 1)).unwrap();
        for run in rerun.runs.values_mut().take(runs) {
            let value = &mut run.periods[0][0];
            *value = value.zip(change).map(|(value, change)| value + change);
        }
        recorded.drift(&rerun, &[0]).len()
    };
    assert_eq!(drift(2, Some(3.0)), 0);
    assert_eq!(drift(2, Some(-9.0)), 2);
    assert_eq!(drift(2, None), 2);
    assert_eq!(drift(1, Some(-9.0)), 0, "one of 20 may be an outlier");
    let other = sweep(&plan("z=1", &axes, 1)).unwrap();
    assert_eq!(recorded.drift(&other, &[0]).len(), 1);
}

#[test]
fn keys_follow_zipfs_law() {
    let zipf = Zipf::new(3, 1.0);
    let mut counts = [0; 3];
    for step in 0..11 {
        counts[zipf.key((f64::from(step) + 0.5) / 11.0)] += 1;
    }
    assert_eq!(counts, [6, 3, 2]);
}
