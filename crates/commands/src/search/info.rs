//! `FT.INFO` and `FT._LIST`. Of Redis' statistics, `FT.INFO` has those that mean something here.

use mds_types::Collection;

use super::definition::{FLAGS, Field, Kind};
use super::index::term::{Class, number_in, starting_with};
use super::query::view::View;
use super::text::StopWords;
use crate::call::{Call, Outcome};
use crate::value::Form;
use crate::work::{WORK_BYTES_MAX, Work};
use crate::{Refusal, Reply, WorkingSet};

pub(super) fn list(call: &mut Call<'_>, _: &Work) -> Outcome {
    let catalog = call.db.catalog();
    let allowed = catalog
        .definitions()
        .filter(|definition| call.db.check_rights(definition).is_ok());
    Ok(Reply::Set(
        allowed.map(|definition| name(definition.name())).collect(),
    ))
}

/// A simple string as in Redis, if that can hold the name.
fn name(name: &[u8]) -> Reply {
    if name.iter().any(u8::is_ascii_control) {
        return Reply::Bulk(name.to_vec().into());
    }
    Reply::line(name)
}

fn megabytes(bytes: usize) -> Reply {
    Reply::double(bytes as f64 / (1024.0 * 1024.0))
}

impl WorkingSet {
    /// The `num_docs` of `FT.INFO`.
    ///
    /// # Errors
    /// The index does not exist, or cannot be read.
    pub fn count_documents(&mut self, index: &[u8]) -> Result<usize, Refusal> {
        let listed = self.listed(index)?.ok_or("Unknown index name")?;
        let work = self.begin_work(WORK_BYTES_MAX);
        let view = View::open(self, &listed, &work)?;
        let count = view.count(&view.live);
        if self.is_short_of_pages() {
            return Err(super::DAMAGED.into());
        }
        Ok(count)
    }
}

pub(super) fn info(call: &mut Call<'_>, work: &Work) -> Outcome {
    let listed = call.db.listed(call.word(1))?.ok_or("Unknown index name")?;
    let definition = &*listed.definition;
    let view = View::open(call.db, &listed, work)?;
    let index = &view.index;
    let failures = view.places(&starting_with(Class::Failed.term(0)))?;
    let last_failure = failures
        .clone()
        .next_back()
        .and_then(|place| index.terms.get(place));
    let failed_row = last_failure.and_then(|failure| index.row(number_in(&failure.key)));
    let errors = vec![
        ("indexing failures", Reply::length(failures.len())),
        (
            "last indexing error",
            Reply::line(last_failure.map_or(b"N/A", |failure| &failure.value)),
        ),
        (
            "last indexing error key",
            Reply::Bulk(failed_row.map_or("N/A".into(), |row| row.key)),
        ),
    ];
    let key_type = if definition.on == Collection::Json {
        "JSON"
    } else {
        "HASH"
    };
    let scope = vec![
        ("key_type", Reply::Status(key_type)),
        (
            "prefixes",
            Reply::Array(
                definition
                    .prefixes
                    .iter()
                    .map(|prefix| name(prefix))
                    .collect(),
            ),
        ),
        ("default_score", Reply::double(definition.score)),
    ];
    let mut all = vec![
        ("index_name", name(definition.name())),
        (
            "index_options",
            Reply::Array(
                definition
                    .hints
                    .iter()
                    .map(|hint| name(hint.as_bytes()))
                    .collect(),
            ),
        ),
        ("index_definition", Reply::status_map(scope)),
        (
            "attributes",
            Reply::Array(definition.fields.iter().map(attribute).collect()),
        ),
        ("num_docs", Reply::length(view.count(&view.live))),
        ("max_doc_id", Reply::length(index.next_number as usize)),
        (
            "num_records",
            Reply::length(
                (index.terms.len() + index.vectors.len()).saturating_sub(index.rows.len()),
            ),
        ),
        ("inverted_sz_mb", megabytes(index.terms.bytes())),
        ("vector_index_sz_mb", megabytes(index.vectors.bytes())),
        ("doc_table_size_mb", megabytes(index.rows.bytes())),
        ("total_index_memory_sz_mb", megabytes(index.bytes())),
        ("hash_indexing_failures", Reply::length(failures.len())),
        ("indexing", Reply::Integer((!listed.is_built).into())),
        ("percent_indexed", Reply::double(listed.is_built.into())),
        ("Index Errors", Reply::status_map(errors)),
    ];
    if let StopWords::Custom(words) = &definition.stop_words {
        all.push((
            "stopwords_list",
            Reply::Array(words.iter().cloned().map(Reply::string).collect()),
        ));
    }
    Ok(Reply::status_map(all))
}

fn attribute(field: &Field) -> Reply {
    let mut pairs = vec![
        ("identifier", name(&field.source.identifier)),
        ("attribute", name(&field.name)),
    ];
    match &field.kind {
        Kind::Tag { separator } => pairs.extend([
            ("type", Reply::Status("TAG")),
            ("SEPARATOR", name(separator.as_slice())),
        ]),
        Kind::Numeric => pairs.push(("type", Reply::Status("NUMERIC"))),
        Kind::Text { weight } => pairs.extend([
            ("type", Reply::Status("TEXT")),
            ("WEIGHT", Reply::double(*weight)),
        ]),
        Kind::Vector { space, graph } => {
            pairs.extend([
                ("type", Reply::Status("VECTOR")),
                (
                    "algorithm",
                    Reply::Status(if graph.is_some() { "HNSW" } else { "FLAT" }),
                ),
                ("data_type", Reply::Status("FLOAT32")),
                ("dim", Reply::length(space.dimensions)),
                ("distance_metric", Reply::Status(space.metric.name())),
            ]);
            if let Some(graph) = graph {
                pairs.push(("M", Reply::length(graph.m)));
                pairs.push(("ef_construction", Reply::length(graph.ef_construction)));
            }
        }
    }
    let flags = FLAGS
        .iter()
        .filter(|(_, flag)| field.has(*flag))
        .map(|(name, _)| Reply::Status(name));
    let flat = pairs
        .iter()
        .flat_map(|(name, value)| [Reply::Status(name), value.clone()]);
    let resp2 = Reply::Array(flat.chain(flags.clone()).collect());
    pairs.push(("flags", Reply::Array(flags.collect())));
    Reply::by_protocol(resp2, Reply::status_map(pairs))
}
