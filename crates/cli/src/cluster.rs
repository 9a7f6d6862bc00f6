//! `init`, `ring`, `digest`.

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use mds_http::bodies::{
    ConfigBody, DigestBody, InitBody, MembersBody, QuorumValue, ReplicasValue, RingBody, StatusBody,
};
use mds_http::database::PartitionDigest;
use mds_units as units;
use serde::Serialize;

use super::NodeArgs;
use super::members::ask_each;
use crate::client::{Client, Tried, try_init};
use crate::output::{self, Failure, good_or_bad};
use crate::wait;

/// A digest reads all data of a node.
const DIGEST_PATIENCE: Duration = Duration::from_secs(305);

/// Replicas differ for a moment while something is written, or while tombstones are collected. What
/// differs is looked at again, so many times in all.
const LOOKS_MAX: u32 = 5;

/// Between two looks.
const LOOK_PAUSE: Duration = Duration::from_secs(1);

/// Arguments of `init`.
#[derive(Args, Debug)]
pub struct InitArgs {
    /// Minimum number of nodes in the initial ring [default: the nodes currently known]
    #[arg(long, value_name = "NODES")]
    nodes: Option<u32>,
    /// Number of replicas of each key (N), or one for each region, such as us=3,eu=3 [default: 3,
    /// or the number of nodes if that is lower]
    #[arg(long, value_name = "N")]
    n: Option<ReplicasValue>,
    /// Number of replicas that must answer a read (R), `local` or `each` [default: a majority of N]
    #[arg(long, value_name = "R")]
    r: Option<QuorumValue>,
    /// Number of replicas that must store a write (W), `local` or `each` [default: a majority of N]
    #[arg(long, value_name = "W")]
    w: Option<QuorumValue>,
    /// Number of partitions, a power of two [default: 256]
    #[arg(long, value_name = "PARTITIONS")]
    partitions: Option<u16>,
    /// Succeed without changes if the cluster is already initialized
    #[arg(long)]
    if_unborn: bool,
    /// Keep retrying for this many seconds while nodes are missing
    #[arg(long, value_name = "SECONDS", default_value_t = 0, value_parser = units::whole_seconds)]
    wait_s: u64,
    #[command(flatten)]
    node: NodeArgs,
}

/// Pause between two tries to give birth to a cluster.
const INIT_PAUSE: Duration = Duration::from_secs(1);

/// Arguments of `ring`.
#[derive(Args, Debug)]
pub struct RingArgs {
    /// Also print the replica set of each partition
    #[arg(long)]
    partitions: bool,
    #[command(flatten)]
    node: NodeArgs,
}

/// Runs `init`.
pub fn init(args: &InitArgs) -> Result<(), Failure> {
    let body = InitBody {
        nodes: args.nodes,
        n: args.n.clone(),
        r: args.r,
        w: args.w,
        partition_count: args.partitions,
    };
    let client = args.node.client()?;
    // `None`: the node has a cluster, which --if-unborn accepts.
    let attempt = || -> Result<Option<Tried>, Failure> {
        let tried = match args.if_unborn && hears_no_seed(&client) {
            true => Tried::Not(Failure::unavailable(
                "none of this node's seeds responds, and they may already form a cluster: start \
                 one of them, or run init without --if-unborn to create a cluster without them",
            )),
            false => try_init(&client, &body)?,
        };
        let exists = args.if_unborn && !matches!(tried, Tried::Born(_)) && is_born(&client);
        Ok((!exists).then_some(tried))
    };
    let pauses = wait::every(INIT_PAUSE, Duration::from_secs(args.wait_s));
    let tried = wait::until(pauses, attempt, |tried| match tried {
        // This node is about to join the cluster that it has found.
        Ok(Some(Tried::ThereIsOne(_))) => !args.if_unborn,
        Ok(Some(Tried::Not(failure))) => failure.code() != Failure::unavailable("").code(),
        _ => true,
    });
    let status = match tried? {
        Some(Tried::Born(status)) => *status,
        Some(Tried::Not(failure)) => return Err(failure),
        Some(Tried::ThereIsOne(failure)) if !args.if_unborn => return Err(failure),
        Some(Tried::ThereIsOne(_)) | None => return nothing_to_do(&client, args.node.json),
    };
    let text = format!(
        "cluster {} initialized: {}",
        status.cluster,
        agreed(&status)
    );
    output::json_or_line(args.node.json, &status, text)
}

