//! What tools ask to see how a server does: `SLOWLOG`, `LATENCY`, `MEMORY`; and what those ask that
//! want to know who they are.

use bytes::Bytes;
use mds_commands::{Args, Reply, all, find_public};

use super::object;
use super::{Call, Planned, ok, reply};

/// Entries that `SLOWLOG GET` returns unless it is told otherwise.
const SLOW_SHOWN: usize = 10;

pub(super) fn slowlog(call: &mut Call<'_>) -> Planned {
    match call.arg(1).to_ascii_uppercase().as_slice() {
        b"GET" => {
            call.expect_len(2..=3)?;
            let wanted = match call.len() {
                2 => SLOW_SHOWN,
                _ => match call.integer(2).unwrap_or(-2) {
                    -1 => usize::MAX,
                    count => usize::try_from(count)
                        .map_err(|_| "ERR count should be greater than or equal to -1")?,
                },
            };
            let entries = call.shared.tally.slow.iter().take(wanted);
            let entries = entries.map(|slow| {
                let words = slow.words.iter().cloned().map(Reply::Bulk);
                Reply::Array(vec![
                    Reply::Integer(slow.id),
                    Reply::Integer(slow.at_s.cast_signed()),
                    Reply::Integer(slow.took_us.cast_signed()),
                    Reply::Array(words.collect()),
                    Reply::string(slow.client.clone()),
                    Reply::Bulk(slow.name.clone()),
                ])
            });
            reply(Reply::Array(entries.collect()))
        }
        b"LEN" => reply(Reply::Integer(call.shared.tally.slow.len() as i64)),
        b"RESET" => {
            call.shared.tally.slow.clear();
            ok()
        }
        _ => call.other_subcommand(),
    }
}

pub(super) fn latency(call: &mut Call<'_>) -> Planned {
    match call.arg(1).to_ascii_uppercase().as_slice() {
        b"HISTOGRAM" => histogram(call),
        // Redis notes events of its own that were slow, if it is told to. Here are none.
        b"LATEST" => reply(Reply::Array(Vec::new())),
        b"HISTORY" => reply(Reply::Array(Vec::new())),
        b"RESET" => reply(Reply::Integer(0)),
        b"DOCTOR" => reply(Reply::verbatim(Bytes::from_static(
            b"This server has no latency monitor. LATENCY HISTOGRAM and SLOWLOG GET \
                show how long commands take, and /metrics shows requests.\n",
        ))),
        _ => call.other_subcommand(),
    }
}

fn histogram(call: &Call<'_>) -> Planned {
    let wanted: Vec<&str> = call
        .command
        .args_from(2)
        .filter_map(|name| Some(find_public(name)?.name))
        .collect();
    let counts = call.shared.tally.commands();
    let called = counts.filter(|(place, count)| {
        count.calls > 0 && (call.len() == 2 || wanted.contains(&all()[*place].name))
    });
    let number = |number: u64| Reply::Integer(i64::try_from(number).unwrap_or(i64::MAX));
    let shown = called.map(|(place, count)| {
        let bounds = count.distribution().into_iter();
        let bounds = bounds.map(|(bound_us, calls)| (number(bound_us), number(calls)));
        let fields = vec![
            (Reply::text("calls"), number(count.calls)),
            (Reply::text("histogram_usec"), Reply::Map(bounds.collect())),
        ];
        let name = all()[place].name.to_lowercase();
        (Reply::string(name), Reply::Map(fields))
    });
    reply(Reply::Map(shown.collect()))
}

pub(super) fn memory(call: &mut Call<'_>) -> Planned {
    match call.arg(1).to_ascii_uppercase().as_slice() {
        b"USAGE" => object::memory_usage(call),
        b"STATS" => {
            let clients = (
                Reply::text("clients.normal"),
                call.shared.untaken_bytes as u64,
            );
            let usage = call.shared.usage().map(|usage| {
                [
                    (Reply::text("peak.allocated"), usage.memory_peak_bytes),
                    (Reply::text("total.allocated"), usage.memory_bytes),
                ]
            });
            let fields = usage.into_iter().flatten().chain([clients]);
            let fields = fields.map(|(name, bytes)| (name, Reply::Integer(bytes.cast_signed())));
            reply(Reply::Map(fields.collect()))
        }
        b"DOCTOR" => reply(Reply::verbatim(Bytes::from_static(
            b"Data is stored on disk. The cache in memory is limited by \
                `cache_bytes_max`.\n",
        ))),
        b"PURGE" => ok(),
        b"MALLOC-STATS" => reply(Reply::text("Stats not supported for the current allocator")),
        _ => call.other_subcommand(),
    }
}

pub(super) fn module(call: &mut Call<'_>) -> Planned {
    match call.is(1, "LIST") {
        true => reply(Reply::Array(Vec::new())),
        false if call.is(1, "HELP") => call.other_subcommand(),
        false => Err("ERR modules are not supported".into()),
    }
}

pub(super) fn debug(_: &mut Call<'_>) -> Planned {
    Err("ERR DEBUG command not allowed: it exists only for testing Redis itself".into())
}
