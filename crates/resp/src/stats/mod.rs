//! What Redis clients have asked of this node, and how it went: for `INFO`, `LATENCY`, `SLOWLOG`.
//!
//! The time of a command goes from where it was begun to where its answer was known, other nodes
//! included. Plain numbers, except for what goes wrong or takes long.

pub(crate) mod acl_log;
pub(crate) mod activity;
pub(crate) mod command_log;
pub(crate) mod key_counts;
pub(crate) mod last_reads;
pub(crate) mod usage;

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use mds_commands::{Flags, Reply, Spec, all};
use mds_node::LatencyHistogram;
use mds_node::activity::HotKeySampler;
use mds_node::api::Now;

use self::command_log::{CommandLog, Spikes};
use self::usage::{Usage, UsageGauge};
use crate::connection::Conn;
use crate::connection::clients::ClientCounts;
use crate::pipeline::answer::Answer;
use crate::reply::size_of;

/// Different codes of errors that are counted, at most: a script can make up its own.
const ERRORS_MAX: usize = 128;

/// Bytes of such a code, at most.
const ERROR_BYTES_MAX: usize = 64;

/// What stands for all further codes.
const OTHER_ERRORS: &str = "ERRORSTATS_OVERFLOW";

/// One command, whoever has given it.
#[derive(Clone, Default, Debug)]
pub(crate) struct Count {
    pub(crate) calls: u64,
    /// Refused before they were begun.
    pub(crate) rejected: u64,
    /// Answered with an error.
    pub(crate) failed: u64,
    pub(crate) latency: LatencyHistogram,
}

/// A command in hand.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Begun {
    /// Its place in the table; none that is there, if it is no command.
    pub(crate) place: u16,
    /// The position of its subcommand, from 1; 0 if it has none.
    sub: u8,
    pub(crate) at_ns: u64,
}

impl Default for Begun {
    fn default() -> Begun {
        Begun {
            place: u16::MAX,
            sub: 0,
            at_ns: 0,
        }
    }
}

impl Begun {
    /// A command that starts now. `row`: that of its subcommand, or its own.
    pub(crate) fn new(now: Now, spec: &Spec, row: &Spec) -> Begun {
        let sub = spec.subcommands.iter().position(|it| std::ptr::eq(it, row));
        Begun {
            place: spec.id,
            sub: sub.map_or(0, |index| index as u8 + 1),
            at_ns: now.mono_ns,
        }
    }

    /// The row of the command or subcommand.
    pub(crate) fn row(self) -> Option<&'static Spec> {
        let spec = all().get(usize::from(self.place))?;
        rows(spec).nth(self.sub.into())
    }
}

