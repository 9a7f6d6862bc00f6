//! Pages of records.
//!
//! `GET /v1/scan?partition=&after=&limit=&values=&r=&timeout_ms=` is one page of one partition, in
//! key order. `GET /v1/list?db=&prefix=&match=&type=&cursor=&limit=&values=&r=&timeout_ms=` goes
//! through all partitions, one after the other: its keys are in order within a partition only, and
//! its pages may be empty without being the last. Neither is a snapshot: a record written meanwhile
//! may be in it or not; one that is there all the time is in it exactly once.
//!
//! Both leave out the keys, databases and function libraries that the user may not read.

mod filter;
mod tree;

use std::sync::Arc;

use axum::extract::{RawQuery, State};
use axum::http::StatusCode;
use bytes::Bytes;
use mds_access::{Asked, CommandId, Naming, Need, User};
use mds_commands::type_name;
use mds_node::api::{Op, Outcome, RequestOptions};
use mds_types::database::{client_key, database_of, prefix};
use mds_types::limits::KEY_BYTES_MAX;
use mds_types::{Collection, PartitionId, Record};
use tokio::time::Instant;

use self::filter::Filter;
pub(super) use self::tree::tree;
use super::access::Asker;
use super::bodies::{PageBody, RecordBody};
use super::keyspace::Keyspace;
use super::pages::{Reader, Shown};
use super::query::Query;
use super::reply::{Handled, Refusal, bad_request};
use super::{App, Shared, collections, key, kv, limits, reply};

pub(super) async fn scan(State(app): Shared, asker: Asker, RawQuery(query): RawQuery) -> Handled {
    let known = ["partition", "after", "limit", "values", "r", "timeout_ms"];
    let query = Query::strict(query.as_deref(), &known)?;
    let page = PageOptions::new(&query, asker.user)?;
    let partitions = partition_count(&app)?;
    let partition = query
        .number("partition", 0, partitions - 1)?
        .ok_or_else(|| bad_request("partition is missing; use /v1/list to list all partitions"))?;
    let after = query.bytes("after").map(Bytes::copy_from_slice);
    let (found, mut next) = page
        .ask(&app, PartitionId(partition), after, page.limit)
        .await?;
    let (mut records, mut paged_bytes) = (Vec::new(), 0);
    for record in &found {
        paged_bytes += page.add(&app, record, &mut records).await?;
        if paged_bytes >= limits::PAGE_BYTES_MAX {
            next = Some(record.key.clone());
            break;
        }
    }
    let body = PageBody {
        records,
        next: next.map(|after| key::encode(&after)),
    };
    Ok(reply::ok(&body))
}

pub(super) async fn list(State(app): Shared, asker: Asker, RawQuery(query): RawQuery) -> Handled {
    let known = [
        "db",
        "prefix",
        "match",
        "type",
        "cursor",
        "limit",
        "values",
        "r",
        "timeout_ms",
    ];
    let query = Query::strict(query.as_deref(), &known)?;
    let page = PageOptions::new(&query, asker.user)?;
    let filter = Filter::new(&query, page.keyspace)?;
    let partitions = partition_count(&app)?;
    let (prefix, wanted) = (&filter.prefix[..], filter.partitions(partitions));
    let mut at = Cursor::of(&query, &filter, partitions)?;
    let deadline = Instant::now() + limits::LIST_TIME_BUDGET;
    let mut records = Vec::new();
    let mut bytes = 0;
    while at.partition < wanted.end {
        let left = page.limit - records.len() as u32;
        if left == 0 || bytes >= limits::PAGE_BYTES_MAX || Instant::now() >= deadline {
            let next = Some(at.text());
            return Ok(reply::ok(&PageBody { records, next }));
        }
        let partition = PartitionId(at.partition);
        // Few records may pass a filter, however small the page is.
        let limit = match filter.is_sparse() {
            true => limits::PAGE_RECORDS_MAX,
            false => left,
        };
        let (found, next) = page.ask(&app, partition, at.after.clone(), limit).await?;
        let past = is_past(&found, prefix);
        let mut passing = found.iter().filter(|record| filter.passes(record));
        let mut last = None;
        let mut paged_bytes = 0;
        while records.len() < page.limit as usize
            && paged_bytes < limits::PAGE_BYTES_MAX
            && let Some(record) = passing.next()
        {
            let added = page.add(&app, record, &mut records).await?;
            (bytes, paged_bytes) = (bytes + record.encoded_len() + added, paged_bytes + added);
            last = Some(record.key.clone());
        }
        match next {
            _ if passing.next().is_some() => at.after = last,
            Some(after) if !past => at.after = Some(after),
            _ => at = Cursor::begin(at.partition + 1, prefix),
        }
    }
    let next = None;
    Ok(reply::ok(&PageBody { records, next }))
}

