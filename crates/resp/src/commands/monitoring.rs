//! What tools ask about a server: `MONITOR`, `SLOWLOG`, `COMMANDLOG`, `LATENCY`, `MEMORY`.

use bytes::Bytes;
use mds_commands::{Args, Reply, Spec, integer};

use super::strings::words_of;
use super::{Action, Call, Planned, acl, keyed, object, ok, reply};
use crate::stats::command_log::CommandLog;

/// Entries that `SLOWLOG GET` returns unless it is told otherwise.
const SLOW_SHOWN: &[u8] = b"10";

/// The only event of the latency monitor.
const EVENT: &str = "command";

pub(super) fn monitor(call: &mut Call<'_>) -> Planned {
    acl::audit(call, "MONITOR");
    Ok(Action::Monitor)
}

/// Logs the command in hand if it is large.
pub(super) fn note_request(call: &mut Call<'_>, row: &Spec) {
    let bytes = call.command.bytes() as u64;
    if call.shared.stats.large_requests.wants(bytes) && call.conn.transaction.deferred.is_none() {
        let (keys, _) = keyed::keys_of(row, &words_of(call));
        let log = &mut call.shared.stats.large_requests;
        log.add(call.now, bytes, call.conn, (row.name, None), &keys);
    }
}

pub(super) fn slowlog(call: &mut Call<'_>) -> Planned {
    if !["GET", "LEN", "RESET"].iter().any(|sub| call.is(1, sub)) {
        return call.other_subcommand();
    }
    call.expect_len(2..=3)?;
    let count = call.command.args_from(2).next().unwrap_or(SLOW_SHOWN);
    on_log(&mut call.shared.stats.slow, call.command.arg(1), count)
}

pub(super) fn commandlog(call: &mut Call<'_>) -> Planned {
    if !["GET", "LEN", "RESET"].iter().any(|sub| call.is(1, sub)) {
        return call.other_subcommand();
    }
    let (command, stats) = (call.command, &mut call.shared.stats);
    let log = match command
        .arg(command.len() - 1)
        .to_ascii_lowercase()
        .as_slice()
    {
        b"slow" => &mut stats.slow,
        b"large-request" => &mut stats.large_requests,
        b"large-reply" => &mut stats.large_replies,
        _ => {
            let why = "ERR type should be one of the following: slow, large-request, large-reply";
            return Err(why.into());
        }
    };
    on_log(log, command.arg(1), command.arg(2))
}

/// Runs `LEN`, `RESET` or `GET count`.
fn on_log(log: &mut CommandLog, subcommand: &[u8], count: &[u8]) -> Planned {
    if subcommand.eq_ignore_ascii_case(b"LEN") {
        return reply(Reply::Integer(log.entries.len() as i64));
    }
    if subcommand.eq_ignore_ascii_case(b"RESET") {
        log.entries.clear();
        return ok();
    }
    let count = match integer(count).unwrap_or(-2) {
        -1 => usize::MAX,
        count => {
            usize::try_from(count).map_err(|_| "ERR count should be greater than or equal to -1")?
        }
    };
    let entries = log.entries.iter().take(count).map(|entry| {
        let words = entry.words().map(Reply::Bulk);
        Reply::Array(vec![
            Reply::Integer(entry.id),
            number(entry.at_s),
            number(entry.amount),
            Reply::Array(words.collect()),
            Reply::string(entry.client.clone()),
            Reply::Bulk(entry.name.clone()),
        ])
    });
    reply(Reply::Array(entries.collect()))
}

fn number(number: u64) -> Reply {
    Reply::Integer(i64::try_from(number).unwrap_or(i64::MAX))
}

