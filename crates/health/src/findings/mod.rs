//! What is wrong with a cluster, why, and what to do about it.

mod agreement;
mod backups;
mod compaction;
mod databases;
mod feature_level;
mod hosts;
mod indexes;
mod loading;
mod nodes;
mod redis_replica;
mod redis_servers;
mod redundancy;
mod regions;
mod repairs;
mod zones;

use mds_types::ClusterId;

use crate::cluster::{Cluster, Node};
use crate::health::{Advice, Finding, Level, RegionHealth, Restart, RestartAnswer};
use crate::words::{capital, counted, list, names};

/// A finding in the making.
pub(crate) struct Draft {
    kind: &'static str,
    pub(crate) level: Level,
    /// The title as a clause, without a capital or a full stop.
    clause: String,
    /// The clause begins with the name of a node, whose spelling must be kept.
    begins_with_name: bool,
    /// The first thing to do, in a few words.
    remedy: Option<String>,
    why: String,
    todo: Vec<Advice>,
    nodes: Vec<String>,
}

impl Draft {
    fn new(kind: &'static str, level: Level, clause: impl Into<String>) -> Draft {
        Draft {
            kind,
            level,
            clause: clause.into(),
            begins_with_name: false,
            remedy: None,
            why: String::new(),
            todo: Vec::new(),
            nodes: Vec::new(),
        }
    }

    fn about(mut self, nodes: &[&Node]) -> Draft {
        let begins = |node: &&Node| !node.name.is_empty() && self.clause.starts_with(node.name);
        self.begins_with_name = nodes.iter().any(begins);
        self.nodes = nodes.iter().map(|node| node.id.to_string()).collect();
        self
    }

    fn why(mut self, why: impl Into<String>) -> Draft {
        self.why = why.into();
        self
    }

    /// Sets the remedy, unless there is one already.
    fn remedy(mut self, remedy: impl Into<String>) -> Draft {
        self.remedy.get_or_insert(remedy.into());
        self
    }

    fn advise(mut self, text: impl Into<String>) -> Draft {
        let (text, command) = (text.into(), None);
        self.todo.push(Advice { text, command });
        self
    }

    /// Advises to run `mydatastore` with these arguments.
    fn command(mut self, text: impl Into<String>, arguments: &str) -> Draft {
        let (text, command) = (text.into(), Some(format!("mydatastore {arguments}")));
        self.todo.push(Advice { text, command });
        self
    }

    /// Advises a command that is also the remedy.
    fn solve(self, text: impl Into<String>, arguments: &str) -> Draft {
        let remedy = format!("run `mydatastore {arguments}`");
        self.command(text, arguments).remedy(remedy)
    }

    pub(crate) fn summary(&self) -> String {
        match &self.remedy {
            Some(remedy) => format!("{}; {remedy}", self.clause),
            None => self.clause.clone(),
        }
    }

    pub(crate) fn finish(self) -> Finding {
        let title = match self.begins_with_name {
            true => self.clause,
            false => capital(&self.clause),
        };
        Finding {
            kind: self.kind.to_owned(),
            level: self.level,
            title: title + ".",
            why: self.why,
            todo: self.todo,
            nodes: self.nodes,
        }
    }
}

