//! The table of metrics in `docs/reference/metrics.md` against what a node shows.

use std::collections::BTreeMap;

use super::*;
use crate::database::EpochsReport;

/// What `/metrics` shows: each metric with its labels, as the table writes it, and its kind.
fn shown(text: &str) -> BTreeMap<String, &str> {
    let mut kinds = BTreeMap::new();
    for family in text.split("# TYPE ").skip(1) {
        let mut lines = family.lines();
        let (name, kind) = lines.next().unwrap().split_once(' ').unwrap();
        let sample = lines.next().unwrap();
        let labels = sample.split_once('{').map_or("", |(_, behind)| behind);
        let labels = labels.split_once('}').map_or("", |(labels, _)| labels);
        let labels = labels.split(',').filter_map(|label| label.split_once('='));
        let labels: Vec<&str> = labels
            .map(|(label, _)| label)
            .filter(|label| *label != "le")
            .collect();
        let mut metric = name.strip_prefix("mydatastore_").unwrap().to_owned();
        if kind == "counter" {
            metric.push_str("_total");
        }
        if !labels.is_empty() {
            metric.push_str(&format!("{{{}}}", labels.join(",")));
        }
        let twice = kinds.insert(metric, kind);
        assert!(
            twice.is_none(),
            "samples of {name} do not follow one another"
        );
    }
    kinds
}

/// The metrics in the page's tables: rows that begin with a name in backticks and a kind.
fn documented(page: &str) -> BTreeMap<String, &str> {
    let mut kinds = BTreeMap::new();
    for row in page.lines().filter(|line| line.starts_with("| `")) {
        let cells: Vec<&str> = row.split('|').map(str::trim).collect();
        if !["counter", "gauge", "histogram"].contains(&cells[2]) {
            continue;
        }
        for name in cells[1].split('`').skip(1).step_by(2) {
            let twice = kinds.insert(name.to_owned(), cells[2]);
            assert!(twice.is_none(), "{name} is in the table twice");
        }
    }
    kinds
}

#[test]
fn every_metric_is_in_the_manual_and_no_other() {
    let served = Served::new();
    served.database.set_epochs(EpochsReport {
        blocked: vec![(NodeId(2), 1_000), (NodeId(3), 4_000)],
        ..EpochsReport::default()
    });
    served.get("/health");
    let text = served.get("/metrics").text();
    let shown = shown(&text);
    let documented = documented(include_str!("../../../../docs/reference/metrics.md"));
    let missing = |from: &BTreeMap<String, &str>, other: &BTreeMap<String, &str>| {
        let names = from
            .iter()
            .filter(|(name, kind)| other.get(*name) != Some(*kind));
        names
            .map(|(name, kind)| format!("{name} ({kind})"))
            .collect::<Vec<_>>()
    };
    assert_eq!(missing(&shown, &documented), [""; 0], "not documented");
    assert_eq!(missing(&documented, &shown), [""; 0], "only documented");
}
