//! The rows of the commands that need a connection or a node: pub/sub, transactions, scripting,
//! administration. The RESP front-end binds their code to a [`Handler`].

use crate::call::{Call, Outcome};
use crate::spec::{Spec, commands};
use crate::{Args, Reply};

/// How the RESP front-end serves a command. It matches on this exhaustively, so a handler without
/// code does not compile.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[expect(missing_docs, reason = "each is named after its command")]
pub enum Handler {
    /// The default: the command's function runs on its keys, after a read or in a Paxos round.
    Keyed,
    Acl,
    Asking,
    Auth,
    BgRewriteAof,
    BgSave,
    Client,
    Cluster,
    Command,
    CommandLog,
    Config,
    Consistency,
    DbSize,
    Debug,
    Del,
    Discard,
    Echo,
    Eval,
    EvalSha,
    Exec,
    Exists,
    Fcall,
    FlushAll,
    FlushDb,
    Function,
    Get,
    Hello,
    Info,
    Keys,
    LastSave,
    Latency,
    Lolwut,
    Memory,
    Mget,
    Module,
    Monitor,
    Mset,
    Multi,
    Object,
    Ping,
    Psubscribe,
    Psync,
    PubSub,
    Publish,
    Punsubscribe,
    Quit,
    RandomKey,
    ReadOnly,
    ReadWrite,
    ReplConf,
    Reset,
    Restore,
    Role,
    Save,
    Scan,
    Script,
    Search,
    Select,
    Sentinel,
    Set,
    Shutdown,
    Slowlog,
    Spublish,
    Ssubscribe,
    Subscribe,
    Sunsubscribe,
    Sync,
    Time,
    Type,
    Unsubscribe,
    Unwatch,
    Wait,
    WaitAof,
    Watch,
}

fn ping(call: &mut Call<'_>) -> Outcome {
    match call.len() {
        1 => Ok(Reply::Status("PONG")),
        2 => Ok(Reply::Bulk(call.word(1).clone())),
        _ => Err(call.wrong_number()),
    }
}

fn echo(call: &mut Call<'_>) -> Outcome {
    Ok(Reply::Bulk(call.word(1).clone()))
}

fn time(call: &mut Call<'_>) -> Outcome {
    let now_ms = call.db.now_ms();
    let parts = [now_ms / 1_000, now_ms % 1_000 * 1_000];
    let parts = parts.map(|part| Reply::Bulk(part.to_string().into()));
    Ok(Reply::Array(parts.into()))
}

pub(crate) const KEYSPACE: &[Spec] = commands! { Generic:
    "KEYS" 2 [READONLY DEFERRED] NO_KEYS,
        "Returns the keys that match a pattern; reads every partition", handler: Handler::Keys,
        categories: &[Acl::KEYSPACE, Acl::DANGEROUS];
    "SCAN" -2 [READONLY DEFERRED] NO_KEYS, "Iterates over the keys", handler: Handler::Scan;
    "RANDOMKEY" 1 [READONLY DEFERRED] NO_KEYS,
        "Returns a random key; not all keys are equally likely", handler: Handler::RandomKey;
    "WAIT" 3 [DEFERRED] NO_KEYS,
        "Waits for the Redis replica, or else counts the other nodes with the last write",
        handler: Handler::Wait, categories: &[Acl::CONNECTION];
    "WAITAOF" 4 [BLOCKING DEFERRED] NO_KEYS,
        "Returns at once how many replicas have synced this connection's last write, at least",
        handler: Handler::WaitAof, categories: &[Acl::CONNECTION];
    "OBJECT" -2 [DEFERRED] NO_KEYS, "Describes a value", handler: Handler::Object,
        subcommands: OBJECT;
};

const OBJECT: &[Spec] = commands! { Generic:
    "OBJECT|ENCODING" 3 [READONLY] second(META), "Returns the encoding that Redis would use",
        syntax: "<key>";
    "OBJECT|FREQ" 3 [READONLY] second(META), "Returns a counter of recent use",
        syntax: "<key>";
    "OBJECT|IDLETIME" 3 [READONLY] second(META), "Returns the seconds since the last use",
        syntax: "<key>";
    "OBJECT|REFCOUNT" 3 [READONLY] second(META), "Returns 1", syntax: "<key>";
    "OBJECT|HELP" 2 [ANYTIME] NO_KEYS, "Lists the subcommands";
};

