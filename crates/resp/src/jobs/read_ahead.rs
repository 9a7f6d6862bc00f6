//! Decides which pages of `SCAN` are read for a script before it runs again.
//!
//! **Invariants**
//!
//! 1. A script that calls `SCAN` once costs one page.
//! 2. A script that follows its cursor through *n* pages runs O(log *n*) times, and costs O(*n*)
//!    pages.

use std::collections::BTreeMap;

use mds_exec::{PageRequest, Question};

use super::KEYS_MAX;
use super::scan::SCAN_RECORDS_MAX;
use super::walk::PAGE_RECORDS;

/// Each time that a scan runs out of pages, their number is multiplied by this.
const GROWTH: usize = 8;

/// After so many pages of a scan, a smaller `COUNT` is raised to [`PAGE_RECORDS`].
const SMALL_PAGES_MAX: usize = 64;

/// The pages of all scans of one script.
const PAGES_MAX: usize = 100_000;

/// A page to read.
#[derive(Debug)]
pub(super) struct PageRead {
    pub request: PageRequest,
    /// Its number in its scan, from 1.
    number: usize,
    /// The number of the page after which the script runs again.
    last: usize,
}

impl PageRead {
    fn new(mut request: PageRequest, number: usize, last: usize) -> PageRead {
        let least = if number > SMALL_PAGES_MAX {
            PAGE_RECORDS
        } else {
            1
        };
        request.count = request.count.clamp(least.into(), SCAN_RECORDS_MAX as u64);
        PageRead {
            request,
            number,
            last,
        }
    }
}

/// The scans of one script.
#[derive(Debug, Default)]
pub(super) struct ReadAhead {
    /// The pages that each unfinished scan has, by the name of its next one.
    unfinished: BTreeMap<Question, usize>,
    pages: usize,
    keys: usize,
}

impl ReadAhead {
    /// Whether a request continues an earlier scan.
    pub(super) fn continues(&self, request: &PageRequest) -> bool {
        self.unfinished.contains_key(&request.name())
    }

    fn is_full(&self) -> bool {
        self.pages >= PAGES_MAX || self.keys >= KEYS_MAX
    }

    /// The first read for a request, or the error for a script that has reached a limit.
    pub(super) fn begin(&mut self, request: PageRequest) -> Result<PageRead, String> {
        if self.is_full() {
            return Err(format!(
                "ERR a script can scan at most {KEYS_MAX} matching keys and {PAGES_MAX} pages: \
                return the cursor, and continue in another call"
            ));
        }
        let pages = self.unfinished.remove(&request.name()).unwrap_or(0);
        Ok(PageRead::new(request, pages + 1, (pages * GROWTH).max(1)))
    }

    /// The read after one that has found so many keys and this cursor. `None`: the script runs.
    pub(super) fn after(&mut self, read: PageRead, keys: usize, cursor: u64) -> Option<PageRead> {
        self.pages += 1;
        self.keys += keys;
        if cursor == 0 {
            return None;
        }
        let request = PageRequest {
            cursor,
            ..read.request
        };
        if read.number == read.last || self.is_full() {
            self.unfinished.insert(request.name(), read.number);
            return None;
        }
        Some(PageRead::new(request, read.number + 1, read.last))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_endless_scan_reaches_a_limit_in_a_few_runs() {
        for (keys, expected) in [(0, (7, PAGES_MAX)), (1_000, (5, 1_000))] {
            let mut ahead = ReadAhead::default();
            let mut request = PageRequest {
                cursor: 0,
                pattern: "*".into(),
                count: 1_000,
            };
            let mut runs = 0;
            while let Ok(first) = ahead.begin(request.clone()) {
                runs += 1;
                let mut next = Some(first);
                while let Some(read) = next {
                    request.cursor += 1;
                    next = ahead.after(read, keys, request.cursor);
                }
            }
            assert_eq!((runs, ahead.pages), expected);
        }
    }
}
