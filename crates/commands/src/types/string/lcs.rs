//! The longest common subsequence of two strings: `LCS`.

use crate::args::SYNTAX_ERROR;
use crate::call::{Call, Outcome};
use crate::spec::{Spec, commands};
use crate::{Args, Reply};

const NO_MEMORY: &str =
    "ERR Insufficient memory, transient memory for LCS exceeds proto-max-bulk-len";

/// Time and memory grow with the product of both lengths. The table takes four bytes for each pair
/// of bytes, and may be as large as a value.
fn lcs(call: &mut Call<'_>) -> Outcome {
    let (mut wants_length, mut wants_matches, mut wants_match_lengths) = (false, false, false);
    let (mut match_length_min, mut index) = (0, 3);
    while index < call.len() {
        if call.is(index, "IDX") {
            wants_matches = true;
        } else if call.is(index, "LEN") {
            wants_length = true;
        } else if call.is(index, "WITHMATCHLEN") {
            wants_match_lengths = true;
        } else if call.is(index, "MINMATCHLEN") && index + 1 < call.len() {
            index += 1;
            match_length_min = usize::try_from(call.integer(index)?).unwrap_or(0);
        } else {
            return Err(SYNTAX_ERROR.into());
        }
        index += 1;
    }
    if wants_length && wants_matches {
        return Err("ERR If you want both the length and indexes, please just use IDX.".into());
    }
    let mut string = |index| match call.string(index) {
        Ok(text) => Ok(text.unwrap_or_default().bytes),
        Err(why) if why != crate::WRONG_TYPE => Err(why),
        Err(_) => Err("ERR The specified keys must contain string values".into()),
    };
    let (first, second) = (string(1)?, string(2)?);
    let lengths = Lengths::of(&first, &second, call.db.bytes_max());
    let lengths = lengths.ok_or_else(|| call.db.over_limit(NO_MEMORY))?;
    let length = Reply::length(lengths.at(first.len(), second.len()) as usize);
    if wants_length {
        return Ok(length);
    }
    let matches = lengths.matches(&first, &second);
    if !wants_matches {
        let parts = matches
            .iter()
            .rev()
            .map(|it| &first[it.first.0..=it.last.0]);
        return Ok(Reply::Bulk(parts.collect::<Vec<_>>().concat().into()));
    }
    let matches = matches.iter().filter(|it| it.length() >= match_length_min);
    let matches = matches.map(|it| it.reply(wants_match_lengths)).collect();
    Ok(Reply::Map(vec![
        (Reply::text("matches"), Reply::Array(matches)),
        (Reply::text("len"), length),
    ]))
}

/// A common substring: its first and last index in each of the two strings.
struct Match {
    first: (usize, usize),
    last: (usize, usize),
}

impl Match {
    fn length(&self) -> usize {
        self.last.0 - self.first.0 + 1
    }

    fn reply(&self, with_length: bool) -> Reply {
        let range = |first, last| Reply::Array(vec![Reply::length(first), Reply::length(last)]);
        let mut parts = vec![
            range(self.first.0, self.last.0),
            range(self.first.1, self.last.1),
        ];
        parts.extend(with_length.then(|| Reply::length(self.length())));
        Reply::Array(parts)
    }
}

/// The length of the longest common subsequence for each pair of prefixes.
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

pub(crate) const COMMANDS: &[Spec] = commands! { String:
    "LCS" -3 [READONLY] two(R, R) => lcs, "Finds the longest common subsequence of two values";
};
