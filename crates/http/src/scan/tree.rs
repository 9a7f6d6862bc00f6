//! `GET /v1/tree?db=&prefix=&match=&type=&skip=&cursor=`: the keys below a prefix, counted by
//! folder. A folder is the part of a name up to the next colon.
//!
//! A response covers the keys from its cursor to the next, so the client adds responses up. With
//! `skip`, the scan leaves a folder after one page. That finds all folders quickly.

use std::collections::BTreeMap;

use axum::extract::{RawQuery, State};
use bytes::Bytes;
use mds_types::{PartitionId, Record};
use serde::Serialize;
use tokio::time::Instant;

use super::filter::Filter;
use super::{Cursor, PageOptions, is_past, partition_count};
use crate::access::Asker;
use crate::bodies::RecordBody;
use crate::limits::{LIST_TIME_BUDGET, PAGE_BYTES_MAX, PAGE_RECORDS_MAX};
use crate::query::Query;
use crate::reply::{Handled, bad_request};
use crate::{Shared, collections, key, reply};

/// A response lists so many keys, and ends with the page in which it reaches so many folders.
const ROWS_MAX: usize = 1_000;

#[derive(Default, Serialize)]
struct Totals {
    keys: u64,
    value_bytes: u64,
    /// Keys with a TTL.
    expiring: u64,
}

impl Totals {
    fn add(&mut self, record: &Record) {
        self.keys += 1;
        self.value_bytes += collections::value_bytes(record);
        self.expiring += u64::from(record.expires_at_ms.is_some());
    }
}

#[derive(Serialize)]
struct Folder {
    #[serde(flatten)]
    totals: Totals,
    first: RecordBody,
}

#[derive(Default, Serialize)]
struct TreeBody {
    total: Totals,
    /// By their percent-encoded prefixes.
    folders: BTreeMap<String, Folder>,
    /// The first keys that are in no folder.
    records: Vec<RecordBody>,
    /// Whether keys were left uncounted.
    has_skipped: bool,
    next: Option<String>,
}

pub(crate) async fn tree(State(app): Shared, asker: Asker, RawQuery(query): RawQuery) -> Handled {
    let known = ["db", "prefix", "match", "type", "skip", "cursor"];
    let query = Query::strict(query.as_deref(), &known)?;
    let page = PageOptions::new(&query, asker.user)?;
    let keyspace = page
        .keyspace
        .ok_or_else(|| bad_request("the parameter `db` is missing"))?;
    let (filter, skips) = (Filter::new(&query, page.keyspace)?, query.flag("skip")?);
    let name_start = keyspace.stored(b"").len();
    let depth = name_start + query.bytes("prefix").map_or(0, <[u8]>::len);
    let partitions = partition_count(&app)?;
    let mut at = Cursor::of(&query, &filter, partitions)?;
    let deadline = Instant::now() + LIST_TIME_BUDGET;
    let (mut body, mut name_bytes) = (TreeBody::default(), 0);
    while at.partition < filter.partitions(partitions).end {
        let is_full = body.folders.len() >= ROWS_MAX || name_bytes >= PAGE_BYTES_MAX;
        if is_full || Instant::now() >= deadline {
            body.next = Some(at.text());
            break;
        }
        let partition = PartitionId(at.partition);
        let (found, next) = page
            .ask(&app, partition, at.after.take(), PAGE_RECORDS_MAX)
            .await?;
        let mut last_folder = None;
        for record in found.iter().filter(|record| filter.passes(record)) {
            let mut listed = || {
                name_bytes += record.key.len();
                page.body(record)
            };
            body.total.add(record);
            last_folder = folder_of(&record.key, depth);
            if let Some(folder) = last_folder {
                let folder = body.folders.entry(key::encode(&folder[name_start..]));
                let new = || Folder {
                    totals: Totals::default(),
                    first: listed(),
                };
                folder.or_insert_with(new).totals.add(record);
            } else if body.records.len() < ROWS_MAX {
                body.records.push(listed());
            }
        }
        if next.is_none() || is_past(&found, &filter.prefix) {
            at = Cursor::begin(at.partition + 1, &filter.prefix);
        } else {
            let folder_end = last_folder.filter(|_| skips);
            let folder_end = folder_end.map(|folder| Bytes::from([folder, &[u8::MAX]].concat()));
            body.has_skipped |= folder_end > next;
            at.after = next.max(folder_end);
        }
    }
    Ok(reply::ok(&body))
}

/// The start of a key, up to and including the first colon behind `depth` bytes.
fn folder_of(key: &[u8], depth: usize) -> Option<&[u8]> {
    let colon = key.get(depth..)?.iter().position(|byte| *byte == b':')?;
    Some(&key[..=depth + colon])
}
