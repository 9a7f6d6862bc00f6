//! Reads the items of a file, and hands their values to a sink.

use std::io::BufRead;

use bytes::Bytes;
use mds_commands::rdb::{
    self, HELD_BYTES_MAX, Input, VALKEY_VERSION, form, module_type_name, read_value,
};

use super::{code, header};
use crate::error::{bad_input, shown};
use crate::{Key, Kind, Obstacle, Result, Sink, Skip};

/// The first version whose files end with a checksum.
const CHECKSUM_VERSION: u16 = 5;

/// The module types of RediSearch that have data outside keys.
const SEARCH_INDEXES: &str = "ft_index0";
const SEARCH_DICTIONARIES: &str = "scdtype00";

struct Reader<'a> {
    input: Input<'a>,
    sink: &'a mut dyn Sink,
    version: u16,
}

/// Reads a file up to its checksum, and returns its length.
pub(crate) fn read(bytes: &mut dyn BufRead, sink: &mut dyn Sink) -> Result<u64> {
    let mut reader = Reader {
        input: Input::of_file(bytes),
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
    match rdb::without_footer(dump) {
        Some((version, value @ [_, ..])) => Ok((version, value)),
        _ => bad_input("the payload of DUMP has a wrong checksum"),
    }
}

/// Reads a payload of `DUMP` as the value of the key with this database and name.
pub(crate) fn read_dump(
    dump: &[u8],
    (database, name): (u64, Bytes),
    expires_at_ms: Option<u64>,
    sink: &mut dyn Sink,
) -> Result<()> {
    let (version, mut value) = version_of_dump(dump)?;
    let mut reader = Reader {
        input: Input::of_dump(&mut value, usize::MAX),
        sink,
        version,
    };
    let form = reader.input.byte()?;
    reader.value(form, (database, name), expires_at_ms)
}

fn damaged<T>(part: &'static str) -> Result<T> {
    Err(rdb::Error::Damaged(part).into())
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
                code::IDLE_TIME | code::ENTERPRISE_IDLE_TIME | code::ENTERPRISE_SLOT => {
                    input.skip_lengths(1)?
                }
                code::FREQUENCY => drop(input.byte()?),
                code::AUXILIARY => self.auxiliary()?,
                code::LIBRARY => {
                    let text = input.string()?;
                    self.sink.library(text)?;
                }
                code::MODULE_DATA => self.module_data()?,
                form => {
                    self.kind_of(form)?;
                    self.input.is_oversized = false;
                    let name = self.input.string()?;
                    let read = self.value(form, (database, name.clone()), expires_at_ms.take());
                    read.map_err(|error| error.at(format!("key {}", shown(&name))))?;
                }
            }
        }
    }

    fn auxiliary(&mut self) -> Result<()> {
        if self.input.string()? != "repl-stream-db" {
            return Ok(self.input.skip_string()?);
        }
        if let Some(database @ 0..) = mds_commands::integer(&self.input.string()?) {
            self.sink.stream_database(database.cast_unsigned());
        }
        Ok(())
    }

    fn checksum(&mut self) -> Result<()> {
        let computed = self.input.checksum();
        if self.version < CHECKSUM_VERSION {
            return Ok(());
        }
        match u64::from_le_bytes(self.input.array()?) {
            // With `rdbchecksum no`.
            0 => Ok(()),
            stored if Some(stored) == computed => Ok(()),
            _ => bad_input("the checksum is wrong: the file is damaged"),
        }
    }

    /// The kind of a value, or `None` for arrays and modules. Refuses a type whose end cannot be
    /// found.
    fn kind_of(&self, form: u8) -> Result<Option<Kind>> {
        match (Kind::of(form, self.version), form) {
            (Some(kind), _) => Ok(Some(kind)),
            (None, form::MODULE) => Ok(None),
            (None, form::ARRAY) if self.version < VALKEY_VERSION => Ok(None),
            (None, code::VALKEY_SLOT_IMPORT) if self.version >= VALKEY_VERSION => {
                bad_input("the file was saved during a slot migration: save it again afterwards")
            }
            (None, form::KEY_METADATA) => {
                bad_input("a module has attached metadata to a key, which cannot be read here")
            }
            (None, _) => bad_input(format!(
                "type or opcode {form} of the format {} is unknown: the data is damaged, or from a \
                 version of Redis or Valkey that this one cannot read",
                header(self.version)
            )),
        }
    }

    /// Reads a value of the type `form`, for the key with this database and name.
    fn value(&mut self, form: u8, key: (u64, Bytes), expires_at_ms: Option<u64>) -> Result<()> {
        let obstacle = |kind, why| Obstacle {
            kind,
            key: Some(key.clone()),
            why,
        };
        let kind = match self.kind_of(form)? {
            Some(kind) => kind,
            None if form == form::ARRAY => {
                self.skip_array()?;
                let why = "its value is an array".to_owned();
                return self.sink.obstacle(obstacle(Skip::Arrays, why));
            }
            None => match self.input.length()? {
                rdb::json::TYPE_ID => Kind::Json,
                id => {
                    self.skip_module()?;
                    let why = format!("its value has the module type {}", module_type_name(id));
                    return self.sink.obstacle(obstacle(Skip::Modules, why));
                }
            },
        };
        let (database, name) = key.clone();
        self.sink.begin(&Key {
            database,
            name,
            kind,
            expires_at_ms,
        })?;
        read_value(&mut self.input, form, self.version, &mut |piece| {
            self.sink.piece(piece)
        })?;
        if !self.input.is_oversized {
            return self.sink.end();
        }
        self.sink.discard()?;
        let why = format!("it has an element of more than {HELD_BYTES_MAX} bytes");
        self.sink.obstacle(obstacle(Skip::Limits, why))
    }

    /// Passes over what a module stores outside keys. RediSearch writes that even if it is unused.
    fn module_data(&mut self) -> Result<()> {
        let name = module_type_name(self.input.length()?);
        match (name.as_str(), self.skip_module()?) {
            (SEARCH_INDEXES | SEARCH_DICTIONARIES, 0) => Ok(()),
            (SEARCH_INDEXES, count) => {
                let why = format!(
                    "the definitions of search indexes ({count}) cannot be read from RDB data: \
                     import from the running server, or repeat their FT.CREATE here"
                );
                self.sink.unreadable_indexes(Obstacle::of_indexes(why))
            }
            _ => self.sink.obstacle(Obstacle {
                kind: Skip::Modules,
                key: None,
                why: format!("the module type {name} has data outside keys"),
            }),
        }
    }

    /// Passes over a module's tagged parts. Returns its second integer or 0, which is the number of
    /// items in the data of RediSearch.
    fn skip_module(&mut self) -> Result<u64> {
        let input = &mut self.input;
        let mut integers = Vec::new();
        loop {
            match input.length()? {
                0 => return Ok(integers.get(1).copied().unwrap_or(0)),
                1 | 2 if integers.len() < 2 => integers.push(input.length()?),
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
            (_, 0 | 3) => Ok(input.skip_string()?),
            (_, 1 | 2) => Ok(input.array::<8>().map(drop)?),
            _ => damaged("an array"),
        })
    }
}
