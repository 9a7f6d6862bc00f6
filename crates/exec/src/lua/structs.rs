//! The library `struct`: values as the bytes in which C keeps them.

use std::rc::Rc;

use mlua::{Lua, LuaString, MultiValue, Table, Value, Variadic};

use super::failure::{bad_argument, failure, stopped};
use super::meter::Meter;

/// Bytes of an integer, at most.
const INTEGER_BYTES_MAX: usize = 32;

/// What values are aligned to by a mere `!`.
const ALIGNMENT: usize = 8;

/// Steps that a value counts for.
const VALUE_STEPS: usize = 10;

/// What an option of a format stands for.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Integer {
        is_signed: bool,
    },
    Float,
    Double,
    Padding,
    /// Of a fixed length.
    Text,
    /// Up to a zero.
    UpToZero,
    /// Neither: it changes how others are meant, or is a mistake.
    Control,
}

/// An option with the bytes that it takes.
#[derive(Clone, Copy)]
struct Field {
    letter: u8,
    kind: Kind,
    size: usize,
    /// Zeroes before it.
    gap: usize,
}

/// Reads a format, one option after the other.
struct Format<'a> {
    lua: &'a Lua,
    function: &'static str,
    rest: &'a [u8],
    is_big_endian: bool,
    alignment: usize,
}