pub(crate) const PUBSUB: &[Spec] = commands! { PubSub:
    "SUBSCRIBE" -2 [PUBSUB NOSCRIPT ANYTIME SUBSCRIBER DEFERRED] NO_KEYS, "Subscribes to channels",
        handler: Handler::Subscribe, channels: Channels::All;
    "PSUBSCRIBE" -2 [PUBSUB NOSCRIPT ANYTIME SUBSCRIBER DEFERRED] NO_KEYS,
        "Subscribes to channel patterns", handler: Handler::Psubscribe,
        channels: Channels::Patterns;
    "SSUBSCRIBE" -2 [PUBSUB NOSCRIPT ANYTIME SUBSCRIBER DEFERRED] all(META, META),
        "Subscribes to shard channels", handler: Handler::Ssubscribe, channels: Channels::All;
    "UNSUBSCRIBE" -1 [PUBSUB NOSCRIPT ANYTIME SUBSCRIBER DEFERRED] NO_KEYS,
        "Unsubscribes from channels", handler: Handler::Unsubscribe;
    "PUNSUBSCRIBE" -1 [PUBSUB NOSCRIPT ANYTIME SUBSCRIBER DEFERRED] NO_KEYS,
        "Unsubscribes from channel patterns", handler: Handler::Punsubscribe;
    "SUNSUBSCRIBE" -1 [PUBSUB NOSCRIPT ANYTIME SUBSCRIBER DEFERRED] all(META, META),
        "Unsubscribes from shard channels", handler: Handler::Sunsubscribe;
    "PUBLISH" 3 [PUBSUB ANYTIME FAST DEFERRED] NO_KEYS, "Sends a message to a channel",
        handler: Handler::Publish, channels: Channels::First;
    "SPUBLISH" 3 [PUBSUB ANYTIME FAST DEFERRED] key(META), "Sends a message to a shard channel",
        handler: Handler::Spublish, channels: Channels::First;
    "PUBSUB" -2 [DEFERRED] NO_KEYS, "Describes the subscriptions", handler: Handler::PubSub,
        subcommands: PUBSUB_SUBCOMMANDS;
};

const PUBSUB_SUBCOMMANDS: &[Spec] = commands! { PubSub:
    "PUBSUB|CHANNELS" -2 [PUBSUB ANYTIME] NO_KEYS, "Lists the channels with subscribers",
        syntax: "[<pattern>]";
    "PUBSUB|NUMPAT" 2 [PUBSUB ANYTIME] NO_KEYS, "Counts the patterns with subscribers";
    "PUBSUB|NUMSUB" -2 [PUBSUB ANYTIME] NO_KEYS, "Counts the subscribers of channels",
        syntax: "[<channel> ...]";
    "PUBSUB|SHARDCHANNELS" -2 [PUBSUB ANYTIME] NO_KEYS, "Lists the shard channels with subscribers",
        syntax: "[<pattern>]";
    "PUBSUB|SHARDNUMSUB" -2 [PUBSUB ANYTIME] NO_KEYS, "Counts the subscribers of shard channels",
        syntax: "[<channel> ...]";
    "PUBSUB|HELP" 2 [ANYTIME] NO_KEYS, "Lists the subcommands";
};

