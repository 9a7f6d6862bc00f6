//! Computes the entries that a document has in an index.
//!
//! A posting needs far more memory than its value, so a node can store documents whose postings it
//! could not write. A tag or numeric field with that many values is *wide*: only its first value
//! gets a posting, and a query reads the others from the document. The same holds for the
//! codes of a field with many vectors.

use bytes::{Bytes, BytesMut};

use super::row::{self, LONG_STRING, NUMBER, STRING, expiry_term};
use super::term::{Class, SHORT_BYTES_MAX, ordered};
use crate::Refusal;
use crate::part::{put_number, put_part};
use crate::search::definition::{Definition, Field, Flag, Kind};
use crate::search::document::Document;
use crate::search::text::{Words, count_words, lowercase_bytes, stem};
use crate::search::vector::CodeForm;
use crate::search::vector::Space;
use crate::search::{shown, vector};
use crate::work::Work;

/// What a term counts for, in bytes of [`Work`].
const TERM_BYTES: usize = 128;

/// The spare memory for each posting of a field. A posting takes about a quarter of it. The rest is
/// for other fields, and for deleting the document when less is free.
const MEMORY_PER_POSTING: usize = 1024;

/// The spare memory is measured each time a field has got so many more postings.
const POSTINGS_PER_MEASUREMENT: usize = 1024;

/// The spare memory for each byte of a field's vector codes, which a write copies several times.
const MEMORY_PER_CODE_BYTE: usize = 32;

/// The spare memory is measured each time a field's codes have grown by so many bytes.
const CODE_BYTES_PER_MEASUREMENT: usize = 64 * 1024;

pub(in crate::search) struct Entries {
    /// Its encoded [row](super::row).
    pub(in crate::search) row: Bytes,
    /// For each field, the codes of its vectors.
    pub(super) codes: Vec<Vec<u8>>,
    /// A field has a value that cannot be indexed.
    pub(in crate::search) has_failed: bool,
}

/// The value of a word's posting.
#[derive(Clone, Copy, Default)]
pub(crate) struct Occurrences {
    pub(crate) count: usize,
    /// The length of the text.
    pub(crate) word_count: usize,
}

impl Occurrences {
    pub(crate) fn of(value: &[u8]) -> Occurrences {
        match *value {
            [count, word_count] => Occurrences {
                count: count.into(),
                word_count: word_count.into(),
            },
            _ => Occurrences::default(),
        }
    }

    fn encode(self) -> Vec<u8> {
        [self.count, self.word_count]
            .map(|number| u8::try_from(number).unwrap_or(u8::MAX))
            .into()
    }
}

impl Field {
    /// The tags in a value, as they are stored.
    pub(in crate::search) fn tags_in(&self, value: &[u8]) -> impl Iterator<Item = Vec<u8>> {
        let separator = match self.kind {
            Kind::Tag { separator } => separator,
            _ => None,
        };
        let tags = value.split(move |byte| Some(*byte) == separator);
        tags.map(move |tag| {
            self.normalised_tag(if separator.is_some() {
                tag.trim_ascii()
            } else {
                tag
            })
        })
    }

    /// The terms of the tags in a value.
    pub(in crate::search) fn tag_terms(&self, value: &[u8]) -> impl Iterator<Item = Vec<u8>> {
        self.tags_in(value)
            .filter(|tag| !tag.is_empty() || self.has(Flag::IndexEmpty))
            .map(|tag| Class::Value.string(self.id, &tag))
    }

    pub(in crate::search) fn number_term(&self, number: f64) -> Vec<u8> {
        Class::Value.integer(self.id, ordered(number))
    }

    /// A tag as it is stored.
    pub(in crate::search) fn normalised_tag(&self, tag: &[u8]) -> Vec<u8> {
        if self.has(Flag::CaseSensitive) {
            tag.to_vec()
        } else {
            lowercase_bytes(tag)
        }
    }
}

/// The start of the reason in a posting of [`Class::Failed`].
pub(in crate::search) fn failure_prefix(field: &Field) -> String {
    format!("field `{}`: ", shown(&field.name))
}

impl Entries {
    /// As in Redis, no query finds a document of which one field has the wrong type.
    pub(in crate::search) fn of(
        key: &[u8],
        document: &Document,
        definition: &Definition,
        code_form: CodeForm,
        work: &Work,
    ) -> Entries {
        let mut builder = Builder {
            definition,
            document,
            code_form,
            work,
            terms: Vec::new(),
            field_start: 0,
            is_wide: false,
            columns: BytesMut::new(),
            codes: vec![Vec::new(); definition.fields.len()],
        };
        let mut has_failed = false;
        for field in &definition.fields {
            if let Err(why) = builder.add_field(field) {
                let why = format!("{}{why}", failure_prefix(field));
                builder.terms = vec![(Class::Failed.term(0), why.into_bytes())];
                builder.columns.clear();
                builder.codes.clear();
                has_failed = true;
                break;
            }
        }
        let mut terms = builder.terms;
        terms.extend(expiry_term(document.expires_at_ms).map(|term| (term, Vec::new())));
        if let Some(at_ms) = document.first_field_expiry(&definition.fields) {
            terms.push((Class::FieldExpiry.integer(0, at_ms), Vec::new()));
        }
        Entries {
            row: row::encode(key, &builder.columns, terms),
            codes: builder.codes,
            has_failed,
        }
    }
}

