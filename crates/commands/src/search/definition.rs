//! The definition of an index. It is stored as the arguments of its `FT.CREATE`, so the meaning of
//! an accepted argument is part of the stored format.

use bytes::Bytes;
use mds_types::Collection;

use super::arguments::{Arguments, bad, unknown};
use super::text::StopWords;
use super::vector::{DIMENSIONS_MAX, Metric, Space};
use super::{shown, unsupported};
use crate::Refusal;
use crate::types::json::path::Path;

const FIELDS_MAX: usize = 128;

/// The arguments of one `FT.CREATE`, with a byte for each.
const DEFINITION_BYTES_MAX: usize = 32 * 1024;

/// What `FT.CREATE` has declared.
#[derive(Debug)]
pub struct Definition {
    /// The arguments after the command's name.
    pub(super) arguments: Vec<Bytes>,
    pub(super) on: Collection,
    pub(super) prefixes: Vec<Bytes>,
    pub(super) score: f64,
    pub(super) stop_words: StopWords,
    /// Options that only save memory in Redis.
    pub(super) hints: Vec<String>,
    pub(super) fields: Vec<Field>,
}

#[derive(Debug)]
pub(super) struct Field {
    /// Its position in the schema.
    pub(super) id: u8,
    /// Its name in queries.
    pub(super) name: Bytes,
    pub(super) source: Locator,
    pub(super) kind: Kind,
    flags: Vec<Flag>,
}

/// Where a value is in a document.
#[derive(Clone, Debug)]
pub(super) struct Locator {
    /// A field of a hash, or the text of the path.
    pub(super) identifier: Bytes,
    pub(super) path: Option<Path>,
}

#[derive(Debug)]
pub(super) enum Kind {
    Tag { separator: Option<u8> },
    Numeric,
    Text { weight: f64 },
    Vector { space: Space, graph: Option<Graph> },
}

/// The parameters of `HNSW`. They are only reported, because every search is exact.
#[derive(Debug)]
pub(super) struct Graph {
    pub(super) m: usize,
    pub(super) ef_construction: usize,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Flag {
    CaseSensitive,
    Sortable,
    Unnormalised,
    NoStem,
    NoIndex,
    SuffixTrie,
    IndexEmpty,
    IndexMissing,
}

/// In the order of `FT.INFO`.
pub(super) const FLAGS: [(&str, Flag); 8] = [
    ("CASESENSITIVE", Flag::CaseSensitive),
    ("SORTABLE", Flag::Sortable),
    ("UNF", Flag::Unnormalised),
    ("NOSTEM", Flag::NoStem),
    ("NOINDEX", Flag::NoIndex),
    ("WITHSUFFIXTRIE", Flag::SuffixTrie),
    ("INDEXEMPTY", Flag::IndexEmpty),
    ("INDEXMISSING", Flag::IndexMissing),
];

impl Definition {
    /// Parses the arguments of `FT.CREATE`, from the name of the index on.
    ///
    /// # Errors
    /// The error reply.
    pub fn parse(words: &[Bytes]) -> Result<Definition, Refusal> {
        if words.iter().map(|word| word.len() + 1).sum::<usize>() > DEFINITION_BYTES_MAX {
            return Err(
                format!("ERR a definition may have at most {DEFINITION_BYTES_MAX} bytes").into(),
            );
        }
        let mut arguments = Arguments(words);
        arguments.value("FT.CREATE")?;
        let mut definition = Definition {
            arguments: words.to_vec(),
            on: Collection::Hash,
            prefixes: Vec::new(),
            score: 1.0,
            stop_words: StopWords::English,
            hints: Vec::new(),
            fields: Vec::new(),
        };
        while !arguments.take("SCHEMA") {
            definition.parse_option(&mut arguments)?;
        }
        if definition.prefixes.is_empty() {
            definition.prefixes.push(Bytes::new());
        }
        while definition.fields.is_empty() || !arguments.0.is_empty() {
            if definition.fields.len() == FIELDS_MAX {
                return Err(format!("ERR an index may have at most {FIELDS_MAX} fields").into());
            }
            let field = Field::parse(&mut arguments, definition.fields.len() as u8, definition.on)?;
            if definition.field(&field.name).is_some() {
                return Err(
                    format!("ERR Duplicate field in schema - {}", shown(&field.name)).into(),
                );
            }
            definition.fields.push(field);
        }
        Ok(definition)
    }