pub(crate) const TRANSACTIONS: &[Spec] = commands! { Transactions:
    "MULTI" 1 [NOSCRIPT ANYTIME FAST ALLOW_BUSY IMMEDIATE] NO_KEYS, "Starts a transaction",
        handler: Handler::Multi;
    "EXEC" 1 [NOSCRIPT ANYTIME SKIP_SLOWLOG IMMEDIATE] NO_KEYS,
        "Runs the queued commands atomically", handler: Handler::Exec;
    "DISCARD" 1 [NOSCRIPT ANYTIME FAST ALLOW_BUSY IMMEDIATE] NO_KEYS, "Drops the queued commands",
        handler: Handler::Discard;
    "WATCH" -2 [NOSCRIPT ANYTIME FAST ALLOW_BUSY IMMEDIATE] all(META, META),
        "Makes EXEC abort if one of the keys changes", handler: Handler::Watch;
    "UNWATCH" 1 [NOSCRIPT ANYTIME FAST ALLOW_BUSY DEFERRED] NO_KEYS, "Stops watching all keys",
        handler: Handler::Unwatch;
};

pub(crate) const SCRIPTING: &[Spec] = commands! { Scripting:
    "EVAL" -3 [NOSCRIPT STALE SKIP_MONITOR SCRIPT] counted(2, RW), "Runs a Lua script",
        handler: Handler::Eval;
    "EVAL_RO" -3 [READONLY NOSCRIPT STALE SKIP_MONITOR SCRIPT] counted(2, R),
        "Runs a read-only script", handler: Handler::Eval;
    "EVALSHA" -3 [NOSCRIPT STALE SKIP_MONITOR SCRIPT] counted(2, RW), "Runs a cached script",
        handler: Handler::EvalSha;
    "EVALSHA_RO" -3 [READONLY NOSCRIPT STALE SKIP_MONITOR SCRIPT] counted(2, R),
        "Runs a cached read-only script", handler: Handler::EvalSha;
    "FCALL" -3 [NOSCRIPT STALE SKIP_MONITOR SCRIPT] counted(2, RW), "Calls a function",
        handler: Handler::Fcall;
    "FCALL_RO" -3 [READONLY NOSCRIPT STALE SKIP_MONITOR SCRIPT] counted(2, R),
        "Calls a read-only function", handler: Handler::Fcall;
    "SCRIPT" -2 [DEFERRED] NO_KEYS, "Manages the script cache", handler: Handler::Script,
        subcommands: SCRIPT;
    "FUNCTION" -2 [] NO_KEYS, "Manages the cluster's function libraries",
        handler: Handler::Function, subcommands: FUNCTION;
};

const SCRIPT: &[Spec] = commands! { Scripting:
    "SCRIPT|EXISTS" -3 [NOSCRIPT] NO_KEYS, "Tests which scripts this node has cached",
        syntax: "<sha1> ...";
    "SCRIPT|FLUSH" -2 [NOSCRIPT] NO_KEYS, "Empties the cache on all nodes", syntax: "[ASYNC|SYNC]";
    "SCRIPT|KILL" 2 [NOSCRIPT ALLOW_BUSY] NO_KEYS,
        "Fails, because scripts stop at their step limit";
    "SCRIPT|LOAD" 3 [NOSCRIPT STALE] NO_KEYS, "Caches a script on all nodes and returns its SHA-1",
        syntax: "<script>";
    "SCRIPT|SHOW" 3 [NOSCRIPT] NO_KEYS, "Returns the text of a cached script", syntax: "<sha1>";
    "SCRIPT|HELP" 2 [ANYTIME] NO_KEYS, "Lists the subcommands";
};

const FUNCTION: &[Spec] = commands! { Scripting:
    "FUNCTION|DELETE" 3 [WRITE NOSCRIPT] NO_KEYS, "Deletes a library", syntax: "<library>";
    "FUNCTION|DUMP" 2 [NOSCRIPT] NO_KEYS, "Serializes all libraries";
    "FUNCTION|FLUSH" -2 [WRITE NOSCRIPT] NO_KEYS, "Deletes all libraries", syntax: "[ASYNC|SYNC]";
    "FUNCTION|KILL" 2 [NOSCRIPT ALLOW_BUSY] NO_KEYS,
        "Fails, because functions stop at their step limit";
    "FUNCTION|LIST" -2 [NOSCRIPT] NO_KEYS, "Lists the libraries and their functions",
        syntax: "[LIBRARYNAME <pattern>] [WITHCODE]";
    "FUNCTION|LOAD" -3 [WRITE DENYOOM NOSCRIPT] NO_KEYS, "Adds a library and returns its name",
        syntax: "[REPLACE] <code>";
    "FUNCTION|RESTORE" -3 [WRITE DENYOOM NOSCRIPT] NO_KEYS, "Adds libraries from a dump",
        syntax: "<dump> [FLUSH|APPEND|REPLACE]";
    "FUNCTION|STATS" 2 [NOSCRIPT ALLOW_BUSY] NO_KEYS, "Counts the libraries and functions";
    "FUNCTION|HELP" 2 [ANYTIME] NO_KEYS, "Lists the subcommands";
};

