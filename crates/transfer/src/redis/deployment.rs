//! What else belongs to a Redis: its replicas, Sentinels and users. Also whether it could later
//! follow the cluster as a replica.
//!
//! **Invariant**: a command that the user may not run makes a fact unknown, and is no error.

use std::collections::BTreeSet;

use mds_types::database::DatabaseCount;

use super::{Master, Reply};
use crate::Result;
use crate::error::refuse;

/// The port that `INFO` shows for a replica that has announced none, as an import does.
const NO_PORT: &str = ":0";

/// The value of a field in a line such as `ip=10.0.0.1,port=6379`.
fn field<'a>(line: &'a str, name: &str) -> Option<&'a str> {
    line.split([',', ' '])
        .find_map(|pair| pair.strip_prefix(name)?.strip_prefix('='))
}

/// The major and the minor number.
fn version_in(text: &str) -> Option<(u32, u32)> {
    let mut numbers = text.split('.').map(|number| number.parse().ok());
    Some((numbers.next()??, numbers.next()??))
}

impl Master {
    /// `None` if the server refuses the command.
    fn ask<const N: usize>(&mut self, words: [&str; N]) -> Result<Option<Reply>> {
        Ok(self
            .try_all(&[words])?
            .pop()
            .filter(|reply| !matches!(reply, Reply::Error(_))))
    }

    fn replica_addresses(&mut self) -> Result<Vec<String>> {
        let address =
            |line: &String| Some(format!("{}:{}", field(line, "ip")?, field(line, "port")?));
        Ok(self
            .info("replication")?
            .values()
            .filter_map(address)
            .collect())
    }

    /// Whether an import, or a similar tool, is connected as its replica.
    ///
    /// # Errors
    /// The connection has failed.
    pub fn is_followed_by_tool(&mut self) -> Result<bool> {
        Ok(self
            .replica_addresses()?
            .iter()
            .any(|address| address.ends_with(NO_PORT)))
    }

    /// The hosts of the Sentinels that monitor it. `None` if that is unknown.
    pub(crate) fn sentinels(&mut self) -> Result<Option<Vec<String>>> {
        let Some(reply) = self.ask(["CLIENT", "LIST", "TYPE", "pubsub"])? else {
            return Ok(None);
        };
        let is_sentinel = |name: &str| name.starts_with("sentinel-") && name.ends_with("-pubsub");
        let hosts: BTreeSet<String> = String::from_utf8_lossy(&reply.text())
            .lines()
            .filter(|line| field(line, "name").is_some_and(is_sentinel))
            .filter_map(|line| Some(field(line, "addr")?.rsplit_once(':')?.0.to_owned()))
            .collect();
        Ok(Some(Vec::from_iter(hosts)))
    }

    /// The addresses of its replicas, without imports and similar tools.
    fn promotable_replicas(&mut self) -> Result<Vec<String>> {
        let mut replicas = self.replica_addresses()?;
        replicas.retain(|replica| !replica.ends_with(NO_PORT));
        Ok(replicas)
    }

    /// A Sentinel would promote a replica, which has no fence, once this server stops.
    pub(crate) fn check_has_no_sentinel(&mut self) -> Result<()> {
        let Some(hosts) = self.sentinels()? else {
            if self.is_in_cluster || self.promotable_replicas()?.is_empty() {
                return Ok(());
            }
            return refuse(format!(
                "{} has replicas and refuses CLIENT LIST, so a Sentinel may make one of them a \
                 second master after the cut-over. Allow +client|list, or stop the replicas",
                self.connection.address
            ));
        };
        if hosts.is_empty() {
            return Ok(());
        }
        refuse(format!(
            "Sentinels on {} monitor {}, and would make a replica a second master after the \
             cut-over. Stop them, or send each SENTINEL REMOVE with the master's name",
            hosts.join(", "),
            self.connection.address
        ))
    }

    /// The names of its users. `None` if they are unknown.
    pub(crate) fn users(&mut self) -> Result<Option<Vec<String>>> {
        let name = |name: &Reply| String::from_utf8_lossy(&name.text()).into_owned();
        Ok(self
            .ask(["ACL", "USERS"])?
            .map(|reply| reply.elements().iter().map(name).collect()))
    }