/// A command and its subcommands.
pub(crate) fn rows(spec: &'static Spec) -> impl Iterator<Item = &'static Spec> {
    std::iter::once(spec).chain(spec.subcommands)
}

/// All that is counted.
#[derive(Debug)]
pub(crate) struct Statistics {
    /// By command, and then by subcommand.
    commands: Vec<Vec<Count>>,
    /// All commands, without the deferred ones of transactions.
    pub(crate) total_commands: u64,
    pub(crate) total_connections: u64,
    /// Commands, input bytes and output bytes per second.
    pub(crate) rates: [Rate; 3],
    /// As of the latest `INFO`.
    pub(crate) client_counts: ClientCounts,
    /// The time of the first input.
    pub(crate) started: Option<Now>,
    pub(crate) gauge: Option<UsageGauge>,
    hot_keys: HotKeySampler,
    /// The words of a sampled command; kept for its memory.
    sampled_words: Vec<Bytes>,
    pub(crate) errors: BTreeMap<String, u64>,
    pub(crate) hits: u64,
    pub(crate) misses: u64,
    pub(crate) input_bytes: u64,
    pub(crate) output_bytes: u64,
    pub(crate) rejected_connections: u64,
    /// Connections that `client-output-buffer-limit` has closed.
    pub(crate) output_disconnections: u64,
    pub(crate) slow: CommandLog,
    pub(crate) large_requests: CommandLog,
    pub(crate) large_replies: CommandLog,
    pub(crate) spikes: Spikes,
    /// Whether `INFO latencystats` and `LATENCY HISTOGRAM` show anything.
    pub(crate) tracks_latency: bool,
    pub(crate) percentiles: Vec<f64>,
}

impl Statistics {
    pub(crate) fn new(seed: u64) -> Statistics {
        let counts = |spec| rows(spec).map(|_| Count::default()).collect();
        Statistics {
            commands: all().iter().map(counts).collect(),
            total_commands: 0,
            total_connections: 0,
            rates: [Rate::default(); 3],
            client_counts: ClientCounts::default(),
            started: None,
            gauge: None,
            hot_keys: HotKeySampler::new(seed),
            sampled_words: Vec::new(),
            errors: BTreeMap::new(),
            hits: 0,
            misses: 0,
            input_bytes: 0,
            output_bytes: 0,
            rejected_connections: 0,
            output_disconnections: 0,
            slow: CommandLog::new(10_000),
            large_requests: CommandLog::new(1024 * 1024),
            large_replies: CommandLog::new(1024 * 1024),
            spikes: Spikes::default(),
            tracks_latency: true,
            percentiles: vec![50.0, 99.0, 99.9],
        }
    }

    /// Updates the rates, and ages the sample of hot keys.
    pub(crate) fn on_time(&mut self, now: Now) {
        self.hot_keys.on_time(now);
        let counted = [self.total_commands, self.input_bytes, self.output_bytes];
        for (rate, counted) in self.rates.iter_mut().zip(counted) {
            rate.look(now, counted);
        }
    }

    /// The resources that the process uses, if the shell reports them.
    pub(crate) fn usage(&self) -> Option<Usage> {
        self.gauge.and_then(|gauge| gauge())
    }

    /// `CONFIG RESETSTAT`.
    pub(crate) fn reset(&mut self) {
        for counts in &mut self.commands {
            counts.fill(Count::default());
        }
        self.errors.clear();
        (self.total_commands, self.total_connections) = (0, 0);
        (self.hits, self.misses) = (0, 0);
        (self.input_bytes, self.output_bytes) = (0, 0);
        (self.rejected_connections, self.output_disconnections) = (0, 0);
    }

    /// The commands and subcommands that were given at all.
    pub(crate) fn commands(&self) -> impl Iterator<Item = (&'static Spec, &Count)> {
        let by_command = all().iter().zip(&self.commands);
        let counts = by_command.flat_map(|(spec, counts)| rows(spec).zip(counts));
        counts.filter(|(_, count)| count.calls + count.rejected > 0)
    }

    /// Those of them whose latency is shown.
    pub(crate) fn latencies(&self) -> impl Iterator<Item = (&'static Spec, &Count)> {
        let counts = self.commands();
        counts.filter(|(_, count)| self.tracks_latency && count.calls > 0)
    }

    pub(crate) fn total_errors(&self) -> u64 {
        self.errors.values().sum()
    }

    fn count_of(&mut self, begun: Begun) -> Option<&mut Count> {
        let counts = self.commands.get_mut(usize::from(begun.place))?;
        counts.get_mut(usize::from(begun.sub))
    }

    /// A command was refused before it was begun.
    pub(crate) fn reject(&mut self, begun: Begun) {
        if let Some(count) = self.count_of(begun) {
            count.rejected += 1;
        }
    }

    /// An answer is known. `waited`: its client has waited for others, which is no slowness.
    pub(crate) fn answered(
        &mut self,
        now: Now,
        begun: Begun,
        waited: bool,
        answer: &Answer,
    ) -> u64 {
        let took_ns = match waited {
            true => 0,
            false => now.mono_ns.saturating_sub(begun.at_ns),
        };
        let error = match answer {
            Answer::Reply(Reply::Error(text)) | Answer::Written(Reply::Error(text), _) => {
                Some(text)
            }
            _ => None,
        };
        if let Some(count) = self.count_of(begun) {
            count.calls += 1;
            count.failed += u64::from(error.is_some());
            count.latency.record(took_ns);
        }
        if let Some(text) = error {
            self.note_error(text);
        }
        took_ns / 1_000
    }

    pub(crate) fn note_error(&mut self, text: &str) {
        let code = text.split(' ').next().unwrap_or_default();
        if let Some(count) = self.errors.get_mut(code) {
            *count += 1;
        } else if self.errors.len() < ERRORS_MAX && code.len() <= ERROR_BYTES_MAX {
            self.errors.insert(code.to_owned(), 1);
        } else {
            *self.errors.entry(OTHER_ERRORS.to_owned()).or_default() += 1;
        }
    }

    /// Logs a command that was slow or has a large reply.
    pub(crate) fn log(
        &mut self,
        now: Now,
        conn: &Conn,
        (begun, script, keys): (Begun, Option<&str>, &[Bytes]),
        (took_us, answer): (u64, &Answer),
    ) {
        self.spikes.note(now, took_us);
        let bytes = match answer {
            Answer::Reply(reply) | Answer::Written(reply, _) => size_of(reply) as u64,
            Answer::AckedReplicas | Answer::SyncedReplicas => 0,
        };
        for (log, amount) in [(&mut self.slow, took_us), (&mut self.large_replies, bytes)] {
            if log.wants(amount)
                && let Some(row) = begun.row().filter(|row| !row.has(Flags::NO_AUTH))
            {
                // `EXEC` plans the scripts of its transaction, and is named after none of them.
                let script = script.filter(|_| row.has(Flags::SCRIPT));
                log.add(now, amount, conn, (row.name, script), keys);
            }
        }
    }
}

impl Count {
    /// As `INFO commandstats` shows it.
    pub(crate) fn show(&self) -> String {
        let usec = self.latency.sum_us;
        let each = usec as f64 / self.calls.max(1) as f64;
        format!(
            "calls={},usec={usec},usec_per_call={each:.2},rejected_calls={},failed_calls={}",
            self.calls, self.rejected, self.failed
        )
    }

    /// Below which time this percentage of the calls has stayed, microseconds.
    fn bound_us(&self, percent: f64) -> u64 {
        let wanted = (self.calls as f64 * percent / 100.0).ceil() as u64;
        let (mut seen, wanted) = (0, wanted.max(1));
        for (index, count) in self.latency.buckets.iter().enumerate() {
            seen += count;
            if seen >= wanted {
                return LatencyHistogram::bound_us(index).unwrap_or(u64::MAX);
            }
        }
        0
    }

    /// As `INFO latencystats` shows it.
    pub(crate) fn percentiles(&self, wanted: &[f64]) -> String {
        let show = |percent: &f64| format!("p{percent}={}.000", self.bound_us(*percent));
        wanted.iter().map(show).collect::<Vec<_>>().join(",")
    }

    /// How many calls have stayed below which time: for each time that has more of them.
    pub(crate) fn distribution(&self) -> Vec<(u64, u64)> {
        let mut seen = 0;
        let mut distribution = Vec::new();
        for (index, count) in self.latency.buckets.iter().enumerate() {
            seen += count;
            if *count > 0 {
                let bound_us = LatencyHistogram::bound_us(index).unwrap_or(u64::MAX);
                distribution.push((bound_us, seen));
            }
        }
        distribution
    }
}

/// How much of something there is in a second, by what was counted a while ago.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct Rate {
    at_ns: u64,
    counted: u64,
    per_s: u64,
}