pub(crate) const CONNECTION: &[Spec] = commands! { Connection:
    "PING" -1 [FAST SUBSCRIBER] NO_KEYS => ping, "Returns PONG or its argument",
        handler: Handler::Ping;
    "ECHO" 2 [ANYTIME FAST] NO_KEYS => echo, "Returns its argument", handler: Handler::Echo;
    "AUTH" -2 [NOSCRIPT ANYTIME FAST NO_AUTH ALLOW_BUSY DEFERRED] NO_KEYS,
        "Authenticates the connection", handler: Handler::Auth;
    "HELLO" -1 [NOSCRIPT ANYTIME FAST NO_AUTH ALLOW_BUSY] NO_KEYS,
        "Selects RESP2 or RESP3 and describes the server", handler: Handler::Hello;
    "QUIT" -1 [NOSCRIPT ANYTIME FAST NO_AUTH ALLOW_BUSY IMMEDIATE SUBSCRIBER] NO_KEYS,
        "Closes the connection", handler: Handler::Quit;
    "RESET" 1 [NOSCRIPT ANYTIME FAST NO_AUTH ALLOW_BUSY IMMEDIATE SUBSCRIBER] NO_KEYS,
        "Resets the state of the connection", handler: Handler::Reset;
    "SELECT" 2 [ANYTIME FAST DEFERRED] NO_KEYS,
        "Selects a database; the Cluster port has only database 0", handler: Handler::Select;
    "MDS.CONSISTENCY" -1 [NOSCRIPT ANYTIME FAST] NO_KEYS,
        "Shows or sets the quorums and the timeout of the connection",
        syntax: "[R <n>] [W <n>] [TIMEOUT <ms>] [SESSION yes|no] | DEFAULT",
        handler: Handler::Consistency;
    "CLIENT" -2 [DEFERRED] NO_KEYS, "Manages the connections of this node",
        handler: Handler::Client, subcommands: CLIENT;
};

