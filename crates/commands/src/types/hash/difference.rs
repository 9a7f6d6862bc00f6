//! The commands that turn one hash into another.

use std::collections::HashSet;

use bytes::Bytes;

use super::Hash;
use super::expiring::Expiring;
use crate::btree::Changed;
use crate::difference::{Edits, NeedsWhole, word};
use crate::fields::FieldChanges;

impl Hash {
    /// `HSET` removes a field's expiry, so a field can move between the two kinds.
    pub(crate) fn edits_since(
        &self,
        old: &Hash,
        now_ms: u64,
        edits: &mut Edits,
    ) -> Result<(), NeedsWhole> {
        let FieldChanges {
            mut written,
            mut removed,
        } = self.persistent.changes_since(&old.persistent)?;
        if !self.persistent.keeps_order_of(&old.persistent) {
            return Err(NeedsWhole);
        }
        let none = Expiring::default();
        let old_expiring = old.expiring.as_deref().unwrap_or(&none);
        let new_expiring = self.expiring.as_deref().unwrap_or(&none);
        let mut expiring = Vec::new();
        for change in new_expiring
            .entries()
            .changes_since(old_expiring.entries())?
        {
            match change {
                Changed::Added(field) | Changed::Replaced(field) if field.at_ms > now_ms => {
                    written.push((&field.name, &field.value));
                    expiring.push(field);
                }
                Changed::Added(field) | Changed::Replaced(field) | Changed::Removed(field) => {
                    removed.push(&field.name);
                }
            }
        }
        let pairs = written
            .iter()
            .map(|&(name, value)| [name, value].map(Bytes::clone));
        edits.add_each("HSET", &[], pairs);
        for fields in expiring.chunk_by(|one, next| one.at_ms == next.at_ms) {
            let head = [word(fields[0].at_ms), "FIELDS".into(), word(fields.len())];
            let names = fields.iter().map(|field| field.name.clone());
            edits.add("HPEXPIREAT", head.into_iter().chain(names));
        }
        if !removed.is_empty() {
            let kept: HashSet<&Bytes> = written.iter().map(|(name, _)| *name).collect();
            removed.retain(|name| !kept.contains(name));
        }
        edits.add_each("HDEL", &[], removed.into_iter().map(|name| [name.clone()]));
        Ok(())
    }
}
