//! Reads a JSON value from its [normalised](super::normalise) text, without building a tree.
//!
//! **Invariant**: any other bytes give meaningless values, but no panic and no endless loop.

use std::borrow::Cow;

use memchr::{memchr_iter, memchr2};

/// So many bytes of text are scanned in the time of one byte of [`Work`](crate::work::Work).
pub(crate) const SCANNED_PER_WORK: usize = 8;

/// A loop finds the end of a string of up to this length sooner than a vectorised search.
const SHORT_STRING_BYTES: usize = 16;

/// So many bytes of an array are checked for quotes and brackets at once.
const CHUNK_BYTES: usize = 32;

/// The normalised text of one value.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Text<'a>(pub(crate) &'a [u8]);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Type {
    Null,
    Boolean,
    Number,
    String,
    Array,
    Object,
}

/// The offset behind the string whose opening quote is at `start`.
pub(super) fn string_end(text: &[u8], start: usize) -> usize {
    let mut at = start + 1;
    while at < text.len() {
        match text[at] {
            b'"' => return at + 1,
            b'\\' => at += 2,
            _ if at - start < SHORT_STRING_BYTES => at += 1,
            _ => at += memchr2(b'"', b'\\', &text[at..]).unwrap_or(text.len()),
        }
    }
    text.len()
}

/// The bytes at the start of a text that are whole chunks without a quote or a bracket, as in a
/// long array of numbers. The compiler checks a chunk with vector instructions.
fn flat_bytes(text: &[u8]) -> usize {
    let is_structure = |byte: u8| (byte == b'"') | (byte | 0x20 == b'{') | (byte | 0x20 == b'}');
    let is_flat = |chunk: &&[u8; CHUNK_BYTES]| {
        let found = chunk.iter().map(|byte| u8::from(is_structure(*byte)));
        found.fold(0, |any, found| any | found) == 0
    };
    CHUNK_BYTES * text.as_chunks().0.iter().take_while(is_flat).count()
}

/// The offset of the comma or bracket behind the element or member that begins at `start`.
pub(super) fn child_end(text: &[u8], start: usize) -> usize {
    let mut depth = 0_usize;
    let mut at = start;
    while at < text.len() {
        match text[at] {
            b'"' => at = string_end(text, at) - 1,
            b',' | b']' | b'}' if depth == 0 => break,
            b'[' => {
                depth += 1;
                at += flat_bytes(&text[at + 1..]);
            }
            b'{' => depth += 1,
            b']' | b'}' => depth -= 1,
            _ => {}
        }
        at += 1;
    }
    at
}

/// The name and the value in `"name":value`.
pub(super) fn split_member(member: &[u8]) -> (Text<'_>, Text<'_>) {
    let (name, rest) = member.split_at(string_end(member, 0));
    (Text(name), Text(rest.get(1..).unwrap_or_default()))
}

impl<'a> Text<'a> {
    pub(crate) fn kind(self) -> Type {
        match self.0.first() {
            None | Some(b'n') => Type::Null,
            Some(b't' | b'f') => Type::Boolean,
            Some(b'"') => Type::String,
            Some(b'[') => Type::Array,
            Some(b'{') => Type::Object,
            Some(_) => Type::Number,
        }
    }

    /// The reply of `JSON.TYPE`.
    pub(crate) fn type_name(self) -> &'static str {
        match self.kind() {
            Type::Null => "null",
            Type::Boolean => "boolean",
            Type::Number if self.is_float() => "number",
            Type::Number => "integer",
            Type::String => "string",
            Type::Array => "array",
            Type::Object => "object",
        }
    }

    pub(super) fn is_container(self) -> bool {
        matches!(self.kind(), Type::Array | Type::Object)
    }

    pub(super) fn has_children(self) -> bool {
        self.is_container() && self.0.len() > 2
    }

    /// Whether it is a number with a fraction or an exponent.
    pub(crate) fn is_float(self) -> bool {
        self.digits()
            .is_some_and(|digits| digits.contains(['.', 'e']))
    }

    fn digits(self) -> Option<&'a str> {
        (self.kind() == Type::Number).then(|| str::from_utf8(self.0).ok())?
    }

    pub(super) fn as_i64(self) -> Option<i64> {
        self.digits()?.parse().ok()
    }

    pub(crate) fn as_f64(self) -> Option<f64> {
        self.digits()?.parse().ok()
    }

    pub(crate) fn as_bool(self) -> Option<bool> {
        (self.kind() == Type::Boolean).then(|| self.0 == b"true")
    }

    /// The UTF-8 of a string, which is borrowed unless it has escapes.
    pub(crate) fn as_string(self) -> Option<Cow<'a, [u8]>> {
        let [b'"', content @ .., b'"'] = self.0 else {
            return None;
        };
        if !content.contains(&b'\\') {
            return Some(content.into());
        }
        let unescaped: String = serde_json::from_slice(self.0).ok()?;
        Some(unescaped.into_bytes().into())
    }

    /// The parts between the commas of a container of this type.
    fn children(self, kind: Type) -> impl Iterator<Item = &'a [u8]> {
        let is_expected = self.kind() == kind;
        let mut start = 1;
        std::iter::from_fn(move || {
            (is_expected && start + 1 < self.0.len()).then(|| {
                let child = &self.0[start..child_end(self.0, start)];
                start += child.len() + 1;
                child
            })
        })
    }

    /// The elements of an array. Any other value has none.
    pub(crate) fn elements(self) -> impl Iterator<Item = Text<'a>> {
        self.children(Type::Array).map(Text)
    }

    /// The elements of an array of numbers, faster than [`Text::elements`]. Any other array has at
    /// least one that is not a number.
    pub(crate) fn numbers(self) -> impl Iterator<Item = f64> {
        let content = match self.0 {
            [b'[', content @ .., b']'] => str::from_utf8(content).unwrap_or_default(),
            _ => "",
        };
        let mut start = 0;
        let last_end = (!content.is_empty()).then_some(content.len());
        memchr_iter(b',', content.as_bytes())
            .chain(last_end)
            .map(move |end| {
                let digits = &content[std::mem::replace(&mut start, end + 1)..end];
                digits.parse().unwrap_or(f64::NAN)
            })
    }

    /// The names and values of an object. Any other value has none.
    pub(super) fn members(self) -> impl Iterator<Item = (Text<'a>, Text<'a>)> {
        self.children(Type::Object).map(split_member)
    }

    fn sorted_members(self) -> Vec<(Text<'a>, Text<'a>)> {
        let mut members = Vec::from_iter(self.members());
        members.sort_unstable_by_key(|(name, _)| name.0);
        members
    }
}

/// The order of members plays no part. An integer equals no float.
impl PartialEq for Text<'_> {
    fn eq(&self, other: &Self) -> bool {
        // Equal values differ in length only by the signs of their zeros.
        let shorter = self.0.len().min(other.0.len());
        if self.0.len().abs_diff(other.0.len()) > shorter || self.kind() != other.kind() {
            return false;
        }
        match self.kind() {
            _ if self.0 == other.0 => true,
            Type::Number => self.is_float() && other.is_float() && self.as_f64() == other.as_f64(),
            Type::Array => self.elements().eq(other.elements()),
            Type::Object => self.sorted_members() == other.sorted_members(),
            Type::Null | Type::Boolean | Type::String => false,
        }
    }
}