const CLIENT: &[Spec] = commands! { Connection:
    "CLIENT|CACHING" 3 [NOSCRIPT ANYTIME] NO_KEYS, "Selects whether the next command is tracked",
        syntax: "YES|NO";
    "CLIENT|CAPA" -3 [NOSCRIPT ANYTIME] NO_KEYS,
        "Records a capability of the client; no node redirects it", syntax: "<capability> ...";
    "CLIENT|GETNAME" 2 [NOSCRIPT ANYTIME] NO_KEYS, "Returns the connection's name";
    "CLIENT|GETREDIR" 2 [NOSCRIPT ANYTIME] NO_KEYS, "Returns the ID that receives invalidations";
    "CLIENT|ID" 2 [NOSCRIPT ANYTIME] NO_KEYS, "Returns the connection's ID";
    "CLIENT|INFO" 2 [NOSCRIPT ANYTIME] NO_KEYS, "Describes the connection";
    "CLIENT|KILL" -3 [ADMIN NOSCRIPT ANYTIME] NO_KEYS, "Closes connections",
        syntax: "<address> | <filter> <value> ...";
    "CLIENT|LIST" -2 [ADMIN NOSCRIPT ANYTIME] NO_KEYS, "Lists the connections",
        syntax: "[<filter> <value> ...]";
    "CLIENT|NO-EVICT" 3 [ADMIN NOSCRIPT ANYTIME] NO_KEYS, "Has no effect", syntax: "ON|OFF";
    "CLIENT|NO-TOUCH" 3 [NOSCRIPT ANYTIME] NO_KEYS, "Keeps reads from resetting the idle time",
        syntax: "ON|OFF";
    "CLIENT|PAUSE" -3 [ADMIN NOSCRIPT ANYTIME] NO_KEYS,
        "Holds the commands of Redis clients on all nodes", syntax: "<ms> [WRITE|ALL]";
    "CLIENT|REPLY" 3 [NOSCRIPT ANYTIME] NO_KEYS, "Turns replies on or off", syntax: "ON|OFF|SKIP";
    "CLIENT|SETINFO" 4 [NOSCRIPT ANYTIME] NO_KEYS, "Records the client library",
        syntax: "LIB-NAME|LIB-VER <value>";
    "CLIENT|SETNAME" 3 [NOSCRIPT ANYTIME] NO_KEYS, "Names the connection", syntax: "<name>";
    "CLIENT|TRACKING" -3 [NOSCRIPT ANYTIME] NO_KEYS, "Turns invalidation messages on or off",
        syntax: "ON|OFF [REDIRECT <id>] [PREFIX <prefix> ...] [BCAST] [OPTIN] [OPTOUT] [NOLOOP]";
    "CLIENT|TRACKINGINFO" 2 [NOSCRIPT ANYTIME] NO_KEYS, "Describes the tracking settings";
    "CLIENT|UNBLOCK" -3 [ADMIN NOSCRIPT ANYTIME] NO_KEYS, "Ends a client's blocking command",
        syntax: "<id> [TIMEOUT|ERROR]";
    "CLIENT|UNPAUSE" 2 [ADMIN NOSCRIPT ANYTIME] NO_KEYS, "Ends a pause on all nodes";
    "CLIENT|HELP" 2 [ANYTIME] NO_KEYS, "Lists the subcommands";
};

