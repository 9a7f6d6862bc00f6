//! Decodes a value of any type into pieces.

use bytes::Bytes;

use super::packed::{intset, listpack, ziplist, zipmap};
use super::{Error, Input, Kind, Piece, VALKEY_VERSION, damaged, form, json, stream};
use crate::{integer, parse_double};

/// Takes a packed string apart.
type Unpack = fn(Bytes) -> Option<Vec<Bytes>>;

impl Kind {
    /// The kind of a type in a format version. `None` if [`read_value`] cannot decode the type.
    pub fn of(form: u8, version: u16) -> Option<Kind> {
        if version >= VALKEY_VERSION && form > form::VALKEY_HASH_WITH_EXPIRY {
            return None;
        }
        Some(match form {
            form::STRING => Kind::String,
            form::LIST | form::LIST_PACKED | form::LIST_OF_PACKED | form::LIST_OF_LISTPACK => {
                Kind::List
            }
            form::SET | form::SET_OF_NUMBERS | form::SET_LISTPACK => Kind::Set,
            form::HASH | form::HASH_ZIPMAP | form::HASH_PACKED | form::HASH_LISTPACK => Kind::Hash,
            form::HASH_WITH_TIMES..=form::HASH_LISTPACK_WITH_EXPIRY => Kind::ExpiringHash,
            form::SORTED_SET_OF_TEXT
            | form::SORTED_SET
            | form::SORTED_SET_PACKED
            | form::SORTED_SET_LISTPACK => Kind::SortedSet,
            form::STREAM
            | form::STREAM_COUNTED
            | form::STREAM_WITH_TIMES
            | form::STREAM_WITH_PRODUCERS
            | form::STREAM_WITH_RELEASED => Kind::Stream,
            _ => return None,
        })
    }
}

/// Decodes a value of a type that has a [`Kind`], and hands its pieces to `sink`. Once the input
/// [is oversized](Input::is_oversized), the rest of the value is skipped. For [`form::MODULE`],
/// the caller has read [`json::TYPE_ID`].
///
/// # Errors
/// Those of the input and of `sink`.
pub fn read_value<E: From<Error>>(
    input: &mut Input<'_>,
    form: u8,
    version: u16,
    sink: &mut dyn FnMut(Piece) -> Result<(), E>,
) -> Result<(), E> {
    Reader {
        input,
        sink,
        version,
    }
    .pieces(form)
}

pub(super) struct Reader<'a, 'b, E> {
    pub(super) input: &'a mut Input<'b>,
    sink: &'a mut dyn FnMut(Piece) -> Result<(), E>,
    version: u16,
}

impl<E: From<Error>> Reader<'_, '_, E> {
    pub(super) fn emit(&mut self, piece: Piece) -> Result<(), E> {
        match self.input.is_oversized {
            true => Ok(()),
            false => (self.sink)(piece),
        }
    }

    /// Reads a count, and calls `read` so often.
    pub(super) fn each(
        &mut self,
        mut read: impl FnMut(&mut Self) -> Result<(), E>,
    ) -> Result<(), E> {
        (0..self.input.length()?).try_for_each(|_| read(self))
    }

    fn pieces(&mut self, form: u8) -> Result<(), E> {
        let element = |[it]: &[Bytes; 1]| Some(Piece::Element(it.clone()));
        let field =
            |[name, value]: &[Bytes; 2]| Some(Piece::Field(name.clone(), value.clone(), None));
        let member =
            |[name, score]: &[Bytes; 2]| Some(Piece::Member(name.clone(), parse_double(score)?));
        match form {
            form::STRING => self
                .input
                .pieces(&mut |piece| (self.sink)(Piece::Bytes(piece))),
            form::MODULE => {
                let text = json::read(self.input)?;
                self.emit(Piece::Bytes(text))
            }
            form::LIST | form::SET => self.each(Self::element),
            form::HASH => self.each(|it| {
                let (name, value) = (it.input.string()?, it.input.string()?);
                it.emit(Piece::Field(name, value, None))
            }),
            form::SORTED_SET | form::SORTED_SET_OF_TEXT => self.each(|it| {
                let (name, score) = (it.input.string()?, it.score(form)?);
                it.emit(Piece::Member(name, score))
            }),
            form::LIST_PACKED => self.packed(ziplist, element),
            form::LIST_OF_PACKED => self.each(|it| it.packed(ziplist, element)),
            form::LIST_OF_LISTPACK => self.each(|it| match it.input.length()? {
                1 => it.element(),
                2 => it.packed(listpack, element),
                _ => damaged("a node of a list"),
            }),
            form::SET_OF_NUMBERS => self.packed(intset, element),
            form::SET_LISTPACK => self.packed(listpack, element),
            form::HASH_ZIPMAP => self.packed(zipmap, field),
            form::HASH_PACKED => self.packed(ziplist, field),
            form::HASH_LISTPACK => self.packed(listpack, field),
            form::SORTED_SET_PACKED => self.packed(ziplist, member),
            form::SORTED_SET_LISTPACK => self.packed(listpack, member),
            form::HASH_WITH_TIMES..=form::HASH_LISTPACK_WITH_EXPIRY => self.expiring_hash(form),
            _ => stream::read(self, form),
        }
    }

