//! Reads the items of a file, and values of all types.

use std::io::BufRead;

use bytes::Bytes;
use mds_commands::rdb::{CHECKSUM, form, intset, listpack, module_type_name, ziplist};
use mds_commands::{Refusal, integer, parse_double};

use super::input::{HELD_BYTES_MAX, Input};
use super::{VALKEY_VERSION, code, header, stream};
use crate::error::{bad_input, shown};
use crate::{Error, Key, Kind, Obstacle, Piece, Result, Sink, Skip};

/// The first version whose files end with a checksum.
const CHECKSUM_VERSION: u16 = 5;

/// The version and the checksum behind a dump.
const FOOTER_BYTES: usize = 10;

/// Takes a packed string apart.
type Unpack = fn(&Bytes) -> std::result::Result<Vec<Bytes>, Refusal>;

pub(super) struct Reader<'a> {
    pub(super) input: Input<'a>,
    sink: &'a mut dyn Sink,
    version: u16,
}

/// Reads a file up to its checksum, and returns its length.
pub(crate) fn read(bytes: &mut dyn BufRead, sink: &mut dyn Sink) -> Result<u64> {
    let mut reader = Reader {
        input: Input::new(bytes),
        sink,
        version: 0,
    };
    let outcome = reader.file();
    let offset = reader.input.offset;
    outcome.map_err(|error| error.at(format!("at byte {offset}")))?;
    Ok(offset)
}

/// Checks the footer of a payload of `DUMP`, and returns its version and the rest.
pub(crate) fn version_of_dump(dump: &[u8]) -> Result<(u16, &[u8])> {
    match dump.split_last_chunk::<FOOTER_BYTES>() {
        Some((value, [low, high, checksum @ ..]))
            if !value.is_empty()
                && CHECKSUM.checksum(&dump[..value.len() + 2]).to_le_bytes() == *checksum =>
        {
            Ok((u16::from_le_bytes([*low, *high]), value))
        }
        _ => bad_input("the payload of DUMP has a wrong checksum"),
    }
}

/// Reads a payload of `DUMP` as the value of a key. `key.kind` is ignored.
pub(crate) fn read_dump(dump: &[u8], key: Key, sink: &mut dyn Sink) -> Result<()> {
    let (version, mut value) = version_of_dump(dump)?;
    let mut reader = Reader {
        input: Input::new(&mut value),
        sink,
        version,
    };
    let form = reader.input.byte()?;
    reader.check_type(form)?;
    reader.value(form, key)
}

pub(super) fn damaged<T>(what: &str) -> Result<T> {
    bad_input(format!("the data is damaged: {what} is not valid"))
}