/// The result of `init --if-unborn` where there is a cluster.
fn nothing_to_do(client: &Client, json: bool) -> Result<(), Failure> {
    match json {
        true => output::json(&client.get::<StatusBody>("/v1/status")?),
        false => output::line("the cluster is already initialized: nothing to do"),
    }
}

/// Whether a node is part of a cluster.
fn is_born(client: &Client) -> bool {
    let status: Result<StatusBody, Failure> = client.get("/v1/status");
    status.is_ok_and(|status| status.config.is_some())
}

/// Whether a node has been given seeds and has heard of nobody: then nobody can say whether there
/// is a cluster.
fn hears_no_seed(client: &Client) -> bool {
    let (status, config): (Result<StatusBody, Failure>, Result<ConfigBody, Failure>) =
        (client.get("/v1/status"), client.get("/v1/config"));
    let (Ok(status), Ok(config)) = (status, config) else {
        return false;
    };
    let value = |name: &str| {
        let field = config.node.iter().find(|field| field.name == name);
        field.map_or("", |field| field.value.as_str())
    };
    let own = [value("peer_advertise"), value("peer_listen")];
    let mut seeds = value("seeds").split(',').map(str::trim);
    status.members.len() <= 1 && seeds.any(|seed| !seed.is_empty() && !own.contains(&seed))
}

pub(super) fn agreed(status: &StatusBody) -> String {
    match &status.config {
        Some(config) => format!(
            "N={} R={} W={}, {} partitions",
            config.quorums().n(),
            config.r,
            config.w,
            config.partition_count
        ),
        None => "not initialized: run `mydatastore init`".to_owned(),
    }
}

/// Runs `ring`.
pub fn ring(args: &RingArgs) -> Result<(), Failure> {
    let ring: RingBody = args.node.client()?.get("/v1/ring")?;
    if args.node.json {
        return output::json(&ring);
    }
    let by_region = match ring.regions.is_empty() {
        true => String::new(),
        false => format!(
            " ({})",
            mds_types::Replication::ByRegion(ring.regions.clone())
        ),
    };
    output::line(format!(
        "ring version {}: {} partitions, {} replicas each{by_region}",
        ring.version, ring.partition_count, ring.n
    ))?;
    let mut heads = vec![
        "node",
        "partitions",
        "primary for",
        "of fair share",
        "weight",
        "zone",
        "id",
    ];
    let has_regions = ring.members.iter().any(|it| !it.region.is_empty());
    heads.splice(1..1, has_regions.then_some("region"));
    let mut members = Vec::from_iter(&ring.members);
    members.sort_by_key(|member| (&member.region, output::name_order(&member.name)));
    let rows = members.into_iter().map(|member| {
        let mut row = vec![
            member.name.clone(),
            member.partitions.to_string(),
            member.primaries.to_string(),
            format!("{}.{}%", member.load_milli / 10, member.load_milli % 10),
            member.weight.to_string(),
            member.zone.clone(),
            member.id.clone(),
        ];
        row.splice(1..1, has_regions.then(|| member.region.clone()));
        row
    });
    output::fitted(&heads, rows.collect())?;
    if args.partitions {
        let mut table = output::table(&["partition", "replicas, primary first"]);
        for (partition, replicas) in ring.partitions.iter().enumerate() {
            let names: Vec<&str> = replicas
                .iter()
                .map(|&index| name_of(&ring, index))
                .collect();
            table.add_row([partition.to_string(), names.join(" ")]);
        }
        output::line(table)?;
    }
    Ok(())
}

fn name_of(ring: &RingBody, index: usize) -> &str {
    ring.members
        .get(index)
        .map_or("?", |member| member.name.as_str())
}

