//! The settings of nodes that a resource may choose, looked at before any node is restarted for
//! them: a node does not start with one that it does not understand.
//!
//! The table follows that of the nodes, `crates/server/src/config/fields.rs`; a test compares them.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::ops::RangeInclusive;

use tracing_subscriber::EnvFilter;

/// What a value has to be.
enum Kind {
    /// A whole number.
    Number(RangeInclusive<u64>),
    /// `true` or `false`.
    Truth,
    /// One of these.
    Word(&'static [&'static str]),
    /// One of these, because the operator decides on the rest.
    Ruled(&'static [&'static str]),
    /// Some of these letters.
    Letters(&'static str),
    /// Names of hosts, with commas between them.
    Names,
    /// An address of the pod, with a port that is free.
    Listen,
    /// What the log holds.
    Filter,
}

use Kind::{Filter, Letters, Listen, Names, Number, Ruled, Truth, Word};

const DAY_MS: u64 = 24 * 60 * 60 * 1_000;
const VALUE_BYTES_MAX: u64 = 16 << 20;
const CLOCK_SKEW_US_MAX: u64 = 5_000_000;

#[rustfmt::skip]
const SETTINGS: &[(&str, Kind)] = &[
    ("engine", Ruled(&["fjall", "leveldb"])),
    ("compression", Word(&["lz4", "none"])),
    ("single_listen", Listen),
    ("http_names", Names),
    ("sentinel_names", Names),
    ("protected_mode", Word(&["auto", "on", "off"])),
    ("request_timeout_ms", Number(1..=600_000)),
    ("hedge_delay_max_ms", Number(1..=600_000)),
    ("value_bytes_max", Number(1..=VALUE_BYTES_MAX)),
    ("memory_max", Number(256_000_000..=u64::MAX)),
    ("pending_requests_max", Number(1..=1 << 20)),
    ("pending_bytes_max", Number(1 << 20..=1 << 40)),
    ("resp_connections_max", Number(1..=1 << 20)),
    ("io_threads", Number(0..=64)),
    ("resp_idle_timeout_ms", Number(0..=365 * DAY_MS)),
    ("resp_untaken_bytes_max", Number(1 << 20..=1 << 40)),
    ("databases", Number(1..=256)),
    ("notify_keyspace_events", Letters("g$lshzxetdnKEmA")),
    ("http_connections_max", Number(1..=1 << 20)),
    ("http_requests_max", Number(1..=1 << 20)),
    ("cache_bytes_max", Number(0..=u64::MAX)),
    ("disk_reserve_bytes", Number(0..=u64::MAX)),
    ("hint_bytes_max", Number(0..=u64::MAX)),
    ("hint_age_max_ms", Number(1_000..=30 * DAY_MS)),
    ("gossip_probe_ms", Number(10..=60_000)),
    ("gossip_suspect_ms", Number(10..=600_000)),
    ("raft_heartbeat_ms", Number(10..=60_000)),
    ("raft_election_timeout_ms", Number(50..=600_000)),
    ("scrub_interval_ms", Number(0..=365 * DAY_MS)),
    ("scrub_rows_per_s", Number(1..=u32::MAX as u64)),
    ("copy_bytes_per_s", Number(1 << 20..=1 << 40)),
    ("stop_notice_ms", Number(0..=600_000)),
    ("on_stop", Ruled(&["stay"])),
    ("leave_timeout_ms", Number(1_000..=DAY_MS)),
    ("on_removed", Ruled(&["stop"])),
    ("max_clock_skew_ms", Number(100..=CLOCK_SKEW_US_MAX / 1_000)),
    ("feature_level_max", Number(0..=u32::MAX as u64)),
    ("backup_interval_ms", Number(1_000..=30_000)),
    ("backup_keep_deltas_ms", Number(3_600_000..=31_536_000_000)),
    ("backup_keep_hourly", Number(0..=u32::MAX as u64)),
    ("backup_keep_daily", Number(0..=u32::MAX as u64)),
    ("backup_keep_weekly", Number(0..=u32::MAX as u64)),
    ("backup_keep_monthly", Number(0..=u32::MAX as u64)),
    ("votes", Truth),
    ("profiling", Truth),
    ("simulator", Truth),
    ("log_level", Filter),
    ("log_format", Word(&["text", "json"])),
];