/// Between two looks, at the least.
const RATE_OVER: Duration = Duration::from_secs(1);

impl Rate {
    /// Looks at what is counted now.
    pub(crate) fn look(&mut self, now: Now, counted: u64) {
        let since_ns = now.mono_ns.saturating_sub(self.at_ns);
        if since_ns >= RATE_OVER.as_nanos() as u64 {
            let more = u128::from(counted.saturating_sub(self.counted));
            let per_s = more * 1_000_000_000 / u128::from(since_ns);
            *self = Rate {
                at_ns: now.mono_ns,
                counted,
                per_s: per_s as u64,
            };
        }
    }

    pub(crate) fn per_s(self) -> u64 {
        self.per_s
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at_us(us: u64) -> Now {
        Now {
            mono_ns: us * 1_000,
            wall_us: us,
        }
    }

    #[test]
    fn calls_are_counted_by_how_they_went() {
        let mut stats = Statistics::new(0);
        let client = mds_commands::find(b"client").unwrap();
        let begun = Begun::new(at_us(0), client, client.resolve(b"id"));
        let fine = Answer::Reply(Reply::Ok);
        for took_us in [1, 2, 3, 5_000] {
            assert_eq!(stats.answered(at_us(took_us), begun, false, &fine), took_us);
        }
        let wrong = Answer::Written(Reply::Error("QUORUM needed 2".into()), 0);
        stats.answered(at_us(9_000_000), begun, true, &wrong);
        stats.reject(begun);
        let (row, count) = stats.commands().next().unwrap();
        assert_eq!(row.name, "CLIENT|ID");
        let shown = "calls=5,usec=5006,usec_per_call=1001.20,rejected_calls=1,failed_calls=1";
        assert_eq!(count.show(), shown);
        assert_eq!(
            count.percentiles(&stats.percentiles),
            "p50=16.000,p99=8192.000,p99.9=8192.000"
        );
        assert_eq!(count.distribution(), [(16, 4), (8_192, 5)]);
        assert_eq!(stats.errors["QUORUM"], 1);
        stats.reset();
        assert_eq!(stats.commands().count() + stats.errors.len(), 0);
    }

    #[test]
    fn errors_of_scripts_do_not_fill_the_memory() {
        let mut stats = Statistics::new(0);
        for number in 0..2 * ERRORS_MAX {
            stats.note_error(&format!("CODE{number} text"));
        }
        stats.note_error(&"x".repeat(ERROR_BYTES_MAX + 1));
        assert_eq!(stats.errors.len(), ERRORS_MAX + 1);
        assert_eq!(stats.total_errors(), 2 * ERRORS_MAX as u64 + 1);
    }

    #[test]
    fn a_rate_is_that_of_the_last_look() {
        let mut rate = Rate::default();
        rate.look(at_us(2_000_000), 100);
        rate.look(at_us(2_500_000), 400);
        assert_eq!(rate.per_s(), 50);
        rate.look(at_us(4_000_000), 400);
        assert_eq!(rate.per_s(), 150);
    }
}