/// Whether a page ends behind all keys with this prefix.
fn is_past(page: &[Record], prefix: &[u8]) -> bool {
    page.last()
        .is_some_and(|last| *last.key > *prefix && !last.key.starts_with(prefix))
}

/// What the pages of one request have in common.
struct PageOptions {
    limit: u32,
    values: bool,
    /// None: all keys, by their stored names.
    keyspace: Option<Keyspace>,
    options: RequestOptions,
    user: Arc<User>,
}

impl PageOptions {
    fn new(query: &Query, user: Arc<User>) -> Result<PageOptions, Refusal> {
        let limit = query.number("limit", 1, limits::PAGE_RECORDS_MAX)?;
        let keyspace = Keyspace::of(query)?;
        keyspace.unwrap_or_default().admit(&user)?;
        Ok(PageOptions {
            keyspace,
            limit: limit.unwrap_or(limits::PAGE_RECORDS),
            values: query.flag("values")?,
            options: kv::quorums(query)?,
            user,
        })
    }

    /// One page of the records that the user may read. Its cursor is a key too, so it never points
    /// into a database that is left out.
    async fn ask(
        &self,
        app: &Arc<App>,
        partition: PartitionId,
        mut after: Option<Bytes>,
        limit: u32,
    ) -> Result<(Vec<Record>, Option<Bytes>), Refusal> {
        let is_left_out = |database: &u8| {
            let is_other = |keyspace| keyspace != Keyspace::Database(*database);
            let prefix = prefix(*database);
            self.keyspace.is_some_and(is_other)
                || !self.user.may_use_name(Naming::Stored, prefix, Need::READ)
        };
        let left_out = |key: &[u8]| database_of(key).filter(is_left_out);
        loop {
            let options = self.options.clone();
            let (mut records, next) = page(app, partition, after, limit, options).await?;
            records.retain(|it| left_out(&it.key).is_none() && self.may_list(&it.key));
            let Some(database) = next.as_deref().and_then(left_out) else {
                return Ok((records, next));
            };
            if let Some(last) = records.last().map(|record| record.key.clone()) {
                return Ok((records, Some(last)));
            }
            let mut greatest_key = prefix(database).to_vec();
            greatest_key.resize(KEY_BYTES_MAX, u8::MAX);
            after = Some(greatest_key.into());
        }
    }

    /// Whether one rule of the user allows both `SCAN` and reading this key.
    fn may_list(&self, key: &Bytes) -> bool {
        let asked = |scan| Asked {
            keys: vec![(key.clone(), Need::READ)],
            naming: Naming::Stored,
            ..Asked::bare(scan)
        };
        self.user.may_do_everything()
            || CommandId::named("SCAN").is_some_and(|scan| self.user.check(&asked(scan)).is_ok())
    }

    /// Adds a record to a reply, with its value if that is wanted. Returns by how much the value is
    /// longer than the record.
    async fn add(
        &self,
        app: &Arc<App>,
        record: &Record,
        reply: &mut Vec<RecordBody>,
    ) -> Result<usize, Refusal> {
        let (mut body, mut bytes) = (self.body(record), 0);
        if self.values {
            let mut reader = Reader::new(app, record.key.clone(), self.options.clone());
            let read = reader.read(Some(record)).await?;
            // The key is read again if its pages have changed.
            let (Some(version), Some(value)) = (read.version, read.value) else {
                return Ok(0);
            };
            let kind = match &value {
                Shown::Collection(collection, _) => Some(*collection),
                Shown::Json(_) => Some(Collection::Json),
                Shown::String(_) | Shown::LongString(..) => None,
            };
            let value = value.into_bytes();
            bytes = value.len().saturating_sub(record.encoded_len());
            (body.kind, body.value) = (Some(type_name(kind).to_owned()), Some(key::encode(&value)));
            (body.version, body.expires_at_ms) = (version.to_string(), read.expires_at_ms);
        }
        reply.push(body);
        Ok(bytes)
    }

