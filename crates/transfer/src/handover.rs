//! Hands the databases over to the Redis or Valkey that follows them as a replica.
//!
//! ```text
//! open -> Fenced -> Promoting -> Promoted
//! ```
//!
//! The fence is a load that closes all databases and keeps their data. Its note has the stage,
//! which is stored before its work begins. So the same command continues where another has died.
//!
//! **Invariants**
//!
//! 1. The replica is promoted only behind the fence, and only once it has every write.
//! 2. The fence is lifted without `--force` only if no promotion can have been sent, or if the
//!    replica has refused it. So both sides are never writable together.
//! 3. A handover that fails or is interrupted before the promotion lifts its fence.

use bytes::Bytes;
use mds_types::database::HANDOVER_NOTE_PREFIX;
use serde::{Deserialize, Serialize};

use crate::cluster::has_prefix;
use crate::error::refuse;
use crate::indexed::count_documents;
use crate::redis::{Master, Replication, indexed_documents};
use crate::session::id_from;
use crate::verify::{Report, Verifier};
use crate::wire::{Change, Load};
use crate::{Cluster, Error, Index, Live, Result, Rules, fence, indexes_of};

/// How often the replica is asked for its offset, and how often before the cluster is asked again.
const POLL_MS: u64 = 5;
const POLLS_PER_ROUND: usize = 100;

/// How long a replica may take to catch up.
const WAIT_MS_MAX: u64 = 30_000;

/// The keys of each database that are compared while writes are stopped.
const SAMPLE_KEYS: usize = 100;

const STAYS_CLOSED: &str = "\nThe databases stay closed: run the same command again.";

/// They make a replica a master that has saved its data. `CONFIG REWRITE` is not among them,
/// because it can make a password readable for all.
pub const PROMOTION_COMMANDS: [&str; 3] = [
    "REPLICAOF NO ONE",
    "CONFIG SET min-replicas-to-write 0",
    "SAVE",
];

/// The advice that follows each error that an outage of the cluster can cause.
pub fn if_cluster_is_down() -> String {
    format!(
        "\nIf the cluster is down or has lost its data, the replica may have the last copy. To \
         promote it by hand, stop all nodes and Sentinels, and send it:\n  {}\n\
         Remove any `replicaof` from its configuration. It lacks the writes since its link ended, \
         and about a second before that.",
        PROMOTION_COMMANDS.join("\n  ")
    )
}

/// Which keys are compared while the databases are closed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Comparison {
    /// All keys if the replica may lack some, and otherwise a sample.
    AsNeeded,
    /// A sample.
    Sample,
    /// All keys.
    All,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Stage {
    /// Clients get `LOADING`, and the replica is still read-only.
    Fenced,
    /// It may have been promoted.
    Promoting,
    Promoted,
}

/// What the cluster stores of a handover.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
struct Note {
    stage: Stage,
    /// The URL of the replica, without a login.
    target: String,
    /// The ID of the stream that it follows.
    replication_id: String,
}

/// The closed databases.
#[derive(Clone)]
struct Fence {
    id: u64,
    databases: Vec<u8>,
    note: Note,
}

impl Fence {
    fn current(cluster: &dyn Cluster) -> Result<Option<Fence>> {
        let Some(load) = cluster.state()?.load else {
            return Ok(None);
        };
        let note = load.note.strip_prefix(HANDOVER_NOTE_PREFIX);
        match note.and_then(|note| serde_json::from_str(note).ok()) {
            Some(note) => Ok(Some(Fence {
                id: load.id,
                databases: load.databases,
                note,
            })),
            None => refuse("an import or a restore is in progress: see `mydatastore status`"),
        }
    }

    fn load(&self) -> Load {
        Load {
            id: self.id,
            databases: self.databases.clone(),
            cluster_keys: false,
            note: format!("{HANDOVER_NOTE_PREFIX}{}", serde_json::json!(self.note)),
        }
    }

    fn at(&self, stage: Stage) -> Fence {
        let mut next = self.clone();
        next.note.stage = stage;
        next
    }
}

/// It is refused if another command has changed the fence meanwhile.
fn change(cluster: &dyn Cluster, was: Option<&Fence>, becomes: Option<&Fence>) -> Result<()> {
    cluster.change(&Change {
        was: was.map(Fence::load),
        becomes: becomes.map(Fence::load),
        prefixes: Vec::new(),
    })
}

