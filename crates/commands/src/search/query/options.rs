//! The options that `FT.SEARCH` and `FT.AGGREGATE` share.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;

use super::RESULTS_MAX;
use super::tokens::Dialect;
use crate::Refusal;
use crate::search::arguments::{Arguments, bad, unknown};
use crate::search::{shown, unsupported};

/// The most values after `RETURN`, `LOAD`, `GROUPBY` and similar options.
const LIST_MAX: usize = 1_024;

#[derive(Default)]
pub(in crate::search) struct QueryOptions<'a> {
    pub(super) parameters: BTreeMap<&'a [u8], &'a Bytes>,
    pub(super) dialect: Dialect,
    pub(super) is_verbatim: bool,
    /// The fields for words without a field. Empty for all.
    pub(super) text_fields: &'a [Bytes],
    /// `FILTER field min max` of `FT.SEARCH`.
    pub(in crate::search) ranges: Vec<[&'a Bytes; 3]>,
}

impl<'a> QueryOptions<'a> {
    pub(in crate::search) fn parse(
        &mut self,
        option: &str,
        arguments: &mut Arguments<'a>,
    ) -> Result<(), Refusal> {
        match option {
            "PARAMS" => {
                let (pairs, []) = arguments.counted(option)?.as_chunks() else {
                    return Err(bad(option, "expected pairs of a name and a value"));
                };
                for [name, value] in pairs {
                    if self.parameters.insert(name, value).is_some() {
                        return Err(format!("ERR Duplicate parameter `{}`", shown(name)).into());
                    }
                }
            }
            "DIALECT" => match arguments.count(option)? {
                1 => self.dialect = Dialect::One,
                2 => self.dialect = Dialect::Two,
                other => return Err(unsupported(&format!("DIALECT {other}"))),
            },
            "SCORER" => match arguments.keyword(option)?.as_str() {
                // Libraries name Redis' former default even where they use no scores.
                "BM25" | "BM25STD" | "TFIDF" => {}
                other => return Err(unsupported(&format!("SCORER {other}"))),
            },
            "VERBATIM" => self.is_verbatim = true,
            "INFIELDS" => self.text_fields = arguments.list(option)?.0,
            "LANGUAGE" => arguments.language()?,
            // The work of a query is limited instead, and its count is always exact.
            "TIMEOUT" => _ = arguments.count(option)?,
            "WITHCOUNT" | "WITHOUTCOUNT" => {}
            _ => return Err(unknown(option)),
        }
        Ok(())
    }
}

impl<'a> Arguments<'a> {
    /// The positions of the results that `LIMIT` selects.
    pub(in crate::search) fn limit(&mut self) -> Result<Range<usize>, Refusal> {
        let offset = self.count("LIMIT")?;
        let end = offset.saturating_add(self.count("LIMIT")?);
        if end > RESULTS_MAX {
            return Err(format!("ERR LIMIT exceeds maximum of {RESULTS_MAX}").into());
        }
        Ok(offset..end)
    }

    pub(in crate::search) fn list(&mut self, option: &str) -> Result<Arguments<'a>, Refusal> {
        let values = self.counted(option)?;
        if values.len() > LIST_MAX {
            return Err(bad(option, &format!("it takes at most {LIST_MAX} values")));
        }
        Ok(Arguments(values))
    }

    /// The name of a field, which may have an `@` before it.
    pub(in crate::search) fn property(&mut self, option: &str) -> Result<Bytes, Refusal> {
        let name = self.value(option)?;
        Ok(name.slice(usize::from(name.starts_with(b"@"))..))
    }

    /// Consumes `ASC` or `DESC`, if one follows.
    pub(in crate::search) fn is_descending(&mut self) -> bool {
        !self.take("ASC") && self.take("DESC")
    }
}
