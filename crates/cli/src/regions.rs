//! The tables of `status` about regions.

use mds_health::{DataLoss, Operation, RegionHealth};

use crate::output::{self, Failure, good_or_bad};

/// Prints the regions, and what the loss of each would stop. `width` is that of the terminal.
pub(super) fn show(regions: &[RegionHealth], width: Option<u16>) -> Result<(), Failure> {
    if regions.is_empty() {
        return Ok(());
    }
    let print = |(heads, rows): Table| {
        output::fitted_to(
            width,
            &Vec::from_iter(heads.iter().map(String::as_str)),
            rows,
        )
    };
    print(overview(regions, mds_runtime::now().wall_ms()))?;
    print(losses(regions))?;
    match regions.iter().find(|region| region.has_raft_majority) {
        Some(RegionHealth { name, .. }) if regions.len() > 1 => output::line(format!(
            "{name} has the majority of Raft's voters: without it, no node can restart."
        )),
        _ => Ok(()),
    }
}

/// Column heads and rows.
type Table = (Vec<String>, Vec<Vec<String>>);

fn overview(regions: &[RegionHealth], now_ms: u64) -> Table {
    let heads = ["region", "alive", "replicas", "voters", "lag"].map(str::to_owned);
    let distances = regions.iter().map(|it| format!("to {}", it.name));
    let row = |region: &RegionHealth| {
        let (all, down) = (region.nodes.len(), region.nodes_down as usize);
        let cells = [
            region.name.clone(),
            good_or_bad(down == 0, &format!("{} of {all}", all.saturating_sub(down))),
            region.replicas.to_string(),
            region.voters.to_string(),
            lag(region, now_ms),
        ];
        let round_trips = regions.iter().map(|to| region.round_trips_ms.get(&to.name));
        let round_trips = round_trips.map(|ms| ms.map_or(String::new(), |ms| format!("{ms} ms")));
        cells.into_iter().chain(round_trips).collect()
    };
    let heads = heads.into_iter().chain(distances).collect();
    (heads, regions.iter().map(row).collect())
}

fn lag(region: &RegionHealth, now_ms: u64) -> String {
    let lag = region.lag;
    let counted = |count: u64, noun: &str| match count {
        0 => None,
        1 => Some(format!("1 {noun}")),
        _ => Some(format!("{count} {noun}s")),
    };
    // A node of an older version reports only since when a region is unreachable.
    let unreachable_ms = lag
        .unreachable_since_ms
        .map(|since_ms| now_ms.saturating_sub(since_ms));
    let time = match lag.behind_ms.or(unreachable_ms) {
        _ if region.replicas == 0 => "none".to_owned(),
        Some(0) => "0 s".to_owned(),
        Some(ms) => format!("{:.1} s", ms as f64 / 1e3),
        None => "unknown".to_owned(),
    };
    let epochs = counted(lag.unverified_epochs, "epoch");
    let parts = [Some(time), counted(lag.hints, "hint"), epochs];
    Vec::from_iter(parts.into_iter().flatten()).join(", ")
}

fn losses(regions: &[RegionHealth]) -> Table {
    let names = regions.iter().map(|it| it.name.clone());
    let heads = ["if this region is lost".to_owned()]
        .into_iter()
        .chain(names);
    let row =
        |label: &str, cell: &dyn Fn(&RegionHealth) -> Option<String>| -> Option<Vec<String>> {
            let cells = regions.iter().map(cell);
            [Some(label.to_owned())].into_iter().chain(cells).collect()
        };
    let operations = Operation::ALL.iter().filter_map(|operation| {
        row(operation.label(), &|it| {
            let stops = it.if_lost.stops.contains(operation);
            let is_offered = stops || it.if_lost.continues.contains(operation);
            is_offered.then(|| good_or_bad(!stops, if stops { "stop" } else { "work" }))
        })
    });
    let data = row("data lost with its disks", &|it| {
        Some(match it.if_lost.loses {
            DataLoss::Nothing => good_or_bad(true, "none"),
            DataLoss::RecentWrites => good_or_bad(false, "recent writes"),
            DataLoss::Keys => good_or_bad(false, "whole keys"),
        })
    });
    (heads.collect(), operations.chain(data).collect())
}
