//! Splits text into words, and finds their stems. Both results are stored, so neither may change.

use std::borrow::Cow;
use std::collections::BTreeSet;

use bytes::Bytes;
use rust_stemmers::{Algorithm, Stemmer};

use crate::Refusal;
use crate::work::Work;

/// As in Redis, a shorter word of a document is not stemmed.
const STEMMED_BYTES_MIN: usize = 4;

/// No English word is longer.
const STEMMED_BYTES_MAX: usize = 64;

/// A stem is the start of its word, apart from at most so many letters at its end.
const REPLACED_LETTERS_MAX: usize = 2;

/// What finding a stem and looking one up count for, in bytes of [`Work`].
const NEW_STEM_BYTES: usize = 512;
const KNOWN_STEM_BYTES: usize = 8;

/// Surrounds each word of [`Words`].
const BOUNDARY: char = '\0';

/// The words that are neither indexed nor searched for.
#[derive(PartialEq, Eq, Debug)]
pub(super) enum StopWords {
    English,
    Custom(BTreeSet<String>),
}

impl StopWords {
    pub(super) fn of(words: &[Bytes]) -> StopWords {
        StopWords::Custom(
            words
                .iter()
                .map(|word| lowercase(&String::from_utf8_lossy(word)))
                .collect(),
        )
    }

    #[rustfmt::skip]
    pub(super) fn contains(&self, word: &str) -> bool {
        match self {
            StopWords::Custom(words) => words.contains(word),
            StopWords::English => matches!(
                word,
                "a" | "an" | "and" | "are" | "as" | "at" | "be" | "but" | "by" | "for" | "if" | "in"
                    | "into" | "is" | "it" | "no" | "not" | "of" | "on" | "or" | "such" | "that"
                    | "the" | "their" | "then" | "there" | "these" | "they" | "this" | "to" | "was"
                    | "will" | "with"
            ),
        }
    }
}

pub(super) fn is_separator(letter: char) -> bool {
    letter.is_ascii() && !letter.is_ascii_alphanumeric() && letter != '_'
}

/// Converts each letter by itself, so that a prefix stays a prefix.
pub(super) fn lowercase(text: &str) -> String {
    text.chars().flat_map(char::to_lowercase).collect()
}

/// As [`lowercase`], for bytes that may not be UTF-8.
pub(super) fn lowercase_bytes(bytes: &[u8]) -> Vec<u8> {
    match str::from_utf8(bytes) {
        Ok(text) if !text.is_ascii() => lowercase(text).into_bytes(),
        _ => bytes.to_ascii_lowercase(),
    }
}

/// The length of a text for BM25. This is much faster than finding its [`Words`].
pub(super) fn count_words(text: &[u8]) -> usize {
    1 + text
        .iter()
        .filter(|byte| byte.is_ascii_whitespace())
        .count()
}

pub(super) fn stem(word: &str) -> Cow<'_, str> {
    if !(STEMMED_BYTES_MIN..=STEMMED_BYTES_MAX).contains(&word.len()) || word.starts_with('\'') {
        return word.into();
    }
    Stemmer::create(Algorithm::English).stem(word)
}

/// The stems that a query has found so far.
#[derive(Default)]
pub(super) struct Stems(foldhash::HashMap<String, String>);

impl Stems {
    fn is_stem_of(&mut self, wanted: &str, word: &str, work: &Work) -> Result<bool, Refusal> {
        if let Some(known) = self.0.get(word) {
            work.spend(KNOWN_STEM_BYTES)?;
            return Ok(known == wanted);
        }
        work.spend(NEW_STEM_BYTES)?;
        let stem = self
            .0
            .entry(word.to_owned())
            .or_insert(stem(word).into_owned());
        Ok(stem == wanted)
    }
}

/// The words of some texts in lower case, without stop words. No phrase spans two of the texts.
#[derive(Clone, Default, Debug)]
pub(super) struct Words(String);