    fn body(&self, record: &Record) -> RecordBody {
        let (database, name) = (database_of(&record.key), client_key(&record.key));
        let key = self.keyspace.map_or(&record.key, |_| &name);
        RecordBody {
            key: key::encode(key),
            database,
            name: (*key != name).then(|| key::encode(&name)),
            kind: Some(type_name(record.collection()).to_owned()),
            length: collections::length(record),
            version: record.version.to_string(),
            value_bytes: collections::value_bytes(record),
            value: None,
            expires_at_ms: record.expires_at_ms,
        }
    }
}

/// The records of a partition behind a key, and the key at which the next page begins.
pub(super) async fn page(
    app: &App,
    partition: PartitionId,
    after: Option<Bytes>,
    limit: u32,
    options: RequestOptions,
) -> Result<(Vec<Record>, Option<Bytes>), Refusal> {
    let op = Op::Scan {
        partition,
        after,
        limit,
    };
    match app.ask(op, options).await? {
        Outcome::Page { records, next } => Ok((records, next)),
        _ => Err(reply::wrong_outcome()),
    }
}

pub(super) fn partition_count(app: &App) -> Result<u16, Refusal> {
    match &app.database.view().config {
        Some(config) => Ok(config.partition_count.max(1)),
        None => Err(Refusal::new(
            StatusCode::SERVICE_UNAVAILABLE,
            "not ready: the cluster is not initialized yet: run `mydatastore init`",
        )),
    }
}

/// Where a listing goes on: `PARTITION` or `PARTITION:KEY`, the key percent-encoded.
#[derive(Clone, PartialEq, Eq, Debug)]
struct Cursor {
    partition: u16,
    after: Option<Bytes>,
}

impl Cursor {
    /// The parameter `cursor`, or else the first place where the filter can find a key.
    fn of(query: &Query, filter: &Filter<'_>, partitions: u16) -> Result<Cursor, Refusal> {
        match query.bytes("cursor") {
            None => Ok(Cursor::begin(
                filter.partitions(partitions).start,
                &filter.prefix,
            )),
            Some(text) => Cursor::parse(text, partitions).ok_or_else(|| {
                bad_request("cursor is not valid: use the cursor of the previous response")
            }),
        }
    }

    /// The beginning of a partition, or a place in it that no key of the prefix lies before.
    fn begin(partition: u16, prefix: &[u8]) -> Cursor {
        let after = prefix.split_last().map(|(&last, rest)| {
            let mut before = rest.to_vec();
            if let Some(smaller) = last.checked_sub(1) {
                before.push(smaller);
                // Anything that begins so is smaller than the prefix; the more 0xff, the nearer.
                before.extend_from_slice(&[0xff; 8]);
            }
            before
        });
        Cursor {
            partition,
            after: after.filter(|after| !after.is_empty()).map(Bytes::from),
        }
    }

    fn text(&self) -> String {
        match &self.after {
            Some(after) => format!("{}:{}", self.partition, key::encode(after)),
            None => self.partition.to_string(),
        }
    }

    fn parse(text: &[u8], partitions: u16) -> Option<Cursor> {
        let text = std::str::from_utf8(text).ok()?;
        let (partition, after) = match text.split_once(':') {
            Some((partition, after)) => (partition, Some(Bytes::from(key::decode(after)?))),
            None => (text, None),
        };
        let partition = partition.parse().ok()?;
        (partition < partitions).then_some(Cursor { partition, after })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn cursors_read_what_they_write(
            partition in 0u16..16,
            after in prop::option::of(prop::collection::vec(any::<u8>(), 1..40)),
        ) {
            let cursor = Cursor { partition, after: after.map(Bytes::from) };
            prop_assert_eq!(Cursor::parse(cursor.text().as_bytes(), 16), Some(cursor));
        }

        #[test]
        fn no_cursor_panics(text in prop::collection::vec(any::<u8>(), 0..40)) {
            let _ = Cursor::parse(&text, 16);
        }

        /// A listing by prefix begins before each key that has it.
        #[test]
        fn no_key_lies_before_the_beginning(
            prefix in prop::collection::vec(any::<u8>(), 0..6),
            rest in prop::collection::vec(any::<u8>(), 0..6),
        ) {
            let key = [prefix.clone(), rest].concat();
            if let Some(after) = Cursor::begin(0, &prefix).after {
                prop_assert!(key.as_slice() > after.as_ref());
            }
        }
    }
}
