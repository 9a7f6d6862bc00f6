//! The longest common subsequence of two values: `LCS`.

use std::borrow::Cow;

use bytes::Bytes;

use super::Reply;
use super::words::{SYNTAX_ERROR, Words};

pub(super) const NO_MEMORY: &str =
    "ERR Insufficient memory, transient memory for LCS exceeds proto-max-bulk-len";

/// `LCS`, which reads two keys.
#[derive(Clone, Debug)]
pub struct LcsCommand {
    keys: [Bytes; 2],
    is_length_wanted: bool,
    are_matches_wanted: bool,
    /// Shorter matches are left out.
    match_length_min: i64,
    are_lengths_wanted: bool,
}

/// Equal parts, by their first and last places in both values.
struct Match {
    first: (usize, usize),
    last: (usize, usize),
}

impl LcsCommand {
    /// Reads a command. `words[0]` is its name, in any case. `None`: another command.
    pub fn parse(words: &[Bytes]) -> Option<Result<LcsCommand, Cow<'static, str>>> {
        let words = Words::new("lcs", words);
        words
            .is(0, "LCS")
            .then(|| LcsCommand::parse_options(&words))
    }

    pub(super) fn parse_options(words: &Words<'_>) -> Result<LcsCommand, Cow<'static, str>> {
        if words.count() < 3 {
            return Err(words.wrong_number());
        }
        let mut command = LcsCommand {
            keys: [words.share(1), words.share(2)],
            is_length_wanted: false,
            are_matches_wanted: false,
            match_length_min: 0,
            are_lengths_wanted: false,
        };
        let mut index = 3;
        while index < words.count() {
            if words.is(index, "IDX") {
                command.are_matches_wanted = true;
            } else if words.is(index, "LEN") {
                command.is_length_wanted = true;
            } else if words.is(index, "WITHMATCHLEN") {
                command.are_lengths_wanted = true;
            } else if words.is(index, "MINMATCHLEN") && index + 1 < words.count() {
                index += 1;
                command.match_length_min = words.integer(index)?;
            } else {
                return Err(SYNTAX_ERROR.into());
            }
            index += 1;
        }
        if command.is_length_wanted && command.are_matches_wanted {
            let why = "ERR If you want both the length and indexes, please just use IDX.";
            return Err(why.into());
        }
        Ok(command)
    }

    /// The keys whose values are compared.
    pub fn keys(&self) -> [&Bytes; 2] {
        [&self.keys[0], &self.keys[1]]
    }

    /// Compares two values; an absent one is empty. Time and memory grow with the product of both
    /// lengths: four bytes for each pair of theirs, and `memory_bytes_max` at most.
    pub fn apply(&self, memory_bytes_max: usize, first: &[u8], second: &[u8]) -> Reply {
        let Some(lengths) = Lengths::of(first, second, memory_bytes_max) else {
            return Reply::Error(NO_MEMORY.into());
        };
        let length = Reply::length(lengths.at(first.len(), second.len()) as usize);
        if self.is_length_wanted {
            return length;
        }
        let matches = lengths.matches(first, second);
        if !self.are_matches_wanted {
            let parts = matches
                .iter()
                .rev()
                .map(|it| &first[it.first.0..=it.last.0]);
            return Reply::Bulk(parts.collect::<Vec<_>>().concat().into());
        }
        let matches = matches.iter().filter_map(|it| self.show(it)).collect();
        Reply::Map(vec![
            (Reply::text("matches"), Reply::Array(matches)),
            (Reply::text("len"), length),
        ])
    }

    fn show(&self, it: &Match) -> Option<Reply> {
        let length = i64::try_from(it.last.0 - it.first.0 + 1).ok()?;
        let places = |first, last| Reply::Array(vec![Reply::length(first), Reply::length(last)]);
        let mut shown = vec![places(it.first.0, it.last.0), places(it.first.1, it.last.1)];
        if self.are_lengths_wanted {
            shown.push(Reply::Integer(length));
        }
        (length >= self.match_length_min).then_some(Reply::Array(shown))
    }
}

/// The length of the longest common subsequence of every two beginnings.
struct Lengths {
    table: Vec<u32>,
    row: usize,
}

impl Lengths {
    fn of(first: &[u8], second: &[u8], memory_bytes_max: usize) -> Option<Lengths> {
        let row = second.len() + 1;
        let length = row.checked_mul(first.len() + 1)?;
        if length.checked_mul(size_of::<u32>())? > memory_bytes_max {
            return None;
        }
        let mut table = vec![0; length];
        for (index, byte) in first.iter().enumerate() {
            let (above, below) = table[index * row..(index + 2) * row].split_at_mut(row);
            for (place, other) in second.iter().enumerate() {
                below[place + 1] = if byte == other {
                    above[place] + 1
                } else {
                    above[place + 1].max(below[place])
                };
            }
        }
        Some(Lengths { table, row })
    }

    fn at(&self, first: usize, second: usize) -> u32 {
        self.table[first * self.row + second]
    }

    /// The parts of the subsequence, the last one first.
    fn matches(&self, first: &[u8], second: &[u8]) -> Vec<Match> {
        let mut matches: Vec<Match> = Vec::new();
        let (mut a, mut b) = (first.len(), second.len());
        while a > 0 && b > 0 {
            if first[a - 1] == second[b - 1] {
                match matches.last_mut().filter(|it| it.first == (a, b)) {
                    Some(it) => it.first = (a - 1, b - 1),
                    None => matches.push(Match {
                        first: (a - 1, b - 1),
                        last: (a - 1, b - 1),
                    }),
                }
                (a, b) = (a - 1, b - 1);
            } else if self.at(a - 1, b) > self.at(a, b - 1) {
                a -= 1;
            } else {
                b -= 1;
            }
        }
        matches
    }
}
