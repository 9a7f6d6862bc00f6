//! `hotkeys`, `slowlog` and `clients`.

use std::process::ExitCode;

use mds_http::diagnostics::{ClientsBody, HotKeysBody, SlowLogBody};

use super::{KeyListArgs, ListArgs, database_name, get, key_name, print_table, shown};
use crate::output::{self, Failure};

/// Runs `hotkeys`.
pub fn hot_keys(args: &KeyListArgs) -> Result<ExitCode, Failure> {
    let node = &args.list.node;
    let body: HotKeysBody = get(&node.client()?, &format!("/v1/hotkeys?{}", args.query()))?;
    output::json_or_show(node.json, &body, print_hot_keys)?;
    Ok(super::report_missing(&body.missing))
}

fn print_hot_keys(body: &HotKeysBody) -> Result<(), Failure> {
    let window = mds_units::duration_text(body.window_ms);
    if body.keys.is_empty() {
        return output::line(format!("no key was used in the last {window}"));
    }
    let rows = body.keys.iter().map(|key| {
        vec![
            database_name(key.name.database),
            key_name(&key.name),
            rate(key.reads_per_second),
            rate(key.writes_per_second),
            format!("{:.1} %", key.share * 100.0),
        ]
    });
    let heads = ["db", "key", "reads/s", "writes/s", "share"];
    print_table(&heads, rows.collect(), 1)?;
    let all = rate(body.per_second);
    output::line(format!(
        "all keys: {all} reads and writes per second, sampled over the last {window}"
    ))
}

/// Runs `slowlog`.
pub fn slow_log(args: &ListArgs) -> Result<ExitCode, Failure> {
    let path = format!("/v1/slowlog?limit={}", args.limit);
    let body: SlowLogBody = get(&args.node.client()?, &path)?;
    output::json_or_show(args.node.json, &body, print_slow_log)?;
    Ok(super::report_missing(&body.missing))
}

fn print_slow_log(body: &SlowLogBody) -> Result<(), Failure> {
    output::line(
        match (body.threshold_us.map(duration), body.entries.len()) {
            (None, _) => {
                "the slow log is off: set slowlog-log-slower-than with CONFIG SET".to_owned()
            }
            (Some(threshold), 0) => format!("the slow log has no command of {threshold} or more"),
            (Some(threshold), _) => format!("the latest commands that took {threshold} or more:"),
        },
    )?;
    let rows = body.entries.iter().map(|entry| {
        let words: Vec<String> = entry.command.iter().map(|word| shown(word)).collect();
        vec![
            output::ago(entry.at_ms),
            duration(entry.duration_us),
            entry.node.clone(),
            database_name(entry.database),
            words.join(" "),
        ]
    });
    if !body.entries.is_empty() {
        let heads = ["when", "took", "node", "db", "command"];
        print_table(&heads, rows.collect(), 4)?;
    }
    if body.commands.is_empty() {
        return Ok(());
    }
    output::line("the commands that have taken the most time since the nodes started:")?;
    let rows = body.commands.iter().map(|command| {
        vec![
            command.command.clone(),
            command.calls.to_string(),
            duration(command.total_us),
            duration(command.total_us / command.calls.max(1)),
            command.p99_us.map_or("above 4 s".to_owned(), duration),
        ]
    });
    let heads = ["command", "calls", "total", "mean", "p99 below"];
    print_table(&heads, rows.collect(), 0)
}

/// Runs `clients`.
pub fn clients(args: &ListArgs) -> Result<ExitCode, Failure> {
    let path = format!("/v1/clients?limit={}", args.limit);
    let body: ClientsBody = get(&args.node.client()?, &path)?;
    output::json_or_show(args.node.json, &body, print_clients)?;
    Ok(super::report_missing(&body.missing))
}

fn print_clients(body: &ClientsBody) -> Result<(), Failure> {
    if body.total == 0 {
        return output::line("no Redis client is connected");
    }
    let hosts = body.hosts.iter();
    let hosts = hosts.map(|it| vec![it.host.clone(), it.connections.to_string()]);
    print_table(&["host", "connections"], hosts.collect(), 0)?;
    let rows = body.connections.iter().map(|it| {
        let name = if it.name.is_empty() {
            &it.library
        } else {
            &it.name
        };
        vec![
            it.node.clone(),
            it.address.clone(),
            name.escape_debug().to_string(),
            it.user.clone().unwrap_or_default(),
            database_name(it.database),
            mds_units::duration_text(it.idle_s.saturating_mul(1_000)),
            it.command.clone().unwrap_or_default(),
        ]
    });
    let heads = ["node", "address", "name", "user", "db", "idle", "command"];
    print_table(&heads, rows.collect(), 2)?;
    let (listed, total) = (body.connections.len(), body.total);
    output::line(format!(
        "{listed} of {total} connections, the most recently active first"
    ))
}

fn rate(per_second: f64) -> String {
    match per_second {
        0.0 | 100.0.. => format!("{per_second:.0}"),
        1.0.. => format!("{per_second:.1}"),
        _ => format!("{per_second:.2}"),
    }
}

fn duration(us: u64) -> String {
    match us {
        ..1_000 => format!("{us} us"),
        1_000..1_000_000 => format!("{:.1} ms", us as f64 / 1e3),
        _ => format!("{:.1} s", us as f64 / 1e6),
    }
}
