//! The front-end's reports on its clients: see [`mds_node::activity`].

use std::cmp::Reverse;
use std::collections::BTreeMap;

use bytes::Bytes;
use mds_commands::{Handler, Spec};
use mds_node::activity::{
    Activity, CONNECTIONS_MAX, Clients, Connection, Latencies, NAME_BYTES_MAX, SLOW_COMMANDS_MAX,
    SlowCommand, Topic,
};
use mds_node::api::{Now, Op};

use crate::commands::Call;
use crate::connection::Conn;
use crate::front::RespFront;

/// The buffer for the words of a sampled command keeps this capacity.
const WORDS_KEPT: usize = 64;

/// Offers the command in hand to the sampler of hot keys. This comes before commands on the same
/// key share a request, so that each of them counts.
pub(crate) fn sample(call: &mut Call<'_>, spec: &Spec, row: &Spec) {
    let shared = &mut *call.shared;
    // `OBJECT FREQ` must not change what it reports, and an epilogue repeats queued commands.
    if !shared.stats.hot_keys.takes_next()
        || spec.handler == Handler::Object
        || call.conn.transaction.deferred.is_some()
    {
        return;
    }
    let words = &mut shared.stats.sampled_words;
    words.extend((0..call.command.len()).map(|index| call.command.share(index)));
    let keys = row.accesses(words);
    let keys = keys.map(|(index, need)| (&words[index][..], need.writes));
    let database = call.conn.space.database();
    shared.stats.hot_keys.record(call.now, database, keys);
    words.clear();
    words.shrink_to(WORDS_KEPT);
}

/// What `OBJECT FREQ` says of a key: its recent accesses through this node, on the scale of Redis'
/// LFU counter. That counter starts at 5, and needs about 5 n² accesses to rise by n.
pub(crate) fn frequency(call: &Call<'_>, key: &[u8]) -> u8 {
    match call
        .shared
        .stats
        .hot_keys
        .accesses(call.conn.space.database(), key)
    {
        0 => 0,
        accesses => u8::try_from(5 + (accesses / 5).isqrt()).unwrap_or(u8::MAX),
    }
}

impl RespFront {
    /// Offers a request of another protocol to the sampler of hot keys.
    pub(crate) fn sample_request(&mut self, now: Now, op: &Op) {
        let (keys, is_write) = match op {
            Op::Get { key } => (std::slice::from_ref(key), false),
            Op::Put { key, .. } | Op::Delete { key } => (std::slice::from_ref(key), true),
            Op::Update { keys, .. } => (&keys[..], true),
            Op::Await { .. }
            | Op::Scan { .. }
            | Op::Keys(_)
            | Op::Count { .. }
            | Op::Flush { .. }
            | Op::Size { .. }
            | Op::Pipeline { .. }
            | Op::StatusPoll(_)
            | Op::Snapshot(_) => return,
        };
        if self.shared.stats.hot_keys.takes_next() {
            let keys = keys.iter().map(|key| (&key[..], is_write));
            self.shared.stats.hot_keys.record(now, None, keys);
        }
    }

    pub(crate) fn report(&self, now: Now, topic: Topic) -> Activity {
        match topic {
            Topic::HotKeys => Activity::HotKeys(self.shared.stats.hot_keys.report(now)),
            Topic::Latencies => Activity::Latencies(self.latencies()),
            Topic::Clients => Activity::Clients(self.clients(now)),
            Topic::RedisServers => Activity::RedisServers(self.redis_servers(now)),
        }
    }

    fn latencies(&self) -> Latencies {
        let stats = &self.shared.stats;
        let slow = stats.slow.entries.iter().take(SLOW_COMMANDS_MAX);
        let slow = slow.map(|slow| SlowCommand {
            at_s: slow.at_s,
            took_us: slow.amount,
            database: slow.database,
            words: slow.words().collect(),
            address: slow.client.clone(),
            client_name: slow.name.slice(..slow.name.len().min(NAME_BYTES_MAX)),
        });
        let called = stats.commands().filter(|(_, count)| count.calls > 0);
        let commands = called.map(|(row, count)| (row.name, count.latency));
        Latencies {
            threshold_us: u64::try_from(stats.slow.threshold).ok(),
            slow: slow.collect(),
            commands: commands.collect(),
        }
    }

    fn clients(&self, now: Now) -> Clients {
        let conns = self.by_id.values().filter_map(|key| self.conns.get(*key));
        let mut conns: Vec<&Conn> = conns.collect();
        let mut hosts = BTreeMap::<&str, usize>::new();
        for Conn { peer, .. } in &conns {
            let host = peer.rsplit_once(':').map_or(&peer[..], |(host, _)| host);
            *hosts.entry(host).or_default() += 1;
        }
        let mut hosts: Vec<(&str, usize)> = hosts.into_iter().collect();
        hosts.sort_by_key(|(_, count)| Reverse(*count));
        let hosts = hosts.into_iter().take(CONNECTIONS_MAX);
        conns.sort_unstable_by_key(|conn| (Reverse(conn.client.active.mono_ns), conn.id));
        let listed = conns.iter().take(CONNECTIONS_MAX);
        Clients {
            total: conns.len(),
            hosts: hosts.map(|(host, n)| (host.to_owned(), n)).collect(),
            connections: listed.map(|conn| connection(conn, now)).collect(),
        }
    }
}

fn connection(conn: &Conn, now: Now) -> Connection {
    let text = |bytes: &Bytes| {
        String::from_utf8_lossy(&bytes[..bytes.len().min(NAME_BYTES_MAX)]).into_owned()
    };
    let library = format!(
        "{} {}",
        text(&conn.client.library),
        text(&conn.client.library_version)
    );
    let (age_s, idle_s) = conn.client.age_and_idle(now);
    Connection {
        id: conn.client.id,
        address: conn.peer.clone(),
        name: text(&conn.client.name),
        library: library.trim().to_owned(),
        user: conn.auth.user.as_ref().map(|user| user.name.clone()),
        database: conn.space.database(),
        age_s,
        // It has been idle since the start of the process if it has sent nothing.
        idle_s: idle_s.min(age_s),
        command: conn.client.last_command,
        subscriptions: conn.subscribed.len(),
        unread_bytes: conn.output.untaken_bytes(),
    }
}
