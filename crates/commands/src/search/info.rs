//! `FT.INFO` and `FT._LIST`.
//!
//! **Invariant**: `FT.INFO` has the fields of RediSearch 2.10 in their order, because some clients
//! read them by position. A statistic that is not kept here is 0.

use mds_types::Collection;

use super::definition::{FLAGS, Field, Kind};
use super::index::Index;
use super::index::entries::failure_prefix;
use super::index::pair::Scattered;
use super::index::term::{Class, number_in, starting_with};
use super::query::view::View;
use super::text::StopWords;
use crate::call::{Call, Outcome};
use crate::value::Form;
use crate::work::{WORK_BYTES_MAX, Work};
use crate::{Refusal, Reply, WorkingSet};

const ZERO: Reply = Reply::Integer(0);

const GC_STATS: [&str; 7] = [
    "bytes_collected",
    "total_ms_run",
    "total_cycles",
    "average_cycle_time_ms",
    "last_run_time_ms",
    "gc_numeric_trees_missed",
    "gc_blocks_denied",
];

/// An import tells this server from RediSearch by an `index_capacity` of 0.
const CURSOR_STATS: [&str; 4] = [
    "global_idle",
    "global_total",
    "index_capacity",
    "index_total",
];

const DIALECT_STATS: [&str; 4] = ["dialect_1", "dialect_2", "dialect_3", "dialect_4"];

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
    let catalog = call.db.catalog();
    let view = View::open(call.db, &listed, work)?;
    let index = &view.index;
    let failures = view.places(&starting_with(Class::Failed.term(0)))?;
    let failures = Vec::from_iter(index.terms.range(failures).map(|(_, posting)| posting));
    let mut errors = errors_of(index, &failures);
    if let Some(why) = catalog.builds.error_of(listed.number) {
        errors.push(("background indexing status", Reply::line(why.as_bytes())));
    }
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
    ];
    all.extend(sizes(index));
    all.extend([
        ("hash_indexing_failures", Reply::length(failures.len())),
        ("total_indexing_time", Reply::double(0.0)),
        ("indexing", Reply::Integer((!listed.is_built).into())),
        ("percent_indexed", Reply::double(listed.is_built.into())),
        ("number_of_uses", ZERO),
        ("cleaning", ZERO),
        ("gc_stats", constant_map(&GC_STATS, &Reply::double(0.0))),
        ("cursor_stats", constant_map(&CURSOR_STATS, &ZERO)),
    ]);
    if let StopWords::Custom(words) = &definition.stop_words {
        all.push((
            "stopwords_list",
            Reply::Array(words.iter().cloned().map(Reply::string).collect()),
        ));
    }
    let by_field = definition
        .fields
        .iter()
        .map(|field| field_statistics(field, index, &failures));
    all.extend([
        ("dialect_stats", constant_map(&DIALECT_STATS, &ZERO)),
        ("Index Errors", Reply::status_map(errors)),
        ("field statistics", Reply::Array(by_field.collect())),
    ]);
    Ok(Reply::status_map(all))
}

fn constant_map(names: &[&'static str], value: &Reply) -> Reply {
    Reply::status_map(Vec::from_iter(
        names.iter().map(|name| (*name, value.clone())),
    ))
}

fn sizes(index: &Index) -> Vec<(&'static str, Reply)> {
    let records = (index.terms.len() + index.vectors.len()).saturating_sub(index.rows.len());
    let average = |sum: usize, count: usize| Reply::double(sum as f64 / count.max(1) as f64);
    vec![
        ("num_terms", ZERO),
        ("num_records", Reply::length(records)),
        ("inverted_sz_mb", megabytes(index.terms.bytes())),
        ("vector_index_sz_mb", megabytes(index.vectors.bytes())),
        ("total_inverted_index_blocks", ZERO),
        ("offset_vectors_sz_mb", megabytes(0)),
        ("doc_table_size_mb", megabytes(index.rows.bytes())),
        ("sortable_values_size_mb", megabytes(0)),
        ("key_table_size_mb", megabytes(0)),
        ("tag_overhead_sz_mb", megabytes(0)),
        ("text_overhead_sz_mb", megabytes(0)),
        ("total_index_memory_sz_mb", megabytes(index.bytes())),
        ("geoshapes_sz_mb", megabytes(0)),
        ("records_per_doc_avg", average(records, index.rows.len())),
        (
            "bytes_per_record_avg",
            average(index.terms.bytes(), records),
        ),
        ("offsets_per_term_avg", Reply::double(0.0)),
        ("offset_bits_per_record_avg", Reply::double(0.0)),
    ]
}

/// `Index Errors`, for the postings of some documents that cannot be indexed.
fn errors_of(index: &Index, failures: &[&Scattered]) -> Vec<(&'static str, Reply)> {
    let last = failures.last();
    let reason = Reply::line(last.map_or(b"N/A", |failure| &failure.value));
    let row = last.and_then(|failure| index.row(number_in(&failure.key)));
    let key = Reply::Bulk(row.map_or("N/A".into(), |row| row.key));
    vec![
        ("indexing failures", Reply::length(failures.len())),
        ("last indexing error", reason),
        ("last indexing error key", key),
    ]
}

fn field_statistics(field: &Field, index: &Index, failures: &[&Scattered]) -> Reply {
    let prefix = failure_prefix(field);
    let is_own = |failure: &&Scattered| failure.value.starts_with(prefix.as_bytes());
    let own = Vec::from_iter(failures.iter().copied().filter(is_own));
    Reply::status_map(vec![
        ("identifier", name(&field.source.identifier)),
        ("attribute", name(&field.name)),
        ("Index Errors", Reply::status_map(errors_of(index, &own))),
    ])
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
