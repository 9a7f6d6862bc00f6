//! What a collection holds, for people and programs that speak no Redis.

use std::collections::HashMap;
use std::ops::Range;

use bytes::Bytes;
use mds_types::limits::VALUE_BYTES_MAX;
use mds_types::{Body, Collection};

use super::value::{Data, Form};
use crate::btree::pages::{FEW, Opened, PageName, PageReader, Sizes, is_in_pages};
use crate::part::part_bytes;
use crate::types::hash::Hash;
use crate::types::list::List;
use crate::types::set::Set;
use crate::types::stream::Stream;
use crate::types::string::paged::PagedString;
use crate::types::zset::SortedSet;

/// The elements of a collection, in its order.
#[derive(Clone, PartialEq, Debug)]
pub enum Elements {
    /// The fields of a hash with their values.
    Fields(Vec<(Bytes, Bytes)>),
    /// Those of a list or a set.
    Plain(Vec<Bytes>),
    /// The members of a sorted set with their scores.
    Scored(Vec<(Bytes, f64)>),
    /// The entries of a stream: their ids, and fields with values.
    Entries(Vec<(String, Vec<(Bytes, Bytes)>)>),
    /// So many that they do not lie in the collection's own record. The number includes the
    /// expired fields of a hash that garbage collection has not deleted yet.
    Many(usize),
}

/// Reads a record's collection as it is at `now_ms`. `None`: it is damaged, or of an unknown type.
pub fn elements(collection: Collection, bytes: &Bytes, now_ms: u64) -> Option<Elements> {
    let opened = Opened::new(bytes.clone(), PageReader::default())?;
    let is_whole = opened.locations.is_empty();
    elements_of(collection, opened, now_ms, is_whole)
}

/// Pages that a caller has read, by their names without the prefix of a database.
pub type Pages = HashMap<Bytes, Bytes>;

/// Decodes a record with `read`. The error has the names of the pages that are missing or do not
/// match the record.
fn with_pages<T>(
    bytes: &Bytes,
    pages: &Pages,
    read: impl FnOnce(Opened) -> Option<T>,
) -> Result<Option<T>, Vec<Bytes>> {
    let (reader, pages) = (PageReader::default(), pages.clone());
    let lender = move |name: &PageName| pages.get(&name[..]).cloned();
    reader.set_lender(Box::new(lender), usize::MAX);
    let result = Opened::new(bytes.clone(), reader.clone()).and_then(read);
    match reader.is_short() {
        true => Err(reader.missing()),
        false => Ok(result),
    }
}

/// As [`elements`], but also lists a collection that has pages although one record could hold it.
///
/// # Errors
/// The names of the pages that it needs.
pub fn elements_in_pages(
    collection: Collection,
    bytes: &Bytes,
    now_ms: u64,
    pages: &Pages,
) -> Result<Option<Elements>, Vec<Bytes>> {
    let in_record = elements(collection, bytes, now_ms);
    let mut data = Data::Closed(collection, bytes.clone());
    let Some(Elements::Many(count)) = in_record else {
        return Ok(in_record);
    };
    data.open(&PageReader::default(), 0);
    let size = Stream::of(&data).map_or_else(|| data.bytes(), Stream::entry_bytes);
    let is_long = |size: usize| {
        size > Sizes::default().whole_bytes_max && (count > FEW || size > VALUE_BYTES_MAX)
    };
    if is_long(size) && !Hash::of(&data).is_some_and(Hash::is_ordered_tree) {
        return Ok(in_record);
    }
    let read_all = |opened| elements_of(collection, opened, now_ms, true);
    let all = with_pages(bytes, pages, read_all)?;
    // The size of an ordered tree includes its sequence numbers, which do not count here.
    if let Some(Elements::Fields(fields)) = &all {
        let lengths = fields.iter().flat_map(|(name, value)| [name, value]);
        if is_long(lengths.map(|part| part_bytes(part.len())).sum()) {
            return Ok(in_record);
        }
    }
    Ok(all)
}

/// The length of the paged string in a record. `None` if it is damaged.
pub fn string_length(record: &Bytes) -> Option<usize> {
    let opened = Opened::new(record.clone(), PageReader::default())?;
    Some(PagedString::decode(opened)?.len())
}

/// A range within [`string_length`] of the paged string in a record.
///
/// # Errors
/// The names of the pages that it needs.
pub fn string_part(
    record: &Bytes,
    range: Range<usize>,
    pages: &Pages,
) -> Result<Bytes, Vec<Bytes>> {
    let read = |opened| Some(PagedString::decode(opened)?.read(range));
    with_pages(record, pages, read).map(Option::unwrap_or_default)
}

fn elements_of(
    collection: Collection,
    opened: Opened,
    now_ms: u64,
    is_whole: bool,
) -> Option<Elements> {
    // Expired fields cannot be counted without the pages.
    let opened = opened.at(if is_whole { now_ms } else { 0 });
    let (count, elements) = match collection {
        Collection::Hash => {
            let hash = Hash::decode(opened)?;
            (hash.extent().0, Elements::Fields(hash.into_fields()))
        }
        Collection::List => {
            let list = List::decode(opened)?;
            (list.extent().0, Elements::Plain(list.into_elements()))
        }
        Collection::Set => {
            let set = Set::decode(opened)?;
            let members = set.members().cloned();
            (set.extent().0, Elements::Plain(members.collect()))
        }
        Collection::SortedSet => {
            let set = SortedSet::decode(opened)?;
            (set.extent().0, Elements::Scored(set.into_members()))
        }
        Collection::Stream => {
            let stream = Stream::decode(opened)?;
            (stream.length(), Elements::Entries(stream.into_entries()))
        }
        Collection::String | Collection::Json | Collection::Page | Collection::Index => {
            return None;
        }
    };
    Some(if is_whole {
        elements
    } else {
        Elements::Many(count)
    })
}

/// About how many bytes lie in the pages of what a record holds; none unless it is a long
/// collection or a paged string.
pub fn bytes_in_pages(body: &Body) -> usize {
    let (Body::Collection(collection, bytes), true) = (body, is_in_pages(body)) else {
        return 0;
    };
    let mut data = Data::Closed(*collection, bytes.clone());
    // The members of a sorted set lie in two trees.
    let trees = 1 + usize::from(*collection == Collection::SortedSet);
    data.open(&PageReader::default(), 0)
        .map_or(0, |()| trees * data.bytes())
}
