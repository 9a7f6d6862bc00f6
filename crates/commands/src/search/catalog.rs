//! The catalog: the hidden record that lists the indexes of a database.
//!
//! ```text
//! key      00 p { i x } | 26 zero bytes | number 2       the catalog is 0, an index 1 to 256
//! record   0 | format 1 | (number | flags 1 | count | argument of FT.CREATE ...) ...
//! ```
//!
//! Format 1 has only the flag for a built index. Format 2 is written once an index has another.
//!
//! The keys have the form of page names, which access control and imports already reserve.

use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use mds_types::{Body, Collection};

use super::{Builds, Definition};
use crate::Refusal;
use crate::part::{put_number, put_part, take_number, take_part};

/// The key of a database's catalog, without the prefix of the database.
pub const CATALOG_KEY: &[u8] = b"\0p{ix}\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0";

const KEY_PREFIX: &[u8] = CATALOG_KEY.split_at(CATALOG_KEY.len() - size_of::<u16>()).0;

/// The mark of a collection without pages, and the format.
const HEADER_1: [u8; 2] = [0, 1];
const HEADER_2: [u8; 2] = [0, 2];

const BUILT: u8 = 1;
const CONVERTED: u8 = 2;

const INDEXES_MAX: u16 = 256;

/// Whether a key, without the prefix of its database, is that of an index or of the catalog.
pub fn is_index_key(key: &[u8]) -> bool {
    key.len() == CATALOG_KEY.len() && key.starts_with(KEY_PREFIX)
}

/// The indexes of a database.
#[derive(Clone, Default, Debug)]
pub struct Catalog {
    pub(super) listed: Vec<Listed>,
    /// What it was decoded from.
    pub(super) record: Bytes,
    /// What the sequencer tells commands of its builds. It is not stored.
    pub builds: Builds,
}

/// One index in the catalog.
#[derive(Clone, Debug)]
pub(super) struct Listed {
    pub(super) number: u16,
    /// False until all documents that are older than the index have been added.
    pub(super) is_built: bool,
    /// No code of a vector is left to [convert](super::convert).
    pub(super) is_converted: bool,
    pub(super) definition: Arc<Definition>,
}

impl Listed {
    /// Whether it has to be built, or converted.
    fn is_unfinished(&self) -> bool {
        let has_vectors = || {
            self.definition
                .fields
                .iter()
                .any(|field| field.space().is_some())
        };
        !self.is_built || !self.is_converted && has_vectors()
    }

    /// The key of the index's record.
    pub(super) fn key(&self) -> Bytes {
        [KEY_PREFIX, &self.number.to_be_bytes()].concat().into()
    }
}

impl Catalog {
    /// Decodes what is stored at [`CATALOG_KEY`]. `None` if it is damaged or has a newer format.
    pub fn of(body: &Body) -> Option<Catalog> {
        let Body::Collection(Collection::Index, record) = body else {
            return Some(Catalog::default());
        };
        // The record may share the memory of a whole batch.
        let record = Bytes::copy_from_slice(record);
        let content = record
            .strip_prefix(&HEADER_1)
            .or(record.strip_prefix(&HEADER_2))?;
        let mut rest = record.slice_ref(content);
        let mut listed = Vec::new();
        while !rest.is_empty() {
            let number = take_number(&mut rest)?.try_into().ok()?;
            let flags = rest.try_get_u8().ok()?;
            let count = take_number(&mut rest)?;
            let words: Vec<Bytes> = (0..count)
                .map(|_| take_part(&mut rest))
                .collect::<Option<_>>()?;
            let definition = Arc::new(Definition::parse(&words).ok()?);
            listed.push(Listed {
                number,
                is_built: flags & BUILT != 0,
                is_converted: flags & CONVERTED != 0,
                definition,
            });
        }
        Some(Catalog {
            listed,
            record,
            builds: Builds::default(),
        })
    }

    pub(super) fn new(listed: Vec<Listed>) -> Catalog {
        let has_converted = listed.iter().any(|index| index.is_converted);
        let header = if has_converted { HEADER_2 } else { HEADER_1 };
        let mut record = BytesMut::from(&header[..]);
        for index in &listed {
            put_number(&mut record, index.number.into());
            record.put_u8(
                BUILT * u8::from(index.is_built) + CONVERTED * u8::from(index.is_converted),
            );
            put_number(&mut record, index.definition.arguments.len() as u64);
            for argument in &index.definition.arguments {
                put_part(&mut record, argument);
            }
        }
        Catalog {
            listed,
            record: record.freeze(),
            builds: Builds::default(),
        }
    }

    /// The definitions, oldest first.
    pub fn definitions(&self) -> impl Iterator<Item = &Definition> {
        self.listed.iter().map(|index| &*index.definition)
    }

    /// Whether it lists no index.
    pub fn is_empty(&self) -> bool {
        self.listed.is_empty()
    }

    /// Whether a key has a prefix of any index.
    pub fn covers(&self, key: &[u8]) -> bool {
        self.definitions().any(|definition| definition.covers(key))
    }

    /// Whether an index lacks some of the documents that are older than it.
    pub fn is_building(&self) -> bool {
        self.listed.iter().any(|index| !index.is_built)
    }

    /// Whether an index needs a further [step](super::BUILD_STEP).
    pub fn needs_steps(&self) -> bool {
        self.unfinished().next().is_some()
    }

    pub(super) fn unfinished(&self) -> impl Iterator<Item = &Listed> {
        self.listed.iter().filter(|index| index.is_unfinished())
    }

    pub(super) fn find(&self, name: &[u8]) -> Option<&Listed> {
        self.listed
            .iter()
            .find(|index| index.definition.name() == name)
    }

    pub(super) fn free_number(&self) -> Result<u16, Refusal> {
        let is_free = |number: &u16| self.listed.iter().all(|index| index.number != *number);
        let number = (1..=INDEXES_MAX).find(is_free);
        number
            .ok_or_else(|| format!("ERR a database may have at most {INDEXES_MAX} indexes").into())
    }
}
