//! `cjson.decode`: JSON text to Lua values, in the dialect that Redis accepts.
//!
//! That dialect is wider than RFC 8259, which is why no JSON library is used. Strings are bytes,
//! and may hold control characters other than NUL. Numbers are what C's `strtod` reads, including
//! `NaN`, `Infinity`, hexadecimal digits and a leading `+`. Fields are set in the order of the
//! text. Errors have Redis' wording and positions.

use mlua::{Error, Lua, LuaString, Table, Value};

use super::{DEPTH_MAX, IS_ARRAY, Settings, VALUE_STEPS};
use crate::lua::failure::{failure, stopped};
use crate::lua::meter::Meter;

pub(super) fn decode(
    lua: &Lua,
    meter: &Meter,
    settings: Settings,
    text: &[u8],
) -> mlua::Result<Value> {
    if let [0, _, ..] | [_, 0, ..] = text {
        let why = "JSON parser does not support UTF-16 or UTF-32";
        return Err(failure(lua, why));
    }
    let mut decoder = Decoder {
        lua,
        meter,
        settings,
        // Redis reads the text as a C string.
        text: &text[..memchr::memchr(0, text).unwrap_or(text.len())],
        at: 0,
        token_at: 0,
    };
    let value = decoder.value()?;
    match decoder.token()? {
        Token::End => Ok(value),
        other => Err(decoder.expected("the end", &other)),
    }
}

enum Token {
    /// One of `{}[]:,`.
    Mark(u8),
    Scalar(Value),
    End,
    Invalid(&'static str),
}

impl Token {
    /// What errors call it.
    fn name(&self) -> &'static str {
        match self {
            Token::Mark(b'{') => "T_OBJ_BEGIN",
            Token::Mark(b'}') => "T_OBJ_END",
            Token::Mark(b'[') => "T_ARR_BEGIN",
            Token::Mark(b']') => "T_ARR_END",
            Token::Mark(b':') => "T_COLON",
            Token::Mark(_) => "T_COMMA",
            Token::Scalar(Value::String(_)) => "T_STRING",
            Token::Scalar(Value::Number(_)) => "T_NUMBER",
            Token::Scalar(Value::Boolean(_)) => "T_BOOLEAN",
            Token::Scalar(_) => "T_NULL",
            Token::End => "T_END",
            Token::Invalid(why) => why,
        }
    }
}

/// An array or object that is not closed yet, with the key of the value that is being read.
enum Open {
    Array(Table, usize),
    Object(Table, LuaString),
}

struct Decoder<'a> {
    lua: &'a Lua,
    meter: &'a Meter,
    settings: Settings,
    text: &'a [u8],
    /// Offset of the next byte to read.
    at: usize,
    /// Offset of the last token, or of the mistake in it.
    token_at: usize,
}

