//! `SCAN` in scripts. The sequencer [lists](super::stored_keys) the pages of a scan that the script
//! has begun. A front-end reads those of any other, and passes them as [answers](super::answers).
//!
//! **Invariants**
//!
//! 1. The cursors are those of a client's `SCAN`, so either can continue the other's scan.
//! 2. A scan from cursor 0 returns the keys that the script has created before it, and no key that
//!    the script has deleted.
//! 3. A call that continues a scan costs its page, however many keys the script has used.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use mds_commands::{NOT_AN_INTEGER, Refusal, Reply, WorkingSet, glob, integer};

use super::answers::Question;
use super::stored_keys::{self, Unlisted};
use crate::words::{number, number_of};

/// The first word of the question for a page.
const PAGE: &str = "mds.page";

/// The `COUNT` of a call without that option.
const DEFAULT_COUNT: u64 = 10;

pub(super) const WRONG_NUMBER: &str = "ERR Wrong number of args calling Redis command from script";

/// A page that a script needs.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PageRequest {
    /// Where it begins.
    pub cursor: u64,
    /// What its keys have to match.
    pub pattern: Bytes,
    /// The number of keys to look at.
    pub count: u64,
}

impl PageRequest {
    /// The request in a question, if it is one.
    pub fn of(question: &[Bytes]) -> Option<PageRequest> {
        match question {
            [name, cursor, pattern, count] if name == PAGE => Some(PageRequest {
                cursor: number_of(cursor)?,
                pattern: pattern.clone(),
                count: number_of(count)?,
            }),
            _ => None,
        }
    }

    pub(super) fn question(&self) -> Question {
        let mut words = self.name();
        words.push(number(self.count));
        words
    }

    /// The name of its page among the answers. It has no count, which may differ with each call.
    pub fn name(&self) -> Question {
        vec![PAGE.into(), number(self.cursor), self.pattern.clone()]
    }

    /// Its answer: the keys in their order, and the cursor after them.
    pub fn answer(&self, keys: Vec<Reply>, next: u64) -> Reply {
        let [count, next] = [self.count, next].map(number).map(Reply::Bulk);
        Reply::Array(vec![count, next, Reply::Array(keys)])
    }
}

/// A parsed [`PageRequest::answer`].
struct Page<'a> {
    count: u64,
    next: u64,
    keys: &'a [Reply],
}

impl Page<'_> {
    fn of(answer: &Reply) -> Option<Page<'_>> {
        let Reply::Array(parts) = answer else {
            return None;
        };
        let [Reply::Bulk(count), Reply::Bulk(next), Reply::Array(keys)] = &parts[..] else {
            return None;
        };
        Some(Page {
            count: number_of(count)?,
            next: number_of(next)?,
            keys,
        })
    }
}

/// The arguments of `SCAN`.
pub(super) struct ScanCall {
    pub request: PageRequest,
    type_name: Option<Bytes>,
}

impl ScanCall {
    pub(super) fn parse(words: &[Bytes]) -> Result<ScanCall, Refusal> {
        let [_, cursor, options @ ..] = words else {
            return Err(WRONG_NUMBER.into());
        };
        let mut request = PageRequest {
            cursor: number_of(cursor).ok_or("ERR invalid cursor")?,
            pattern: "*".into(),
            count: DEFAULT_COUNT,
        };
        let mut type_name = None;
        for option in options.chunks(2) {
            match (&option[0].to_ascii_lowercase()[..], option.get(1)) {
                (b"match", Some(pattern)) => request.pattern = pattern.clone(),
                (b"type", Some(name)) => type_name = Some(name.clone()),
                (b"count", Some(count)) => {
                    let count = integer(count).ok_or(NOT_AN_INTEGER)?;
                    let count = Some(count).filter(|count| *count > 0);
                    request.count = count.ok_or("ERR syntax error")?.unsigned_abs();
                }
                _ => return Err("ERR syntax error".into()),
            }
        }
        Ok(ScanCall { request, type_name })
    }

    /// The reply with those of the keys that have the wanted type.
    pub(super) fn reply(&self, mut keys: BTreeSet<Bytes>, next: u64, db: &mut WorkingSet) -> Reply {
        if let Some(wanted) = &self.type_name {
            keys.retain(|key| match db.run(&["TYPE".into(), key.clone()]) {
                Ok(Reply::Status(name)) => wanted.eq_ignore_ascii_case(name.as_bytes()),
                _ => false,
            });
        }
        let keys = keys.into_iter().map(Reply::Bulk).collect();
        Reply::Array(vec![Reply::Bulk(number(next)), Reply::Array(keys)])
    }
}

