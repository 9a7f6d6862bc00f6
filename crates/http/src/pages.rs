//! Reads values that have pages: paged strings, and collections that are short enough to be shown.
//!
//! **Invariant**: all bytes of a value belong to the version that is reported with it. A page is
//! used only if it has the hash that the record leads to, so one replica is enough to read it.

use std::collections::HashSet;
use std::io;
use std::sync::Arc;

use axum::body::Body;
use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use mds_commands::{Elements, Pages, elements_in_pages, json_text, string_length, string_part};
use mds_node::api::{Op, Outcome, RequestError, RequestOptions};
use mds_types::database::{database_of, key_in};
use mds_types::limits::VALUE_BYTES_MAX;
use mds_types::{Collection, Record, Version};
use serde_json::Value;

use super::{App, AskError, collections};

/// How often a value is read again because a write has replaced one of its pages.
const ATTEMPTS_MAX: usize = 32;

/// The reads of pages that one request has in progress.
const IN_FLIGHT_MAX: usize = 64;

/// A string that is longer than one value is sent in pieces of this size.
const PIECE_BYTES: usize = 1024 * 1024;

const OVERTAKEN: &str = "the value changed while its pages were read";

/// A key as the HTTP API shows it.
pub(super) struct Read {
    pub(super) version: Option<Version>,
    pub(super) expires_at_ms: Option<u64>,
    /// `None` if the key is absent.
    pub(super) value: Option<Shown>,
}

pub(super) enum Shown {
    String(Bytes),
    /// A string that is too long for one piece of memory: its record and its length.
    LongString(Bytes, usize),
    Collection(Collection, Value),
    /// The text of a document. It is not parsed, which would change the order of its members.
    Json(Bytes),
}

impl Shown {
    /// The value as a field of a JSON reply. Of a long string, that is only its length.
    pub(super) fn into_bytes(self) -> Bytes {
        let document = match self {
            Shown::String(bytes) | Shown::Json(bytes) => return bytes,
            Shown::LongString(_, length) => collections::document(Some(Elements::Many(length))),
            Shown::Collection(_, document) => document,
        };
        document.to_string().into()
    }
}

/// Reads the value at one key.
pub(super) struct Reader {
    app: Arc<App>,
    key: Bytes,
    options: RequestOptions,
    pages: Pages,
    /// An attempt has failed, perhaps because of an outdated replica.
    needs_quorum: bool,
}

impl Reader {
    pub(super) fn new(app: &Arc<App>, key: Bytes, options: RequestOptions) -> Reader {
        Reader {
            app: app.clone(),
            key,
            options,
            pages: Pages::new(),
            needs_quorum: false,
        }
    }

    /// Reads the key, beginning with its record if that is known. Pages are kept between attempts,
    /// so a later attempt fetches only those that have changed.
    pub(super) async fn read(&mut self, known: Option<&Record>) -> Result<Read, AskError> {
        let mut known = known.map(|record| Outcome::Read {
            version: Some(record.version),
            value: record.value().cloned(),
            expires_at_ms: record.expires_at_ms,
            collection: record.collection(),
        });
        for _ in 0..ATTEMPTS_MAX {
            let get = || Op::Get {
                key: self.key.clone(),
            };
            let outcome = match known.take() {
                Some(outcome) => outcome,
                None => self.app.ask(get(), self.options.clone()).await?,
            };
            let Outcome::Read {
                version,
                value,
                expires_at_ms,
                collection,
            } = outcome
            else {
                return Err(not_ready("internal error: a read has another outcome"));
            };
            let value = match (value, collection) {
                (_, Some(collection)) if collection.is_hidden() => None,
                (Some(record), Some(collection)) => match self.show(collection, record).await? {
                    None => continue,
                    shown => shown,
                },
                (value, _) => value.map(Shown::String),
            };
            return Ok(Read {
                version,
                expires_at_ms,
                value,
            });
        }
        Err(not_ready(OVERTAKEN))
    }

    /// `None` if a page does not belong to the record.
    async fn show(&mut self, kind: Collection, record: Bytes) -> Result<Option<Shown>, AskError> {
        if let Some(text) = json_text(&mds_types::Body::Collection(kind, record.clone())) {
            return Ok(Some(Shown::Json(text)));
        }
        if kind != Collection::String {
            let now_ms = mds_runtime::now().wall_ms();
            let elements = self.load(|pages| elements_in_pages(kind, &record, now_ms, pages));
            let document = elements.await?.map(collections::document);
            return Ok(document.map(|document| Shown::Collection(kind, document)));
        }
        let damaged = || not_ready("the value is damaged, or needs a newer version");
        let length = string_length(&record).ok_or_else(damaged)?;
        if length > VALUE_BYTES_MAX {
            return Ok(Some(Shown::LongString(record, length)));
        }
        let bytes = self.load(|pages| string_part(&record, 0..length, pages));
        Ok(bytes.await?.map(Shown::String))
    }

    /// Repeats `attempt` until it has the pages that it asks for. `None` if one has changed.
    async fn load<T>(
        &mut self,
        attempt: impl Fn(&Pages) -> Result<T, Vec<Bytes>>,
    ) -> Result<Option<T>, AskError> {
        let mut fetched = HashSet::new();
        loop {
            let wanted = match attempt(&self.pages) {
                Ok(result) => return Ok(Some(result)),
                Err(wanted) => wanted,
            };
            if !wanted.iter().all(|name| fetched.insert(name.clone())) {
                self.needs_quorum = true;
                return Ok(None);
            }
            let mut options = self.options.clone();
            if !self.needs_quorum {
                (options.read_quorum, options.seen) = (Some(mds_types::Quorum::Count(1)), None);
            }
            let (app, database) = (self.app.clone(), database_of(&self.key));
            let fetch = move |name: Bytes| {
                let key = database.map_or_else(|| name.clone(), |it| key_in(it, &name));
                let (app, options) = (app.clone(), options.clone());
                async move { (name, app.ask(Op::Get { key }, options).await) }
            };
            let mut answers = stream::iter(wanted).map(fetch).buffered(IN_FLIGHT_MAX);
            while let Some((name, outcome)) = answers.next().await {
                if let Outcome::Read {
                    value: Some(page), ..
                } = outcome?
                {
                    self.pages.insert(name, page);
                }
            }
        }
    }

    /// The body of a [`Shown::LongString`]. It breaks off if a page changes before it is read.
    pub(super) fn into_body(self, record: Bytes, length: usize) -> Body {
        let next = move |(mut reader, start): (Reader, usize)| {
            let (record, end) = (record.clone(), length.min(start + PIECE_BYTES));
            async move {
                if start == length {
                    return Ok(None);
                }
                reader.pages.clear();
                // The second attempt asks a quorum.
                for _ in 0..2 {
                    let piece = reader.load(|pages| string_part(&record, start..end, pages));
                    let piece = piece.await.map_err(|why| io::Error::other(why.to_string()));
                    if let Some(piece) = piece? {
                        return Ok(Some((piece, (reader, end))));
                    }
                }
                Err(io::Error::other(OVERTAKEN))
            }
        };
        Body::from_stream(stream::try_unfold((self, 0), next))
    }
}

fn not_ready(why: &str) -> AskError {
    AskError::Request(RequestError::NotReady(why.to_owned()))
}
