//! What has to hold between and within fields, beyond their types.

use std::net::{IpAddr, SocketAddr};
use std::path::Path;

use mds_types::FeatureLevel;
use mds_types::limits::MEMBER_TEXT_BYTES_MAX;

use super::fields::{FIELDS, NodeConfig};
use super::value::{EngineKind, OnRemoved, OnStop, RingModeKind, TlsMode};

/// The shortest time after which a dead member may be removed by itself, milliseconds.
const REMOVE_AFTER_MS_MIN: u64 = 10_000;

impl NodeConfig {
    /// Checks every field against its range and its neighbours.
    ///
    /// # Errors
    /// Every problem found, each one sentence that begins with the field's name.
    pub fn validate(&self) -> Result<(), Vec<String>> {
        let mut problems = Vec::new();
        self.check_texts(&mut problems);
        self.check_addresses(&mut problems);
        self.check_numbers(&mut problems);
        self.check_secrecy(&mut problems);
        if self.memory_max > 0 {
            problems.extend(crate::memory::too_small("memory_max", self.memory_max));
        }
        if self.engine == EngineKind::Leveldb && !cfg!(feature = "engine-leveldb") {
            problems.push(
                "engine is `leveldb`, but this binary was built without it: build it with \
                 `cargo build --release --features engine-leveldb` (needs libleveldb-dev)"
                    .to_owned(),
            );
        }
        if problems.is_empty() {
            Ok(())
        } else {
            Err(problems)
        }
    }

    /// What is surely meant otherwise, though a node can start with it: it listens on this machine
    /// alone, and is to find others elsewhere.
    pub fn doubt(&self) -> Option<String> {
        let is_elsewhere = |seed: &&String| {
            let host = seed.rsplit_once(':').map_or("", |(host, _)| host);
            let bare = host.trim_start_matches('[').trim_end_matches(']');
            let addr = bare.parse::<IpAddr>();
            bare != "localhost" && addr.map_or(true, |addr| !addr.is_loopback())
        };
        let listen = self.peer_listen;
        let seed = self.seeds.iter().find(is_elsewhere)?;
        listen.ip().is_loopback().then(|| {
            let port = listen.port();
            format!(
                "peer_listen is {listen}, which is only reachable from this machine, but the seeds \
                 include {seed}: other machines will consider this node dead. Set peer_listen to \
                 0.0.0.0:{port}, peer_advertise to this host's name with that port, and tls_nodes"
            )
        })
    }

    /// Fields that are set but not used, each with what it would need.
    pub fn without_effect(&self) -> Vec<(&'static str, &'static str)> {
        let usual = NodeConfig::default();
        let fields = [
            (
                self.leave_timeout_ms != usual.leave_timeout_ms && self.on_stop != OnStop::Leave,
                ("leave_timeout_ms", "on_stop = leave"),
            ),
            (
                !self.tls_ca_file.is_empty() && self.tls_cert_file.is_empty(),
                ("tls_ca_file", "tls_cert_file and tls_key_file"),
            ),
            (
                self.tls_client_cert_required && self.tls_clients == TlsMode::Off,
                ("tls_client_cert_required", "tls_clients"),
            ),
            (
                self.scrub_rows_per_s != usual.scrub_rows_per_s && self.scrub_interval_ms == 0,
                ("scrub_rows_per_s", "a scrub_interval_ms above 0"),
            ),
        ];
        let unused = fields.into_iter().filter(|(is_unused, _)| *is_unused);
        unused.map(|(_, field)| field).collect()
    }

    fn check_secrecy(&self, problems: &mut Vec<String>) {
        let has_pair = !self.tls_cert_file.is_empty() && !self.tls_key_file.is_empty();
        if !has_pair && self.tls_cert_file.is_empty() != self.tls_key_file.is_empty() {
            problems.push("tls_cert_file and tls_key_file must be set together".to_owned());
        }
        if !has_pair && self.tls_clients != TlsMode::Off {
            problems.push(format!(
                "tls_clients is `{}`, which requires tls_cert_file and tls_key_file (`mydatastore \
                 cert` creates them)",
                self.tls_clients
            ));
        }
        if self.tls_client_cert_required && self.tls_ca_file.is_empty() {
            problems.push("tls_client_cert_required requires tls_ca_file".to_owned());
        }
        let has_all = has_pair && !self.tls_ca_file.is_empty() && !self.gossip_key_file.is_empty();
        let has_token = !self.token_file.is_empty();
        if has_token && !self.gossip_key_file.is_empty() {
            problems.push("gossip_key_file cannot be used with a join token".to_owned());
        }
        let is_token_in_data_dir = Path::new(&self.token_file).starts_with(&self.data_dir);
        if is_token_in_data_dir && self.on_removed == OnRemoved::Rejoin {
            problems.push(
                "on_removed is `rejoin`, which would move the join token away with the data: use \
                 `mydatastore serve` with a token_file outside data_dir"
                    .to_owned(),
            );
        }
        if !has_all && !has_token && self.tls_nodes != TlsMode::Off {
            problems.push(format!(
                "tls_nodes is `{}`, which requires tls_cert_file, tls_key_file, tls_ca_file and \
                 gossip_key_file (`mydatastore cert` creates them), or token_file",
                self.tls_nodes
            ));
        }
    }