impl<'a> Format<'a> {
    fn new(lua: &'a Lua, function: &'static str, text: &'a [u8]) -> Format<'a> {
        let end = text.iter().position(|byte| *byte == 0);
        Format {
            lua,
            function,
            rest: &text[..end.unwrap_or(text.len())],
            is_big_endian: false,
            alignment: 1,
        }
    }

    fn wrong(&self, index: usize, why: &str) -> mlua::Error {
        bad_argument(self.lua, index, self.function, why)
    }

    /// The digits that follow, as a number.
    fn number_or(&mut self, default: usize) -> mlua::Result<usize> {
        let digits = self.rest.iter().take_while(|byte| byte.is_ascii_digit());
        let (digits, rest) = self.rest.split_at(digits.count());
        self.rest = rest;
        if digits.is_empty() {
            return Ok(default);
        }
        let number = str::from_utf8(digits)
            .ok()
            .and_then(|it| it.parse::<i32>().ok());
        let number = number.and_then(|number| usize::try_from(number).ok());
        number.ok_or_else(|| failure(self.lua, "integral size overflow"))
    }

    /// The next option, for a value behind so many bytes.
    fn next(&mut self, position: usize) -> mlua::Result<Option<Field>> {
        let Some((&letter, rest)) = self.rest.split_first() else {
            return Ok(None);
        };
        self.rest = rest;
        let is_signed = letter.is_ascii_lowercase();
        let (kind, size) = match letter {
            b'b' | b'B' => (Kind::Integer { is_signed }, 1),
            b'h' | b'H' => (Kind::Integer { is_signed }, 2),
            b'l' | b'L' | b'T' => (Kind::Integer { is_signed }, 8),
            b'i' | b'I' => {
                let size = self.number_or(4)?;
                if size > INTEGER_BYTES_MAX {
                    let why =
                        format!("integral size {size} is larger than limit of {INTEGER_BYTES_MAX}");
                    return Err(failure(self.lua, &why));
                }
                (Kind::Integer { is_signed }, size)
            }
            b'f' => (Kind::Float, 4),
            b'd' => (Kind::Double, 8),
            b'x' => (Kind::Padding, 1),
            b'c' => (Kind::Text, self.number_or(1)?),
            b's' => (Kind::UpToZero, 0),
            _ => (Kind::Control, 0),
        };
        let aligned = size.min(self.alignment);
        let gap = match kind {
            Kind::Text => 0,
            _ if size == 0 => 0,
            _ => aligned.wrapping_sub(position & (aligned - 1)) & (aligned - 1),
        };
        Ok(Some(Field {
            letter,
            kind,
            size,
            gap,
        }))
    }

    fn control(&mut self, letter: u8) -> mlua::Result<()> {
        match letter {
            b' ' => {}
            b'>' => self.is_big_endian = true,
            b'<' => self.is_big_endian = false,
            b'!' => {
                let alignment = self.number_or(ALIGNMENT)?;
                if !alignment.is_power_of_two() {
                    let why = format!("alignment {alignment} is not a power of 2");
                    return Err(failure(self.lua, &why));
                }
                self.alignment = alignment;
            }
            _ => {
                let why = format!("invalid format option '{}'", char::from(letter));
                return Err(self.wrong(1, &why));
            }
        }
        Ok(())
    }

    /// Bytes with the lowest first, in the order that is asked for; and the other way round.
    fn ordered(&self, mut bytes: Vec<u8>) -> Vec<u8> {
        if self.is_big_endian {
            bytes.reverse();
        }
        bytes
    }

    fn expected(&self, index: usize, kind: &str, value: Option<&Value>) -> mlua::Error {
        let got = value.map_or("nil", Value::type_name);
        self.wrong(index, &format!("{kind} expected, got {got}"))
    }

    fn pack(&mut self, meter: &Meter, values: &[Value]) -> mlua::Result<Vec<u8>> {
        let mut out = Vec::new();
        // Those of Lua count from one, and the format is the first.
        let mut given = (2..).zip(values.iter().map(Some).chain(std::iter::repeat(None)));
        while let Some(field) = self.next(out.len())? {
            meter.charge(VALUE_STEPS).map_err(stopped)?;
            meter.fit(out.len()).map_err(stopped)?;
            out.resize(out.len() + field.gap, 0);
            match field.kind {
                Kind::Padding => out.push(0),
                Kind::Control => self.control(field.letter)?,
                Kind::Integer { .. } | Kind::Float | Kind::Double => {
                    let (index, value) = given.next().unwrap_or((0, None));
                    let number = value.and_then(|value| self.lua.coerce_number(value.clone()).ok());
                    let number = number.flatten();
                    let number = number.ok_or_else(|| self.expected(index, "number", value))?;
                    let bytes = match field.kind {
                        Kind::Float => (number as f32).to_le_bytes().to_vec(),
                        Kind::Double => number.to_le_bytes().to_vec(),
                        _ => {
                            let mut bytes = bits_of(number).to_le_bytes().to_vec();
                            bytes.resize(field.size, 0);
                            bytes
                        }
                    };
                    out.extend(self.ordered(bytes));
                }
                Kind::Text | Kind::UpToZero => {
                    let (index, value) = given.next().unwrap_or((0, None));
                    let text = value.and_then(|value| self.lua.coerce_string(value.clone()).ok());
                    let text = text.flatten();
                    let text = text.ok_or_else(|| self.expected(index, "string", value))?;
                    let text = text.as_bytes();
                    meter.charge(text.len() / 4).map_err(stopped)?;
                    let size = if field.size == 0 {
                        text.len()
                    } else {
                        field.size
                    };
                    // Redis names the next one.
                    let text = text.get(..size);
                    let text = text.ok_or_else(|| self.wrong(index + 1, "string too short"))?;
                    out.extend_from_slice(text);
                    if field.kind == Kind::UpToZero {
                        out.push(0);
                    }
                }
            }
        }
        Ok(out)
    }

    /// The values, and behind them where the next one begins.
    fn unpack(&mut self, meter: &Meter, data: &[u8], from: usize) -> mlua::Result<Vec<Value>> {
        let (mut values, mut position) = (Vec::new(), from);
        while let Some(field) = self.next(position)? {
            meter.charge(VALUE_STEPS).map_err(stopped)?;
            position = position.saturating_add(field.gap);
            let rest = data.get(position..).unwrap_or_default();
            let taken = rest.get(..field.size).filter(|_| position <= data.len());
            let taken = taken.ok_or_else(|| self.wrong(2, "data string too short"))?;
            let mut size = field.size;
            match field.kind {
                Kind::Padding => {}
                Kind::Control => self.control(field.letter)?,
                Kind::Integer { is_signed } => {
                    let bytes = self.ordered(taken.to_vec());
                    values.push(Value::Number(whole_number(&bytes, is_signed)));
                }
                Kind::Float => {
                    let bytes = self.ordered(taken.to_vec()).try_into().unwrap_or_default();
                    values.push(Value::Number(f32::from_le_bytes(bytes).into()));
                }
                Kind::Double => {
                    let bytes = self.ordered(taken.to_vec()).try_into().unwrap_or_default();
                    values.push(Value::Number(f64::from_le_bytes(bytes)));
                }
                Kind::Text => {
                    let mut text = taken;
                    if size == 0 {
                        // Its length is the number before it.
                        let said = values.pop().map(|said| self.lua.coerce_number(said));
                        let said = said.transpose()?.flatten();
                        let said = said
                            .ok_or_else(|| failure(self.lua, "format 'c0' needs a previous size"));
                        size = said? as usize;
                        text = rest
                            .get(..size)
                            .ok_or_else(|| self.wrong(2, "data string too short"))?;
                    }
                    meter.charge(text.len() / 4).map_err(stopped)?;
                    values.push(Value::String(self.lua.create_string(text)?));
                }
                Kind::UpToZero => {
                    let end = memchr::memchr(0, rest);
                    let end = end.ok_or_else(|| failure(self.lua, "unfinished string in data"))?;
                    meter.charge(end / 4).map_err(stopped)?;
                    values.push(Value::String(self.lua.create_string(&rest[..end])?));
                    size = end + 1;
                }
            }
            position += size;
        }
        values.push(Value::Number(position as f64 + 1.0));
        Ok(values)
    }

    fn size(&mut self) -> mlua::Result<usize> {
        let mut position = 0_usize;
        while let Some(field) = self.next(position)? {
            position = position
                .saturating_add(field.gap)
                .saturating_add(field.size);
            match field.kind {
                Kind::UpToZero => return Err(self.wrong(1, "option 's' has no fixed size")),
                Kind::Text if field.size == 0 => {
                    return Err(self.wrong(1, "option 'c0' has no fixed size"));
                }
                // Letters that mean nothing pass here.
                Kind::Control if !field.letter.is_ascii_alphanumeric() => {
                    self.control(field.letter)?;
                }
                _ => {}
            }
        }
        Ok(position)
    }
}

/// The 64 bits of a number's integer part. C leaves them undefined for numbers out of range; these
/// are the ones that Redis produces on x86-64.
fn bits_of(number: f64) -> u64 {
    match number {
        ..0.0 => (number as i64).cast_unsigned(),
        0.0..18_446_744_073_709_551_616.0 => number as u64,
        _ if number.is_nan() => 1 << 63,
        _ => 0,
    }
}

/// An integer whose lowest byte comes first. Of long ones only the lowest bytes count.
fn whole_number(bytes: &[u8], is_signed: bool) -> f64 {
    let bytes = &bytes[..bytes.len().min(8)];
    let number = bytes
        .iter()
        .rev()
        .fold(0, |sum, byte| sum << 8 | u64::from(*byte));
    if !is_signed || bytes.is_empty() {
        return number as f64;
    }
    let unused = 64 - 8 * bytes.len();
    (number << unused).cast_signed().wrapping_shr(unused as u32) as f64
}

pub(crate) fn library(lua: &Lua, meter: &Rc<Meter>) -> mlua::Result<Table> {
    let library = lua.create_table()?;
    let own = meter.clone();
    let pack =
        lua.create_function(move |lua, (format, values): (LuaString, Variadic<Value>)| {
            let packed = Format::new(lua, "pack", &format.as_bytes()).pack(&own, &values)?;
            lua.create_string(packed)
        })?;
    library.raw_set("pack", pack)?;
    let own = meter.clone();
    let unpack = lua.create_function(
        move |lua, (format, data, from): (LuaString, LuaString, Option<i64>)| {
            let format = format.as_bytes();
            let mut format = Format::new(lua, "unpack", &format);
            let from = match from {
                Some(0) => return Err(format.wrong(3, "offset must be 1 or greater")),
                from => usize::try_from(from.unwrap_or(1) - 1).unwrap_or(usize::MAX),
            };
            let values = format.unpack(&own, &data.as_bytes(), from)?;
            Ok(MultiValue::from_iter(values))
        },
    )?;
    library.raw_set("unpack", unpack)?;
    let own = meter.clone();
    let size = lua.create_function(move |lua, format: LuaString| {
        let format = format.as_bytes();
        own.charge(format.len()).map_err(stopped)?;
        Ok(Format::new(lua, "size", &format).size()? as f64)
    })?;
    library.raw_set("size", size)?;
    Ok(library)
}
