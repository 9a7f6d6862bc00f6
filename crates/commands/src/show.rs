//! What a collection holds, for people and programs that speak no Redis.

use bytes::Bytes;
use mds_types::{Body, Collection};

use super::value::{Data, Form};
use crate::btree::pages::{Opened, PageReader, is_in_pages};
use crate::types::hash::Hash;
use crate::types::list::List;
use crate::types::set::Set;
use crate::types::stream::Stream;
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
        Collection::Page => return None,
    };
    Some(if is_whole {
        elements
    } else {
        Elements::Many(count)
    })
}

/// About how many bytes lie in the pages of what a record holds; none unless it is a long
/// collection.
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