pub(crate) const SERVER: &[Spec] = commands! { Server:
    "DBSIZE" 1 [READONLY FAST DEFERRED] NO_KEYS, "Counts the keys",
        handler: Handler::DbSize, categories: &[Acl::KEYSPACE];
    "FLUSHDB" -1 [WRITE DEFERRED] NO_KEYS, "Deletes the keys of the database",
        handler: Handler::FlushDb, categories: &[Acl::KEYSPACE, Acl::DANGEROUS];
    "FLUSHALL" -1 [WRITE DEFERRED] NO_KEYS, "Deletes the keys of all databases",
        handler: Handler::FlushAll, categories: &[Acl::KEYSPACE, Acl::DANGEROUS];
    "TIME" 1 [ANYTIME FAST] NO_KEYS => time, "Returns the Unix time in seconds and microseconds",
        handler: Handler::Time;
    "INFO" -1 [ANYTIME DEFERRED] NO_KEYS, "Returns statistics of this node", handler: Handler::Info,
        categories: &[Acl::DANGEROUS];
    "ROLE" 1 [NOSCRIPT ANYTIME FAST DEFERRED] NO_KEYS,
        "Returns master, because every node accepts writes", handler: Handler::Role,
        categories: &[Acl::ADMIN, Acl::DANGEROUS];
    "SENTINEL" -2 [ANYTIME] NO_KEYS, "Tells a Sentinel client which node to use",
        handler: Handler::Sentinel, categories: &[Acl::CONNECTION];
    "MONITOR" 1 [ADMIN NOSCRIPT ANYTIME] NO_KEYS, "Streams the commands of this node's clients",
        handler: Handler::Monitor;
    "SAVE" 1 [ADMIN NOSCRIPT] NO_KEYS,
        "Writes the databases to the RDB file", handler: Handler::Save;
    "BGSAVE" -1 [ADMIN NOSCRIPT DEFERRED] NO_KEYS, "Begins to write the RDB file",
        handler: Handler::BgSave;
    "BGREWRITEAOF" 1 [ADMIN NOSCRIPT DEFERRED] NO_KEYS,
        "Has no effect, because the WAL is truncated continuously", handler: Handler::BgRewriteAof;
    "LASTSAVE" 1 [ANYTIME FAST DEFERRED] NO_KEYS,
        "Returns the time at which this node has last written the RDB file",
        handler: Handler::LastSave,
        categories: &[Acl::ADMIN, Acl::DANGEROUS];
    "SHUTDOWN" -1 [ADMIN NOSCRIPT ANYTIME ALLOW_BUSY] NO_KEYS, "Stops this node, as SIGTERM does",
        handler: Handler::Shutdown;
    "SYNC" 1 [ADMIN NOSCRIPT] NO_KEYS, "Sends an RDB file to `redis-cli --rdb`",
        handler: Handler::Sync;
    "PSYNC" -3 [ADMIN NOSCRIPT] NO_KEYS, "Makes a Redis or Valkey a replica, with a full copy",
        handler: Handler::Psync;
    "REPLCONF" -1 [ADMIN NOSCRIPT ANYTIME ALLOW_BUSY] NO_KEYS, "Sets the options of SYNC and PSYNC",
        handler: Handler::ReplConf;
    "LOLWUT" -1 [READONLY FAST DEFERRED] NO_KEYS, "Returns the version", handler: Handler::Lolwut;
    "COMMANDLOG" -2 [DEFERRED] NO_KEYS, "Manages this node's logs of slow and large commands",
        handler: Handler::CommandLog, subcommands: COMMANDLOG;
    "DEBUG" -2 [ADMIN NOSCRIPT ANYTIME] NO_KEYS, "Always fails", handler: Handler::Debug;
    "ACL" -2 [DEFERRED] NO_KEYS, "Manages the cluster's users", handler: Handler::Acl,
        subcommands: ACL;
    "COMMAND" -1 [ANYTIME DEFERRED] NO_KEYS, "Describes all commands", handler: Handler::Command,
        categories: &[Acl::CONNECTION], subcommands: COMMAND;
    "CONFIG" -2 [DEFERRED] NO_KEYS, "Manages the settings that Redis clients know",
        handler: Handler::Config, subcommands: CONFIG;
    "LATENCY" -2 [DEFERRED] NO_KEYS, "Reports command latency", handler: Handler::Latency,
        subcommands: LATENCY;
    "MEMORY" -2 [DEFERRED] NO_KEYS, "Reports memory use", handler: Handler::Memory,
        subcommands: MEMORY;
    "MODULE" -2 [DEFERRED] NO_KEYS, "Lists the built-in modules", handler: Handler::Module,
        subcommands: MODULE;
    "SLOWLOG" -2 [DEFERRED] NO_KEYS, "Manages this node's log of slow commands",
        handler: Handler::Slowlog, subcommands: SLOWLOG;
};

const ACL: &[Spec] = commands! { Server:
    "ACL|CAT" -2 [NOSCRIPT ANYTIME] NO_KEYS, "Lists the categories, or the commands of one",
        syntax: "[<category>]";
    "ACL|DELUSER" -3 [ADMIN NOSCRIPT ANYTIME] NO_KEYS, "Deletes users and closes their connections",
        syntax: "<name> ...";
    "ACL|DRYRUN" -4 [ADMIN NOSCRIPT ANYTIME] NO_KEYS, "Tests whether a user may run a command",
        syntax: "<name> <command> [<arg> ...]";
    "ACL|GENPASS" -2 [NOSCRIPT ANYTIME] NO_KEYS, "Generates a random password", syntax: "[<bits>]";
    "ACL|GETUSER" 3 [ADMIN NOSCRIPT ANYTIME] NO_KEYS, "Describes a user", syntax: "<name>";
    "ACL|LIST" 2 [ADMIN NOSCRIPT ANYTIME] NO_KEYS, "Lists the users with their rules";
    "ACL|LOAD" 2 [ADMIN NOSCRIPT ANYTIME] NO_KEYS, "Fails, because there is no ACL file";
    "ACL|LOG" -2 [ADMIN NOSCRIPT ANYTIME] NO_KEYS, "Lists or clears the denials on this node",
        syntax: "[<count> | RESET]";
    "ACL|SAVE" 2 [ADMIN NOSCRIPT ANYTIME] NO_KEYS, "Fails, because there is no ACL file";
    "ACL|SETUSER" -3 [ADMIN NOSCRIPT ANYTIME] NO_KEYS, "Creates or changes a user on all nodes",
        syntax: "<name> [<rule> ...]";
    "ACL|USERS" 2 [ADMIN NOSCRIPT ANYTIME] NO_KEYS, "Lists the user names";
    "ACL|WHOAMI" 2 [NOSCRIPT ANYTIME] NO_KEYS, "Returns the connection's user";
    "ACL|HELP" 2 [ANYTIME] NO_KEYS, "Lists the subcommands";
};