    fn parse_option(&mut self, arguments: &mut Arguments<'_>) -> Result<(), Refusal> {
        let option = arguments.option().ok_or("ERR No schema found")?;
        match option.as_str() {
            "ON" if arguments.take("HASH") => self.on = Collection::Hash,
            "ON" if arguments.take("JSON") => self.on = Collection::Json,
            "ON" => return Err(bad("ON", "expected HASH or JSON")),
            "PREFIX" => self.prefixes = arguments.counted(&option)?.to_vec(),
            "SCORE" => self.score = arguments.weight(&option)?,
            "LANGUAGE" => arguments.language()?,
            "STOPWORDS" => self.stop_words = StopWords::of(arguments.counted(&option)?),
            "MAXTEXTFIELDS" | "NOFIELDS" | "NOFREQS" | "NOHL" | "NOOFFSETS" => {
                self.hints.push(option)
            }
            _ => return Err(unknown(&option)),
        }
        Ok(())
    }

    /// The name of the index.
    pub fn name(&self) -> &Bytes {
        &self.arguments[0]
    }

    /// The prefixes of its keys. An index on all keys has the empty one.
    pub fn prefixes(&self) -> &[Bytes] {
        &self.prefixes
    }

    /// The command that creates the index.
    pub fn command(&self) -> Vec<Bytes> {
        [&["FT.CREATE".into()], &self.arguments[..]].concat()
    }

    /// Whether every query has the same matches in both. Scores and their order may differ.
    pub fn finds_same_as(&self, other: &Definition) -> bool {
        let is_in_other = |own: &Field| {
            other
                .field(&own.name)
                .is_some_and(|field| field.finds_same_as(own))
        };
        self.on == other.on
            && self.prefixes.iter().all(|prefix| other.covers(prefix))
            && other.prefixes.iter().all(|prefix| self.covers(prefix))
            && self.stop_words == other.stop_words
            && self.fields.len() == other.fields.len()
            && self.fields.iter().all(is_in_other)
    }

    pub(super) fn covers(&self, key: &[u8]) -> bool {
        self.prefixes.iter().any(|prefix| key.starts_with(prefix))
    }

    pub(super) fn field(&self, name: &[u8]) -> Option<&Field> {
        self.fields.iter().find(|field| field.name == name)
    }
}

impl Locator {
    pub(super) fn parse(identifier: &Bytes, on: Collection) -> Result<Locator, Refusal> {
        let path = (on == Collection::Json)
            .then(|| Path::parse(identifier))
            .transpose()?;
        Ok(Locator {
            identifier: identifier.clone(),
            path,
        })
    }
}

impl Field {
    fn parse(arguments: &mut Arguments<'_>, id: u8, on: Collection) -> Result<Field, Refusal> {
        let identifier = arguments.value("SCHEMA")?;
        let name = arguments.alias()?.unwrap_or(identifier).clone();
        let mut kind = match arguments.option().unwrap_or_default().as_str() {
            "TAG" => Kind::Tag {
                separator: (on == Collection::Hash).then_some(b','),
            },
            "NUMERIC" => Kind::Numeric,
            "TEXT" => Kind::Text { weight: 1.0 },
            "VECTOR" => parse_vector(arguments)?,
            geo @ ("GEO" | "GEOSHAPE") => return Err(unknown(geo)),
            _ => return Err(format!("ERR Invalid field type for field `{}`", shown(&name)).into()),
        };
        let mut flags = Vec::new();
        loop {
            // As in Redis, the options of the type come first. A later `weight` is the next field.
            let takes_type_options =
                !flags.contains(&Flag::Sortable) && !flags.contains(&Flag::NoIndex);
            let mut allowed = FLAGS.iter().filter(|(_, flag)| {
                takes_type_options
                    || matches!(flag, Flag::Sortable | Flag::Unnormalised | Flag::NoIndex)
            });
            if let Some((_, flag)) = allowed.find(|(name, _)| arguments.take(name)) {
                flags.push(*flag);
                continue;
            }
            match &mut kind {
                _ if !takes_type_options => break,
                Kind::Text { weight } if arguments.take("WEIGHT") => {
                    *weight = arguments.weight("WEIGHT")?
                }
                Kind::Text { .. } if arguments.take("PHONETIC") => return Err(unknown("PHONETIC")),
                Kind::Tag { separator } if arguments.take("SEPARATOR") => {
                    let [byte] = arguments.value("SEPARATOR")?[..] else {
                        return Err(bad("SEPARATOR", "expected a single character"));
                    };
                    *separator = Some(byte);
                }
                _ => break,
            }
        }
        let keeps_case = on == Collection::Json
            || matches!(kind, Kind::Numeric)
            || flags.contains(&Flag::CaseSensitive);
        if keeps_case && flags.contains(&Flag::Sortable) {
            flags.push(Flag::Unnormalised);
        }
        let source = Locator::parse(identifier, on)?;
        Ok(Field {
            id,
            name,
            source,
            kind,
            flags,
        })
    }

