//! What Redis clients have asked of this node, and how it went: for `INFO`, `LATENCY`, `SLOWLOG`.
//!
//! The time of a command goes from where it was begun to where its answer was known, other nodes
//! included. Plain numbers, except for what goes wrong or takes long.

use std::collections::{BTreeMap, VecDeque};
use std::fmt::Write as _;
use std::time::Duration;

use bytes::Bytes;
use mds_commands::Reply;
use mds_node::api::Now;
use mds_node::core::LatencyHistogram;

use super::answer::Answer;

/// Different codes of errors that are counted, at most: a script can make up its own.
const ERRORS_MAX: usize = 128;

/// Bytes of such a code, at most.
const ERROR_BYTES_MAX: usize = 64;

/// Slow commands that can be remembered, at most.
pub const SLOW_MAX: usize = 4_096;

/// Words of a slow command that are kept, at most.
const SLOW_WORDS_MAX: usize = 32;

/// Bytes of one of them, at most; as in Redis.
const SLOW_WORD_BYTES_MAX: usize = 128;

/// One command, whoever has given it.
#[derive(Clone, Default, Debug)]
pub(super) struct Count {
    pub(super) calls: u64,
    /// Refused before they were begun.
    pub(super) rejected: u64,
    /// Answered with an error.
    pub(super) failed: u64,
    pub(super) latency: LatencyHistogram,
}

/// A command that took long.
#[derive(Clone, Debug)]
pub(super) struct Slow {
    pub(super) id: i64,
    pub(super) at_s: u64,
    pub(super) took_us: u64,
    /// Its name and its keys.
    pub(super) words: Vec<Bytes>,
    pub(super) client: String,
    pub(super) name: Bytes,
}

/// A command in hand.
#[derive(Clone, Copy, Debug)]
pub(super) struct Begun {
    /// Its place in the table; none that is there, if it is no command.
    pub(super) place: u16,
    pub(super) at_ns: u64,
}

impl Default for Begun {
    fn default() -> Begun {
        Begun {
            place: u16::MAX,
            at_ns: 0,
        }
    }
}

/// All that is counted.
#[derive(Debug)]
pub(super) struct Tally {
    commands: Vec<Count>,
    pub(super) errors: BTreeMap<String, u64>,
    pub(super) hits: u64,
    pub(super) misses: u64,
    pub(super) input_bytes: u64,
    pub(super) output_bytes: u64,
    pub(super) slow: VecDeque<Slow>,
    next_slow: i64,
    /// Commands that took at least so many microseconds are remembered; none if it is negative.
    pub(super) slow_after_us: i64,
    pub(super) slow_max: usize,
}

impl Tally {
    /// For a table of so many commands.
    pub(super) fn new(commands: usize) -> Tally {
        Tally {
            commands: vec![Count::default(); commands],
            errors: BTreeMap::new(),
            hits: 0,
            misses: 0,
            input_bytes: 0,
            output_bytes: 0,
            slow: VecDeque::new(),
            next_slow: 0,
            slow_after_us: 10_000,
            slow_max: 128,
        }
    }

    /// `CONFIG RESETSTAT`.
    pub(super) fn reset(&mut self) {
        self.commands.fill(Count::default());
        self.errors.clear();
        (self.hits, self.misses) = (0, 0);
        (self.input_bytes, self.output_bytes) = (0, 0);
    }

    /// What was given at all, with its place in the table.
    pub(super) fn commands(&self) -> impl Iterator<Item = (usize, &Count)> {
        let counts = self.commands.iter().enumerate();
        counts.filter(|(_, count)| count.calls + count.rejected > 0)
    }

    pub(super) fn total_errors(&self) -> u64 {
        self.errors.values().sum()
    }

    /// A command was refused before it was begun.
    pub(super) fn reject(&mut self, place: u16) {
        if let Some(count) = self.commands.get_mut(usize::from(place)) {
            count.rejected += 1;
        }
    }

    /// An answer is known. `waited`: its client has waited for others, which is no slowness.
    pub(super) fn answered(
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
        if let Some(count) = self.commands.get_mut(usize::from(begun.place)) {
            count.calls += 1;
            count.failed += u64::from(error.is_some());
            count.latency.record(took_ns);
        }
        if let Some(text) = error {
            self.note_error(text);
        }
        took_ns / 1_000
    }

