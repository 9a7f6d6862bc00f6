//! The table of settings: how each is shown, and what a new value changes.

use std::ops::RangeInclusive;
use std::time::Duration;

use mds_commands::{Events, integer};

use super::eviction::{POLICIES, maxmemory};
use super::{Call, Change, PASSWORD, Shared};
use crate::codec::BULK_BYTES_MAX;
use crate::limits::output::OutputLimit;
use crate::stats::acl_log::REFUSALS_MAX;
use crate::stats::command_log::{CommandLog, SLOW_MAX};

/// The longest idle time that Linux accepts before keepalive probes, seconds.
const KEEPALIVE_S_MAX: i64 = 32_767;

/// Percentiles that `INFO latencystats` can show, at most.
const PERCENTILES_MAX: usize = 32;

const ONLY_AT_START: &str = "it is an option of `mydatastore start`";

type Parsed = Result<Change, String>;

pub(super) struct Setting {
    /// Its name and its aliases.
    pub(super) names: &'static [&'static str],
    pub(super) get: fn(&Call<'_>) -> String,
    /// Checks a new value. The error is the reason in the reply.
    pub(super) set: fn(&Call<'_>, &str) -> Parsed,
}

/// A row is `"name" | "alias": |call| value, |call, text| change;`.
macro_rules! settings {
    ($($($name:tt)|+: |$call:pat_param| $get:expr, $set:expr;)*) => {
        &[$(Setting { names: &[$($name),+], get: |$call| $get.to_string(), set: $set }),*]
    };
}

pub(super) const SETTINGS: &[Setting] = settings! {
    "acllog-max-len": |call| call.shared.refusals.len_max,
        |_, text| number(text, 0..=REFUSALS_MAX as i64, |it, n| it.refusals.len_max = n as usize);
    "appendfsync": |call| if call.shared.config.settings.is_durable { "always" } else { "no" },
        |_, _| immutable("it follows the node's setting fsync");
    "appendonly": |_| "yes",
        |_, _| immutable("every write goes to the WAL; see the node's settings fsync and engine");
    "busy-reply-threshold" | "lua-time-limit":
        |call| call.shared.config.settings.busy_reply_threshold_ms, script_time;
    "client-output-buffer-limit": |call| call.shared.config.output_limits, output_limits;
    "cluster-enabled": |call| yes_or_no(call.is_cluster()),
        |_, _| immutable("it depends on the port: see resp_listen and single_listen");
    "commandlog-execution-slower-than" | "slowlog-log-slower-than":
        |call| call.shared.stats.slow.threshold, |_, text| threshold(text, |it| &mut it.stats.slow);
    "commandlog-slow-execution-max-len" | "slowlog-max-len":
        |call| call.shared.stats.slow.len_max(), |_, text| length(text, |it| &mut it.stats.slow);
    "commandlog-request-larger-than": |call| call.shared.stats.large_requests.threshold,
        |_, text| threshold(text, |it| &mut it.stats.large_requests);
    "commandlog-large-request-max-len": |call| call.shared.stats.large_requests.len_max(),
        |_, text| length(text, |it| &mut it.stats.large_requests);
    "commandlog-reply-larger-than": |call| call.shared.stats.large_replies.threshold,
        |_, text| threshold(text, |it| &mut it.stats.large_replies);
    "commandlog-large-reply-max-len": |call| call.shared.stats.large_replies.len_max(),
        |_, text| length(text, |it| &mut it.stats.large_replies);
    "daemonize": |_| "no", |_, _| immutable("a node always runs in the foreground");
    "databases": |call| if call.is_cluster() { 1 } else { call.view.databases.get() },
        |_, _| immutable("start a node with a higher setting databases");
    "dbfilename": |call| call.shared.config.rdb_file.name, |_, _| immutable(ONLY_AT_START);
    "dir": |call| call.shared.config.rdb_file.dir, |_, _| immutable(ONLY_AT_START);
    "latency-monitor-threshold": |call| call.shared.stats.spikes.threshold_ms,
        |_, text| number(text, 0..=i64::MAX, |it, ms| it.stats.spikes.threshold_ms = ms as u64);
    "latency-tracking": |call| yes_or_no(call.shared.stats.tracks_latency), latency_tracking;
    "latency-tracking-info-percentiles": |call| spaced(&call.shared.stats.percentiles), percentiles;
    "maxclients": |call| call.shared.config.clients_max, maxclients;
    "maxmemory": |call| maxmemory(call).bytes, |_, text| size(text).map(Change::Limit);
    "maxmemory-clients": |call| call.shared.memory.untaken_bytes_max,
        |_, _| immutable("it follows the node's setting resp_untaken_bytes_max");
    "maxmemory-policy": |call| maxmemory(call).policy, policy;
    "min-replicas-to-write" | "min-slaves-to-write":
        |call| call.shared.config.settings.replicas_min,
        |_, _| immutable("every write waits for W replicas; see `mydatastore quorums`");
    "notify-keyspace-events": |call| call.core.events(), events;
    "port": |call| call.port(), |_, _| immutable("see resp_listen and single_listen");
    "proto-max-bulk-len": |_| BULK_BYTES_MAX,
        |_, _| immutable("the node's setting value_bytes_max limits values");
    "replicaof" | "slaveof": |_| "", |_, _| immutable("use `mydatastore join` to add a node");
    // Only a slow hash of it is stored.
    PASSWORD: |call| if call.shared.users.is_open() { "" } else { "(hidden)" },
        |_, _| Err("it cannot be combined with other settings".to_owned());
    "save": |call| save_points(call), |_, _| immutable(ONLY_AT_START);
    "tcp-keepalive": |call| seconds(call.shared.config.keepalive),
        |_, text| number(text, 0..=KEEPALIVE_S_MAX, |it, s| it.config.keepalive = duration(s));
    "timeout": |call| seconds(call.shared.config.settings.idle_max),
        |_, text| number(text, 0..=i32::MAX.into(), |it, s| {
            it.config.settings.idle_max = duration(s);
        });
    "tracking-table-max-keys": |call| call.shared.trackers.keys_max,
        |_, text| number(text, 0..=i64::MAX, |it, n| it.trackers.keys_max = n as usize);
};

fn local(apply: impl FnOnce(&mut Shared) + 'static) -> Parsed {
    Ok(Change::Local(Box::new(apply)))
}

fn immutable(counterpart: &str) -> Parsed {
    Err(format!("can't set immutable config: {counterpart}"))
}

fn save_points(call: &Call<'_>) -> String {
    let every_s = call.shared.config.rdb_file.saves().every_s;
    every_s.map_or_else(String::new, |seconds| format!("{seconds} 1"))
}

fn yes_or_no(is_on: bool) -> &'static str {
    if is_on { "yes" } else { "no" }
}

