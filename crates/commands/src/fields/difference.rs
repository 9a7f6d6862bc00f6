//! What has changed among the fields of a hash, or the members of a set.

use bytes::Bytes;

use super::Fields;
use crate::btree::Changed;
use crate::difference::NeedsWhole;

/// The changes between two versions of [`Fields`].
#[derive(Default)]
pub(crate) struct FieldChanges<'a> {
    /// The names that are new or have a new value, with that value.
    pub(crate) written: Vec<(&'a Bytes, &'a Bytes)>,
    pub(crate) removed: Vec<&'a Bytes>,
}

impl Fields {
    pub(crate) fn changes_since<'a>(
        &'a self,
        old: &'a Fields,
    ) -> Result<FieldChanges<'a>, NeedsWhole> {
        let mut changes = FieldChanges::default();
        if let (Fields::Many(old), Fields::Many(new)) = (old, self) {
            for change in new.changes_since(old)? {
                match change {
                    Changed::Added(field) | Changed::Replaced(field) => {
                        changes.written.push((&field.name, &field.value));
                    }
                    Changed::Removed(field) => changes.removed.push(&field.name),
                }
            }
            return Ok(changes);
        }
        // One of them is small. If the other is not, most of it has changed.
        if self.len().abs_diff(old.len()) > self.len().min(old.len()) + super::SHIFTED_MAX {
            return Err(NeedsWhole);
        }
        let mut old_values = indexmap::IndexMap::<_, _, super::RandomState>::from_iter(old.iter());
        for (name, value) in self.iter() {
            if old_values.swap_remove(name) != Some(value) {
                changes.written.push((name, value));
            }
        }
        changes.removed.extend(old_values.into_keys());
        Ok(changes)
    }

    /// Whether Redis has them in this order after it has appended the new ones to the old ones.
    /// Many fields have no order.
    pub(crate) fn keeps_order_of(&self, old: &Fields) -> bool {
        if matches!(self, Fields::Many(_)) || matches!(old, Fields::Many(_)) {
            return true;
        }
        let kept = old.names().filter(|name| self.contains(name));
        kept.zip(self.names()).all(|(old, new)| old == new)
    }
}
