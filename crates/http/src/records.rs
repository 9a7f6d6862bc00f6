//! `POST /v1/records/scan` and `/v1/records/get`: records as they are stored, for an export.
//!
//! The bodies are those of [`mds_transfer::wire`]. With the parameter `load` they read the
//! keyspaces of that load too.

use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::response::IntoResponse;
use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use mds_node::api::{Op, Outcome, RequestOptions};
use mds_transfer::{Page, wire};
use mds_types::{Body, Epoch, PartitionId, Record};
use tokio::sync::SemaphorePermit;

use super::access::Asker;
use super::query::Query;
use super::reply::{self, Handled, Refusal, bad_request};
use super::{App, Shared, kv, limits, load, scan};

/// The reads of one request that run at the same time.
const READS_IN_FLIGHT: usize = 16;

struct Asked<'a> {
    query: Query,
    options: RequestOptions,
    body: Bytes,
    _permit: SemaphorePermit<'a>,
}

async fn asked<'a>(app: &'a App, asker: &Asker, request: Request) -> Result<Asked<'a>, Refusal> {
    if !asker.user.may_read_all_databases() {
        let why = "an export needs a user who may read all databases";
        return Err(Refusal::new(StatusCode::FORBIDDEN, why));
    }
    let (parts, body) = request.into_parts();
    let query = Query::strict(parts.uri.query(), &["load", "partition"])?;
    let options = RequestOptions {
        load: load::named_in(app, &query).await?,
        ..RequestOptions::default()
    };
    let limit = ("request body", wire::BODY_BYTES_MAX);
    let (body, _permit) = kv::read_body(app, &parts.headers, body, limit).await?;
    Ok(Asked {
        query,
        options,
        body,
        _permit,
    })
}

/// The body is the key after which the page begins, or empty.
pub(super) async fn scan(State(app): Shared, asker: Asker, request: Request) -> Handled {
    let asked = asked(&app, &asker, request).await?;
    let last = scan::partition_count(&app)? - 1;
    let partition = asked.query.number("partition", 0, last)?;
    let partition = PartitionId(partition.ok_or_else(|| bad_request("partition is missing"))?);
    let after = Some(asked.body).filter(|key| !key.is_empty());
    let limit = limits::PAGE_RECORDS_MAX;
    let (records, next) = scan::page(&app, partition, after, limit, asked.options).await?;
    Ok(wire::encode_page(&Page { records, next }).into_response())
}

/// The body is a list of keys. The response ends early if their values are large.
pub(super) async fn get(State(app): Shared, asker: Asker, request: Request) -> Handled {
    let asked = asked(&app, &asker, request).await?;
    let keys = wire::split(asked.body, wire::ITEMS_MAX);
    let keys = keys.ok_or_else(|| bad_request("the body is not a list of keys"))?;
    let reads = stream::iter(keys).map(|key| read(&app, key, asked.options.clone()));
    let (mut reads, mut records, mut bytes) = (reads.buffered(READS_IN_FLIGHT), Vec::new(), 0);
    while bytes < limits::PAGE_BYTES_MAX
        && let Some(record) = reads.next().await.transpose()?
    {
        bytes += record.as_ref().map_or(0, Record::encoded_len);
        records.push(record);
    }
    Ok(wire::encode_records(&records).into_response())
}

async fn read(app: &App, key: Bytes, options: RequestOptions) -> Result<Option<Record>, Refusal> {
    match app.ask(Op::Get { key: key.clone() }, options).await? {
        Outcome::Read {
            version,
            value,
            expires_at_ms,
            collection,
        } => Ok(value.map(|value| Record {
            key,
            version: version.unwrap_or_default(),
            // A read does not say it.
            epoch: Epoch(0),
            expires_at_ms,
            body: match collection {
                Some(collection) => Body::Collection(collection, value),
                None => Body::Value(value),
            },
        })),
        _ => Err(reply::wrong_outcome()),
    }
}