const COMMAND: &[Spec] = commands! { Server:
    "COMMAND|COUNT" 2 [ANYTIME] NO_KEYS, "Counts the commands", categories: &[Acl::CONNECTION];
    "COMMAND|DOCS" -2 [ANYTIME] NO_KEYS, "Returns the summaries of commands",
        syntax: "[<command> ...]", categories: &[Acl::CONNECTION];
    "COMMAND|GETKEYS" -3 [ANYTIME] NO_KEYS, "Returns the keys of a call",
        syntax: "<command> [<arg> ...]", categories: &[Acl::CONNECTION];
    "COMMAND|GETKEYSANDFLAGS" -3 [ANYTIME] NO_KEYS, "Returns the keys of a call, and their access",
        syntax: "<command> [<arg> ...]", categories: &[Acl::CONNECTION];
    "COMMAND|INFO" -2 [ANYTIME] NO_KEYS, "Describes commands", syntax: "[<command> ...]",
        categories: &[Acl::CONNECTION];
    "COMMAND|LIST" -2 [ANYTIME] NO_KEYS, "Lists the command names",
        syntax: "[FILTERBY MODULE|ACLCAT|PATTERN <value>]", categories: &[Acl::CONNECTION];
    "COMMAND|HELP" 2 [ANYTIME] NO_KEYS, "Lists the subcommands", categories: &[Acl::CONNECTION];
};

const COMMANDLOG: &[Spec] = commands! { Server:
    "COMMANDLOG|GET" 4 [ADMIN ANYTIME] NO_KEYS, "Returns the latest entries of a log; all for -1",
        syntax: "<count> SLOW|LARGE-REQUEST|LARGE-REPLY";
    "COMMANDLOG|LEN" 3 [ADMIN ANYTIME] NO_KEYS, "Counts the entries of a log", syntax: "<log>";
    "COMMANDLOG|RESET" 3 [ADMIN ANYTIME] NO_KEYS, "Clears a log", syntax: "<log>";
    "COMMANDLOG|HELP" 2 [ANYTIME] NO_KEYS, "Lists the subcommands";
};

const CONFIG: &[Spec] = commands! { Server:
    "CONFIG|GET" -3 [ADMIN NOSCRIPT ANYTIME] NO_KEYS, "Returns settings of this node",
        syntax: "<pattern> ...";
    "CONFIG|RESETSTAT" 2 [ADMIN NOSCRIPT ANYTIME] NO_KEYS, "Resets the command statistics";
    "CONFIG|REWRITE" 2 [ADMIN NOSCRIPT ANYTIME] NO_KEYS,
        "Fails, because a node never writes its configuration file";
    "CONFIG|SET" -4 [ADMIN NOSCRIPT ANYTIME] NO_KEYS, "Changes settings",
        syntax: "<name> <value> ...";
    "CONFIG|HELP" 2 [ANYTIME] NO_KEYS, "Lists the subcommands";
};

const LATENCY: &[Spec] = commands! { Server:
    "LATENCY|DOCTOR" 2 [ADMIN NOSCRIPT ANYTIME] NO_KEYS, "Says where to find latency figures";
    "LATENCY|HISTOGRAM" -2 [ADMIN NOSCRIPT ANYTIME] NO_KEYS,
        "Returns latency histograms in microseconds", syntax: "[<command> ...]";
    "LATENCY|HISTORY" 3 [ADMIN NOSCRIPT ANYTIME] NO_KEYS, "Returns the latency spikes of an event",
        syntax: "<event>";
    "LATENCY|LATEST" 2 [ADMIN NOSCRIPT ANYTIME] NO_KEYS, "Returns the latest latency spike";
    "LATENCY|RESET" -2 [ADMIN NOSCRIPT ANYTIME] NO_KEYS, "Clears the latency spikes",
        syntax: "[<event> ...]";
    "LATENCY|HELP" 2 [ANYTIME] NO_KEYS, "Lists the subcommands";
};