/// Settings that follow from the resource and the pod.
#[rustfmt::skip]
const RESERVED: [&str; 34] = [
    "backup", "backup_key_file", "backup_instance_credentials",
    "single_listen_extra", "token_file", "tls_client_cert_required", "sentinel_listen",
    "name", "data_dir", "fsync", "zone", "weight", "resp_listen", "http_listen", "peer_listen",
    "resp_advertise", "http_advertise", "peer_advertise", "moved_from", "seeds",
    "epoch_interval_ms", "ring_mode", "remove_after_ms", "tls_cert_file", "tls_key_file",
    "tls_ca_file", "gossip_key_file", "tls_clients", "tls_nodes", "unix_socket",
    "unix_socket_mode", "single_advertise", "region", "replica_listen",
];

/// Ports of nodes that are taken.
const PORTS: [u16; 3] = [
    super::children::RESP_PORT,
    super::children::HTTP_PORT,
    super::children::PEER_PORT,
];

/// Reads a number with a unit.
type Parse = fn(&str) -> Result<u64, String>;

/// How a setting's value is read if it has a unit, and the unit of a plain number.
fn unit_of(name: &str) -> Option<(Parse, &'static str)> {
    match name {
        _ if name.ends_with("_ms") => Some((mds_units::milliseconds, "ms")),
        _ if name.contains("_bytes") || name == "memory_max" => Some((mds_units::bytes, "bytes")),
        _ => None,
    }
}

/// A value as nodes are given it: without a unit, because older versions take none. A plain number
/// is left as it is, because any change restarts the nodes.
pub fn plain(name: &str, value: &str) -> String {
    let unit = unit_of(name).filter(|_| value.parse::<u64>().is_err());
    let number = unit.and_then(|(parse, _)| parse(value).ok());
    number.map_or_else(|| value.to_owned(), |number| number.to_string())
}

/// The number that a setting is given.
pub fn number(chosen: &BTreeMap<String, String>, name: &str) -> Option<u64> {
    plain(name, chosen.get(name)?).parse().ok()
}

/// What is wrong with some settings, in words; empty if nothing is.
pub fn problems(chosen: &BTreeMap<String, String>) -> Vec<String> {
    let of = |(name, value): (&String, &String)| problem(name, value);
    let mut problems: Vec<String> = chosen.iter().filter_map(of).collect();
    let number = |name: &str, otherwise: u64| number(chosen, name).unwrap_or(otherwise);
    let heartbeat = number("raft_heartbeat_ms", 200);
    if number("raft_election_timeout_ms", 600) < heartbeat.saturating_mul(3) {
        problems.push(
            "config.raft_election_timeout_ms must be at least three times raft_heartbeat_ms"
                .to_owned(),
        );
    }
    problems
}

