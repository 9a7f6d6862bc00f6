//! The cuts of a cluster, through a node's HTTP API.

use bytes::Bytes;
use mds_transfer::cut::{Cut, Cuts, Query, Source, Wanted};
use mds_transfer::{Error, Page, Result, wire};
use mds_types::changes::ChangePage;
use ureq::http::Method;

use crate::api::{Api, Request, attempt, strange};

/// How a kind of work takes and reads its cuts.
#[derive(Clone, Copy, Debug)]
pub struct Manner {
    path: &'static str,
    /// The pauses between the attempts to take a cut.
    take_pauses_ms: &'static [u64],
    /// The pauses between the attempts to read a page. After them a new cut avoids a dead replica.
    pub read_pauses_ms: &'static [u64],
    /// Whether a user watches the work.
    is_watched: bool,
}

/// A command that runs once.
pub const COMMAND: Manner = Manner {
    path: "/v1/cuts",
    take_pauses_ms: &[500, 1_000, 2_000, 4_000, 8_000],
    read_pauses_ms: &[100, 400, 1_500],
    is_watched: true,
};

/// The base of a follower, which tries again by itself.
pub(crate) const BASE: Manner = Manner {
    take_pauses_ms: &[],
    is_watched: false,
    ..COMMAND
};

/// A delta. The next one is its retry.
pub(crate) const DELTA: Manner = Manner {
    path: "/v1/cuts/delta",
    read_pauses_ms: &[],
    ..BASE
};

/// The cuts of a cluster.
pub struct Snapshots<'a>(pub &'a dyn Api, pub Manner);

impl Snapshots<'_> {
    /// `None` if the cut can no longer be read.
    fn read<T>(&self, request: &Request, decode: fn(Bytes) -> Option<T>) -> Result<Option<T>> {
        match attempt(self.0, request, self.1.read_pauses_ms)? {
            Ok(response) => decode(response.body)
                .map(Some)
                .ok_or_else(|| strange("a page of records")),
            Err(why) if self.1.is_watched => {
                self.0
                    .note(&format!("a cut cannot be read any longer: {why}"));
                Ok(None)
            }
            Err(why) => Err(Error::Unavailable(why)),
        }
    }
}

impl Cuts for Snapshots<'_> {
    fn source(&self) -> Result<Source> {
        let pauses_ms = [self.1.read_pauses_ms, self.1.take_pauses_ms].concat();
        let response = attempt(self.0, &Request::new(Method::GET, "/v1/cuts"), &pauses_ms)?;
        let response = response.map_err(Error::Unavailable)?;
        response.json("a cluster's settings")
    }

    fn take(&self, wanted: &Wanted) -> Result<Cut> {
        let path = format!(
            "{}?{}",
            self.1.path,
            mds_transfer::cut::KNOWS_MORE_DATABASES
        );
        let request = Request::new(Method::POST, path).json(wanted);
        let response = attempt(self.0, &request, self.1.take_pauses_ms)?;
        let response = response.map_err(|mut why| {
            if self.1.is_watched && !wanted.whatever_is_left {
                why += "\nIf a quorum is lost for good, --whatever-is-left saves what single \
                        replicas have.";
            }
            Error::Unavailable(why)
        })?;
        response.json("a cut")
    }

    fn page(&self, token: &str, after: Option<Bytes>) -> Result<Option<Page>> {
        let request = Request::new(Method::POST, format!("/v1/cuts/page?token={token}"));
        self.read(&request.body(after.unwrap_or_default()), wire::decode_page)
    }

    fn changes(&self, queries: &[Query]) -> Result<Vec<Option<ChangePage>>> {
        let request = Request::new(Method::POST, "/v1/cuts/changes").json(&queries);
        Ok(self
            .read(&request, wire::decode_changes)?
            .unwrap_or_default())
    }

    fn release(&self, id: &str) {
        let request = Request::new(Method::DELETE, format!("/v1/cuts/{id}"));
        let _ = self.0.exchange(&request);
    }
}
