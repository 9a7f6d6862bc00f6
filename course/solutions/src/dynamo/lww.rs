//! Last write wins: the value with the latest timestamp replaces all others.
//!
//! Of two concurrent writes, one is silently dropped. With a wrong clock, so is a later write.

use std::time::Duration;

use mds_stages::{RequestId, Response, Value};

use super::versions::{Versions, Write};

/// The request's ID breaks ties between equal timestamps.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub(crate) struct LastWriteWins(Option<(Duration, RequestId, Value)>);

impl Versions for LastWriteWins {
    const COORDINATOR_STORES_FIRST: bool = false;

    fn write(self, write: Write) -> Self {
        LastWriteWins(Some((write.now, write.id, write.value)))
    }

    fn merge(self, other: Self) -> Self {
        self.max(other)
    }

    fn into_response(self) -> Response {
        Response::Value(self.0.map(|(_, _, value)| value))
    }
}
