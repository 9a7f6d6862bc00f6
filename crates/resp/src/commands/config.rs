//! `CONFIG`: settings of Redis that have a meaning here.
//!
//! Most are as this node is configured, and only shown. A client may set one to what it is already:
//! many do when they begin. What is told of changes of keys can be chosen at any time, for all
//! nodes, and what `SLOWLOG` remembers, for this one. Others are taken without effect ([`tuning`]).
//!
//! [`tuning`]: super::tuning

use std::borrow::Cow;

use mds_commands::database::DATABASE_COUNT;
use mds_commands::{Args, Events, Reply, glob, integer};
use mds_node::front::KEEPALIVE;

use super::tuning::Choice;
use super::{Action, Call, Planned, acl, ok, reply, shown};
use crate::codec::BULK_BYTES_MAX;
use crate::tally::SLOW_MAX;

const NOTIFY: &str = "notify-keyspace-events";
const PASSWORD: &str = "requirepass";
const SLOWER_THAN: &str = "slowlog-log-slower-than";
const SLOW_LEN: &str = "slowlog-max-len";

pub(super) fn config(call: &mut Call<'_>) -> Planned {
    match call.arg(1).to_ascii_uppercase().as_slice() {
        b"GET" => get(call),
        b"SET" => set(call),
        b"RESETSTAT" => {
            call.shared.tally.reset();
            ok()
        }
        b"REWRITE" => Err("ERR The server is running without a config file".into()),
        _ => call.other_subcommand(),
    }
}

fn get(call: &Call<'_>) -> Planned {
    let patterns: Vec<Vec<u8>> = call
        .command
        .args_from(2)
        .map(<[u8]>::to_ascii_lowercase)
        .collect();
    let settings = settings(call).into_iter();
    let settings = settings.map(|(name, value)| (name.to_owned(), value));
    let found = settings
        .chain(call.shared.tuning.all())
        .filter(|(name, _)| {
            let mut patterns = patterns.iter();
            patterns.any(|pattern| glob::matches(pattern, name.as_bytes()))
        });
    let pairs = found.map(|(name, value)| (Reply::string(name), Reply::string(value)));
    reply(Reply::Map(pairs.collect()))
}

fn set(call: &mut Call<'_>) -> Planned {
    if !call.len().is_multiple_of(2) {
        return Err("ERR wrong number of arguments for 'config|set' command".into());
    }
    let settings = settings(call);
    let mut chosen = None;
    let (mut slow_after_us, mut slow_max, mut tuned) = (None, None, Vec::new());
    acl::audit(call, &format!("CONFIG SET {}", shown(call.arg(2))));
    if call.len() == 4 && call.is(2, PASSWORD) {
        return Ok(acl::require_password(call.arg(3)));
    }
    for index in (2..call.len()).step_by(2) {
        let (name, value) = (call.arg(index), call.arg(index + 1));
        if let Some(choice) = Choice::parse(name, value) {
            tuned.push(choice.map_err(|why| failed(&shown(name), why))?);
            continue;
        }
        let known = settings.iter().find(|(name, _)| call.is(index, name));
        let Some((name, value)) = known else {
            let name = shown(call.arg(index));
            let why = "Unknown option or number of arguments for CONFIG SET";
            return Err(format!("ERR {why} - '{name}'").into());
        };
        let wanted = call.arg(index + 1);
        if *name == NOTIFY {
            let events = std::str::from_utf8(wanted).ok().and_then(Events::parse);
            let why = "Invalid event class character. Use 'Ag$lshzxeKEtmdn'.";
            chosen = Some(events.ok_or_else(|| failed(name, why))?);
        } else if *name == SLOWER_THAN {
            let wanted = integer(wanted).filter(|us| *us >= -1);
            let why = "argument must be between -1 and 9223372036854775807 inclusive";
            slow_after_us = Some(wanted.ok_or_else(|| failed(name, why))?);
        } else if *name == SLOW_LEN {
            let wanted = integer(wanted).and_then(|max| usize::try_from(max).ok());
            let wanted = wanted.filter(|max| *max <= SLOW_MAX);
            let why = format!("argument must be between 0 and {SLOW_MAX} inclusive");
            slow_max = Some(wanted.ok_or_else(|| failed(name, &why))?);
        } else if !wanted.eq_ignore_ascii_case(value.as_bytes()) {
            return Err(failed(name, "can't set immutable config"));
        }
    }
    let choices = tuned.into_iter();
    choices.for_each(|choice| call.shared.tuning.keep(choice));
    let tally = &mut call.shared.tally;
    tally.slow_after_us = slow_after_us.unwrap_or(tally.slow_after_us);
    tally.slow_max = slow_max.unwrap_or(tally.slow_max);
    tally.slow.truncate(tally.slow_max);
    match chosen {
        Some(events) => Ok(Action::ChooseEvents(events)),
        None => ok(),
    }
}

fn failed(name: &str, why: &str) -> Cow<'static, str> {
    format!("ERR CONFIG SET failed (possibly related to argument '{name}') - {why}").into()
}

/// The bound of the client's database, and what Redis calls the way in which it is kept.
pub(super) fn maxmemory(call: &Call<'_>) -> (u64, &'static str) {
    let bound = call
        .conn
        .space
        .database()
        .and_then(|database| call.view.bounds.get(&database));
    bound.map_or((0, "noeviction"), |bytes| (*bytes, "allkeys-lru"))
}

fn settings(call: &Call<'_>) -> [(&'static str, String); 16] {
    let text = |text: &str| text.to_owned();
    let clients = &call.shared.settings;
    let (cluster, databases) = match call.is_cluster() {
        true => ("yes", 1),
        false => ("no", DATABASE_COUNT),
    };
    let (bound, policy) = maxmemory(call);
    let idle_s = clients
        .idle_max
        .map_or(0, |max| max.as_millis().div_ceil(1_000));
    [
        ("appendonly", text("yes")),
        ("cluster-enabled", text(cluster)),
        ("databases", databases.to_string()),
        ("latency-monitor-threshold", text("0")),
        ("maxclients", clients.clients_max.to_string()),
        ("maxmemory", bound.to_string()),
        ("maxmemory-clients", clients.untaken_bytes_max.to_string()),
        ("maxmemory-policy", text(policy)),
        (NOTIFY, call.core.events().to_string()),
        ("proto-max-bulk-len", BULK_BYTES_MAX.to_string()),
        // Only what a slow hash makes of it is kept.
        (
            PASSWORD,
            text(if call.shared.users.is_open() {
                ""
            } else {
                "(hidden)"
            }),
        ),
        ("save", text("")),
        (SLOWER_THAN, call.shared.tally.slow_after_us.to_string()),
        (SLOW_LEN, call.shared.tally.slow_max.to_string()),
        ("tcp-keepalive", KEEPALIVE.as_secs().to_string()),
        ("timeout", idle_s.to_string()),
    ]
}
