//! The cuts of a cluster, through a node's HTTP API.

use std::time::Duration;

use bytes::Bytes;
use mds_transfer::backup::Cuts;
use mds_transfer::cut::{Cut, Query, Source, Wanted};
use mds_transfer::{Error, Page, Result, wire};
use mds_types::changes::ChangePage;
use ureq::http::{Method, StatusCode};

use super::terminal::check_interrupt;
use crate::cli::transfer::node::{Node, strange};
use crate::client::{Call, Reply};
use crate::output;

const CUT_TIMEOUT: Duration = Duration::from_secs(30);

/// How a kind of work takes and reads its cuts.
#[derive(Clone, Copy)]
pub(in crate::cli::transfer) struct Manner {
    path: &'static str,
    /// The pauses between the attempts to take a cut.
    take_pauses_ms: &'static [u64],
    /// The pauses between the attempts to read a page. After them a new cut avoids a dead replica.
    pub(super) read_pauses_ms: &'static [u64],
    /// Whether a user watches standard error.
    is_watched: bool,
}

/// A command that runs once.
pub(in crate::cli::transfer) const COMMAND: Manner = Manner {
    path: "/v1/cuts",
    take_pauses_ms: &[500, 1_000, 2_000, 4_000, 8_000],
    read_pauses_ms: &[100, 400, 1_500],
    is_watched: true,
};

/// The base of a follower, which tries again by itself.
pub(super) const BASE: Manner = Manner {
    take_pauses_ms: &[],
    is_watched: false,
    ..COMMAND
};

/// A delta. The next one is its retry.
pub(super) const DELTA: Manner = Manner {
    path: "/v1/cuts/delta",
    read_pauses_ms: &[],
    ..BASE
};

pub(in crate::cli::transfer) struct Snapshots<'a>(pub &'a Node, pub Manner);

impl Node {
    /// Repeats a request after each pause. The inner error says why the cluster could not serve it.
    pub(in crate::cli::transfer) fn attempt(
        &self,
        call: Call<'_>,
        pauses_ms: &[u64],
    ) -> Result<Result<Reply, String>> {
        let (call, mut pauses_ms) = (call.timeout(CUT_TIMEOUT), pauses_ms.iter());
        loop {
            let why = match self.send(&call) {
                Ok(reply) if reply.status.is_success() => return Ok(Ok(reply)),
                Ok(gone) if gone.status == StatusCode::GONE => return Ok(Err(gone.error().error)),
                Ok(refusal) => return Err(Error::Refused(refusal.error().error)),
                Err(why) => why,
            };
            let Some(pause_ms) = pauses_ms.next() else {
                return Ok(Err(why));
            };
            std::thread::sleep(Duration::from_millis(*pause_ms));
            check_interrupt()?;
        }
    }

    /// The cluster's identity and settings.
    pub(super) fn source(&self) -> Result<Source> {
        source_in(&self.call(&Call::get("/v1/cuts"), Error::Refused)?)
    }
}

fn source_in(reply: &Reply) -> Result<Source> {
    reply.json().map_err(|_| strange("a cluster's settings"))
}

impl Snapshots<'_> {
    /// `None` if the cut can no longer be read.
    fn read<T>(&self, call: Call<'_>, decode: fn(Bytes) -> Option<T>) -> Result<Option<T>> {
        match self.0.attempt(call, self.1.read_pauses_ms)? {
            Ok(reply) => decode(reply.body.into())
                .map(Some)
                .ok_or_else(|| strange("a page of records")),
            Err(why) if self.1.is_watched => {
                output::note(format!("a cut cannot be read any longer: {why}"));
                Ok(None)
            }
            Err(why) => Err(Error::Unavailable(why)),
        }
    }
}

impl Cuts for Snapshots<'_> {
    fn source(&self) -> Result<Source> {
        if self.1.is_watched {
            return self.0.source();
        }
        let reply = self
            .0
            .attempt(Call::get("/v1/cuts"), self.1.read_pauses_ms)?;
        source_in(&reply.map_err(Error::Unavailable)?)
    }

    fn take(&self, wanted: &Wanted) -> Result<Cut> {
        let call = Call::new(Method::POST, self.1.path).json(wanted);
        let reply = self.0.attempt(call, self.1.take_pauses_ms)?;
        let reply = reply.map_err(|why| match wanted.whatever_is_left || !self.1.is_watched {
            true => Error::Unavailable(why),
            false => Error::Unavailable(format!(
                "{why}\nIf a quorum is lost for good, --whatever-is-left saves what single \
                 replicas have."
            )),
        })?;
        reply.json().map_err(|_| strange("a cut"))
    }

    fn page(&self, token: &str, after: Option<Bytes>) -> Result<Option<Page>> {
        let call = Call::new(Method::POST, format!("/v1/cuts/page?token={token}"));
        self.read(call.body(&after.unwrap_or_default()), wire::decode_page)
    }

    fn changes(&self, queries: &[Query]) -> Result<Vec<Option<ChangePage>>> {
        let call = Call::new(Method::POST, "/v1/cuts/changes").json(&queries);
        Ok(self.read(call, wire::decode_changes)?.unwrap_or_default())
    }

    fn release(&self, id: &str) {
        let _ = self
            .0
            .send(&Call::new(Method::DELETE, format!("/v1/cuts/{id}")));
    }
}
