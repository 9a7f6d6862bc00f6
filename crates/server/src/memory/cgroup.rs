//! The memory limit of this process' control group: that of its container, or systemd's
//! `MemoryMax`.
//!
//! The lowest limit of the group and its ancestors applies. With cgroup v2, `memory.high` counts
//! too, because the kernel stalls a process that stays above it.

use std::path::{Path, PathBuf};

use procfs_core::process::MountInfo;
use procfs_core::{FromRead, ProcessCGroups};

/// cgroup v1 shows "no limit" as a number near 2^63.
const UNLIMITED_FROM: u64 = 1 << 60;

/// Reads a text file.
pub(super) type Files<'a> = &'a dyn Fn(&Path) -> Option<String>;

/// The control group that accounts for this process' memory.
#[derive(PartialEq, Eq, Debug)]
pub(super) struct Cgroup {
    /// Where its hierarchy is mounted.
    mount: PathBuf,
    pub(super) directory: PathBuf,
    pub(super) is_v2: bool,
}

impl Cgroup {
    /// `None` if there is none, or it is not mounted.
    pub(super) fn find(files: Files<'_>) -> Option<Cgroup> {
        let groups = files(Path::new("/proc/self/cgroup"))?;
        let groups = ProcessCGroups::from_read(groups.as_bytes()).ok()?.0;
        let v1 = groups
            .iter()
            .find(|group| group.controllers.iter().any(|name| name == "memory"));
        let v2 = groups.iter().find(|group| group.controllers.is_empty());
        let path = &v1.or(v2)?.pathname;
        let is_v2 = v1.is_none();
        let mounts = files(Path::new("/proc/self/mountinfo"))?;
        let mounts = mounts.lines().flat_map(MountInfo::from_line);
        let mounts = mounts.filter(|mount| match mount.fs_type.as_str() {
            "cgroup2" => is_v2,
            "cgroup" => !is_v2 && mount.super_options.contains_key("memory"),
            _ => false,
        });
        let groups = mounts.map(|mount| {
            let below = Path::new(path).strip_prefix(unescaped(&mount.root)).ok();
            let mount = unescaped(&mount.mount_point.to_string_lossy());
            let group = Cgroup {
                // A container may see only its own group, under another path.
                directory: below.map_or_else(|| mount.clone(), |below| mount.join(below)),
                mount,
                is_v2,
            };
            (below.is_some(), group)
        });
        // The last mount hides earlier ones at the same place.
        let best = groups.max_by_key(|(has_group, _)| *has_group);
        best.map(|(_, group)| group)
    }

    /// `None` if there is no limit.
    pub(super) fn limit(&self, files: Files<'_>) -> Option<u64> {
        let names: &[&str] = match self.is_v2 {
            true => &["memory.max", "memory.high"],
            false => &["memory.limit_in_bytes"],
        };
        let groups = self.directory.ancestors();
        let own = groups
            .take_while(|group| group.starts_with(&self.mount))
            .flat_map(|group| names.iter().map(|name| group.join(name)))
            .filter_map(|file| files(&file)?.trim().parse().ok());
        // v1 also reports the limit of ancestors that a container cannot see.
        let stat = files(&self.directory.join("memory.stat"));
        let inherited = stat.and_then(|stat| stat_field(&stat, "hierarchical_memory_limit"));
        let lowest = own.chain(inherited).min();
        lowest.filter(|bytes| *bytes < UNLIMITED_FROM)
    }
}

/// A number in the text of `memory.stat`.
pub(super) fn stat_field(stat: &str, name: &str) -> Option<u64> {
    let mut fields = stat.lines().filter_map(|line| line.split_once(' '));
    fields.find(|field| field.0 == name)?.1.parse().ok()
}

/// A path of `mountinfo`. systemd's unit names may contain backslashes.
fn unescaped(path: &str) -> PathBuf {
    path.replace("\\040", " ").replace("\\134", "\\").into()
}

#[cfg(test)]
mod tests {
    use super::*;

    const V2: &str = "30 23 0:26 / /sys/fs/cgroup rw,nosuid shared:4 - cgroup2 cgroup2 rw\n";
    const NO_LIMIT_V1: &str = "9223372036854771712\n";

    /// `files` are below /sys/fs/cgroup.
    fn limit(groups: &str, mounts: &str, files: &[(&str, &str)]) -> Option<u64> {
        let read = |path: &Path| {
            let text = match path.to_str()? {
                "/proc/self/cgroup" => groups,
                "/proc/self/mountinfo" => mounts,
                _ => {
                    let name = path.strip_prefix("/sys/fs/cgroup").ok()?;
                    files.iter().find(|file| Path::new(file.0) == name)?.1
                }
            };
            Some(text.to_owned())
        };
        Cgroup::find(&read)?.limit(&read)
    }

    #[test]
    fn a_container_with_cgroup_v2() {
        assert_eq!(limit("0::/\n", V2, &[("memory.max", "512\n")]), Some(512));
        assert_eq!(limit("0::/\n", V2, &[("memory.max", "max\n")]), None);
        assert_eq!(limit("0::/\n", "", &[("memory.max", "512\n")]), None);
    }

    #[test]
    fn the_lowest_limit_of_a_systemd_unit_and_its_slices_applies() {
        let group = "0::/a.slice/b.service\n";
        for (slice, max, high, lowest) in [
            ("max", "700", "max", 700),
            ("600", "700", "max", 600),
            ("600", "700", "500", 500),
        ] {
            let files = [
                ("a.slice/memory.max", slice),
                ("a.slice/b.service/memory.max", max),
                ("a.slice/b.service/memory.high", high),
                ("other.slice/memory.max", "1"),
            ];
            assert_eq!(limit(group, V2, &files), Some(lowest));
        }
    }

    #[test]
    fn cgroup_v1_on_a_host_and_in_a_container() {
        let groups = "5:cpu,cpuacct:/other\n4:memory:/pods/one\n0::/\n";
        let mounts = |root: &str| {
            format!(
                "31 25 0:27 / /sys/fs/cgroup/unified rw - cgroup2 cgroup2 rw\n\
                 35 25 0:30 / /sys/fs/cgroup/cpu rw - cgroup cgroup rw,cpu,cpuacct\n\
                 36 25 0:31 {root} /sys/fs/cgroup/memory rw - cgroup cgroup rw,memory\n"
            )
        };
        let mut on_host = [
            ("memory/pods/memory.limit_in_bytes", NO_LIMIT_V1),
            ("memory/pods/one/memory.limit_in_bytes", NO_LIMIT_V1),
        ];
        assert_eq!(limit(groups, &mounts("/"), &on_host), None);
        on_host[0].1 = "800\n";
        assert_eq!(limit(groups, &mounts("/"), &on_host), Some(800));
        let inside = [
            ("memory/memory.limit_in_bytes", NO_LIMIT_V1),
            (
                "memory/memory.stat",
                "rss 1\nhierarchical_memory_limit 900\n",
            ),
        ];
        assert_eq!(limit(groups, &mounts("/pods/one"), &inside), Some(900));
        assert_eq!(limit(groups, &mounts("/renamed"), &inside), Some(900));
    }
}