const MEMORY: &[Spec] = commands! { Server:
    "MEMORY|DOCTOR" 2 [] NO_KEYS, "Says what limits memory use";
    "MEMORY|MALLOC-STATS" 2 [] NO_KEYS, "Says that there are no allocator statistics";
    "MEMORY|PURGE" 2 [] NO_KEYS, "Has no effect";
    "MEMORY|STATS" 2 [] NO_KEYS, "Returns the memory use of this node";
    "MEMORY|USAGE" -3 [READONLY] second(META), "Returns the bytes of a key on each replica",
        syntax: "<key> [SAMPLES <count>]";
    "MEMORY|HELP" 2 [ANYTIME] NO_KEYS, "Lists the subcommands";
};

const MODULE: &[Spec] = commands! { Server:
    "MODULE|LIST" 2 [ADMIN NOSCRIPT] NO_KEYS, "Returns an empty list";
    "MODULE|HELP" 2 [ANYTIME] NO_KEYS, "Lists the subcommands";
};

const SLOWLOG: &[Spec] = commands! { Server:
    "SLOWLOG|GET" -2 [ADMIN ANYTIME] NO_KEYS,
        "Returns the latest entries: 10 by default, all for -1", syntax: "[<count>]";
    "SLOWLOG|LEN" 2 [ADMIN ANYTIME] NO_KEYS, "Counts the entries";
    "SLOWLOG|RESET" 2 [ADMIN ANYTIME] NO_KEYS, "Clears the log";
    "SLOWLOG|HELP" 2 [ANYTIME] NO_KEYS, "Lists the subcommands";
};

pub(crate) const CLUSTER: &[Spec] = commands! { Cluster:
    "READONLY" 1 [ANYTIME FAST] NO_KEYS,
        "Notes that the client reads from replicas; every node serves reads",
        handler: Handler::ReadOnly, categories: &[Acl::CONNECTION];
    "ASKING" 1 [FAST] NO_KEYS, "Has no effect, because every node serves every key",
        handler: Handler::Asking, categories: &[Acl::CONNECTION];
    "READWRITE" 1 [ANYTIME FAST] NO_KEYS, "Undoes READONLY", handler: Handler::ReadWrite,
        categories: &[Acl::CONNECTION];
    "CLUSTER" -2 [DEFERRED] NO_KEYS, "Describes the cluster as a Redis Cluster",
        handler: Handler::Cluster, subcommands: CLUSTER_SUBCOMMANDS;
};

const CLUSTER_SUBCOMMANDS: &[Spec] = commands! { Cluster:
    "CLUSTER|COUNTKEYSINSLOT" 3 [STALE] NO_KEYS, "Counts the keys in a slot", syntax: "<slot>";
    "CLUSTER|GETKEYSINSLOT" 4 [STALE] NO_KEYS, "Returns keys of a slot", syntax: "<slot> <count>";
    "CLUSTER|INFO" 2 [STALE] NO_KEYS, "Returns the state of the cluster";
    "CLUSTER|KEYSLOT" 3 [STALE] NO_KEYS, "Returns the slot of a key", syntax: "<key>";
    "CLUSTER|MYID" 2 [STALE] NO_KEYS, "Returns the ID of this node";
    "CLUSTER|NODES" 2 [STALE] NO_KEYS, "Lists the nodes";
    "CLUSTER|SHARDS" 2 [ANYTIME] NO_KEYS, "Lists the shards";
    "CLUSTER|SLOTS" 2 [ANYTIME] NO_KEYS, "Lists the slot ranges and their nodes";
    "CLUSTER|HELP" 2 [ANYTIME] NO_KEYS, "Lists the subcommands";
};
