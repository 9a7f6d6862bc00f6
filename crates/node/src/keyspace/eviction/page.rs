//! A read of a page of keys, with the changes that the store reports meanwhile.
//!
//! Another thread reads the page while the store merges, so it may show a key before or after any
//! of these changes.
//!
//! **Invariant**: the resulting page has the last reported state of each key that has changed.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::store_io::{CachePage, CacheQuery, KeyInfo};

/// The memory for changes, at most, and that of one without its key. If there are more, the page
/// ends earlier.
const CHANGED_BYTES_MAX: usize = 1024 * 1024;
const CHANGE_BYTES: usize = 128;

pub(super) struct PageRead {
    /// The answer, once it has come.
    pub(super) page: Option<CachePage>,
    query: CacheQuery,
    changed: BTreeMap<Bytes, Option<KeyInfo>>,
    changed_bytes: usize,
    /// Changes after this key were dropped.
    horizon: Option<Bytes>,
}

impl PageRead {
    pub(super) fn new(query: CacheQuery) -> PageRead {
        PageRead {
            page: None,
            query,
            changed: BTreeMap::new(),
            changed_bytes: 0,
            horizon: None,
        }
    }

    /// The last key that the page can cover, unless that is the end of its range.
    fn end(&self) -> Option<&Bytes> {
        let read = self.page.as_ref().and_then(|page| page.end.as_ref());
        read.into_iter().chain(&self.horizon).min()
    }

    pub(super) fn on_change(&mut self, key: &Bytes, new: Option<KeyInfo>) {
        let end = self.end().or(self.query.until.as_ref());
        if *key <= self.query.after || end.is_some_and(|end| key > end) {
            return;
        }
        // The key shares the memory of its whole batch.
        let known = self.changed.insert(Bytes::copy_from_slice(key), new);
        self.changed_bytes += known.map_or(CHANGE_BYTES + key.len(), |_| 0);
        while self.changed_bytes > CHANGED_BYTES_MAX
            && let Some((dropped, _)) = self.changed.pop_last()
        {
            self.changed_bytes -= CHANGE_BYTES + dropped.len();
            self.horizon = self.changed.keys().next_back().cloned();
        }
    }

    /// The page with the changes applied. Its keys are in no order.
    pub(super) fn into_current_page(self) -> CachePage {
        let end = self.end().cloned();
        let mut page = self.page.unwrap_or_default();
        page.keys.retain(|(key, _)| !self.changed.contains_key(key));
        let changed = self.changed.into_iter();
        page.keys
            .extend(changed.filter_map(|(key, info)| Some((key, info?))));
        page.keys
            .retain(|(key, _)| end.as_ref().is_none_or(|end| key <= end));
        CachePage { end, ..page }
    }
}
