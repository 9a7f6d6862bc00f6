//! The source's side of a window of pages.
//!
//! The receiver cannot know where a page will end, so its further requests only say that they
//! *follow*. The source keeps a cursor for each link and partition, and serves them in order.
//!
//! **Invariants**
//!
//! 1. A page that follows begins exactly where the previous page of its cursor has ended.
//! 2. A cursor has one read in progress, so other reads wait for at most one of its pages.
//! 3. A page that fails or does not continue ends its cursor. The receiver sees that page, and
//!    gives up the requests behind it.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use mds_types::PartitionId;

use crate::net::links::LinkId;
use crate::sync_io::{StreamPage, StreamQuery};

/// The most requests of one pass that are in flight.
pub(super) const REQUESTS_MAX: usize = 128;

/// The most cursors. Beyond it, those of the oldest link go first.
const CURSORS_MAX: usize = 1_024;

type Request = (u64, Box<StreamQuery>);

/// When a request is read.
#[derive(PartialEq, Eq, Debug)]
pub(in crate::anti_entropy) enum Turn {
    Now(Box<StreamQuery>),
    /// [`Cursors::advance`] returns it.
    Later,
    Refused,
}

#[derive(Debug)]
enum Cursor {
    Reading { id: u64, waiting: VecDeque<Request> },
    After(Bytes),
}

impl Cursor {
    fn reading(id: u64) -> Cursor {
        Cursor::Reading {
            id,
            waiting: VecDeque::new(),
        }
    }
}

#[derive(Debug, Default)]
pub(in crate::anti_entropy) struct Cursors(BTreeMap<(LinkId, PartitionId), Cursor>);

impl Cursors {
    /// Takes a request that names its first key.
    pub(in crate::anti_entropy) fn seek(
        &mut self,
        link: LinkId,
        id: u64,
        query: Box<StreamQuery>,
    ) -> Turn {
        if self.0.len() >= CURSORS_MAX {
            self.0.pop_first();
        }
        self.0.insert((link, query.partition), Cursor::reading(id));
        Turn::Now(query)
    }

    /// Takes a request that follows the previous one.
    pub(in crate::anti_entropy) fn follow(
        &mut self,
        link: LinkId,
        id: u64,
        mut query: Box<StreamQuery>,
    ) -> Turn {
        let Some(cursor) = self.0.get_mut(&(link, query.partition)) else {
            return Turn::Refused;
        };
        match cursor {
            Cursor::Reading { waiting, .. } if waiting.len() >= REQUESTS_MAX => Turn::Refused,
            Cursor::Reading { waiting, .. } => {
                waiting.push_back((id, query));
                Turn::Later
            }
            Cursor::After(key) => {
                query.after = Some(key.clone());
                *cursor = Cursor::reading(id);
                Turn::Now(query)
            }
        }
    }

    /// The request `answered` has been read. Returns the one that is to be read next.
    pub(in crate::anti_entropy) fn advance(
        &mut self,
        link: LinkId,
        answered: u64,
        query: &StreamQuery,
        page: Option<&StreamPage>,
    ) -> Option<Request> {
        let name = (link, query.partition);
        let cursor = self.0.get_mut(&name)?;
        let Cursor::Reading { id, waiting } = cursor else {
            return None;
        };
        if *id != answered {
            return None;
        }
        let Some(key) = page
            .filter(|page| page.continues)
            .and_then(StreamPage::last_key)
        else {
            self.0.remove(&name);
            return None;
        };
        let key = Bytes::copy_from_slice(key);
        let Some((next_id, mut next)) = waiting.pop_front() else {
            *cursor = Cursor::After(key);
            return None;
        };
        *id = next_id;
        next.after = Some(key);
        Some((next_id, next))
    }
}
