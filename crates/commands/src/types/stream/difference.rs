//! The commands that turn one stream into another.
//!
//! `XCLAIM` makes an entry pending only while the stream has it. So entries are added first, then
//! claimed, and removed last. An entry that was delivered and removed in between is added with a
//! placeholder as its content.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::{Group, Id, Pending, Stream};
use crate::btree::Changed;
use crate::difference::{Edits, NeedsWhole, word};

/// What has changed in one consumer group.
struct GroupChanges<'a> {
    name: &'a Bytes,
    is_new: bool,
    /// Its new state, if it is new or its position has changed.
    moved: Option<&'a Group>,
    new_consumers: Vec<&'a Bytes>,
    removed_consumers: Vec<&'a Bytes>,
    delivered: Vec<&'a Pending>,
    acknowledged: Vec<Id>,
}

impl Stream {
    pub(crate) fn edits_since(&self, old: &Stream, edits: &mut Edits) -> Result<(), NeedsWhole> {
        if !self.can_follow(old) {
            return Err(NeedsWhole);
        }
        let mut added = BTreeMap::new();
        let mut removed = Vec::new();
        for change in self.entries.changes_since(&old.entries)? {
            match change {
                Changed::Added((id, fields)) if *id > old.last => drop(added.insert(*id, fields)),
                Changed::Added(_) | Changed::Replaced(_) => return Err(NeedsWhole),
                Changed::Removed((id, _)) => removed.push(*id),
            }
        }
        let no_group = Group::default();
        let mut groups = Vec::new();
        for (name, group) in &self.groups {
            let old_group = old.groups.get(name);
            groups.push(GroupChanges::of(name, old_group, group, &no_group)?);
        }
        let placeholder = vec![Bytes::new(); 2];
        let mut are_claimable = true;
        for Pending { id, .. } in groups.iter().flat_map(|group| &group.delivered) {
            if *id <= old.last || *id > self.last {
                // The loop goes on, so that all missing pages are asked for at once.
                are_claimable &= old.entries.find(&id.sort_key()).is_some();
            } else if !added.contains_key(id) {
                added.insert(*id, &placeholder);
                removed.push(*id);
            }
        }
        if !are_claimable {
            return Err(NeedsWhole);
        }

        for (id, fields) in &added {
            edits.add("XADD", [word(id)].into_iter().chain(fields.iter().cloned()));
        }
        for name in old.groups.keys() {
            if !self.groups.contains_key(name) {
                edits.add("XGROUP DESTROY", [name.clone()]);
            }
        }
        for group in &groups {
            group.add_deliveries(edits);
        }
        let has_deleted = self.add_removals(removed, edits)?;
        let are_counters_right = !has_deleted
            && self.greatest_deleted == old.greatest_deleted
            && self.last == added.keys().next_back().copied().unwrap_or(old.last)
            && self.added == old.added.wrapping_add(added.len() as u64);
        if !are_counters_right {
            let entries_added = ["ENTRIESADDED".into(), word(self.added)];
            let deleted = ["MAXDELETEDID".into(), word(self.greatest_deleted)];
            let options = entries_added.into_iter().chain(deleted);
            edits.add("XSETID", [word(self.last)].into_iter().chain(options));
        }
        // Redis 8 lowers `ENTRIESREAD` to the number of entries that were added.
        for group in &groups {
            group.add_position(edits);
        }
        Ok(())
    }

    /// Whether `XSETID` accepts its counters after those of `old`, and no state lacks a command.
    fn can_follow(&self, old: &Stream) -> bool {
        !self.has_new_state()
            && !old.has_new_state()
            && self.last >= old.last
            && (old.greatest_deleted..=self.last).contains(&self.greatest_deleted)
            && self.added >= self.entries.len() as u64
    }

    /// Returns whether it has used `XDEL`, which changes the greatest deleted ID.
    fn add_removals(&self, mut removed: Vec<Id>, edits: &mut Edits) -> Result<bool, NeedsWhole> {
        if removed.is_empty() {
            return Ok(false);
        }
        let count = removed.len();
        let first = self.entries.first().map(|(id, _)| *id);
        removed.retain(|id| first.is_some_and(|first| *id > first));
        if removed.iter().any(|id| *id > self.greatest_deleted) {
            return Err(NeedsWhole);
        }
        edits.add_each("XDEL", &[], removed.iter().map(|id| [word(id)]));
        if removed.len() < count {
            edits.add("XTRIM", ["MAXLEN".into(), word(self.entries.len())]);
        }
        Ok(!removed.is_empty())
    }
}

impl<'a> GroupChanges<'a> {
    fn of(
        name: &'a Bytes,
        old: Option<&'a Group>,
        new: &'a Group,
        no_group: &'a Group,
    ) -> Result<GroupChanges<'a>, NeedsWhole> {
        let has_moved = old.is_none_or(|old| old.last != new.last || old.read != new.read);
        let mut changes = GroupChanges {
            name,
            is_new: old.is_none(),
            moved: has_moved.then_some(new),
            new_consumers: Vec::new(),
            removed_consumers: Vec::new(),
            delivered: Vec::new(),
            acknowledged: Vec::new(),
        };
        let old = old.unwrap_or(no_group);
        for change in new.consumers.changes_since(&old.consumers)? {
            match change {
                Changed::Added((name, _)) => changes.new_consumers.push(name),
                // No command sets the times of a consumer.
                Changed::Replaced(_) => {}
                Changed::Removed((name, _)) => changes.removed_consumers.push(name),
            }
        }
        for change in new.pending.by_id().changes_since(old.pending.by_id())? {
            match change {
                Changed::Added(entry) | Changed::Replaced(entry) => changes.delivered.push(entry),
                Changed::Removed(entry) => changes.acknowledged.push(entry.id),
            }
        }
        Ok(changes)
    }

    fn add_deliveries(&self, edits: &mut Edits) {
        let group = || self.name.clone();
        if self.is_new {
            edits.add("XGROUP CREATE", [group(), word(0)]);
        }
        for &consumer in &self.new_consumers {
            edits.add("XGROUP CREATECONSUMER", [group(), consumer.clone()]);
        }
        let acknowledged = self.acknowledged.iter().map(|id| [word(id)]);
        edits.add_each("XACK", &[group()], acknowledged);
        let is_same_delivery = |one: &&Pending, next: &&Pending| {
            one.consumer == next.consumer
                && one.delivered_ms == next.delivered_ms
                && one.deliveries == next.deliveries
        };
        for entries in self.delivered.chunk_by(is_same_delivery) {
            let first = entries[0];
            let mut arguments = vec![group(), first.shown_consumer(), word(0)];
            arguments.extend(entries.iter().map(|entry| word(entry.id)));
            arguments.extend(["TIME".into(), word(first.delivered_ms)]);
            arguments.extend(["RETRYCOUNT".into(), word(first.deliveries)]);
            arguments.extend(["FORCE".into(), "JUSTID".into()]);
            edits.add("XCLAIM", arguments);
        }
        for &consumer in &self.removed_consumers {
            edits.add("XGROUP DELCONSUMER", [group(), consumer.clone()]);
        }
    }

    fn add_position(&self, edits: &mut Edits) {
        if let Some(group) = self.moved {
            let read = group.read.map_or(word(-1), word);
            let position = [
                self.name.clone(),
                word(group.last),
                "ENTRIESREAD".into(),
                read,
            ];
            edits.add("XGROUP SETID", position);
        }
    }
}
