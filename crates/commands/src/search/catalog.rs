//! The catalog: the hidden record that lists the indexes of a database.
//!
//! ```text
//! key      00 p { i x } | 26 zero bytes | number 2       the catalog is 0, an index 1 to 256
//! record   0 | format 1 | (number | is built 1 | count | argument of FT.CREATE ...) ...
//! ```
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
const HEADER: [u8; 2] = [0, 1];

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
    pub(super) definition: Arc<Definition>,
}

impl Listed {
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
        let mut rest = record.slice_ref(record.strip_prefix(&HEADER)?);
        let mut listed = Vec::new();
        while !rest.is_empty() {
            let number = take_number(&mut rest)?.try_into().ok()?;
            let is_built = rest.try_get_u8().ok()? != 0;
            let count = take_number(&mut rest)?;
            let words: Vec<Bytes> = (0..count)
                .map(|_| take_part(&mut rest))
                .collect::<Option<_>>()?;
            let definition = Arc::new(Definition::parse(&words).ok()?);
            listed.push(Listed {
                number,
                is_built,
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
        let mut record = BytesMut::from(&HEADER[..]);
        for index in &listed {
            put_number(&mut record, index.number.into());
            record.put_u8(index.is_built.into());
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

    /// Whether an index needs a further [step](super::BUILD_STEP).
    pub fn is_building(&self) -> bool {
        self.unbuilt().next().is_some()
    }

    pub(super) fn unbuilt(&self) -> impl Iterator<Item = &Listed> {
        self.listed.iter().filter(|index| !index.is_built)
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