/// What `digest` found.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize)]
struct Comparison {
    /// Partitions whose replicas all hold the same bytes.
    equal: usize,
    /// Partitions in which no difference was found, but of which a replica could not be asked.
    uncompared: usize,
    /// Records in the partitions that do not differ, tombstones included, counted once.
    records: u64,
    /// Tombstones in the partitions that do not differ.
    tombstones: u64,
    /// Partitions whose replicas differ.
    different: Vec<Difference>,
    /// Replicas that could not be asked, and why.
    silent: BTreeMap<String, String>,
}

/// A partition whose replicas do not all hold the same.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
struct Difference {
    partition: usize,
    /// By node name; none where the replica could not be asked or does not know the partition.
    replicas: BTreeMap<String, Option<PartitionDigest>>,
}

impl Comparison {
    /// What still differs: a partition that has just begun to was equal a moment ago.
    fn since(mut self, before: &Comparison) -> Comparison {
        // That is only known if all replicas were asked then.
        if !before.silent.is_empty() {
            return self;
        }
        let found = self.different.len();
        self.different.retain(|now| {
            before
                .different
                .iter()
                .any(|was| was.partition == now.partition)
        });
        self.equal += found - self.different.len();
        self
    }
}

/// Runs `digest`.
pub fn digest(args: &NodeArgs) -> Result<ExitCode, Failure> {
    let client = args.client()?;
    let mut comparison = look(&client)?;
    for _ in 1..LOOKS_MAX {
        if comparison.different.is_empty() {
            break;
        }
        std::thread::sleep(LOOK_PAUSE);
        comparison = look(&client)?.since(&comparison);
    }
    output::json_or_show(args.json, &comparison, print_comparison)?;
    let same = comparison.different.is_empty() && comparison.silent.is_empty();
    Ok(ExitCode::from(u8::from(!same)))
}

/// Asks all nodes on the ring what they hold now.
fn look(client: &Client) -> Result<Comparison, Failure> {
    let ring: RingBody = client.get("/v1/ring")?;
    let members: MembersBody = client.get("/v1/members")?;
    let asked = ring.members.iter().map(|one| (&one.id, &one.name));
    let (answers, silent) =
        ask_each::<DigestBody>(client, &members, asked, "/v1/digest", DIGEST_PATIENCE);
    let digests = answers.into_iter().map(|body| (body.node, body.partitions));
    let silent = silent.into_iter().map(|one| (one.name, one.reason));
    Ok(compare(&ring, &digests.collect(), silent.collect()))
}

/// Compares, by the ring, what each partition's replicas hold. A partition that a replica does not
/// mention is empty there.
fn compare(
    ring: &RingBody,
    digests: &BTreeMap<String, Vec<PartitionDigest>>,
    silent: BTreeMap<String, String>,
) -> Comparison {
    let mut comparison = Comparison {
        silent,
        ..Comparison::default()
    };
    for (partition, replicas) in ring.partitions.iter().enumerate() {
        let held = |index: &usize| {
            let member = ring.members.get(*index)?;
            let digest = digests.get(&member.id).and_then(|held| {
                held.iter()
                    .find(|one| usize::from(one.partition.0) == partition)
            });
            Some((member, digest))
        };
        let held: Vec<_> = replicas.iter().filter_map(held).collect();
        let asked = held
            .iter()
            .filter(|(member, _)| digests.contains_key(&member.id));
        let mut contents: Vec<_> = asked
            .map(|(_, digest)| digest.filter(|one| one.records > 0))
            .collect();
        let are_all_asked = contents.len() == replicas.len();
        contents.dedup();
        if contents.len() <= 1 {
            match are_all_asked {
                true => comparison.equal += 1,
                false => comparison.uncompared += 1,
            }
            let content = contents.first().copied().flatten();
            comparison.records += content.map_or(0, |one| one.records);
            comparison.tombstones += content.map_or(0, |one| one.tombstones);
        } else {
            let replicas = held
                .iter()
                .map(|(member, digest)| (member.name.clone(), digest.cloned()));
            comparison.different.push(Difference {
                partition,
                replicas: replicas.collect(),
            });
        }
    }
    comparison
}