/// How a handover has ended.
#[derive(Clone, Debug)]
pub enum Outcome {
    /// This command has promoted the replica.
    Promoted {
        /// The comparison before that.
        report: Report,
        /// The time in which this command has kept both sides from taking writes.
        pause_ms: u64,
        /// A sentence for each kind of data that the replica does not have.
        left_behind: Vec<String>,
    },
    /// An earlier one has.
    PromotedEarlier,
}

/// One run of the command.
pub struct Handover<'a> {
    /// The cluster.
    pub cluster: &'a dyn Cluster,
    /// Sends `INFO replication` to its single-Redis port.
    pub replication: &'a dyn Fn() -> Result<Replication>,
    /// The last step that can fail without effect.
    pub confirm: &'a dyn Fn() -> Result<()>,
    /// The replica.
    pub replica: &'a mut Master,
    /// Its URL, without a login.
    pub target: String,
    /// Which keys are compared.
    pub comparison: Comparison,
    /// The names of the cluster's users.
    pub users: Vec<String>,
    /// The number of Sentinels that monitor a node.
    pub sentinel_count: u64,
    /// Tells the user something before the databases close.
    pub announce: &'a dyn Fn(&str),
    /// A random number.
    pub seed: u64,
}

impl Handover<'_> {
    /// Fences the cluster, waits for the replica, compares, and promotes it.
    ///
    /// # Errors
    /// The message says which side accepts writes.
    pub fn run(mut self) -> Result<Outcome> {
        let earlier = Fence::current(self.cluster)?;
        let fence = match &earlier {
            Some(fence) if self.was_promoted(fence)? => return Ok(Outcome::PromotedEarlier),
            Some(fence) => fence.clone(),
            None => self.prepare()?,
        };
        let left_behind = self.check_sentinels().and_then(|()| self.left_behind());
        let left_behind =
            left_behind.map_err(|error| self.undo(&fence.at(Stage::Fenced), error))?;
        let began_ms = self.cluster.now_ms();
        let compared = self.fence_and_compare(earlier.as_ref(), &fence);
        let report = compared.map_err(|error| self.undo(&fence.at(Stage::Fenced), error))?;
        self.promote(&fence)?;
        let pause_ms = self.cluster.now_ms().saturating_sub(began_ms);
        Ok(Outcome::Promoted {
            report,
            pause_ms,
            left_behind,
        })
    }

    /// Whether the command that has raised this fence has promoted the replica.
    fn was_promoted(&mut self, fence: &Fence) -> Result<bool> {
        let Note { stage, target, .. } = &fence.note;
        if *target != self.target {
            return refuse(format!(
                "a handover to {target} has closed the databases: repeat it with that URL, or run \
                 `mydatastore handover --abort`"
            ));
        }
        let replica = self.replica.replication()?;
        let has_stream = replica.ids.contains(&fence.note.replication_id);
        match stage {
            Stage::Fenced | Stage::Promoting if !replica.is_master => Ok(false),
            Stage::Promoting if has_stream => {
                change(self.cluster, Some(fence), Some(&fence.at(Stage::Promoted))).map(|()| true)
            }
            Stage::Promoted if replica.is_master => Ok(true),
            Stage::Promoted => refuse(format!(
                "{target} was promoted, and is a replica again: stop its Sentinels, send it \
                 REPLICAOF NO ONE, and remove `replicaof` from its configuration"
            )),
            Stage::Fenced | Stage::Promoting => refuse(format!(
                "{target} is a master, but was restarted or promoted by hand, so it may lack \
                 writes. The databases stay closed: `mydatastore handover --abort --force` opens \
                 them"
            )),
        }
    }

    /// Does all that is possible while clients are still served.
    fn prepare(&mut self) -> Result<Fence> {
        let replication_id = self.catch_up()?;
        Ok(Fence {
            id: id_from(self.seed),
            databases: self.cluster.state()?.databases.all().collect(),
            note: Note {
                stage: Stage::Fenced,
                target: self.target.clone(),
                replication_id,
            },
        })
    }

    /// A Sentinel knows a node as the master, so it would demote the promoted server.
    fn check_sentinels(&mut self) -> Result<()> {
        let hosts = self.replica.sentinels()?.unwrap_or_default();
        let found = if !hosts.is_empty() {
            format!("Sentinels on {} monitor {}", hosts.join(", "), self.target)
        } else if self.sentinel_count > 0 {
            "Sentinels, which `mydatastore status` names, monitor this cluster".to_owned()
        } else {
            return Ok(());
        };
        refuse(format!(
            "{found}, and would make the promoted server a replica again. Stop them, or send each \
             SENTINEL REMOVE with the master's name. After the handover, let them monitor the \
             promoted server"
        ))
    }

    /// Names what the link does not replicate.
    fn left_behind(&mut self) -> Result<Vec<String>> {
        let mut sentences = Vec::new();
        let records = Live {
            cluster: self.cluster,
            load: None,
            partition_count: self.cluster.state()?.partition_count,
        };
        if has_prefix(&records, (None, &Bytes::new()), self.cluster.now_ms())? {
            sentences.push(
                "The keys of the Cluster port stay here, and are still served: `mydatastore export \
                 --db cluster` copies them."
                    .to_owned(),
            );
        }
        let present = self.replica.users()?;
        let lacks = present.as_ref().map_or("may lack", |_| "lacks");
        let present = present.unwrap_or_else(|| vec!["default".to_owned()]);
        let mut missing = self.users.clone();
        missing.retain(|name| !present.contains(name));
        if !missing.is_empty() {
            sentences.push(format!(
                "{} {lacks} these users: {}. Create them there with ACL SETUSER.",
                self.target,
                missing.join(", ")
            ));
        }
        Ok(sentences)
    }

    /// Waits until the replica has every write that was acknowledged before. Returns the ID of its
    /// stream.
    fn catch_up(&mut self) -> Result<String> {
        let until_ms = self.cluster.now_ms() + WAIT_MS_MAX;
        while self.cluster.now_ms() <= until_ms {
            let own = (self.replication)()?;
            let [id, _] = own.ids;
            for _ in 0..POLLS_PER_ROUND {
                let replica = self.replica.replication()?;
                self.check_link(&replica, &id)?;
                if replica.offset >= own.offset {
                    return Ok(id);
                }
                self.cluster.pause(POLL_MS);
            }
        }
        Err(Error::Unavailable(format!(
            "{} has not caught up within {} s: see `mydatastore status`{}",
            self.target,
            WAIT_MS_MAX / 1_000,
            if_cluster_is_down()
        )))
    }

    fn check_link(&self, replica: &Replication, id: &str) -> Result<()> {
        let why = if replica.is_master {
            "is no replica: send it REPLICAOF with the address of a node"
        } else if !replica.is_link_up {
            &format!(
                "has no link, or is loading its copy: see `mydatastore status`, and its log{}",
                if_cluster_is_down()
            )
        } else if replica.ids[0] != id {
            "does not follow this cluster"
        } else if !replica.is_read_only {
            "accepts writes already: set its `replica-read-only` to yes"
        } else {
            return Ok(());
        };
        refuse(format!("{} {why}", self.target))
    }

    /// A replica ignores its `maxmemory` only until it is promoted.
    fn check_memory(&mut self) -> Result<()> {
        let limit = self.replica.figure("memory", "maxmemory")?;
        let used = self.replica.figure("memory", "used_memory")?;
        if limit > 0 && used > limit {
            return refuse(format!(
                "{} uses {used} bytes, and its maxmemory is {limit}. As a master it would evict \
                 keys or refuse writes: raise that setting",
                self.target
            ));
        }
        Ok(())
    }

    /// A master refuses all writes after it has failed to save.
    fn check_persistence(&mut self) -> Result<()> {
        let fields = self.replica.info("persistence")?;
        let has_failed = |name: &str| fields.get(name).is_some_and(|status| status == "err");
        let on_error = self.replica.setting("stop-writes-on-bgsave-error")?;
        let save_points = self.replica.setting("save")?;
        let stops_writes = on_error.is_none_or(|value| value != "no")
            && save_points.is_none_or(|value| !value.is_empty());
        let failed = if has_failed("aof_last_write_status") {
            "write to its AOF"
        } else if has_failed("rdb_last_bgsave_status") && stops_writes {
            "BGSAVE"
        } else {
            return Ok(());
        };
        refuse(format!(
            "the last {failed} of {} has failed, so as a master it would refuse writes: see its \
             log",
            self.target
        ))
    }

    /// The keys that it has evicted, and the commands of a master that it has failed to run. The
    /// link notices neither.
    fn losses(&mut self) -> Result<u64> {
        let errors = self.replica.figure("stats", "unexpected_error_replies")?;
        let evictions = self.replica.figure("stats", "evicted_keys")?;
        Ok(errors.saturating_add(evictions))
    }

    /// Whether all keys have to be compared although the user has not asked for that.
    fn needs_full_comparison(&mut self) -> Result<bool> {
        if self.comparison != Comparison::AsNeeded {
            return Ok(false);
        }
        // Its counter of evictions may have been reset.
        let setting = self.replica.setting("replica-ignore-maxmemory")?;
        Ok(setting.is_some_and(|value| value == "no") || self.losses()? > 0)
    }

    /// The link sends only the indexes that a replica may be able to hold.
    fn check_indexes(&mut self, records: &Live<'_>) -> Result<()> {
        let mut own = Vec::new();
        for database in self.cluster.state()?.databases.all() {
            own.extend(indexes_of(records, Some(database))?);
        }
        if own.is_empty() {
            return Ok(());
        }
        let Some(present) = self.replica.indexes()? else {
            return refuse(self.replica.hidden_indexes().why);
        };
        match own.iter().find(|index| !index.is_named_in(&present)) {
            Some(index) => refuse(format!(
                "{} lacks {index}. Only Redis 8 with its search module gets indexes, and only \
                 those of database 0. To hand over without it, drop it with FT.DROPINDEX",
                self.target
            )),
            None => own
                .iter()
                .try_for_each(|index| self.check_documents(records, index)),
        }
    }

    /// Redis answers from an index that it is still building. It also applies the writes and
    /// deletes of all other databases to it.
    fn check_documents(&mut self, records: &Live<'_>, index: &Index) -> Result<()> {
        for prefix in index.prefixes() {
            for database in 1..=self.cluster.state()?.databases.last() {
                if has_prefix(records, (Some(database), &prefix), 0)? {
                    return refuse(format!(
                        "database {database} has keys with a prefix of {index}, which Redis may \
                         have indexed too. Drop the index with FT.DROPINDEX, and create it in \
                         Redis after the handover"
                    ));
                }
            }
        }
        let info = self.replica.call(&[b"FT.INFO", &index.name[..]])?;
        let Some(there) = indexed_documents(&info) else {
            return refuse(format!(
                "{} is still building {index}. Try again when its FT.INFO shows `indexing` as 0",
                self.target
            ));
        };
        // This count comes second, because documents expire meanwhile.
        let here = count_documents(records, index, self.cluster.now_ms())?;
        if there < here {
            return refuse(format!(
                "{} has only {there} of the {here} documents in {index}. Unless its FT.INFO shows \
                 indexing errors, give it a new copy: send it REPLICAOF NO ONE, and then \
                 REPLICAOF with the address of a node",
                self.target
            ));
        }
        Ok(())
    }

    fn fence_and_compare(&mut self, earlier: Option<&Fence>, fence: &Fence) -> Result<Report> {
        self.check_memory()?;
        self.check_persistence()?;
        if self.needs_full_comparison()? {
            (self.announce)(&format!(
                "{} may have evicted keys or failed to run commands, so all keys are compared \
                 while the databases are closed. If that happened before it became a replica, \
                 press Ctrl-C and add --sample",
                self.target
            ));
        }
        fence::allow_writes_after_promotion(self.replica)?;
        if earlier.is_none() {
            change(self.cluster, None, Some(fence))?;
        }
        let records = Live {
            cluster: self.cluster,
            load: Some(fence.id),
            partition_count: self.cluster.state()?.partition_count,
        };
        // A node serves this read only once no client's write can succeed any more.
        let libraries = crate::export::libraries(&records)?;
        if self.catch_up()? != fence.note.replication_id {
            return refuse(format!("{} has begun a new full copy", self.target));
        }
        let mut both = [libraries, self.replica.libraries()?];
        both.iter_mut().for_each(|texts| texts.sort_unstable());
        if both[0] != both[1] {
            return refuse(format!("the function libraries of {} differ", self.target));
        }
        self.check_indexes(&records)?;
        let losses = self.losses()?;
        let compares_all = self.comparison == Comparison::All || self.needs_full_comparison()?;
        let rules = Rules {
            databases: self.cluster.state()?.databases,
            ..Rules::default()
        };
        let replicas = std::slice::from_mut(self.replica);
        let mut verifier = Verifier::new(records, None, rules, replicas);
        if compares_all {
            verifier.compare_all(&mut |_| ())?;
        } else {
            verifier.compare_sample(SAMPLE_KEYS)?;
            verifier.look_for_first_keys(SAMPLE_KEYS)?;
        }
        let report = verifier.report;
        if let Some(first) = report.different.examples.first() {
            let count = report.different.count;
            return refuse(format!(
                "the replica differs in {count} keys, such as {first}. For a new copy, send it \
                 REPLICAOF NO ONE, and then REPLICAOF with the address of a node"
            ));
        }
        // The last writes, or the buffers of the comparison, may have filled it.
        self.check_memory()?;
        self.check_persistence()?;
        if self.losses()? != losses {
            return refuse(format!(
                "{} has evicted keys during the comparison: set its `replica-ignore-maxmemory` to \
                 yes, and give it a new copy",
                self.target
            ));
        }
        (self.confirm)()?;
        Ok(report)
    }

    fn promote(&mut self, fence: &Fence) -> Result<()> {
        let promoting = fence.at(Stage::Promoting);
        change(self.cluster, Some(fence), Some(&promoting))
            .map_err(|error| self.undo(&fence.at(Stage::Fenced), error))?;
        let sent = self.replica.call(&["REPLICAOF", "NO", "ONE"]);
        let replica = self.replica.replication();
        let replica = replica.map_err(|error| error.followed_by(STAYS_CLOSED))?;
        match sent {
            _ if replica.is_master && replica.ids.contains(&fence.note.replication_id) => {}
            Err(refused @ Error::Refused(_)) if !replica.is_master => {
                return Err(self.undo(&promoting, refused));
            }
            _ => {
                let why = format!("{} has not confirmed its promotion", self.target);
                return Err(Error::Unavailable(why + STAYS_CLOSED));
            }
        }
        let promoted = fence.at(Stage::Promoted);
        change(self.cluster, Some(&promoting), Some(&promoted)).map_err(|error| {
            let target = &self.target;
            error.followed_by(&format!("\n{target} is promoted.{STAYS_CLOSED}"))
        })
    }

    /// Lifts the fence if it is exactly this one, and adds the outcome to an error.
    fn undo(&self, fence: &Fence, error: Error) -> Error {
        let lift = || match self.cluster.state()?.load {
            None => Ok(()),
            Some(load) if load == fence.load() => change(self.cluster, Some(fence), None),
            Some(_) => Err(Error::Ended),
        };
        let error = match error {
            Error::Ended => Error::Unavailable("another command has ended the handover".to_owned()),
            other => other,
        };
        match lift() {
            Ok(()) => error.followed_by("\nNothing was handed over: this cluster accepts writes."),
            Err(_) => error.followed_by(STAYS_CLOSED),
        }
    }
}

/// Opens the databases again. Returns the target of the handover, or `None` if there is none.
///
/// # Errors
/// The replica may have been promoted, and `is_forced` is false. Or the cluster has failed.
pub fn abort(cluster: &dyn Cluster, is_forced: bool) -> Result<Option<String>> {
    let Some(fence) = Fence::current(cluster)? else {
        return Ok(None);
    };
    let Note { stage, target, .. } = &fence.note;
    if *stage != Stage::Fenced && !is_forced {
        let promoted = match stage {
            Stage::Promoted => "was promoted",
            _ => "may have been promoted",
        };
        return refuse(format!(
            "{target} {promoted}, and this cluster lacks whatever was written there since. Add \
             --force to open the databases even so: both sides then accept writes. First stop the \
             Sentinels of that server, make sure that it is a master, and remove `replicaof` from \
             its configuration. Otherwise it replaces its data with the older data of this cluster"
        ));
    }
    change(cluster, Some(&fence), None)?;
    Ok(Some(fence.note.target))
}