fn problem(name: &str, value: &str) -> Option<String> {
    if RESERVED.contains(&name) {
        return Some(format!(
            "config.{name} is managed by the operator and cannot be set"
        ));
    }
    let Some((_, kind)) = SETTINGS.iter().find(|(known, _)| *known == name) else {
        let hint = similar(name).map_or_else(
            || "`mydatastore config` lists all settings".to_owned(),
            |similar| format!("did you mean `{similar}`?"),
        );
        return Some(format!("config.{name}: unknown setting ({hint})"));
    };
    let is_name = |name: &str| {
        let is_part = |letter: char| letter.is_ascii_alphanumeric() || "-_.".contains(letter);
        !name.is_empty() && name.chars().all(is_part)
    };
    let wanted = match kind {
        Number(range) => {
            let number = plain(name, value).parse();
            let is_good = number.is_ok_and(|number: u64| range.contains(&number));
            let (what, unit) = match unit_of(name) {
                Some((_, "ms")) => ("a duration such as 500ms or 30s", " ms"),
                Some(_) => ("a size such as 500MB or 2Gi", " bytes"),
                None => ("an integer", ""),
            };
            (!is_good).then(|| match (*range.start(), *range.end()) {
                (0, u64::MAX) => what.to_owned(),
                (least, u64::MAX) => format!("{what}, of at least {least}{unit}"),
                (least, most) => format!("{what}, from {least} to {most}{unit}"),
            })
        }
        Truth => (!["true", "false"].contains(&value)).then(|| "true or false".to_owned()),
        Word(words) => (!words.contains(&value)).then(|| words.join(" or ")),
        Ruled(words) => (!words.contains(&value)).then(|| {
            format!(
                "{} in a cluster that the operator manages",
                words.join(" or ")
            )
        }),
        Letters(letters) => {
            let is_good = value.chars().all(|letter| letters.contains(letter));
            (!is_good).then(|| format!("a combination of the letters {letters}"))
        }
        Names => {
            let is_good = value.split(',').all(|name| is_name(name.trim()));
            (!is_good).then(|| "a list of host names, such as db.example.org".to_owned())
        }
        Listen => port(value)
            .is_none()
            .then(|| format!("0.0.0.0:PORT, with {}", free_ports())),
        Filter => EnvFilter::try_new(value).is_err().then(|| {
            "error, warn, info, debug, trace or a filter such as warn,mds_cluster=debug".to_owned()
        }),
    };
    wanted.map(|wanted| format!("config.{name} is `{value}`: it must be {wanted}"))
}

/// The port of an address that clients can reach, if it is free.
pub fn port(listen: &str) -> Option<u16> {
    let address: SocketAddr = listen.parse().ok()?;
    (address.ip().is_unspecified() && is_free(address.port())).then_some(address.port())
}

/// Whether a node can open this port besides its others.
pub fn is_free(port: u16) -> bool {
    port > 0 && !PORTS.contains(&port)
}

/// Describes the ports that are free.
pub fn free_ports() -> String {
    let reserved = PORTS.map(|port| port.to_string()).join(", ");
    format!("a port other than {reserved}")
}

/// Refuses an engine that none of the running nodes uses, because it cannot open their volumes.
pub fn engine_problem<'a>(
    chosen: &BTreeMap<String, String>,
    running: impl Iterator<Item = Option<&'a str>>,
) -> Option<String> {
    const DEFAULT: &str = "fjall";
    let wanted = chosen.get("engine").map_or(DEFAULT, String::as_str);
    let running: Vec<&str> = running.map(|engine| engine.unwrap_or(DEFAULT)).collect();
    let used = running.first().filter(|_| !running.contains(&wanted))?;
    Some(format!(
        "config.engine is `{wanted}`, but the volumes were created by `{used}`: the engine of a \
         running cluster cannot be changed"
    ))
}

