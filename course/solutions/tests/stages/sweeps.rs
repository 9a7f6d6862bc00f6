//! Sweeps whose figures can be worked out by hand, and sweeps that have to be refused.

use std::fs;
use std::path::Path;

use crate::program::{Program, Verdict};

fn sweep(words: &str) -> Verdict {
    let words: Vec<&str> = words.split(' ').collect();
    Program::solutions().run(&[&["sweep"], &words[..]].concat())
}

/// The mean of a metric in each line of the table.
fn means(words: &str, metric: &str) -> Vec<f64> {
    let verdict = sweep(&format!("{words} --seeds 3 --plot {metric}"));
    assert_eq!(verdict.code, 0, "{}", verdict.printed);
    let mean = |line: &str| {
        let (before, _margin) = line.split_once(" ± ")?;
        before.rsplit(' ').next()?.parse().ok()
    };
    verdict.printed.lines().filter_map(mean).collect()
}

#[test]
fn costs_are_measured() {
    // Three reads in four are forwarded to the leader, in a message of 9 or 10 bytes.
    let mean = |metric| means("system=leader&nodes=4&link=5&reads=1&keys=1", metric)[0];
    assert_eq!(mean("read_p50"), 0.5 + 5.0 + 0.5);
    assert_eq!(mean("balance"), 4.0);
    assert!((mean("messages") - 0.75).abs() < 0.03);
    assert!((mean("bytes") - 7.3).abs() < 0.3);
}

#[test]
fn violations_are_counted_and_stop_nothing() {
    // Without replication, each of two nodes has half of a cart's items.
    let words = "system=one-copy&write=cart&ops=200&every=50&keys=1 --vary nodes=1,2";
    assert_eq!(means(words, "nonlinearizable"), [0.0, 100.0]);
    let stale = means(words, "stale");
    assert!(stale[0] == 0.0 && stale[1] > 90.0, "{stale:?}");
    let lost = means(words, "lost");
    assert!(lost[0] == 0.0 && (lost[1] - 50.0).abs() < 10.0, "{lost:?}");
}

#[test]
fn a_plot_over_time_shows_when_the_leader_was_down() {
    // A cart that cannot even be read counts as a failed write.
    let words = "system=leader&write=cart&ops=150&every=20&link=1&disk=1&\
                 acts=1000.kill.1,2000.start.1 --over-time 1000";
    assert_eq!(means(words, "reads_ok"), [100.0, 0.0, 100.0]);
    assert_eq!(means(words, "writes_ok"), [100.0, 0.0, 100.0]);
}

#[test]
fn the_csv_file_does_not_depend_on_threads_and_its_scenarios_repeat_their_runs() {
    let name = Path::new(env!("CARGO_TARGET_TMPDIR")).join("sweep");
    let out = format!("--out={}", name.display());
    let csv = |words: &[&str]| {
        let verdict = Program::solutions().run(&[&["sweep", &out, "--force"], words].concat());
        assert_eq!(verdict.code, 0, "{}", verdict.printed);
        fs::read_to_string(name.with_extension("csv")).unwrap()
    };
    let all = csv(&["system=lww&ops=30", "--vary=link=1,exp(2)", "--jobs=1"]);
    assert_eq!(
        all,
        csv(&["system=lww&ops=30", "--vary=link=1,exp(2)", "--jobs=3"])
    );
    assert!(all.starts_with("link,seed,scenario,read_p50,read_p99,write_p50,"));
    let last = all.lines().last().unwrap();
    let again = csv(&[last.split(',').nth(2).unwrap(), "--seeds=1"]);
    assert_eq!(again.lines().last(), last.strip_prefix("exp(2),"));
    let without_force = Program::solutions().run(&["sweep", &out]);
    assert!(without_force.printed.contains("add --force"));
}

#[test]
fn what_has_no_effect_or_makes_no_sense_is_refused() {
    for (words, reason) in [
        ("system=lww&quorom=strict", "no node asks for it"),
        (
            "system=lww&link=1&disk=1 --vary quorum=strict,sloppy",
            "give the same runs",
        ),
        ("reads=1&disk=exp(9)", "`disk` has no effect"),
        ("keys=1&zipf=2", "`zipf` has no effect"),
        ("acts=9.clock.2.300", "no effect on any run"),
        ("acts=9.start.2", "no effect on any run"),
        ("acts=9000.kill.2", "raise `ops`"),
        ("partition=100", "raise `ops`"),
        ("acts=9.kill.6", "no such node"),
        (" --vary acts=10.kill.3,20.start.3", "in parentheses"),
        ("link=1 --vary link=2,3", "`link` is set twice"),
        ("down=5", "from 0 to 4"),
        ("system=other", "this program has: one-copy"),
    ] {
        let Verdict { code, printed } = sweep(&format!("ops=30&{words}"));
        assert!(code == 2 && printed.contains(reason), "{words}: {printed}");
    }
    let defaults = sweep("ops=30&system=lww&nodes=5&loss=0&w=2");
    assert_eq!(defaults.code, 0, "{}", defaults.printed);
}

#[test]
fn a_panic_stops_the_sweep_and_names_its_scenario() {
    let Verdict { code, printed } = sweep("ops=30&system=lww&w=many");
    assert_eq!(code, 1);
    assert!(
        printed.contains("ops=30&system=lww&w=many&seed=1"),
        "{printed}"
    );
    assert!(printed.contains("`many` is not a valid value of the parameter `w`"));
}