    fn element(&mut self) -> Result<(), E> {
        let element = self.input.string()?;
        self.emit(Piece::Element(element))
    }

    fn score(&mut self, form: u8) -> Result<f64, Error> {
        if form == form::SORTED_SET {
            return Ok(f64::from_le_bytes(self.input.array()?));
        }
        match self.input.byte()? {
            253 => None,
            254 => Some(f64::INFINITY),
            255 => Some(f64::NEG_INFINITY),
            length => parse_double(&self.input.short(length)?),
        }
        .map_or_else(|| damaged("a score"), Ok)
    }

    /// Reads one packed string, in which each piece takes `N` elements.
    fn packed<const N: usize>(
        &mut self,
        unpack: Unpack,
        piece: impl Fn(&[Bytes; N]) -> Option<Piece>,
    ) -> Result<(), E> {
        let packed = self.input.string()?;
        if self.input.is_oversized {
            return Ok(());
        }
        let elements = unpack(packed).ok_or(Error::Damaged("a packed collection"))?;
        let (groups, []) = elements.as_chunks() else {
            return damaged("a packed collection");
        };
        groups.iter().try_for_each(|group| match piece(group) {
            Some(piece) => self.emit(piece),
            None => damaged("a packed number"),
        })
    }

    /// Reads a hash with expiring fields.
    ///
    /// ```text
    /// Redis   24   first expiry 8 | count | expiry - first + 1, or 0 | field | value ...
    ///         25   first expiry 8 | listpack: field | value | expiry or 0 ...
    ///         22   count | expiry or 0 | field | value ...
    ///         23   listpack: field | value | expiry or 0 ...
    /// Valkey  22   count | field | value | expiry or -1, in 8 bytes ...
    /// ```
    ///
    /// An expiry is a Unix time in milliseconds. Redis keeps using these types for a hash after its
    /// last expiry has been removed.
    fn expiring_hash(&mut self, form: u8) -> Result<(), E> {
        if self.version >= VALKEY_VERSION {
            return self.each(|it| {
                let (name, value) = (it.input.string()?, it.input.string()?);
                let at_ms = match i64::from_le_bytes(it.input.array()?) {
                    -1 => None,
                    at_ms @ 0.. => Some(at_ms.cast_unsigned()),
                    _ => return damaged("the expiry of a field"),
                };
                it.emit(Piece::Field(name, value, at_ms))
            });
        }
        let first_ms = match form >= form::HASH_WITH_EXPIRY {
            true => u64::from_le_bytes(self.input.array()?),
            false => 1,
        };
        if matches!(form, form::HASH_WITH_TIMES | form::HASH_WITH_EXPIRY) {
            return self.each(|it| {
                let distance = it.input.length()?.checked_sub(1);
                let (name, value) = (it.input.string()?, it.input.string()?);
                match distance.map(|ms| first_ms.checked_add(ms)) {
                    Some(None) => damaged("the expiry of a field"),
                    at_ms => it.emit(Piece::Field(name, value, at_ms.flatten())),
                }
            });
        }
        self.packed(listpack, |[name, value, expiry]| {
            let at_ms = Some(u64::try_from(integer(expiry)?).ok()?).filter(|ms| *ms > 0);
            Some(Piece::Field(name.clone(), value.clone(), at_ms))
        })
    }
}