impl Decoder<'_> {
    fn expected(&self, what: &str, found: &Token) -> Error {
        let (found, place) = (found.name(), self.token_at + 1);
        let why = format!("Expected {what} but found {found} at character {place}");
        failure(self.lua, &why)
    }

    /// Reads one value. It does not recurse, so nesting needs no room on the thread's stack.
    fn value(&mut self) -> mlua::Result<Value> {
        let mut open = Vec::new();
        let depth_max = self.settings.decode_depth.min(DEPTH_MAX);
        let mut token = self.token()?;
        loop {
            let mut value = match token {
                Token::Scalar(value) => value,
                Token::Mark(b'[' | b'{') if open.len() == depth_max => {
                    let (depth, place) = (depth_max + 1, self.at);
                    let why = "Found too many nested data structures";
                    let why = format!("{why} ({depth}) at character {place}");
                    return Err(failure(self.lua, &why));
                }
                Token::Mark(mark @ (b'[' | b'{')) => {
                    let table = self.lua.create_table()?;
                    if mark == b'[' && self.settings.marks_arrays {
                        table
                            .set_metatable(Some(self.lua.create_table_from([(IS_ARRAY, true)])?))?;
                    }
                    match (mark, self.token()?) {
                        (b'[', Token::Mark(b']')) | (b'{', Token::Mark(b'}')) => {
                            Value::Table(table)
                        }
                        (b'[', first) => {
                            open.push(Open::Array(table, 1));
                            token = first;
                            continue;
                        }
                        (_, first) => {
                            open.push(Open::Object(table, self.key(first)?));
                            token = self.token()?;
                            continue;
                        }
                    }
                }
                other => return Err(self.expected("value", &other)),
            };
            // Store the value, and close each container that ends behind it.
            loop {
                value = match open.pop() {
                    None => return Ok(value),
                    Some(Open::Array(table, index)) => {
                        table.raw_seti(index, value)?;
                        if self.has_more(b']', "comma or array end")? {
                            open.push(Open::Array(table, index + 1));
                            break;
                        }
                        Value::Table(table)
                    }
                    Some(Open::Object(table, key)) => {
                        table.raw_set(key, value)?;
                        if self.has_more(b'}', "comma or object end")? {
                            let next = self.token()?;
                            open.push(Open::Object(table, self.key(next)?));
                            break;
                        }
                        Value::Table(table)
                    }
                };
            }
            token = self.token()?;
        }
    }

    /// Reads a comma, or the mark that ends a container.
    fn has_more(&mut self, end: u8, expected: &str) -> mlua::Result<bool> {
        match self.token()? {
            Token::Mark(b',') => Ok(true),
            Token::Mark(mark) if mark == end => Ok(false),
            other => Err(self.expected(expected, &other)),
        }
    }

    /// Takes a token as the key of a field, and reads the colon behind it.
    fn key(&mut self, token: Token) -> mlua::Result<LuaString> {
        let Token::Scalar(Value::String(key)) = token else {
            return Err(self.expected("object key string", &token));
        };
        match self.token()? {
            Token::Mark(b':') => Ok(key),
            other => Err(self.expected("colon", &other)),
        }
    }

    fn token(&mut self) -> mlua::Result<Token> {
        let start = self.at;
        self.at += run(&self.text[start..], |byte| b" \t\n\r".contains(byte));
        self.token_at = self.at;
        let rest = &self.text[self.at..];
        let (token, length) = match rest {
            [] => (Token::End, 0),
            [mark @ (b'{' | b'}' | b'[' | b']' | b':' | b','), ..] => (Token::Mark(*mark), 1),
            [b'"', ..] => self.string(rest)?,
            [b't', b'r', b'u', b'e', ..] => (Token::Scalar(Value::Boolean(true)), 4),
            [b'f', b'a', b'l', b's', b'e', ..] => (Token::Scalar(Value::Boolean(false)), 5),
            [b'n', b'u', b'l', b'l', ..] => (Token::Scalar(Value::NULL), 4),
            _ if !self.settings.decodes_invalid && !is_json_number(rest) => match rest {
                [b'-' | b'0'..=b'9', ..] => (Token::Invalid("invalid number"), 0),
                _ => (Token::Invalid("invalid token"), 0),
            },
            [b'-' | b'+' | b'0'..=b'9', ..] => self.number(rest)?,
            _ if begins(rest, "inf") || begins(rest, "nan") => self.number(rest)?,
            _ => (Token::Invalid("invalid token"), 0),
        };
        self.at += length;
        if let Token::Invalid(_) = token {
            self.token_at = self.at;
        }
        let steps = VALUE_STEPS + (self.at - start) / 4;
        self.meter.charge(steps).map_err(stopped)?;
        Ok(token)
    }

    /// The string that `text` begins with and its length there, or a mistake and its offset.
    fn string(&self, text: &[u8]) -> mlua::Result<(Token, usize)> {
        let (mut unescaped, mut at) = (Vec::new(), 1);
        while let Some(length) = memchr::memchr2(b'"', b'\\', &text[at..]) {
            let plain = &text[at..at + length];
            at += length;
            if text[at] == b'"' && unescaped.is_empty() {
                let string = self.lua.create_string(plain)?;
                return Ok((Token::Scalar(Value::String(string)), at + 1));
            }
            unescaped.extend_from_slice(plain);
            if text[at] == b'"' {
                let string = self.lua.create_string(unescaped)?;
                return Ok((Token::Scalar(Value::String(string)), at + 1));
            }
            match escape(&text[at..]) {
                Ok((letter, length)) => {
                    unescaped.extend_from_slice(letter.encode_utf8(&mut [0; 4]).as_bytes());
                    at += length;
                }
                Err(why) => return Ok((Token::Invalid(why), at)),
            }
            self.meter.charge(1).map_err(stopped)?;
        }
        Ok((Token::Invalid("unexpected end of string"), text.len()))
    }

    /// The number that `text` begins with, and its length there.
    fn number(&self, text: &[u8]) -> mlua::Result<(Token, usize)> {
        let digits = &text[..number_length(text)];
        let number = match str::from_utf8(digits).ok().and_then(|it| it.parse().ok()) {
            Some(number) => Some(number),
            // Lua calls `strtod`, which also reads the rare forms.
            None => {
                let digits = Value::String(self.lua.create_string(digits)?);
                self.lua.coerce_number(digits)?
            }
        };
        Ok(match number {
            Some(number) => (Token::Scalar(Value::Number(number)), digits.len()),
            None => (Token::Invalid("invalid number"), 0),
        })
    }
}

