//! The size of a database on this replica. It comes from the totals of the store or from a scan,
//! and each merge adjusts it.
//!
//! **Invariant**: during a count, its partial sum is that of the current keys up to its cursor.

use bytes::Bytes;

use crate::store_io::KeyInfo;

#[derive(Clone, Copy, Default)]
struct Sum {
    bytes: u64,
}

impl Sum {
    fn replace(&mut self, old: Option<KeyInfo>, new: Option<KeyInfo>) {
        let bytes = |info: Option<KeyInfo>| info.map_or(0, |info| info.bytes);
        // A count skips damaged records, so the sum may lack the old one.
        self.bytes = (self.bytes + bytes(new)).saturating_sub(bytes(old));
    }
}

#[derive(Default)]
pub(super) struct Size {
    /// None until the first count has ended.
    total: Option<Sum>,
    /// A count that is under way: its cursor, and the sum up to that.
    partial: Option<(Bytes, Sum)>,
}

impl Size {
    pub(super) fn of(bytes: u64) -> Size {
        Size {
            total: Some(Sum { bytes }),
            partial: None,
        }
    }

    pub(super) fn bytes(&self) -> Option<u64> {
        Some(self.total?.bytes)
    }

    pub(super) fn on_change(&mut self, key: &Bytes, old: Option<KeyInfo>, new: Option<KeyInfo>) {
        let partial = self.partial.as_mut().filter(|(cursor, _)| key <= cursor);
        for sum in self.total.iter_mut().chain(partial.map(|(_, sum)| sum)) {
            sum.replace(old, new);
        }
    }

    pub(super) fn cursor(&self) -> Option<&Bytes> {
        self.partial.as_ref().map(|(cursor, _)| cursor)
    }

    /// Begins a count after `start` unless one is under way, and returns its cursor.
    pub(super) fn count_from(&mut self, start: Bytes) -> Bytes {
        let (cursor, _) = self.partial.get_or_insert((start, Sum::default()));
        cursor.clone()
    }

    /// Takes the current keys from the cursor up to `end`, or up to the end of the database.
    pub(super) fn on_counted(&mut self, keys: impl Iterator<Item = KeyInfo>, end: Option<Bytes>) {
        let Some((_, mut sum)) = self.partial.take() else {
            return;
        };
        keys.for_each(|info| sum.replace(None, Some(info)));
        match end {
            Some(end) => self.partial = Some((end, sum)),
            None => self.total = Some(sum),
        }
    }
}
