//! The commands that turn one sorted set into another.

use std::collections::HashSet;

use super::SortedSet;
use crate::btree::Changed;
use crate::difference::{Edits, NeedsWhole};
use crate::double_text;

impl SortedSet {
    /// A member with a new score is removed from one place of the tree, and added at another.
    pub(crate) fn edits_since(&self, old: &SortedSet, edits: &mut Edits) -> Result<(), NeedsWhole> {
        let mut written = Vec::new();
        let mut removed = Vec::new();
        for change in self.entries.changes_since(&old.entries)? {
            match change {
                Changed::Added(entry) | Changed::Replaced(entry) => written.push(entry),
                Changed::Removed((_, member)) => removed.push(member),
            }
        }
        let pairs = written.iter();
        let pairs = pairs.map(|(score, member)| [double_text(*score).into(), member.clone()]);
        edits.add_each("ZADD", &[], pairs);
        let kept: HashSet<_> = written.iter().map(|(_, member)| member).collect();
        removed.retain(|member| !kept.contains(member));
        edits.add_each("ZREM", &[], removed.into_iter().map(|name| [name.clone()]));
        Ok(())
    }
}