pub(super) fn latency(call: &mut Call<'_>) -> Planned {
    let is_named = call.len() == 2 || (2..call.len()).any(|index| call.is(index, EVENT));
    let spikes = &mut call.shared.stats.spikes;
    match call.command.arg(1).to_ascii_uppercase().as_slice() {
        b"HISTOGRAM" => histogram(call),
        b"LATEST" => {
            let latest = spikes.samples.back().map(|(at_s, ms)| {
                let numbers = [*at_s, *ms, spikes.worst_ms].map(number);
                Reply::Array([&[Reply::text(EVENT)], &numbers[..]].concat())
            });
            reply(Reply::Array(latest.into_iter().collect()))
        }
        b"HISTORY" => {
            let samples = spikes.samples.iter().filter(|_| is_named);
            let samples = samples.map(|(at_s, ms)| Reply::Array(vec![number(*at_s), number(*ms)]));
            reply(Reply::Array(samples.collect()))
        }
        b"RESET" => {
            let is_reset = is_named && !spikes.samples.is_empty();
            if is_reset {
                (spikes.samples, spikes.worst_ms) = Default::default();
            }
            reply(Reply::Integer(is_reset.into()))
        }
        b"DOCTOR" => reply(Reply::verbatim(Bytes::from_static(
            b"This server does not analyse latency. LATENCY HISTOGRAM and SLOWLOG GET \
                show how long commands take, and /metrics shows requests.\n",
        ))),
        _ => call.other_subcommand(),
    }
}

/// The name of a command stands for all its subcommands.
fn histogram(call: &Call<'_>) -> Planned {
    let is_wanted = |row: &Spec| {
        let command = row.name.split('|').next().unwrap_or(row.name);
        call.len() == 2 || (2..call.len()).any(|at| call.is(at, row.name) || call.is(at, command))
    };
    let called = call.shared.stats.latencies();
    let shown = called
        .filter(|(row, _)| is_wanted(row))
        .map(|(row, count)| {
            let bounds = count.distribution().into_iter();
            let bounds = bounds.map(|(bound_us, calls)| (number(bound_us), number(calls)));
            let fields = vec![
                (Reply::text("calls"), number(count.calls)),
                (Reply::text("histogram_usec"), Reply::Map(bounds.collect())),
            ];
            (Reply::string(row.name.to_lowercase()), Reply::Map(fields))
        });
    reply(Reply::Map(shown.collect()))
}

pub(super) fn memory(call: &mut Call<'_>) -> Planned {
    match call.arg(1).to_ascii_uppercase().as_slice() {
        b"USAGE" => object::object(call),
        b"STATS" => {
            let clients = ("clients.normal", call.shared.memory.untaken_bytes as u64);
            let usage = call.shared.stats.usage().map(|usage| {
                [
                    ("peak.allocated", usage.memory_peak_bytes),
                    ("total.allocated", usage.memory_bytes),
                ]
            });
            let fields = usage.into_iter().flatten().chain([clients]);
            let fields = fields.map(|(name, bytes)| (name, Reply::Integer(bytes.cast_signed())));
            reply(Reply::fields(fields))
        }
        b"DOCTOR" => reply(Reply::verbatim(Bytes::from_static(
            b"Data is stored on disk. Caches and buffers in memory are limited by \
                `memory_max`.\n",
        ))),
        b"PURGE" => ok(),
        b"MALLOC-STATS" => reply(Reply::text("Stats not supported for the current allocator")),
        _ => call.other_subcommand(),
    }
}

/// The modules of Redis whose commands are built in, with the versions that they follow.
pub(super) const MODULES: [(&str, i64); 2] = [("ReJSON", 20_803), ("search", 21_005)];

pub(super) fn modules() -> Reply {
    let module = |(name, version)| {
        Reply::fields([
            ("name", Reply::text(name)),
            ("ver", Reply::Integer(version)),
            ("path", Reply::text("")),
            ("args", Reply::Array(Vec::new())),
        ])
    };
    Reply::Array(MODULES.map(module).into())
}

pub(super) fn module(call: &mut Call<'_>) -> Planned {
    if call.is(1, "LIST") {
        reply(modules())
    } else if call.is(1, "HELP") {
        call.other_subcommand()
    } else {
        Err("ERR modules are not supported".into())
    }
}

pub(super) fn debug(_: &mut Call<'_>) -> Planned {
    Err("ERR DEBUG command not allowed: it exists only for testing Redis itself".into())
}
