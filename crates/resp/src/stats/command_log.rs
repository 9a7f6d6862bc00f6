//! The latest commands that were slow or large: `SLOWLOG`, `COMMANDLOG` and `LATENCY HISTORY`.

use std::collections::VecDeque;

use bytes::Bytes;
use mds_node::api::Now;

use crate::commands::IDLE_KEY_PREFIX;
use crate::connection::Conn;

/// Entries that one log can hold, at most.
pub const SLOW_MAX: usize = 4_096;

/// Keys of a command that an entry holds, at most.
pub(crate) const SLOW_KEYS_MAX: usize = 16;

/// Bytes of one key in an entry, at most; as in Redis.
const WORD_BYTES_MAX: usize = 128;

/// Seconds with a latency spike that are remembered, at most; as in Redis.
const SPIKES_MAX: usize = 160;

/// A logged command.
#[derive(Clone, Debug, Default)]
pub(crate) struct Logged {
    pub(crate) id: i64,
    pub(crate) at_s: u64,
    /// Microseconds or bytes, depending on the log.
    pub(crate) amount: u64,
    pub(crate) database: Option<u8>,
    /// Its name in the command table.
    command: &'static str,
    /// The SHA-1 of its script or the name of its function, and then its keys. Values are never
    /// logged.
    arguments: Vec<Vec<u8>>,
    pub(crate) client: String,
    pub(crate) name: Bytes,
}

impl Logged {
    /// The command's name, its script and its keys.
    pub(crate) fn words(&self) -> impl Iterator<Item = Bytes> {
        let names = self.command.split('|').map(str::to_lowercase);
        let arguments = self.arguments.iter().cloned().map(Bytes::from);
        names.map(Bytes::from).chain(arguments)
    }
}

/// The latest commands that have reached a threshold, the newest first.
#[derive(Debug)]
pub(crate) struct CommandLog {
    pub(crate) entries: VecDeque<Logged>,
    next_id: i64,
    /// Negative: nothing is logged.
    pub(crate) threshold: i64,
    len_max: usize,
}

impl CommandLog {
    pub(crate) fn new(threshold: i64) -> CommandLog {
        CommandLog {
            entries: VecDeque::new(),
            next_id: 0,
            threshold,
            len_max: 128,
        }
    }

    pub(crate) fn len_max(&self) -> usize {
        self.len_max
    }

    pub(crate) fn set_len_max(&mut self, len_max: usize) {
        self.len_max = len_max;
        self.entries.truncate(len_max);
    }

    /// Whether a command that took so many microseconds or bytes belongs in this log.
    pub(crate) fn wants(&self, amount: u64) -> bool {
        u64::try_from(self.threshold).is_ok_and(|threshold| amount >= threshold)
    }

    /// Adds a command. `command` is its name in the table.
    ///
    /// With deep pipelines or a slow disk, most commands are slow. So a full log reuses the memory
    /// of its oldest entry.
    pub(crate) fn add(
        &mut self,
        now: Now,
        amount: u64,
        conn: &Conn,
        (command, script): (&'static str, Option<&str>),
        keys: &[Bytes],
    ) {
        let is_full = self.entries.len() >= self.len_max;
        let oldest = is_full.then(|| self.entries.pop_back()).flatten();
        let mut reused = oldest.unwrap_or_default();
        reused.client.clone_from(&conn.peer);
        let keys = keys.iter().take(SLOW_KEYS_MAX).map(|key| &key[..]);
        let keys = keys.filter(|key| !key.starts_with(IDLE_KEY_PREFIX.as_bytes()));
        let arguments = script.map(str::as_bytes).into_iter().chain(keys);
        reused
            .arguments
            .resize(arguments.clone().count(), Vec::new());
        for (shown, argument) in reused.arguments.iter_mut().zip(arguments) {
            shorten_into(shown, argument);
        }
        self.entries.push_front(Logged {
            id: self.next_id,
            at_s: now.wall_us / 1_000_000,
            amount,
            database: conn.space.database(),
            command,
            arguments: reused.arguments,
            client: reused.client,
            name: conn.client.name.clone(),
        });
        self.next_id += 1;
        self.entries.truncate(self.len_max);
    }
}

fn shorten_into(shown: &mut Vec<u8>, word: &[u8]) {
    let more = word.len().saturating_sub(WORD_BYTES_MAX);
    shown.clear();
    shown.extend_from_slice(&word[..word.len() - more]);
    if more > 0 {
        shown.extend(format!("... ({more} more bytes)").into_bytes());
    }
}

/// The event `command` of Redis' latency monitor.
#[derive(Debug, Default)]
pub(crate) struct Spikes {
    /// `latency-monitor-threshold`. 0: nothing is recorded.
    pub(crate) threshold_ms: u64,
    /// The Unix time and the longest command of that second in milliseconds, the oldest first.
    pub(crate) samples: VecDeque<(u64, u64)>,
    pub(crate) worst_ms: u64,
}

impl Spikes {
    pub(crate) fn note(&mut self, now: Now, took_us: u64) {
        let took_ms = took_us / 1_000;
        if self.threshold_ms == 0 || took_ms < self.threshold_ms {
            return;
        }
        self.worst_ms = self.worst_ms.max(took_ms);
        let second = now.wall_us / 1_000_000;
        match self.samples.back_mut() {
            Some((at, longest)) if *at == second => *longest = took_ms.max(*longest),
            _ => self.samples.push_back((second, took_ms)),
        }
        if self.samples.len() > SPIKES_MAX {
            self.samples.pop_front();
        }
    }
}