    fn check_texts(&self, problems: &mut Vec<String>) {
        let info = self.member_info();
        for (field, text) in [
            ("name", &info.name),
            ("zone", &info.zone),
            ("resp_advertise", &info.resp_addr),
            ("http_advertise", &info.http_addr),
            ("peer_advertise", &info.peer_addr),
        ] {
            if text.len() > MEMBER_TEXT_BYTES_MAX {
                problems.push(format!(
                    "{field} is {} bytes long: at most {MEMBER_TEXT_BYTES_MAX} are allowed",
                    text.len()
                ));
            }
            if text.chars().any(char::is_control) {
                problems.push(format!("{field} contains control characters"));
            }
        }
        if !self.region.is_empty() {
            let wrong = mds_types::quorums::check_region_name(&self.region).err();
            problems.extend(wrong.map(|why| format!("region: {why}")));
        }
    }

    fn check_addresses(&self, problems: &mut Vec<String>) {
        let addresses = [
            ("resp", self.resp_listen, &self.resp_advertise),
            ("http", self.http_listen, &self.http_advertise),
            ("peer", self.peer_listen, &self.peer_advertise),
        ];
        for (which, listen, advertise) in addresses {
            if advertise.is_empty() && listen.ip().is_unspecified() {
                problems.push(format!(
                    "{which}_listen is {listen}, a wildcard address that cannot be advertised: set \
                     {which}_advertise to this host's address"
                ));
            }
            problems.extend(not_an_address(&format!("{which}_advertise"), advertise));
            if listen.port() == 0 && advertise.is_empty() {
                problems.push(format!("{which}_listen has port 0: choose a port"));
            }
        }
        for (one, other) in [(0, 1), (0, 2), (1, 2)] {
            let (a, b): (SocketAddr, SocketAddr) = (addresses[one].1, addresses[other].1);
            if a == b && a.port() != 0 {
                problems.push(format!(
                    "{}_listen and {}_listen are both {a}: use different ports",
                    addresses[one].0, addresses[other].0
                ));
            }
        }
        for (which, listen, _) in addresses {
            if self.single_listen == Some(listen) {
                problems.push(format!(
                    "single_listen and {which}_listen are both {listen}: use different ports"
                ));
            }
        }
        if self.single_listen.is_some_and(|addr| addr.port() == 0) {
            problems.push("single_listen has port 0: choose a port".to_owned());
        }
        let mut taken = Vec::from_iter(addresses.map(|(_, address, _)| address));
        taken.extend(self.single_listen.iter().chain(&self.single_listen_extra));
        for (name, listen) in [
            ("sentinel_listen", self.sentinel_listen),
            ("replica_listen", self.replica_listen),
        ] {
            let Some(listen) = listen else { continue };
            let is_taken = taken.iter().any(|other| other.port() == listen.port());
            if self.single_listen.is_none() || listen.port() == 0 || is_taken {
                problems.push(format!(
                    "{name} requires single_listen, and a port of its own"
                ));
            }
            taken.push(listen);
        }
        problems.extend(not_an_address("single_advertise", &self.single_advertise));
        for name in &self.http_names {
            if !is_host_name(name) {
                problems.push(format!(
                    "http_names contains `{name}`: expected a host name without scheme or port, \
                     such as `db.example.org`"
                ));
            }
        }
        problems.extend(not_an_address("moved_from", &self.moved_from));
        for seed in &self.seeds {
            if !is_host_port(seed) {
                problems.push(format!("seeds contains `{seed}`: expected `host:port`"));
            }
        }
    }

    fn check_numbers(&self, problems: &mut Vec<String>) {
        problems.extend(FIELDS.iter().filter_map(|field| field.problem(self)));
        if (1..REMOVE_AFTER_MS_MIN).contains(&self.remove_after_ms) {
            problems.push(format!(
                "remove_after_ms is {}: it must be 0 (never) or at least {REMOVE_AFTER_MS_MIN}, so \
                 that a restart does not remove a node",
                self.remove_after_ms
            ));
        }
        if self.remove_after_ms > 0 && self.ring_mode == RingModeKind::Operator {
            problems.push(
                "remove_after_ms is set, but ring_mode `operator` never removes nodes \
                 automatically: set ring_mode to `auto`, or unset remove_after_ms"
                    .to_owned(),
            );
        }
        if self.level_max() < FeatureLevel::FLOOR {
            problems.push(format!(
                "feature_level_max is {}, but this release serves only from feature level {} on: \
                 unset it, which ends the chance to roll back below 0.6.0, or run 0.6.0",
                self.level_max(),
                FeatureLevel::FLOOR
            ));
        }
        if u64::from(self.raft_heartbeat_ms) * 3 > self.raft_election_timeout_ms.into() {
            problems.push(format!(
                "raft_election_timeout_ms is {}: it must be at least three times \
                 raft_heartbeat_ms, which is {}",
                self.raft_election_timeout_ms, self.raft_heartbeat_ms
            ));
        }
    }
}

