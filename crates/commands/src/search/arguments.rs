//! Reads the options of a search command from left to right.

use bytes::Bytes;

use super::{shown, unsupported};
use crate::{Refusal, integer, parse_double};

/// The options of RediSearch that are left out.
const LEFT_OUT: &str = "ADDSCORES APPLY EXPANDER EXPLAINSCORE FILTER FORMAT GEO GEOFILTER GEOSHAPE \
    HIGHLIGHT INKEYS INORDER LANGUAGE_FIELD NOSTOPWORDS PAYLOAD PAYLOAD_FIELD PHONETIC SCORE_FIELD \
    SKIPINITIALSCAN SLOP SUMMARIZE TEMPORARY WITHCURSOR WITHPAYLOADS WITHSCHEMA WITHSORTKEYS";

/// The arguments that are left. Each method takes the name of its option, for errors.
pub(super) struct Arguments<'a>(pub(super) &'a [Bytes]);

pub(super) fn bad(option: &str, why: &str) -> Refusal {
    format!("ERR Bad arguments for {option}: {why}").into()
}

/// The error for an option, in upper case, that a command does not take.
pub(super) fn unknown(option: &str) -> Refusal {
    if LEFT_OUT.split(' ').any(|name| name == option) {
        return unsupported(option);
    }
    format!("ERR Unknown argument `{option}`").into()
}

impl<'a> Arguments<'a> {
    /// The next argument in upper case.
    pub(super) fn option(&mut self) -> Option<String> {
        let mut option = shown(self.0.split_off_first()?);
        option.make_ascii_uppercase();
        Some(option)
    }

    /// Consumes the next argument if it is this option.
    pub(super) fn take(&mut self, option: &str) -> bool {
        let is_next = self
            .0
            .first()
            .is_some_and(|next| next.eq_ignore_ascii_case(option.as_bytes()));
        self.0 = &self.0[usize::from(is_next)..];
        is_next
    }

    pub(super) fn value(&mut self, option: &str) -> Result<&'a Bytes, Refusal> {
        self.0
            .split_off_first()
            .ok_or_else(|| bad(option, "a value is missing"))
    }

    pub(super) fn keyword(&mut self, option: &str) -> Result<String, Refusal> {
        self.option()
            .ok_or_else(|| bad(option, "a value is missing"))
    }

    pub(super) fn count(&mut self, option: &str) -> Result<usize, Refusal> {
        let count = integer(self.value(option)?).and_then(|count| usize::try_from(count).ok());
        count.ok_or_else(|| bad(option, "expected an integer of at least 0"))
    }

    pub(super) fn weight(&mut self, option: &str) -> Result<f64, Refusal> {
        let weight =
            parse_double(self.value(option)?).filter(|weight| (0.0..f64::MAX).contains(weight));
        weight.ok_or_else(|| bad(option, "expected a number of at least 0"))
    }

    /// A count, and that many arguments.
    pub(super) fn counted(&mut self, option: &str) -> Result<&'a [Bytes], Refusal> {
        let count = self.count(option)?;
        self.0
            .split_off(..count)
            .ok_or_else(|| bad(option, "fewer values follow than it announces"))
    }

    /// The name after `AS`, if that follows.
    pub(super) fn alias(&mut self) -> Result<Option<&'a Bytes>, Refusal> {
        self.take("AS").then(|| self.value("AS")).transpose()
    }

    pub(super) fn language(&mut self) -> Result<(), Refusal> {
        match self.keyword("LANGUAGE")?.as_str() {
            "ENGLISH" => Ok(()),
            other => Err(unsupported(&format!("LANGUAGE {other}"))),
        }
    }
}