/// The scans of one run of a script.
#[derive(Default)]
pub(super) struct Scans {
    /// The keys of the working set that a scan has yet to return, by the name of its next page.
    own_keys: BTreeMap<Question, BTreeSet<Bytes>>,
    /// The key of each cursor that this run has made or adopted. `None` stands before all keys.
    cursors: BTreeMap<u64, Option<Bytes>>,
}

impl Scans {
    /// Searches the keys for that of a cursor from outside this run, because no front-end will read
    /// its page. If the key is gone, the scan begins again: `SCAN` allows duplicates, but no gaps.
    pub(super) fn adopt(&mut self, cursor: u64, db: &WorkingSet, visited: &mut usize) {
        if cursor == 0 || self.cursors.contains_key(&cursor) {
            return;
        }
        let Some(source) = db.source() else {
            return;
        };
        let mut found = None;
        let mut next = Some(Bytes::new());
        // If the keys cannot be listed, the page cannot be either, and says why.
        while found.is_none()
            && let Some(first) = next
            && let Ok(page) = source.keys_from(b"", &first, db.now_ms())
        {
            *visited += 1;
            let mut keys = page.keys.into_iter();
            found = keys.find(|key| source.cursor_after(key) == cursor);
            next = page.next;
        }
        self.cursors.insert(cursor, found);
    }

    /// Answers a call, and adds the keys that it looks at to `visited`.
    ///
    /// # Errors
    /// The page that is missing.
    pub(super) fn step(
        &mut self,
        call: &ScanCall,
        answers: &BTreeMap<Question, Reply>,
        db: &mut WorkingSet,
        visited: &mut usize,
    ) -> Result<Result<Reply, Refusal>, PageRequest> {
        let mut request = call.request.clone();
        let mut own_keys = self.own_keys.remove(&request.name()).unwrap_or_default();
        if request.cursor == 0 {
            *visited += db.keys().count();
            let present = db.keys().filter(|key| db.is_there(key));
            own_keys.extend(
                present
                    .filter(|key| glob::matches(&request.pattern, key))
                    .cloned(),
            );
        }
        let mut keys = BTreeSet::new();
        let after = self.cursors.get(&request.cursor);
        let listed = if after.is_some() || request.cursor == 0 {
            let after = after.and_then(Option::as_ref);
            stored_keys::list(db, &request.pattern, after, request.count)
        } else {
            Err(Unlisted::NoSource)
        };
        // No page is needed twice, so this bound matters only if cursors form a cycle.
        let mut pages_max = 0;
        match listed {
            Ok(listed) => {
                *visited += 1 + listed.keys.len();
                keys.extend(listed.keys);
                let cursor_after = |last: &Bytes| Some(db.source()?.cursor_after(last));
                request.cursor = listed.last.as_ref().and_then(cursor_after).unwrap_or(0);
                self.cursors
                    .extend(listed.last.map(|last| (request.cursor, Some(last))));
            }
            Err(Unlisted::Refused(why)) => return Ok(Err(db.over_limit(why))),
            Err(Unlisted::Later) => return Err(request),
            Err(Unlisted::NoSource) => pages_max = answers.len() + 1,
        }
        for _ in 0..pages_max {
            let answer = answers.get(&request.name());
            if let Some(Reply::Error(why)) = answer {
                return Ok(Err(why.clone()));
            }
            let Some(page) = answer.and_then(Page::of) else {
                return Err(request);
            };
            *visited += 1 + page.keys.len();
            let before = keys.len();
            keys.extend(page.keys.iter().filter_map(|key| match key {
                Reply::Bulk(key) if !db.is_known_absent(key) => Some(key.clone()),
                _ => None,
            }));
            // A page that the script has deleted does not count: it may start at 0 each time.
            if page.keys.is_empty() || keys.len() > before {
                request.count = request.count.saturating_sub(page.count);
            }
            request.cursor = page.next;
            if request.cursor == 0 || request.count == 0 {
                break;
            }
        }
        while !own_keys.is_empty() && (request.cursor == 0 || own_keys.first() <= keys.last()) {
            keys.extend(own_keys.pop_first().filter(|key| db.is_there(key)));
        }
        if !own_keys.is_empty() {
            self.own_keys.insert(request.name(), own_keys);
        }
        Ok(Ok(call.reply(keys, request.cursor, db)))
    }
}
