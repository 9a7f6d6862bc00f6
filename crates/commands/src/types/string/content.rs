//! Reads and changes parts of a string, whether it is plain or [paged](super::paged).
//!
//! `SET` stores a plain string, so that `GET` reads only one record. A string gets pages when a
//! command changes a part of it and it is too long to be rewritten for that, or when its
//! [expiry](crate::types::expire) keeps changing. In a database, a
//! [large](crate::Sizes::string_record_bytes_max) one gets them when it is written.

use std::ops::Range;
use std::rc::Rc;

use bytes::Bytes;
use mds_types::Collection;
use mds_types::limits::{STRING_BYTES_MAX, VALUE_BYTES_MAX};

use super::paged::{PagedString, overwrite};
use super::{bits, padded};
use crate::btree::pages::MOVED_BYTES_MAX;
use crate::call::Call;
use crate::value::{Data, Value};
use crate::{Change, Refusal, WRONG_TYPE, WorkingSet};

/// The bytes of a string. The default stands for an absent key.
#[derive(Clone, Debug)]
pub(crate) enum Content {
    Plain(Bytes),
    Paged(Rc<PagedString>),
}

impl Default for Content {
    fn default() -> Content {
        Content::Plain(Bytes::new())
    }
}

impl Content {
    pub(crate) fn len(&self) -> usize {
        match self {
            Content::Plain(bytes) => bytes.len(),
            Content::Paged(string) => string.len(),
        }
    }

    /// The bytes of a range that lie within the string.
    pub(crate) fn read(&self, range: Range<usize>) -> Bytes {
        let range = range.start.min(self.len())..range.end.min(self.len());
        match self {
            Content::Plain(bytes) => bytes.slice(range),
            Content::Paged(string) => string.read(range),
        }
    }

    /// A few bytes from an offset on, without an allocation. Those past the end are zero.
    pub(super) fn array<const N: usize>(&self, offset: usize) -> [u8; N] {
        let mut out = [0; N];
        match self {
            Content::Plain(bytes) => {
                let rest = bytes.get(offset..).unwrap_or_default();
                out.iter_mut().zip(rest).for_each(|(to, from)| *to = *from);
            }
            Content::Paged(string) => string.read_into(offset, &mut out),
        }
        out
    }

    /// Counts the set bits in an inclusive range within the string.
    pub(super) fn count(&self, range: (usize, usize)) -> i64 {
        match self {
            Content::Plain(bytes) => bits::count(bytes, range),
            Content::Paged(string) => string.count(range),
        }
    }

    /// Finds the first bit with this value in an inclusive range within the string.
    pub(super) fn position(&self, bit: bool, range: (usize, usize)) -> Option<usize> {
        match self {
            Content::Plain(bytes) => bits::position(bytes, bit, range),
            Content::Paged(string) => string.position(bit, range),
        }
    }
}

impl WorkingSet {
    /// The string at a key.
    pub(crate) fn content(&mut self, key: &Bytes) -> Result<Option<Content>, Refusal> {
        match self.value(key).map(|value| &value.data) {
            None => Ok(None),
            Some(Data::String(bytes)) => Ok(Some(Content::Plain(bytes.clone()))),
            Some(Data::Paged(string)) => Ok(Some(Content::Paged(string.clone()))),
            Some(_) => match self.open(key, Collection::String)? {
                Some(Data::Paged(string)) => Ok(Some(Content::Paged(string.clone()))),
                _ => Err(WRONG_TYPE.into()),
            },
        }
    }

    /// A range of a string in one piece of memory.
    pub(crate) fn assemble(
        &mut self,
        content: &Content,
        range: Range<usize>,
    ) -> Result<Bytes, Refusal> {
        if let Content::Paged(_) = content {
            self.count_assembled(range.len())?;
        }
        Ok(content.read(range))
    }

    /// The whole string at a key. `None` if the key is absent or has another type.
    pub(crate) fn whole_string(&mut self, key: &Bytes) -> Result<Option<Bytes>, Refusal> {
        match self.value(key).map(|value| &value.data) {
            Some(Data::String(bytes)) => Ok(Some(bytes.clone())),
            Some(data) if data.collection() == Some(Collection::String) => {
                let content = self.content(key)?.unwrap_or_default();
                self.assemble(&content, 0..content.len()).map(Some)
            }
            _ => Ok(None),
        }
    }