/// Whether `text` begins like a decimal number without a leading zero or `+`.
fn is_json_number(text: &[u8]) -> bool {
    match text.strip_prefix(b"-").unwrap_or(text) {
        [b'0', b'0'..=b'9' | b'x' | b'X', ..] => false,
        digits => digits.first().is_some_and(u8::is_ascii_digit),
    }
}

/// How many bytes at the start of `text` pass a test.
fn run(text: &[u8], is_part: impl Fn(&u8) -> bool) -> usize {
    text.iter().take_while(|byte| is_part(byte)).count()
}

/// Whether `text` begins with a word, in any case.
fn begins(text: &[u8], word: &str) -> bool {
    let start = text.get(..word.len());
    start.is_some_and(|start| start.eq_ignore_ascii_case(word.as_bytes()))
}

/// The character that the escape sequence at the start of `text` means, and the sequence's length.
fn escape(text: &[u8]) -> Result<(char, usize), &'static str> {
    let unit = |at: usize| {
        let digits = text.get(at..at + 6)?.strip_prefix(b"\\u")?;
        let add = |sum: u16, digit: &u8| Some(sum << 4 | char::from(*digit).to_digit(16)? as u16);
        digits.iter().try_fold(0, add)
    };
    let letter = match text.get(1) {
        Some(same @ (b'"' | b'\\' | b'/')) => char::from(*same),
        Some(b'b') => '\x08',
        Some(b'f') => '\x0c',
        Some(b'n') => '\n',
        Some(b'r') => '\r',
        Some(b't') => '\t',
        Some(b'u') => {
            let units = [0, 6].into_iter().map_while(unit);
            return match char::decode_utf16(units).next() {
                Some(Ok(letter)) => Ok((letter, 6 * letter.len_utf16())),
                _ => Err("invalid unicode escape code"),
            };
        }
        _ => return Err("invalid escape code"),
    };
    Ok((letter, 2))
}

/// How many bytes at the start of `text` `strtod` takes as a number.
fn number_length(text: &[u8]) -> usize {
    let sign = |text: &[u8]| usize::from(matches!(text, [b'+' | b'-', ..]));
    // Digits with an optional point, then an optional exponent.
    let finite = |text: &[u8], is_digit: fn(&u8) -> bool, exponent: &str| {
        let whole = run(text, is_digit);
        let point = usize::from(text.get(whole) == Some(&b'.'));
        let fraction = run(&text[whole + point..], is_digit);
        let mut length = whole + point + fraction;
        if begins(&text[length..], exponent) {
            let start = length + 1 + sign(&text[length + 1..]);
            if let digits @ 1.. = run(&text[start..], u8::is_ascii_digit) {
                length = start + digits;
            }
        }
        (whole + fraction > 0).then_some(length)
    };
    let rest = &text[sign(text)..];
    let length = if begins(rest, "nan(") {
        let payload = run(&rest[4..], |it| it.is_ascii_alphanumeric() || *it == b'_');
        let is_closed = rest.get(4 + payload) == Some(&b')');
        Some(if is_closed { 5 + payload } else { 3 })
    } else if begins(rest, "0x") {
        Some(finite(&rest[2..], u8::is_ascii_hexdigit, "p").map_or(1, |length| 2 + length))
    } else {
        let mut words = ["infinity", "inf", "nan"].into_iter();
        let word = words.find(|word| begins(rest, word)).map(str::len);
        word.or_else(|| finite(rest, u8::is_ascii_digit, "e"))
    };
    length.map_or(0, |length| sign(text) + length)
}