fn seconds(time: Option<Duration>) -> u128 {
    time.map_or(0, |time| time.as_millis().div_ceil(1_000))
}

fn duration(seconds: i64) -> Option<Duration> {
    (seconds > 0).then(|| Duration::from_secs(seconds as u64))
}

fn spaced(numbers: &[f64]) -> String {
    let numbers: Vec<String> = numbers.iter().map(f64::to_string).collect();
    numbers.join(" ")
}

fn number(
    text: &str,
    range: RangeInclusive<i64>,
    apply: impl FnOnce(&mut Shared, i64) + 'static,
) -> Parsed {
    let number = within(text, range)?;
    local(move |shared| apply(shared, number))
}

fn within(text: &str, range: RangeInclusive<i64>) -> Result<i64, String> {
    let number = integer(text.as_bytes()).ok_or("argument couldn't be parsed into an integer")?;
    if !range.contains(&number) {
        let (least, most) = range.into_inner();
        return Err(format!(
            "argument must be between {least} and {most} inclusive"
        ));
    }
    Ok(number)
}

/// Bytes in Redis' units: `k` is 1,000 and `kb` is 1,024.
pub(super) fn size(text: &str) -> Result<u64, String> {
    let digits = text.trim_end_matches(|letter: char| letter.is_ascii_alphabetic());
    let unit: Option<u64> = match text[digits.len()..].to_ascii_lowercase().as_str() {
        "" | "b" => Some(1),
        "k" => Some(1_000),
        "kb" => Some(1 << 10),
        "m" => Some(1_000_000),
        "mb" => Some(1 << 20),
        "g" => Some(1_000_000_000),
        "gb" => Some(1 << 30),
        _ => None,
    };
    let bytes = unit.and_then(|unit| unit.checked_mul(digits.parse().ok()?));
    bytes.ok_or_else(|| "argument must be a memory value".to_owned())
}

