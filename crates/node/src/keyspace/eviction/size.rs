//! The size of a database on this replica. A scan counts it, and each merge adjusts it.
//!
//! **Invariant**: during a count, its partial sum is that of the current keys up to its cursor.

use bytes::Bytes;

use crate::store_io::KeyInfo;

#[derive(Clone, Copy, Default)]
struct Sum {
    keys: u64,
    bytes: u64,
}

impl Sum {
    fn replace(&mut self, old: Option<KeyInfo>, new: Option<KeyInfo>) {
        if let Some(new) = new {
            (self.keys, self.bytes) = (self.keys + 1, self.bytes + new.bytes);
        }
        // A count skips damaged records, so the sum may lack this one.
        if let Some(old) = old {
            self.keys = self.keys.saturating_sub(1);
            self.bytes = self.bytes.saturating_sub(old.bytes);
        }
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
    pub(super) fn empty() -> Size {
        Size {
            total: Some(Sum::default()),
            partial: None,
        }
    }

    /// A replica that has missed batches passes the true number of `keys`. The size is then
    /// extrapolated from the keys that it holds.
    pub(super) fn bytes(&self, keys: Option<u64>) -> Option<u64> {
        let total = self.total?;
        let scaled = keys.and_then(|keys| {
            (u128::from(total.bytes) * u128::from(keys)).checked_div(total.keys.into())
        });
        Some(scaled.map_or(total.bytes, |it| it.try_into().unwrap_or(u64::MAX)))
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