/// All findings, the most severe first. The first is never a note.
pub(crate) fn of(
    cluster: &Cluster,
    restarts: &[Restart],
    regions: &[RegionHealth],
    now_ms: u64,
) -> Vec<Draft> {
    if cluster.view.config.is_none() {
        return vec![no_cluster(cluster)];
    }
    let mut found = Vec::from_iter(hosts::foreign_node(cluster));
    let region_down = regions::unreachable(cluster, regions);
    let is_region_down = region_down.is_some();
    found.extend(region_down.or_else(|| redundancy::missing_replicas(cluster, restarts)));
    found.extend(repairs::of(cluster));
    found.extend(agreement::change_lacks_space(cluster));
    found.extend(agreement::quorums_wait_for_space(cluster));
    found.extend(nodes::not_serving(cluster));
    found.extend(agreement::raft_diverged(cluster, restarts));
    let checks = [
        nodes::unknown,
        agreement::stale_view,
        nodes::expired_certificates,
        nodes::broken_links,
        nodes::unstable_links,
        redundancy::rebuilding,
        agreement::no_leader,
        agreement::raft_lag,
        agreement::blocked_change,
        nodes::damage,
        nodes::promises_full,
        nodes::disk_space,
        compaction::stalled,
        compaction::behind,
        nodes::clocks,
        redundancy::too_few_replicas,
        redundancy::verification_lag,
        redundancy::gaps,
        databases::lagging,
        databases::inconsistent,
        nodes::down_without_data,
        regions::setting_differs,
        zones::setting_differs,
        zones::too_small,
        regions::voters_elsewhere,
        redundancy::weak_quorums,
        loading::closed_keyspaces,
        indexes::stalled_builds,
        feature_level::held,
        backups::not_running,
        hosts::failed_saves,
        redis_servers::sentinels,
        redis_servers::refused_replicas,
        redis_replica::link,
        hosts::min_replicas_unmet,
        hosts::listed_host_missing,
        hosts::loopback_only,
        hosts::settings_differ,
        redundancy::catching_up,
        nodes::undecided,
    ];
    found.extend(checks.iter().filter_map(|check| check(cluster)));
    found.extend(regions::plain_n(cluster, regions));
    found.extend(regions::without_replicas(cluster, regions));
    if is_region_down {
        let has_voters = cluster.is_majority(cluster.voters_up());
        found.retain(|it| it.kind != "verification_lag" && (it.kind != "no_leader" || has_voters));
    }
    let followers = cluster.view.followers.values();
    found.extend(followers.filter_map(|follower| {
        backups::lag(follower, now_ms).or_else(|| backups::failing(follower))
    }));
    if found.iter().all(|draft| draft.level == Level::Note) {
        found.push(well(cluster, restarts));
    }
    found.sort_by_key(|draft| draft.level);
    found
}

fn no_cluster(cluster: &Cluster) -> Draft {
    let view = cluster.view;
    let peers = || view.peers.values().filter(|peer| peer.alive);
    if peers().any(|peer| peer.cluster != ClusterId::NONE) {
        let clause = "this node has not joined its cluster yet";
        return Draft::new("not_joined", Level::Warning, clause)
            .why("It has found a cluster, and is waiting for the Raft leader to add it.")
            .advise("Ask a member for the health of the cluster.")
            .remedy("ask another node");
    }
    let mut seen: Vec<String> = peers().map(|peer| peer.info.name.clone()).collect();
    seen.push(view.my_info.name.clone());
    seen.sort();
    let (why, init) = match seen.len() {
        1 => (format!("{} sees no other node.", seen[0]), "init".into()),
        count => (
            format!("{count} nodes see each other: {}.", list(seen, "and")),
            format!("init --nodes {count}"),
        ),
    };
    Draft::new("no_cluster", Level::Warning, "no cluster yet")
        .why(why)
        .solve("When all nodes are listed, run this on one of them:", &init)
        .advise(
            "If a node is missing, check the seeds that it was started with. If these nodes are to \
             join an existing cluster, do not run `init`: they have to reach one of its members.",
        )
}

/// The nodes that must not stop, each with that decision.
fn refusals<'a>(
    cluster: &'a Cluster,
    restarts: &'a [Restart],
) -> impl Iterator<Item = (&'a Node<'a>, &'a Restart)> {
    let nodes = cluster.nodes.iter().zip(restarts);
    nodes.filter(|(_, restart)| restart.answer == RestartAnswer::No)
}

fn needed<'a>(cluster: &'a Cluster, restarts: &'a [Restart]) -> Vec<&'a Node<'a>> {
    refusals(cluster, restarts).map(|(node, _)| node).collect()
}

fn well(cluster: &Cluster, restarts: &[Restart]) -> Draft {
    let holders = cluster.those(|node| node.holds_data).len();
    let serve = match holders {
        1 => "1 node is serving".to_owned(),
        _ => format!("{holders} nodes are serving"),
    };
    let needed = needed(cluster, restarts);
    let mut restarts = restarts.iter();
    let restart = match restarts.find(|restart| restart.answer == RestartAnswer::Later) {
        _ if needed.len() >= holders => "Requests fail while any node is stopped.".to_owned(),
        Some(later) => format!("Do not restart a node now: {}.", later.reason),
        None if needed.is_empty() => "Any one node may be restarted.".to_owned(),
        None => format!("Do not stop {}.", names(&needed)),
    };
    let config = &cluster.view.rings.current.config;
    let mut replicas = counted(config.replicas, "replica");
    if cluster.is_placed_by_region() {
        replicas += &format!(" ({})", config.quorums().n());
    }
    Draft::new("well", Level::Well, format!("all is well: {serve}"))
        .why(format!("Every partition has {replicas}. {restart}"))
}