fn threshold(text: &str, log: fn(&mut Shared) -> &mut CommandLog) -> Parsed {
    number(text, -1..=i64::MAX, move |it, n| log(it).threshold = n)
}

fn length(text: &str, log: fn(&mut Shared) -> &mut CommandLog) -> Parsed {
    let apply = move |shared: &mut Shared, n| log(shared).set_len_max(n as usize);
    number(text, 0..=SLOW_MAX as i64, apply)
}

/// Open files were reserved for the limit that the node was started with.
fn maxclients(call: &Call<'_>, text: &str) -> Parsed {
    let range = 1..=call.shared.config.settings.clients_max as i64;
    let change = number(text, range, |it, n| it.config.clients_max = n as usize);
    change.map_err(|why| format!("{why}: a higher limit needs the setting resp_connections_max"))
}

fn script_time(_: &Call<'_>, text: &str) -> Parsed {
    let ms = within(text, 0..=i64::MAX)?;
    Ok(Change::ScriptTime(ms.cast_unsigned()))
}

fn policy(_: &Call<'_>, text: &str) -> Parsed {
    let known = POLICIES.iter().find(|it| it.eq_ignore_ascii_case(text));
    let all = POLICIES.join(", ");
    let why = format!("argument(s) must be one of the following: {all}");
    known.map(|policy| Change::Policy(policy)).ok_or(why)
}

fn events(_: &Call<'_>, text: &str) -> Parsed {
    let why = "Invalid event class character. Use 'Ag$lshzxeKEtmdn'.";
    Ok(Change::Events(Events::parse(text).ok_or(why)?))
}

fn latency_tracking(_: &Call<'_>, text: &str) -> Parsed {
    let is_on = text.eq_ignore_ascii_case("yes");
    if !is_on && !text.eq_ignore_ascii_case("no") {
        return Err("argument must be 'yes' or 'no'".to_owned());
    }
    local(move |shared| shared.stats.tracks_latency = is_on)
}

fn percentiles(_: &Call<'_>, text: &str) -> Parsed {
    let percentile = |word: &str| word.parse().ok().filter(|it| (0.0..=100.0).contains(it));
    let all: Option<Vec<f64>> = text.split_ascii_whitespace().map(percentile).collect();
    let all = all.filter(|all| all.len() <= PERCENTILES_MAX);
    let why = format!("argument must be at most {PERCENTILES_MAX} numbers between 0 and 100");
    let all = all.ok_or(why)?;
    local(move |shared| shared.stats.percentiles = all)
}

fn output_limits(call: &Call<'_>, text: &str) -> Parsed {
    let mut limits = call.shared.config.output_limits;
    let words: Vec<&str> = text.split_ascii_whitespace().collect();
    for class in words.chunks(4) {
        let [class, hard, soft, soft_s] = class else {
            return Err("Wrong number of arguments in buffer limit configuration.".to_owned());
        };
        let limit = match class.to_ascii_lowercase().as_str() {
            "normal" => &mut limits.normal,
            "replica" | "slave" => &mut limits.replica,
            "pubsub" => &mut limits.pubsub,
            _ => {
                return Err("Invalid client class specified in buffer limit configuration.".into());
            }
        };
        let (Ok(hard_bytes), Ok(soft_bytes), Ok(soft_s)) = (size(hard), size(soft), soft_s.parse())
        else {
            let why = "Error in hard, soft or soft_seconds setting in buffer limit configuration.";
            return Err(why.to_owned());
        };
        *limit = OutputLimit {
            hard_bytes,
            soft_bytes,
            soft_s,
        };
    }
    local(move |shared| shared.config.output_limits = limits)
}
