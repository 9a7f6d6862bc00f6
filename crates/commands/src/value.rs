//! What is at a key.

use std::rc::Rc;

use bytes::Bytes;
use mds_types::{Body, Collection};

use crate::Stored;
use crate::btree::PageFeed;
use crate::btree::pages::{Opened, PageReader, PageWriter};
use crate::search::index::Index;
use crate::types::hash::Hash;
use crate::types::hash::times::{FieldTimes, key_expiry};
use crate::types::list::List;
use crate::types::set::Set;
use crate::types::stream::Stream;
use crate::types::string::paged::PagedString;
use crate::types::zset::SortedSet;

/// What a live key holds.
#[derive(Clone, Debug)]
pub(crate) struct Value {
    pub(crate) data: Data,
    /// Milliseconds since 1970, from which on the key is absent.
    pub(crate) expires_at_ms: Option<u64>,
}

#[derive(Clone, Debug)]
pub(crate) enum Data {
    String(Bytes),
    /// A string with pages. Commands that read it share it.
    Paged(Rc<PagedString>),
    /// A collection or a paged string into which no command has looked yet.
    Closed(Collection, Bytes),
    /// The type and the size of a value whose content the working set has not kept.
    Unloaded(Option<Collection>, usize),
    // These are boxed, because a working set may have a million keys that hold none of them.
    Hash(Box<Hash>),
    List(Box<List>),
    Set(Box<Set>),
    SortedSet(Box<SortedSet>),
    Stream(Box<Stream>),
    Index(Box<Index>),
}

/// A collection as commands use it.
pub(crate) trait Form: Clone + Default + Into<Data> {
    const COLLECTION: Collection;

    /// Reads what [`Form::encode`] wrote.
    fn decode(opened: Opened) -> Option<Self>;

    /// The form that records have. What is too long for one goes into pages.
    fn encode(&mut self, writer: &mut PageWriter<'_>) -> Bytes;

    /// Makes a copy one that can be put elsewhere: pages belong to one collection.
    fn detach(&mut self, feed: &PageFeed);

    fn is_empty(&self) -> bool;

    /// Bytes of that form, at most.
    fn bytes(&self) -> usize;

    fn of(data: &Data) -> Option<&Self>;

    fn of_mut(data: &mut Data) -> Option<&mut Self>;
}

/// What all collections have in common.
macro_rules! in_data {
    ($($form:ident)*) => {
        $(impl From<$form> for Data {
            fn from(form: $form) -> Data {
                Data::$form(Box::new(form))
            }
        })*

        impl Data {
            /// What it is, unless it is a plain string.
            pub(crate) fn collection(&self) -> Option<Collection> {
                match self {
                    Data::String(_) => None,
                    Data::Paged(_) => Some(Collection::String),
                    Data::Closed(collection, _) => Some(*collection),
                    Data::Unloaded(collection, _) => *collection,
                    $(Data::$form(_) => Some(Collection::$form),)*
                }
            }

            /// Decodes a collection, unless that was done.
            pub(crate) fn open(&mut self, reader: &PageReader, now_ms: u64) -> Option<()> {
                if let Data::Closed(collection, bytes) = self {
                    let opened = Opened::new(bytes.clone(), reader.clone())?.at(now_ms);
                    *self = match collection {
                        $(Collection::$form => $form::decode(opened)?.into(),)*
                        Collection::String => Data::Paged(PagedString::decode(opened)?.into()),
                        // Its commands work on its text.
                        Collection::Json => return Some(()),
                        Collection::Page => return None,
                    };
                }
                Some(())
            }

            /// Makes it what a record holds.
            pub(crate) fn close(&mut self, writer: &mut PageWriter<'_>) {
                *self = match self {
                    Data::String(_) | Data::Closed(..) | Data::Unloaded(..) => return,
                    Data::Paged(string) => {
                        Data::Closed(Collection::String, Rc::make_mut(string).encode(writer))
                    }
                    $(Data::$form(form) => {
                        Data::Closed(Collection::$form, form.encode(writer))
                    })*
                };
            }

            /// Makes a copy one that can be put elsewhere.
            pub(crate) fn detach(&mut self, feed: &PageFeed) {
                match self {
                    Data::String(_) | Data::Closed(..) | Data::Unloaded(..) => {}
                    Data::Paged(string) => *string = string.detached().into(),
                    $(Data::$form(form) => form.detach(feed),)*
                }
            }

            /// Whether it is a collection without elements: no key holds such a one.
            pub(crate) fn is_empty(&self) -> bool {
                match self {
                    Data::String(_) | Data::Paged(_) => false,
                    Data::Closed(..) | Data::Unloaded(..) => false,
                    $(Data::$form(form) => form.is_empty(),)*
                }
            }

            /// Bytes that it takes in a record, at most.
            pub(crate) fn bytes(&self) -> usize {
                match self {
                    Data::String(bytes) | Data::Closed(_, bytes) => bytes.len(),
                    Data::Paged(string) => string.stored_bytes(),
                    Data::Unloaded(_, bytes) => *bytes,
                    $(Data::$form(form) => form.bytes(),)*
                }
            }

        }
    };
}

in_data!(Hash List Set SortedSet Stream Index);

impl Value {
    /// A value without an expiry time.
    pub(crate) fn lasting(data: Data) -> Value {
        Value {
            data,
            expires_at_ms: None,
        }
    }

    /// The value in a record with this expiry. None for a tombstone.
    pub(crate) fn of(body: Body, expires_at_ms: Option<u64>) -> Option<Value> {
        let expires_at_ms = key_expiry(&body, expires_at_ms);
        let data = match body {
            Body::Value(bytes) => Data::String(bytes),
            Body::Collection(collection, bytes) => Data::Closed(collection, bytes),
            Body::Tombstone => return None,
        };
        Some(Value {
            data,
            expires_at_ms,
        })
    }

    /// What a record holds of it. Forms were closed before.
    pub(crate) fn into_stored(self) -> Stored {
        let mut expires_at_ms = self.expires_at_ms;
        let mut body = match self.data {
            Data::String(bytes) => Body::Value(bytes),
            Data::Closed(collection, bytes) => Body::Collection(collection, bytes),
            _ => Body::Tombstone,
        };
        if let (Some(mut times), Body::Collection(_, record)) = (FieldTimes::of(&body), &mut body) {
            if times.key_ms != expires_at_ms {
                times.key_ms = expires_at_ms;
                *record = times.before(&[&record[FieldTimes::BYTES..]]);
            }
            expires_at_ms = times.record_ms();
        }
        Stored {
            body,
            expires_at_ms,
        }
    }
}

/// What only differs in names among the forms. Those that are gone when they have no elements, and
/// count their bytes, name the field of these.
macro_rules! within_data {
    ($form:ident $elements:ident) => {
        within_data!($form);

        fn is_empty(&self) -> bool {
            self.$elements.is_empty()
        }

        fn bytes(&self) -> usize {
            self.$elements.bytes()
        }
    };
    ($form:ident) => {
        const COLLECTION: mds_types::Collection = mds_types::Collection::$form;

        fn of(data: &Data) -> Option<&Self> {
            match data {
                Data::$form(form) => Some(form),
                _ => None,
            }
        }

        fn of_mut(data: &mut Data) -> Option<&mut Self> {
            match data {
                Data::$form(form) => Some(form),
                _ => None,
            }
        }
    };
}
pub(crate) use within_data;