    /// Names the servers that would attach themselves to a node that takes over its address.
    ///
    /// # Errors
    /// The connection has failed.
    pub fn cut_over_warnings(&mut self) -> Result<Vec<String>> {
        if self.is_in_cluster {
            return Ok(Vec::new());
        }
        let address = self.connection.address.clone();
        let replicas = self.promotable_replicas()?;
        let sentinels = match self.sentinels()? {
            Some(hosts) if !hosts.is_empty() => Some(format!(
                "Sentinels on {} monitor {address}",
                hosts.join(", ")
            )),
            None if !replicas.is_empty() => Some(format!(
                "Sentinels may monitor {address}, which refuses CLIENT LIST"
            )),
            _ => None,
        };
        let mut warnings = Vec::from_iter(sentinels.map(|sentinels| {
            format!(
                "{sentinels}. Stop them before the cut-over, or they promote a replica to a \
                 second master."
            )
        }));
        if !replicas.is_empty() {
            warnings.push(format!(
                "{address} has replicas at {}. Stop them at the cut-over, or they may serve \
                 outdated data.",
                replicas.join(", ")
            ));
        }
        Ok(warnings)
    }

    /// Says whether it can later follow a cluster with so many databases, and with which data.
    ///
    /// # Errors
    /// The connection has failed.
    pub fn way_back(&mut self, databases: DatabaseCount) -> Result<String> {
        let server = self.info("server")?;
        let version = |name: &str| version_in(server.get(name)?);
        let modules = self
            .ask(["INFO", "modules"])?
            .map(|reply| reply.text())
            .unwrap_or_default();
        let modules = String::from_utf8_lossy(&modules);
        let verdict = Candidate {
            is_in_cluster: self.is_in_cluster,
            redis: version("redis_version"),
            valkey: version("valkey_version"),
            has_json: modules.contains("name=ReJSON,"),
            has_search: modules.contains("name=search,"),
            databases: self
                .setting("databases")?
                .and_then(|count| mds_commands::integer(&count)),
        }
        .verdict(databases);
        Ok(format!(
            "the way back: {} {verdict}",
            self.connection.address
        ))
    }
}

/// What decides whether a server can be a replica of the cluster.
#[derive(Default)]
struct Candidate {
    is_in_cluster: bool,
    redis: Option<(u32, u32)>,
    valkey: Option<(u32, u32)>,
    has_json: bool,
    has_search: bool,
    databases: Option<i64>,
}

impl Candidate {
    fn verdict(&self, needed: DatabaseCount) -> String {
        const CANNOT: &str = "cannot follow this cluster as a replica";
        const MODULES: &str = "JSON documents or search indexes";
        let lacking = match (self.valkey, self.redis) {
            _ if self.is_in_cluster => {
                return format!("{CANNOT}, because it is in a Redis Cluster");
            }
            (Some((9.., _)), _) => Some(MODULES.to_owned()),
            (None, Some((8.., _))) if !self.has_json => Some(MODULES.to_owned()),
            (None, Some((8.., _))) => (!self.has_search).then(|| "search indexes".to_owned()),
            (Some(_), _) | (_, Some((7, _))) => Some(format!("hash fields that expire, {MODULES}")),
            (_, Some((6, 2..))) => Some(format!(
                "streams, function libraries, hash fields that expire, {MODULES}"
            )),
            (_, Some(_)) => return format!("{CANNOT}: upgrade it to Redis 7 first"),
            (_, None) => return "reports no version; a replica should have Redis 7".to_owned(),
        };
        let mut verdict = "can follow this cluster as a replica".to_owned();
        if self
            .databases
            .is_some_and(|count| count < needed.get().into())
        {
            verdict += &format!(" only after you set `databases {needed}` there");
        }
        verdict.extend(lacking.map(|data| format!(", as long as you store no {data}")));
        verdict
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_way_back_depends_on_the_version_the_modules_and_the_databases() {
        for (redis, valkey, has_modules, databases, ending) in [
            ("6.0.16", "", false, 16, "upgrade it to Redis 7 first"),
            (
                "6.2.6",
                "",
                false,
                16,
                "libraries, hash fields that expire, JSON documents or search indexes",
            ),
            (
                "7.4.0",
                "",
                true,
                16,
                "expire, JSON documents or search indexes",
            ),
            (
                "7.2.4",
                "9.1.0",
                false,
                16,
                "no JSON documents or search indexes",
            ),
            ("8.8.0", "", true, 16, "as a replica"),
            ("8.8.0", "", true, 1, "`databases 16` there"),
        ] {
            let candidate = Candidate {
                redis: version_in(redis),
                valkey: version_in(valkey),
                has_json: has_modules,
                has_search: has_modules,
                databases: Some(databases),
                ..Candidate::default()
            };
            let verdict = candidate.verdict(DatabaseCount::BASE);
            assert!(verdict.ends_with(ending), "{redis}");
        }
    }

    #[test]
    fn the_way_back_needs_as_many_databases_as_the_cluster_has() {
        let candidate = Candidate {
            redis: version_in("8.8.0"),
            databases: Some(16),
            ..Candidate::default()
        };
        let verdict = candidate.verdict(DatabaseCount::nearest(64));
        assert!(verdict.contains("`databases 64` there"), "{verdict}");
    }
}