/// The setting that somebody may have meant.
fn similar(name: &str) -> Option<&'static str> {
    let name = name.replace('-', "_").to_lowercase();
    let all = SETTINGS.iter().map(|(known, _)| *known);
    let near = all.map(|known| {
        let is_part = known.strip_suffix("_ms").or(known.strip_suffix("_max")) == Some(&name);
        let distance = strsim::levenshtein(known, &name);
        (if is_part { 0 } else { distance }, known)
    });
    near.min()
        .filter(|(distance, _)| *distance <= 3)
        .map(|(_, known)| known)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The nodes' own table, as text: the operator is not built from the database.
    #[test]
    fn the_table_is_that_of_the_nodes() {
        let own: String = include_str!("settings.rs").split_whitespace().collect();
        let path = concat!(
            env!("CARGO_MANIFEST_DIR"),
            "/../server/src/config/fields.rs"
        );
        let fields = std::fs::read_to_string(path).unwrap();
        let (_, fields) = fields.split_once("\nconfig_fields! {").unwrap();
        let (fields, _) = fields.split_once("\n}\n").unwrap();
        let mut count = 0;
        for line in fields
            .lines()
            .filter(|line| line.starts_with("    ") && line.contains(" = "))
        {
            let Some((name, rest)) = line.trim().split_once(": ") else {
                continue;
            };
            if !name
                .bytes()
                .all(|byte| byte.is_ascii_lowercase() || byte == b'_')
            {
                continue;
            }
            count += 1;
            let reserved = RESERVED.contains(&name);
            assert_ne!(
                reserved,
                SETTINGS.iter().any(|(known, _)| *known == name),
                "{name}"
            );
            let mut units = ["ms", "bytes"].into_iter();
            let unit = units.find(|unit| rest.contains(&format!(", \"{unit}\",")));
            assert_eq!(unit_of(name).map(|(_, unit)| unit), unit, "{name}");
            if let Some((_, range)) = rest.split_once(", in ")
                && !reserved
            {
                let (range, _) = range.rsplit_once(", \"").unwrap();
                let range: String = range.replace("VALUE_BYTES_MAX as u64", "VALUE_BYTES_MAX");
                let range: String = range.split_whitespace().collect();
                assert!(
                    own.contains(&format!("(\"{name}\",Number({range}))")),
                    "{name} {range}"
                );
            }
        }
        assert_eq!(count, SETTINGS.len() + RESERVED.len());
    }

    #[test]
    fn nodes_get_numbers_without_units() {
        for (name, value, given) in [
            ("stop_notice_ms", "1m30s", "90000"),
            ("stop_notice_ms", "0100", "0100"),
            ("cache_bytes_max", "1Ki", "1024"),
            ("sentinel_names", "1s", "1s"),
        ] {
            assert_eq!(plain(name, value), given);
        }
    }

    #[test]
    fn what_is_wrong_is_told_with_the_way_out() {
        let told = |name: &str, value: &str| {
            problems(&BTreeMap::from([(name.to_owned(), value.to_owned())])).join("; ")
        };
        for (name, value) in [
            ("request_timeout_ms", "1000"),
            ("request_timeout_ms", "1.5s"),
            ("memory_max", "512Mi"),
            ("votes", "false"),
            ("feature_level_max", "6"),
            ("log_level", "warn,mds_cluster=debug"),
            ("notify_keyspace_events", "Ex"),
            ("notify_keyspace_events", ""),
            ("single_listen", "0.0.0.0:7001"),
            ("http_names", "db.example.org, other"),
            ("on_stop", "stay"),
        ] {
            assert_eq!(told(name, value), "", "{name}");
        }
        for (name, value, why) in [
            (
                "request_timeout",
                "1000",
                "did you mean `request_timeout_ms`?",
            ),
            (
                "request-timout-ms",
                "1000",
                "did you mean `request_timeout_ms`?",
            ),
            ("nonsense", "1", "unknown setting (`mydatastore config`"),
            ("request_timeout_ms", "0", "from 1 to 600000 ms"),
            ("request_timeout_ms", "1h", "from 1 to 600000 ms"),
            ("request_timeout_ms", "1MB", "it must be a duration"),
            ("cache_bytes_max", "-1", "it must be a size"),
            ("memory_max", "128Mi", "of at least 256000000 bytes"),
            ("resp_connections_max", "1k", "it must be an integer"),
            ("raft_heartbeat_ms", "1s", "at least three times"),
            ("feature_level_max", "hold", "an integer"),
            ("votes", "no", "true or false"),
            ("log_level", "a=b", "or a filter"),
            ("notify_keyspace_events", "Q", "the letters"),
            (
                "single_listen",
                "0.0.0.0:7101",
                "a port other than 7101, 8101, 9101",
            ),
            ("single_listen", "127.0.0.1:7001", "0.0.0.0:PORT"),
            ("http_names", "http://a", "host names"),
            (
                "on_stop",
                "leave",
                "must be stay in a cluster that the operator manages",
            ),
            ("engine", "memory", "fjall or leveldb"),
            ("tls_clients", "off", "managed by the operator"),
            ("raft_heartbeat_ms", "300", "at least three times"),
        ] {
            let told = told(name, value);
            assert!(told.contains(why), "{name} = {value}: {told}");
        }
    }
}