impl Reader<'_> {
    fn file(&mut self) -> Result<()> {
        let header: [u8; 9] = self.input.array()?;
        let digits = header.strip_prefix(b"REDIS");
        let digits = digits.or_else(|| header.strip_prefix(b"VALKEY"));
        let version = digits.and_then(|it| str::from_utf8(it).ok()?.parse().ok());
        self.version = version.map_or_else(|| damaged("the header"), Ok)?;
        let (mut database, mut expires_at_ms) = (0, None);
        loop {
            let input = &mut self.input;
            match input.byte()? {
                code::END => return self.checksum(),
                code::DATABASE => database = input.length()?,
                // A time before 1970 has passed too.
                code::EXPIRY_MS => expires_at_ms = Some(input.time()?.unwrap_or(0)),
                code::EXPIRY_S => {
                    expires_at_ms = Some(u64::from(u32::from_le_bytes(input.array()?)) * 1_000);
                }
                code::SIZES => input.skip_lengths(2)?,
                code::SLOT_INFO => input.skip_lengths(3)?,
                code::IDLE_TIME => input.skip_lengths(1)?,
                code::FREQUENCY => drop(input.byte()?),
                code::AUXILIARY => (0..2).try_for_each(|_| input.skip_string())?,
                code::LIBRARY => {
                    let text = input.string()?;
                    self.sink.library(text)?;
                }
                code::MODULE_DATA => {
                    let name = self.skip_module()?;
                    self.sink.obstacle(Obstacle {
                        kind: Skip::Modules,
                        key: None,
                        why: format!("the module type {name} has data outside keys"),
                    })?;
                }
                form => {
                    self.check_type(form)?;
                    self.input.is_oversized = false;
                    let key = Key {
                        database,
                        name: self.input.string()?,
                        kind: Kind::String,
                        expires_at_ms: expires_at_ms.take(),
                    };
                    let name = key.name.clone();
                    let in_key = |error: Error| error.at(format!("key {}", shown(&name)));
                    self.value(form, key).map_err(in_key)?;
                }
            }
        }
    }

    fn checksum(&mut self) -> Result<()> {
        let computed = self.input.checksum();
        if self.version < CHECKSUM_VERSION {
            return Ok(());
        }
        match u64::from_le_bytes(self.input.array()?) {
            // With `rdbchecksum no`.
            0 => Ok(()),
            stored if stored == computed => Ok(()),
            _ => bad_input("the checksum is wrong: the file is damaged"),
        }
    }

    /// Refuses a type whose end cannot be found.
    fn check_type(&self, form: u8) -> Result<()> {
        let last = match self.version >= VALKEY_VERSION {
            true => form::VALKEY_HASH_WITH_EXPIRY,
            false => form::ARRAY,
        };
        if form <= last && !matches!(form, form::MODULE_UNTAGGED | 8 | form::HASH_ZIPMAP) {
            return Ok(());
        }
        bad_input(format!(
            "type or opcode {form} of the format {} is unknown: the data is damaged, or from a \
             version of Redis or Valkey that this one cannot read",
            header(self.version)
        ))
    }

    fn value(&mut self, form: u8, key: Key) -> Result<()> {
        let obstacle = |kind, why| Obstacle {
            kind,
            key: Some((key.database, key.name.clone())),
            why,
        };
        let kind = match form {
            form::MODULE => {
                let why = format!("its value has the module type {}", self.skip_module()?);
                return self.sink.obstacle(obstacle(Skip::Modules, why));
            }
            form::ARRAY => {
                self.skip_array()?;
                let why = "its value is an array".to_owned();
                return self.sink.obstacle(obstacle(Skip::Arrays, why));
            }
            form::STRING => Kind::String,
            form::LIST | form::LIST_PACKED | form::LIST_OF_PACKED | form::LIST_OF_LISTPACK => {
                Kind::List
            }
            form::SET | form::SET_OF_NUMBERS | form::SET_LISTPACK => Kind::Set,
            form::HASH | form::HASH_PACKED | form::HASH_LISTPACK => Kind::Hash,
            form::HASH_WITH_TIMES..=form::HASH_LISTPACK_WITH_EXPIRY => Kind::ExpiringHash,
            form::SORTED_SET_OF_TEXT
            | form::SORTED_SET
            | form::SORTED_SET_PACKED
            | form::SORTED_SET_LISTPACK => Kind::SortedSet,
            _ => Kind::Stream,
        };
        self.sink.begin(&Key {
            kind,
            ..key.clone()
        })?;
        self.pieces(form)?;
        if !self.input.is_oversized {
            return self.sink.end();
        }
        self.sink.discard()?;
        let why = format!("it has an element of more than {HELD_BYTES_MAX} bytes");
        self.sink.obstacle(obstacle(Skip::Limits, why))
    }

    pub(super) fn emit(&mut self, piece: Piece) -> Result<()> {
        match self.input.is_oversized {
            true => Ok(()),
            false => self.sink.piece(piece),
        }
    }

    /// Reads a count, and calls `read` so often.
    pub(super) fn each(&mut self, mut read: impl FnMut(&mut Self) -> Result<()>) -> Result<()> {
        (0..self.input.length()?).try_for_each(|_| read(self))
    }

    fn pieces(&mut self, form: u8) -> Result<()> {
        let element = |[it]: &[Bytes; 1]| Some(Piece::Element(it.clone()));
        let field =
            |[name, value]: &[Bytes; 2]| Some(Piece::Field(name.clone(), value.clone(), None));
        let member =
            |[name, score]: &[Bytes; 2]| Some(Piece::Member(name.clone(), parse_double(score)?));
        match form {
            form::STRING => {
                let sink = &mut *self.sink;
                self.input
                    .pieces(&mut |piece| sink.piece(Piece::Bytes(piece)))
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
            form::HASH_PACKED => self.packed(ziplist, field),
            form::HASH_LISTPACK => self.packed(listpack, field),
            form::SORTED_SET_PACKED => self.packed(ziplist, member),
            form::SORTED_SET_LISTPACK => self.packed(listpack, member),
            form::HASH_WITH_TIMES..=form::HASH_LISTPACK_WITH_EXPIRY => self.expiring_hash(form),
            _ => stream::read(self, form),
        }
    }

    fn element(&mut self) -> Result<()> {
        let element = self.input.string()?;
        self.emit(Piece::Element(element))
    }

    fn score(&mut self, form: u8) -> Result<f64> {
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
    ) -> Result<()> {
        let packed = self.input.string()?;
        if self.input.is_oversized {
            return Ok(());
        }
        let elements = unpack(&packed).or_else(|_| damaged("a packed collection"))?;
        let (groups, []) = elements.as_chunks() else {
            return damaged("a packed collection");
        };
        groups.iter().try_for_each(|group| match piece(group) {
            Some(piece) => self.emit(piece),
            None => damaged("a packed number"),
        })
    }

    fn expiring_hash(&mut self, form: u8) -> Result<()> {
        if self.version >= VALKEY_VERSION {
            return self.each(|it| {
                let (name, value) = (it.input.string()?, it.input.string()?);
                let at_ms = it.input.time()?;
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
                let at_ms = distance.map(|ms| first_ms.saturating_add(ms));
                it.emit(Piece::Field(name, value, at_ms))
            });
        }
        self.packed(listpack, |[name, value, expiry]| {
            let at_ms = Some(u64::try_from(integer(expiry)?).ok()?).filter(|ms| *ms > 0);
            Some(Piece::Field(name.clone(), value.clone(), at_ms))
        })
    }

    /// Passes over a module's ID and its tagged parts, and returns the name of its type.
    fn skip_module(&mut self) -> Result<String> {
        let input = &mut self.input;
        let name = module_type_name(input.length()?);
        loop {
            match input.length()? {
                0 => return Ok(name),
                1 | 2 => input.skip_lengths(1)?,
                3 => drop(input.array::<4>()?),
                4 => drop(input.array::<8>()?),
                5 => input.skip_string()?,
                _ => return damaged("a module's value"),
            }
        }
    }

    /// Passes over the count, a cursor if there is one, and each element's index, tag and value.
    fn skip_array(&mut self) -> Result<()> {
        let input = &mut self.input;
        let (count, cursors) = (input.length()?, input.length()?);
        input.skip_lengths(cursors)?;
        (0..count).try_for_each(|_| match (input.length()?, input.length()?) {
            (_, 0 | 3) => input.skip_string(),
            (_, 1 | 2) => input.array::<8>().map(drop),
            _ => damaged("an array"),
        })
    }
}