    fn finds_same_as(&self, other: &Field) -> bool {
        let is_same_kind = match (&self.kind, &other.kind) {
            (Kind::Tag { separator: own }, Kind::Tag { separator }) => own == separator,
            (Kind::Vector { space: own, .. }, Kind::Vector { space, .. }) => own == space,
            (Kind::Numeric, Kind::Numeric) | (Kind::Text { .. }, Kind::Text { .. }) => true,
            _ => false,
        };
        let flags = [
            Flag::CaseSensitive,
            Flag::NoStem,
            Flag::NoIndex,
            Flag::IndexEmpty,
            Flag::IndexMissing,
        ];
        is_same_kind
            && self.source.identifier == other.source.identifier
            && flags.iter().all(|flag| self.has(*flag) == other.has(*flag))
    }

    pub(super) fn has(&self, flag: Flag) -> bool {
        self.flags.contains(&flag)
    }

    pub(super) fn space(&self) -> Option<Space> {
        match self.kind {
            Kind::Vector { space, .. } => Some(space),
            _ => None,
        }
    }
}

fn parse_vector(arguments: &mut Arguments<'_>) -> Result<Kind, Refusal> {
    let algorithm = arguments.keyword("VECTOR")?;
    if algorithm != "FLAT" && algorithm != "HNSW" {
        return Err(unsupported(&format!("the vector algorithm {algorithm}")));
    }
    let mut graph = Graph {
        m: 16,
        ef_construction: 200,
    };
    let mut has_type = false;
    let mut dimensions = 0;
    let mut metric = None;
    let mut attributes = Arguments(arguments.counted("VECTOR")?);
    while let Some(name) = attributes.option() {
        match name.as_str() {
            "TYPE" => match attributes.keyword(&name)?.as_str() {
                "FLOAT32" => has_type = true,
                other => return Err(unsupported(&format!("the vector type {other}"))),
            },
            "DIM" => dimensions = attributes.count(&name)?,
            "DISTANCE_METRIC" => metric = Metric::named(&attributes.keyword(&name)?),
            "M" => graph.m = attributes.count(&name)?,
            "EF_CONSTRUCTION" => graph.ef_construction = attributes.count(&name)?,
            "INITIAL_CAP" | "BLOCK_SIZE" | "EF_RUNTIME" | "EPSILON" => {
                _ = attributes.weight(&name)?
            }
            _ => return Err(unknown(&name)),
        }
    }
    if !has_type {
        return Err(bad("VECTOR", "expected TYPE FLOAT32"));
    }
    if !(1..=DIMENSIONS_MAX).contains(&dimensions) {
        return Err(bad(
            "VECTOR",
            &format!("expected a DIM of 1 to {DIMENSIONS_MAX}"),
        ));
    }
    let metric =
        metric.ok_or_else(|| bad("VECTOR", "expected DISTANCE_METRIC L2, IP or COSINE"))?;
    Ok(Kind::Vector {
        space: Space { dimensions, metric },
        graph: (algorithm == "HNSW").then_some(graph),
    })
}
