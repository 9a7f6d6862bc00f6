//! The values of one run, as the strings that a program sees.
//!
//! A string counts as many bytes as its value does in Rust, and its letters are random. So a
//! program saves nothing by knowing how values are made, and a value of another run is unknown.

use std::collections::BTreeMap;

use mds_stages::{Value, hash, host};

/// The first character of each string.
const SIGIL: char = '~';

/// So many bytes identify a string. The smallest value of the stages has more.
const PREFIX_BYTES: usize = 12;

/// One hash gives so many letters.
const LETTERS_PER_HASH: usize = 12;
const LETTERS: &[u8; 32] = b"abcdefghijklmnopqrstuvwxyz234567";

#[derive(Default)]
pub(crate) struct Values {
    texts: BTreeMap<Value, String>,
    by_prefix: BTreeMap<String, Value>,
}

impl Values {
    /// The string of a value. If the value is new, the letters follow from `seed`.
    pub(crate) fn text_of(&mut self, value: &Value, seed: u64) -> String {
        if let Some(text) = self.texts.get(value) {
            return text.clone();
        }
        let letters = (0_u32..).flat_map(|block| {
            let bits = hash(&(seed, block));
            (0..LETTERS_PER_HASH).map(move |place| LETTERS[((bits >> (5 * place)) & 31) as usize])
        });
        // A string counts one byte more than its text.
        let length = (host::bytes_of(value) - 1).max(PREFIX_BYTES);
        let characters = [SIGIL].into_iter().chain(letters.map(char::from));
        let text: String = characters.take(length).collect();
        self.by_prefix
            .insert(text[..PREFIX_BYTES].to_owned(), value.clone());
        self.texts.insert(value.clone(), text.clone());
        text
    }

    pub(crate) fn value_of(&self, text: &str) -> Result<Value, String> {
        match self.split_value(text) {
            Some((value, "")) => Ok(value.clone()),
            _ => Err(format!(
                "a reply has the value \"{text:.40}\", which no client has written in this run. \
                 Return values unchanged, and keep none in a global variable"
            )),
        }
    }

    /// Replaces each value in a text by its name, such as `v7`.
    pub(crate) fn abbreviate(&self, mut text: &str) -> String {
        let mut short = String::new();
        while let Some(start) = text.find(SIGIL) {
            short += &text[..start];
            if let Some((value, rest)) = self.split_value(&text[start..]) {
                short += &format!("{value:?}");
                text = rest;
            } else {
                short.push(SIGIL);
                text = &text[start + 1..];
            }
        }
        short + text
    }

    /// The value with which a text begins, and the rest of the text.
    fn split_value<'a>(&self, text: &'a str) -> Option<(&Value, &'a str)> {
        let value = self.by_prefix.get(text.get(..PREFIX_BYTES)?)?;
        Some((value, text.strip_prefix(&self.texts[value])?))
    }
}
