//! Commands of Redis that have no meaning here, and the reason that a client is given.

const NO_MASTER: &str = "there is no master: every node accepts writes. Use `mydatastore join` and \
    `mydatastore leave` to change the nodes";

const NO_SLOT_MOVES: &str = "the cluster places its slots itself: use `mydatastore join` and \
    `mydatastore leave` to change the nodes";

const NOT_ATOMIC: &str = "keys cannot be moved atomically between databases or servers";

/// The error reply to a command or subcommand of Redis that is not served, named as in the ACL
/// catalog.
pub(super) fn refusal(name: &str) -> Option<String> {
    let why = match name {
        "MOVE" | "SWAPDB" | "MIGRATE" => NOT_ATOMIC,
        "FAILOVER" | "REPLICAOF" | "SLAVEOF" | "CLUSTER|FAILOVER" | "CLUSTER|REPLICATE" => {
            NO_MASTER
        }
        "RESTORE-ASKING" => "slots are never migrated by clients: use RESTORE",
        "TRIMSLOTS" => NO_SLOT_MOVES,
        "CLUSTERSCAN" => "SCAN covers the whole cluster",
        "HOTKEYS" => "keys are sampled all the time: `mydatastore hotkeys` shows the hot ones",
        "PFSELFTEST" => "it exists only for testing Redis itself",
        "SCRIPT|DEBUG" => "a script may run on another node, and more than once",
        "LATENCY|GRAPH" => "LATENCY HISTORY returns the samples, and the web page has graphs",
        "CLUSTER|LINKS"
        | "CLUSTER|MYSHARDID"
        | "CLUSTER|REPLICAS"
        | "CLUSTER|SLAVES"
        | "CLUSTER|COUNT-FAILURE-REPORTS" => {
            "nodes form no fixed shards: see CLUSTER SHARDS and `mydatastore status`"
        }
        _ if name.starts_with("CLUSTER|") && mds_access::CommandId::named(name).is_some() => {
            NO_SLOT_MOVES
        }
        _ => return None,
    };
    let name = name.replace('|', " ");
    Some(format!("ERR {name} is not supported, because {why}"))
}