fn print_comparison(comparison: &Comparison) -> Result<(), Failure> {
    if !comparison.different.is_empty() {
        let mut table = output::table(&["partition", "replica", "records", "tombstones", "digest"]);
        for difference in &comparison.different {
            let replicas = difference.replicas.iter();
            for (name, digest) in
                replicas.filter(|(name, _)| !comparison.silent.contains_key(*name))
            {
                let (records, tombstones, hash) = match digest {
                    Some(one) => (one.records, one.tombstones, one.digest.as_str()),
                    None => (0, 0, "empty"),
                };
                table.add_row([
                    difference.partition.to_string(),
                    name.clone(),
                    records.to_string(),
                    tombstones.to_string(),
                    hash.to_owned(),
                ]);
            }
        }
        output::line(table)?;
    }
    for (name, reason) in &comparison.silent {
        output::line(format!(
            "{}: not compared: {reason}",
            good_or_bad(false, name)
        ))?;
    }
    output::line(summary(comparison))
}

/// The last line of `digest`.
fn summary(comparison: &Comparison) -> String {
    let is_equal = comparison.different.is_empty();
    let verdict = match (is_equal, comparison.silent.is_empty()) {
        (false, _) => "different",
        (true, true) => "equal",
        (true, false) => "inconclusive",
    };
    let extent = match comparison.uncompared {
        0 => " on all replicas queried".to_owned(),
        count => format!(", {count} not compared because a replica could not be queried"),
    };
    format!(
        "{}: {} partitions equal{extent} ({} records, {} of them tombstones), {} different",
        good_or_bad(verdict == "equal", verdict),
        comparison.equal,
        comparison.records,
        comparison.tombstones,
        comparison.different.len()
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use mds_http::bodies::RingMemberBody;
    use mds_types::PartitionId;

    fn ring() -> RingBody {
        let member = |name: &str| RingMemberBody {
            id: format!("id-{name}"),
            name: name.to_owned(),
            region: String::new(),
            zone: String::new(),
            weight: 100,
            partitions: 2,
            primaries: 1,
            load_milli: 1000,
        };
        RingBody {
            regions: Default::default(),
            version: 1,
            partition_count: 2,
            n: 2,
            members: vec![member("a"), member("b"), member("c")],
            partitions: vec![vec![0, 1], vec![1, 2]],
        }
    }

    fn digest(partition: u16, digest: &str, records: u64) -> PartitionDigest {
        PartitionDigest {
            partition: PartitionId(partition),
            records,
            tombstones: 0,
            digest: digest.to_owned(),
        }
    }

    #[test]
    fn only_replicas_of_a_partition_are_compared() {
        let mut digests = BTreeMap::from([
            (
                "id-a".to_owned(),
                vec![digest(0, "x", 1), digest(1, "no replica of it", 7)],
            ),
            ("id-b".to_owned(), vec![digest(0, "x", 1), digest(1, "", 0)]),
            ("id-c".to_owned(), vec![]),
        ]);
        let same = compare(&ring(), &digests, BTreeMap::new());
        assert_eq!((same.equal, same.records, same.different.len()), (2, 1, 0));

        digests.insert("id-c".to_owned(), vec![digest(1, "y", 1)]);
        let other = compare(&ring(), &digests, BTreeMap::new());
        assert_eq!((other.equal, other.different.len()), (1, 1));
        assert_eq!(other.different[0].partition, 1);
        assert_eq!(other.different[0].replicas["b"], Some(digest(1, "", 0)));

        assert_eq!(other.since(&same).different.len(), 0, "it has just begun");
        let other = compare(&ring(), &digests, BTreeMap::new());
        let still = compare(&ring(), &digests, BTreeMap::new()).since(&other);
        assert_eq!((still.equal, still.different.len()), (1, 1));

        digests.remove("id-c");
        let silent = BTreeMap::from([("c".to_owned(), "it is down".to_owned())]);
        let partial = compare(&ring(), &digests, silent.clone());
        assert_eq!((partial.equal, partial.uncompared), (1, 1));
        assert_eq!(other.since(&partial).different.len(), 1, "never seen equal");

        let nobody = compare(&ring(), &BTreeMap::new(), silent);
        assert_eq!(
            summary(&nobody),
            "inconclusive: 0 partitions equal, 2 not compared because a replica could not be \
             queried (0 records, 0 of them tombstones), 0 different"
        );
    }
}