    /// The length that a string may reach by changes of its parts. A value limit that an
    /// administrator has lowered holds for paged strings too.
    pub(super) fn string_bytes_max(&self) -> usize {
        match self.bytes_max() >= VALUE_BYTES_MAX {
            true => STRING_BYTES_MAX,
            false => self.bytes_max(),
        }
    }

    /// Refuses a string that is longer than [`WorkingSet::string_bytes_max`].
    pub(super) fn check_growth(&self, length: usize, why: &'static str) -> Result<(), Refusal> {
        match self.string_bytes_max() {
            most if length <= most => Ok(()),
            // Redis refuses it too.
            STRING_BYTES_MAX => Err(why.into()),
            _ => Err(self.over_limit(why)),
        }
    }

    /// The string in pages that suit changes of its parts.
    pub(super) fn in_pages(&self, content: Content, added_bytes: usize) -> Rc<PagedString> {
        match content {
            Content::Paged(string) if self.is_patchable(&string, added_bytes) => string,
            content => {
                let mut string = self.new_paged_string();
                string.write(0, &content.read(0..content.len()));
                Rc::new(string)
            }
        }
    }

    /// Whether a change keeps the pages of a string. Wide leaves are split if one round can do so.
    fn is_patchable(&self, string: &PagedString, added_bytes: usize) -> bool {
        !string.needs_usual_leaves(self.sizes(), added_bytes) || string.len() > MOVED_BYTES_MAX
    }

    /// A whole string as a value, in pages if it is too long for `SET`.
    pub(crate) fn string_data(&self, bytes: Bytes) -> Result<Data, Refusal> {
        if bytes.len() <= self.whole_string_bytes_max() || bytes.len() > self.string_bytes_max() {
            return self.check_length(bytes.len()).map(|()| Data::String(bytes));
        }
        let mut string = self.new_paged_string();
        string.write(0, &bytes);
        Ok(Data::Paged(Rc::new(string)))
    }
}

impl Call<'_> {
    /// The string at the key in argument `index`.
    pub(super) fn content(&mut self, index: usize) -> Result<Option<Content>, Refusal> {
        self.db.content(self.word(index))
    }

    /// Extends `old`, the string at the first key, to at least `length`, overwrites these parts
    /// within that length, and emits `event`. The caller has checked the length.
    pub(super) fn patch(
        &mut self,
        old: Content,
        length: usize,
        parts: &[(usize, impl AsRef<[u8]>)],
        event: &'static str,
    ) {
        let (key, length) = (self.word(1), length.max(old.len()));
        let added: usize = parts.iter().map(|(_, part)| part.as_ref().len()).sum();
        let (may_have_pages, moved) = match &old {
            Content::Plain(bytes) => {
                let is_long = length > self.db.sizes().whole_bytes_max;
                (is_long, bytes.len() + added)
            }
            Content::Paged(string) if self.db.is_patchable(string, added) => (true, added),
            Content::Paged(string) => (true, string.len() + added),
        };
        // One record may be longer than the pages that one Paxos round writes.
        let is_paged = may_have_pages && moved <= MOVED_BYTES_MAX || length > self.db.bytes_max();
        // The key gives up its reference, so that a paged string is changed in place.
        let replaced = self.db.replace(key, None);
        let expires_at_ms = replaced.and_then(|value| value.expires_at_ms);
        let data = if is_paged {
            let mut string = self.db.in_pages(old, added);
            let edited = Rc::make_mut(&mut string);
            edited.extend_to(length);
            for (offset, part) in parts {
                edited.write(*offset, part.as_ref());
            }
            Data::Paged(string)
        } else {
            let mut bytes = padded(&old.read(0..length), length);
            for (offset, part) in parts {
                overwrite(&mut bytes, *offset, part.as_ref());
            }
            Data::String(bytes.into())
        };
        let value = Value {
            data,
            expires_at_ms,
        };
        self.db.replace(key, Some(value));
        self.notify(key, Change::String, event);
    }
}