struct Builder<'a> {
    definition: &'a Definition,
    document: &'a Document,
    code_form: CodeForm,
    work: &'a Work,
    terms: Vec<(Vec<u8>, Vec<u8>)>,
    /// The position of the first term of the current field.
    field_start: usize,
    /// The current field is wide.
    is_wide: bool,
    columns: BytesMut,
    codes: Vec<Vec<u8>>,
}

impl Builder<'_> {
    fn add_field(&mut self, field: &Field) -> Result<(), Refusal> {
        self.field_start = self.terms.len();
        self.is_wide = false;
        match field.kind {
            Kind::Tag { .. } => self.add_tags(field)?,
            Kind::Text { .. } => self.add_texts(field)?,
            Kind::Numeric => self.add_numbers(field)?,
            Kind::Vector { space, .. } => self.add_vectors(field, space)?,
        }
        if field.has(Flag::IndexMissing) && self.document.lacks(field, self.work)? {
            self.add_term(field, Class::Missing.term(field.id), Vec::new())?;
        }
        Ok(())
    }

    /// A wide field gets a mark in place of its codes.
    fn add_vectors(&mut self, field: &Field, space: Space) -> Result<(), Refusal> {
        self.add_column(0, &[]);
        let codes = &mut self.codes[usize::from(field.id)];
        let mut next_measurement = CODE_BYTES_PER_MEASUREMENT;
        self.document.vectors(field, space, self.work, |vector| {
            if codes == vector::WIDE {
                return;
            }
            vector::put_code(vector, self.code_form, codes);
            if codes.len() >= next_measurement {
                next_measurement += CODE_BYTES_PER_MEASUREMENT;
                if codes.len() > self.work.spare_memory() / MEMORY_PER_CODE_BYTE {
                    *codes = vector::WIDE.to_vec();
                }
            }
        })
    }

    fn add_term(&mut self, field: &Field, term: Vec<u8>, value: Vec<u8>) -> Result<(), Refusal> {
        if !field.has(Flag::NoIndex) {
            self.terms.push((term, value));
        }
        self.work.spend(TERM_BYTES)
    }

    /// Adds the term of a tag or a number, unless the field is wide.
    fn add_value(&mut self, field: &Field, term: Vec<u8>) -> Result<(), Refusal> {
        if self.is_wide {
            return Ok(());
        }
        let count = self.terms.len() - self.field_start + 1;
        self.is_wide = count.is_multiple_of(POSTINGS_PER_MEASUREMENT)
            && count > self.work.spare_memory() / MEMORY_PER_POSTING;
        if self.is_wide {
            self.terms.truncate(self.field_start + 1);
            return self.add_term(field, Class::Wide.term(field.id), Vec::new());
        }
        self.add_term(field, term, Vec::new())
    }

    fn add_column(&mut self, word_count: usize, first: &[&[u8]]) {
        put_number(&mut self.columns, word_count as u64);
        put_part(&mut self.columns, &first.concat());
    }

    fn add_string_column(&mut self, word_count: usize, first: Option<&Bytes>) {
        match first {
            None => self.add_column(word_count, &[]),
            Some(first) if first.len() > SHORT_BYTES_MAX => {
                self.add_column(word_count, &[&[LONG_STRING]])
            }
            Some(first) => self.add_column(word_count, &[&[STRING], first]),
        }
    }

    fn add_numbers(&mut self, field: &Field) -> Result<(), Refusal> {
        let first = self.document.numbers(field, self.work, |number| {
            self.add_value(field, field.number_term(number))
        })?;
        match first {
            Some(first) => self.add_column(0, &[&[NUMBER], &first.to_le_bytes()]),
            None => self.add_column(0, &[]),
        }
        Ok(())
    }

    fn add_tags(&mut self, field: &Field) -> Result<(), Refusal> {
        let first = self.document.strings(field, self.work, |string| {
            field
                .tag_terms(string)
                .try_for_each(|term| self.add_value(field, term))
        })?;
        self.add_string_column(0, first.as_ref());
        Ok(())
    }

    fn add_texts(&mut self, field: &Field) -> Result<(), Refusal> {
        let mut words = Words::default();
        let mut word_count = 0;
        let mut bytes = 0;
        let mut has_empty = false;
        let first = self.document.strings(field, self.work, |text| {
            word_count += count_words(text);
            bytes += text.len();
            has_empty |= text.is_empty();
            if bytes <= SHORT_BYTES_MAX {
                words.add(text, &self.definition.stop_words);
            }
            Ok(())
        })?;
        self.add_string_column(word_count, first.as_ref());
        if has_empty && field.has(Flag::IndexEmpty) {
            self.add_term(field, Class::Value.string(field.id, b""), Vec::new())?;
        }
        if bytes > SHORT_BYTES_MAX {
            return self.add_term(field, Class::Long.term(field.id), Vec::new());
        }
        let mut terms = Vec::new();
        for word in words.iter() {
            terms.push(Class::Value.string(field.id, word.as_bytes()));
            let stem = if field.has(Flag::NoStem) {
                word.into()
            } else {
                stem(word)
            };
            if stem != word {
                terms.push(Class::Stem.string(field.id, stem.as_bytes()));
            }
        }
        terms.sort_unstable();
        for equal in terms.chunk_by(Vec::eq) {
            let occurrences = Occurrences {
                count: equal.len(),
                word_count,
            };
            self.add_term(field, equal[0].clone(), occurrences.encode())?;
        }
        Ok(())
    }
}
