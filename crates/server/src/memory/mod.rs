//! The memory limit of this process: where it comes from, and the settings that follow from it.
//!
//! `memory_max` wins over the limit of the control group, and a setting that is given explicitly
//! wins over its share of the [`Budget`].

mod cgroup;
mod gauge;

use std::path::Path;
use std::sync::Arc;

use mds_node::memory::{Budget, Gauge, LIMIT_BYTES_MIN, Memory, pinned_bytes_of};

use self::cgroup::Cgroup;
pub(crate) use self::gauge::ProcessGauge;
use crate::config::{Effective, FIELDS, NodeConfig, Origin};

fn read(path: &Path) -> Option<String> {
    std::fs::read_to_string(path).ok()
}

/// The memory limit of this process' control group.
pub(crate) fn container_limit() -> Option<u64> {
    Cgroup::find(&read)?.limit(&read)
}

/// Why a node cannot run with a limit, if it cannot. `what` says where the limit comes from.
pub(crate) fn too_small(what: &str, limit: u64) -> Option<String> {
    (limit < LIMIT_BYTES_MIN).then(|| {
        format!(
            "{what} is {} MiB, but a node needs at least {} MB: give it 256 MiB or more",
            limit >> 20,
            LIMIT_BYTES_MIN / 1_000_000
        )
    })
}

/// Fills in `memory_max`, and the defaults that depend on it. A container below the minimum gets
/// the smallest budget, because earlier releases run in such containers.
pub(crate) fn fit(effective: &mut Effective, container: Option<u64>) {
    let Effective {
        config, origins, ..
    } = effective;
    if let (0, Some(limit)) = (config.memory_max, container) {
        config.memory_max = limit.max(LIMIT_BYTES_MIN);
    }
    let budget = budget_of(config);
    let is_default = |name: &str| {
        let mut fields = FIELDS.iter().zip(&*origins);
        fields.any(|(field, origin)| field.name == name && *origin == Origin::Default)
    };
    if is_default("cache_bytes_max") {
        config.cache_bytes_max = budget.record_cache as u64;
    }
    if is_default("pending_bytes_max") {
        config.pending_bytes_max = budget.pending as u64;
    }
    if is_default("resp_untaken_bytes_max") {
        config.resp_untaken_bytes_max = budget.unread_replies as u64;
    }
    if is_default("http_connections_max") {
        config.http_connections_max = budget.http_connections as u32;
    }
}

fn budget_of(config: &NodeConfig) -> Budget {
    Budget::new((config.memory_max > 0).then_some(config.memory_max))
}

/// The budget of a configuration, with a gauge for this process.
pub(crate) fn of(config: &NodeConfig) -> Memory {
    // In a group without a limit, the sockets may be those of other programs.
    let group = Cgroup::find(&read).filter(|group| group.is_v2 && group.limit(&read).is_some());
    let stat = group.map(|group| group.directory.join("memory.stat"));
    let mut budget = budget_of(config);
    let gauge = ProcessGauge::new(stat);
    if let (None, Some(machine)) = (budget.limit, gauge.machine()) {
        // Other programs may need the other half.
        let pinned_bytes = pinned_bytes_of(machine.total_bytes / 2);
        budget.engine_pinned = budget.engine_pinned.max(pinned_bytes as usize);
    }
    Memory::new(budget, Arc::new(gauge))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::ConfigFlags;

    const MIB: u64 = 1 << 20;

    fn fitted(variables: &[(&str, &str)], container: Option<u64>) -> Result<NodeConfig, String> {
        let env = |name: &str| {
            let found = variables.iter().find(|it| it.0 == name);
            found.map(|it| it.1.to_owned())
        };
        let effective = Effective::load(&ConfigFlags::default(), &env);
        let mut effective = effective.map_err(|error| error.to_string())?;
        fit(&mut effective, container);
        Ok(effective.config)
    }

    #[test]
    fn without_a_limit_the_defaults_stay() {
        assert_eq!(fitted(&[], None), Ok(NodeConfig::default()));
    }

    #[test]
    fn the_container_sets_what_is_not_given_explicitly() {
        // It is given, although it equals the default.
        let cache = ("MYDATASTORE_CACHE_BYTES_MAX", "50331648");
        let config = fitted(&[cache], Some(256 * MIB)).unwrap();
        assert_eq!(config.memory_max, 256 * MIB);
        assert_eq!(config.cache_bytes_max, 48 * MIB);
        assert_eq!(config.pending_bytes_max, 32 * MIB);
        assert_eq!(config.resp_untaken_bytes_max, 64 * MIB);
        let limit = ("MYDATASTORE_MEMORY_MAX", "536870912");
        let config = fitted(&[limit], Some(100 * MIB)).unwrap();
        assert_eq!(config.pending_bytes_max, 64 * MIB);
    }

    #[test]
    fn a_setting_below_the_minimum_is_refused_but_a_small_container_starts() {
        let why = fitted(&[("MYDATASTORE_MEMORY_MAX", "134217728")], None).unwrap_err();
        for part in ["memory_max", "128 MiB", "at least 256 MB"] {
            assert!(why.contains(part), "{why}");
        }
        let config = fitted(&[], Some(128 * MIB)).unwrap();
        assert_eq!(config.memory_max, LIMIT_BYTES_MIN);
    }
}
