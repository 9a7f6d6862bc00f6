//! The limits on the size of strings and elements.
//!
//! On the Cluster port each has to fit into one record, because a Paxos round writes little more. A
//! database takes *large values*, which it cuts into pages. A value limit that an administrator has
//! lowered holds for both.

use bytes::Bytes;
use mds_types::limits::{COMMAND_BYTES_MAX, ELEMENT_BYTES_MAX, STRING_BYTES_MAX, VALUE_BYTES_MAX};

use super::WorkingSet;
use crate::{Group, OUT_OF_MEMORY, Refusal, Spec};

/// An upper bound of what a record adds to its only element.
const ELEMENT_OVERHEAD_BYTES: usize = 256;

/// A compressed dump may hold a value of one part in so many of the free memory.
const RESTORED_SHARE: usize = 8;

impl WorkingSet {
    /// Lets commands store and read large values, with elements of up to this size. One that fits
    /// into a record is refused only if memory is short at the time.
    pub fn allow_large_values(&mut self, element_bytes_max: usize) {
        self.element_bytes_max = Some(element_bytes_max.max(VALUE_BYTES_MAX));
        self.assembled_bytes_max = COMMAND_BYTES_MAX;
    }

    pub(crate) fn takes_large_values(&self) -> bool {
        self.element_bytes_max.is_some() && self.bytes_max >= VALUE_BYTES_MAX
    }

    /// The longest string that a command may write at once.
    pub(crate) fn whole_string_bytes_max(&self) -> usize {
        match self.takes_large_values() {
            true => STRING_BYTES_MAX,
            false => self.bytes_max,
        }
    }

    /// The size of the value to which a dump may expand now.
    pub(crate) fn restored_bytes_max(&self) -> usize {
        let fitting = self
            .bytes_max
            .max(self.reader.free_memory() / RESTORED_SHARE);
        fitting.min(self.whole_string_bytes_max())
    }

    /// Refuses a command with too long an element. An entry of a stream has any number of words,
    /// and other elements have one or two. A lowered value limit holds for all words together.
    pub(crate) fn check_arguments(&self, row: &Spec, words: &[Bytes]) -> Result<(), Refusal> {
        let bytes_of = |words: &[Bytes]| words.iter().map(|word| word.len() + 10).sum::<usize>();
        let all = bytes_of(words);
        if all <= self.bytes_max {
            return Ok(());
        }
        if self.takes_large_values() {
            return self.check_large_arguments(row, words);
        }
        // A load packs many elements into one command, and has checked the size of each.
        if self.is_load && self.bytes_max < VALUE_BYTES_MAX && all <= VALUE_BYTES_MAX {
            return Ok(());
        }
        if row.group == Group::Stream || self.bytes_max < VALUE_BYTES_MAX {
            return self.check_length(all);
        }
        let longest = words.windows(2).map(bytes_of).max();
        self.check_length(longest.unwrap_or(all) + ELEMENT_OVERHEAD_BYTES)
    }

    fn check_large_arguments(&self, row: &Spec, words: &[Bytes]) -> Result<(), Refusal> {
        let bytes_of = |words: &[Bytes]| words.iter().map(Bytes::len).sum::<usize>();
        let longest = |each| words.rchunks(each).map(bytes_of).max().unwrap_or(0);
        match row.group {
            // `RESTORE` checks what it has decoded.
            Group::Generic => {}
            Group::String => self.check_length(longest(1))?,
            Group::Stream => self.check_element(words.get(3..).map_or(0, bytes_of))?,
            Group::Hash => self.check_element(longest(2))?,
            _ => self.check_element(longest(1))?,
        }
        // Each tree copies an element into a buffer, and from there into pages.
        let trees = 1 + usize::from(matches!(row.group, Group::SortedSet | Group::Geo));
        match self.reader.reserve(2 * trees * bytes_of(words)) {
            true => Ok(()),
            false => Err(OUT_OF_MEMORY.into()),
        }
    }

    /// Refuses an element that is too long even for a database that takes large values.
    pub(crate) fn check_element(&self, bytes: usize) -> Result<(), Refusal> {
        let Some(limit) = self.element_bytes_max.filter(|limit| bytes > *limit) else {
            return Ok(());
        };
        Err(self.over_limit(match bytes > ELEMENT_BYTES_MAX {
            true => {
                format!("ERR an element has {bytes} bytes, but the limit is {ELEMENT_BYTES_MAX}")
            }
            false => format!("OOM an element has {bytes} bytes, but 'memory_max' allows {limit}"),
        }))
    }

    /// Refuses a value that is too long to be written at once.
    pub(crate) fn check_length(&self, bytes: usize) -> Result<(), Refusal> {
        match self.whole_string_bytes_max() {
            limit if bytes > limit => Err(self.over_limit(format!(
                "ERR the value would be longer than the limit of {limit} bytes"
            ))),
            _ => Ok(()),
        }
    }
}