    pub(super) fn note_error(&mut self, text: &str) {
        let code = text.split(' ').next().unwrap_or_default();
        if let Some(count) = self.errors.get_mut(code) {
            *count += 1;
        } else if self.errors.len() < ERRORS_MAX && code.len() <= ERROR_BYTES_MAX {
            self.errors.insert(code.to_owned(), 1);
        }
    }

    /// Whether a command that took so long is to be remembered.
    pub(super) fn is_slow(&self, took_us: u64) -> bool {
        u64::try_from(self.slow_after_us).is_ok_and(|after_us| took_us >= after_us)
    }

    /// Remembers a command that took long.
    pub(super) fn remember(&mut self, now: Now, slow: Slow) {
        let id = self.next_slow;
        self.next_slow += 1;
        self.slow.push_front(Slow {
            id,
            at_s: now.wall_us / 1_000_000,
            words: slow.words.iter().take(SLOW_WORDS_MAX).map(short).collect(),
            ..slow
        });
        self.slow.truncate(self.slow_max);
    }
}

fn short(word: &Bytes) -> Bytes {
    let more = word.len().saturating_sub(SLOW_WORD_BYTES_MAX);
    let mut shown = word[..word.len() - more].to_vec();
    if more > 0 {
        shown.extend(format!("... ({more} more bytes)").into_bytes());
    }
    shown.into()
}

impl Count {
    /// As `INFO commandstats` shows it.
    pub(super) fn show(&self) -> String {
        let usec = self.latency.sum_us;
        let each = usec as f64 / self.calls.max(1) as f64;
        format!(
            "calls={},usec={usec},usec_per_call={each:.2},rejected_calls={},failed_calls={}",
            self.calls, self.rejected, self.failed
        )
    }

    /// Below which time so many of a thousand calls have stayed, microseconds.
    fn bound_us(&self, per_mille: u64) -> u64 {
        let (mut seen, wanted) = (0, (self.calls * per_mille).div_ceil(1_000));
        for (index, count) in self.latency.buckets.iter().enumerate() {
            seen += count;
            if seen >= wanted {
                return LatencyHistogram::bound_us(index).unwrap_or(u64::MAX);
            }
        }
        0
    }

    /// As `INFO latencystats` shows it.
    pub(super) fn percentiles(&self) -> String {
        let mut text = String::new();
        for (name, per_mille) in [("p50", 500), ("p99", 990), ("p99.9", 999)] {
            let comma = if text.is_empty() { "" } else { "," };
            let _ = write!(text, "{comma}{name}={}.000", self.bound_us(per_mille));
        }
        text
    }

    /// How many calls have stayed below which time: for each time that has more of them.
    pub(super) fn distribution(&self) -> Vec<(u64, u64)> {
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
pub(super) struct Rate {
    at_ns: u64,
    counted: u64,
    per_s: u64,
}

/// Between two looks, at the least.
const RATE_OVER: Duration = Duration::from_secs(1);

impl Rate {
    /// Looks at what is counted now.
    pub(super) fn look(&mut self, now: Now, counted: u64) {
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

    pub(super) fn per_s(self) -> u64 {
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
        let mut tally = Tally::new(2);
        let begun = Begun { place: 1, at_ns: 0 };
        let fine = Answer::Reply(Reply::Ok);
        for took_us in [1, 2, 3, 5_000] {
            assert_eq!(tally.answered(at_us(took_us), begun, false, &fine), took_us);
        }
        let wrong = Answer::Written(Reply::Error("QUORUM needed 2".into()), 0);
        tally.answered(at_us(9_000_000), begun, true, &wrong);
        tally.reject(1);
        let (place, count) = tally.commands().next().unwrap();
        assert_eq!(place, 1);
        let shown = "calls=5,usec=5006,usec_per_call=1001.20,rejected_calls=1,failed_calls=1";
        assert_eq!(count.show(), shown);
        assert_eq!(
            count.percentiles(),
            "p50=16.000,p99=8192.000,p99.9=8192.000"
        );
        assert_eq!(count.distribution(), [(16, 4), (8_192, 5)]);
        assert_eq!(tally.errors["QUORUM"], 1);
        tally.reset();
        assert_eq!(tally.commands().count() + tally.errors.len(), 0);
    }

    #[test]
    fn errors_of_scripts_do_not_fill_the_memory() {
        let mut tally = Tally::new(1);
        for number in 0..2 * ERRORS_MAX {
            tally.note_error(&format!("CODE{number} text"));
        }
        tally.note_error(&"x".repeat(ERROR_BYTES_MAX + 1));
        assert_eq!(tally.errors.len(), ERRORS_MAX);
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