/// The problem of a field that is neither empty nor `host:port`.
fn not_an_address(field: &str, text: &str) -> Option<String> {
    let is_wrong = !text.is_empty() && !is_host_port(text);
    is_wrong.then(|| format!("{field} is `{text}`: expected `host:port`"))
}

/// Whether a text is a name as DNS has it, without port or scheme.
fn is_host_name(text: &str) -> bool {
    let is_label = |label: &str| {
        let mut bytes = label.bytes();
        !label.is_empty() && bytes.all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
    };
    text.split('.').all(is_label)
}

/// Whether a text looks like `host:port` with a port from 1 to 65535.
fn is_host_port(text: &str) -> bool {
    match text.rsplit_once(':') {
        Some((host, port)) => {
            !host.is_empty()
                && !host.contains(char::is_whitespace)
                && port.parse::<u16>().is_ok_and(|port| port != 0)
        }
        None => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn problems(change: impl FnOnce(&mut NodeConfig)) -> String {
        let mut config = NodeConfig::default();
        change(&mut config);
        config.validate().err().unwrap_or_default().join("; ")
    }

    #[test]
    fn the_default_is_valid() {
        assert_eq!(problems(|_| ()), "");
    }

    #[test]
    fn a_node_that_nobody_can_reach_is_doubted() {
        let doubt = |seeds: &[&str], listen: &str| {
            let config = NodeConfig {
                seeds: seeds.iter().map(|&seed| seed.to_owned()).collect(),
                peer_listen: listen.parse().unwrap(),
                ..NodeConfig::default()
            };
            config.doubt().unwrap_or_default()
        };
        let here = "127.0.0.1:9101";
        assert!(doubt(&[here, "b:9101"], here).contains("but the seeds include b:9101"));
        assert_eq!(doubt(&["localhost:9102", "[::1]:9103"], here), "");
        assert_eq!(doubt(&["b:9101"], "192.0.2.1:9101"), "");
    }

    #[test]
    fn problems_name_the_field_and_the_way_out() {
        assert_eq!(
            problems(|config| config.http_listen = "0.0.0.0:8101".parse().unwrap()),
            "http_listen is 0.0.0.0:8101, a wildcard address that cannot be advertised: set \
             http_advertise to this host's address"
        );
        assert_eq!(
            problems(|config| config.peer_listen = config.resp_listen),
            "resp_listen and peer_listen are both 127.0.0.1:7101: use different ports"
        );
        assert_eq!(
            problems(|config| config.value_bytes_max = 1 << 30),
            "value_bytes_max is 1073741824: it must be between 1 and 16777216"
        );
        assert_eq!(
            problems(|config| config.seeds = vec!["nowhere".to_owned()]),
            "seeds contains `nowhere`: expected `host:port`"
        );
        for name in ["http://db.example.org", "db.example.org:8101", "*.org", ""] {
            let told = problems(|config| config.http_names = vec![name.to_owned()]);
            assert!(told.starts_with("http_names contains"), "{name}: {told}");
        }
        assert!(problems(|config| config.raft_heartbeat_ms = 900).contains("three times"));
        assert!(
            problems(|config| config.remove_after_ms = 60_000).contains("set ring_mode to `auto`")
        );
        let hasty = problems(|config| {
            config.ring_mode = RingModeKind::Auto;
            config.remove_after_ms = 1;
        });
        assert!(hasty.contains("at least 10000"), "{hasty}");
        let held = problems(|config| config.feature_level_max = Some(14));
        assert!(held.contains("only from feature level 15"), "{held}");
        assert!(problems(|config| config.name = "x".repeat(129)).contains("at most 128"));
    }

    #[test]
    fn tls_needs_its_files() {
        let told = problems(|config| config.tls_clients = TlsMode::Optional);
        assert!(
            told.starts_with("tls_clients is `optional`, which requires"),
            "{told}"
        );
        let told = problems(|config| {
            config.tls_cert_file = "a.crt".to_owned();
            config.tls_nodes = TlsMode::Required;
        });
        assert!(
            told.contains("must be set together") && told.contains("gossip_key_file"),
            "{told}"
        );
    }

    #[test]
    fn all_problems_are_told_at_once() {
        let both = problems(|config| {
            config.weight = 10_001;
            config.zone = "a\nb".to_owned();
        });
        assert!(both.contains("weight") && both.contains("zone"), "{both}");
    }
}