impl Words {
    /// A phrase of these words, which are in lower case.
    pub(super) fn of(words: &[String]) -> Words {
        let mut all = String::from(BOUNDARY);
        for word in words {
            all.push_str(word);
            all.push(BOUNDARY);
        }
        Words(all)
    }

    /// A backslash makes the separator behind it part of a word.
    pub(super) fn add(&mut self, text: &[u8], stop_words: &StopWords) {
        let words = &mut self.0;
        words.reserve(text.len() + 2);
        words.push(BOUNDARY);
        let mut start = words.len();
        let mut is_escaped = false;
        for letter in String::from_utf8_lossy(text).chars().chain([BOUNDARY]) {
            let is_literal = std::mem::take(&mut is_escaped) && letter != BOUNDARY;
            if !letter.is_ascii() {
                words.extend(letter.to_lowercase());
            } else if is_literal || !is_separator(letter) {
                words.push(letter.to_ascii_lowercase());
            } else if letter == '\\' {
                is_escaped = true;
            } else if start == words.len() || stop_words.contains(&words[start..]) {
                words.truncate(start);
            } else {
                words.push(BOUNDARY);
                start = words.len();
            }
        }
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &str> {
        self.0.split(BOUNDARY).filter(|word| !word.is_empty())
    }

    pub(super) fn bytes(&self) -> usize {
        self.0.len()
    }
}

/// `*suffix` or `*infix*`.
#[derive(Clone, Debug)]
pub(super) struct Fragment {
    pub(super) text: String,
    pub(super) is_suffix: bool,
}

impl Fragment {
    pub(super) fn is_in(&self, whole: &[u8]) -> bool {
        if self.is_suffix {
            whole.ends_with(self.text.as_bytes())
        } else {
            String::from_utf8_lossy(whole).contains(&self.text)
        }
    }
}

/// What a query looks for in a text.
#[derive(Clone, Debug)]
pub(super) enum Pattern {
    Exact(String),
    /// A word, and all that have its stem.
    Stemmed {
        word: String,
        stem: String,
    },
    Prefix(String),
    Fragment(Fragment),
    Phrase(Words),
}

impl Pattern {
    pub(super) fn bytes(&self) -> usize {
        match self {
            Pattern::Exact(word) | Pattern::Prefix(word) => word.len(),
            Pattern::Stemmed { word, stem } => word.len() + stem.len(),
            Pattern::Fragment(fragment) => fragment.text.len(),
            Pattern::Phrase(words) => words.bytes(),
        }
    }

    /// How often it occurs. A field with `NOSTEM` has no `stems`.
    pub(super) fn count_in(
        &self,
        text: &Words,
        mut stems: Option<&mut Stems>,
        work: &Work,
    ) -> Result<usize, Refusal> {
        work.spend(text.bytes() / 2)?;
        Ok(match self {
            Pattern::Exact(wanted) => text.iter().filter(|word| word == wanted).count(),
            Pattern::Prefix(prefix) => text.iter().filter(|word| word.starts_with(prefix)).count(),
            Pattern::Fragment(fragment) => text
                .iter()
                .filter(|word| fragment.is_in(word.as_bytes()))
                .count(),
            Pattern::Phrase(phrase) => text.0.matches(&phrase.0).count(),
            Pattern::Stemmed {
                word: wanted,
                stem: wanted_stem,
            } => {
                // Stemming is slow, so most words are ruled out by their start.
                let kept = wanted_stem
                    .len()
                    .saturating_sub(REPLACED_LETTERS_MAX)
                    .max(1);
                let start = wanted_stem.as_bytes().get(..kept).unwrap_or_default();
                let mut count = 0;
                for word in text.iter() {
                    if word == wanted || word == wanted_stem {
                        count += 1;
                    } else if let Some(stems) = &mut stems
                        && word.as_bytes().starts_with(start)
                    {
                        count += usize::from(stems.is_stem_of(wanted_stem, word, work)?);
                    }
                }
                count
            }
        })
    }
}
