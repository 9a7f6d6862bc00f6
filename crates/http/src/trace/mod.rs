//! `GET /v1/trace`: what becomes of real requests, moment by moment.
//!
//! A stream of events, a line each, of up to five requests a second: as many as nodes note while
//! somebody traces. Once a second all members are asked for what has ended since; [`events`] says
//! what the lines say.
//!
//! Keys and values are in it, so it needs the right to see them all, as Redis' `MONITOR` does.

mod events;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;

use axum::body::Body;
use axum::extract::State;
use axum::http::header::{CACHE_CONTROL, CONTENT_TYPE};
use axum::response::IntoResponse;
use futures_util::stream;
use mds_node::api::{Outcome, StatusPoll};
use mds_types::NodeId;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::Interval;

use self::events::events;
use super::access::{Asker, may_trace};
use super::reply::Handled;
use super::server::Stopping;
use super::{App, Shared, watch};

/// Requests of one second that are told, of all coordinators together.
const REQUESTS_MAX: usize = 5;

pub(super) async fn trace(State(app): Shared, asker: Asker, stopping: Stopping) -> Handled {
    let seat = app.watch.take_seat()?;
    let reader = Reader {
        ticks: app.watch.ticks(),
        app,
        asker,
        heard: BTreeMap::new(),
        is_first: true,
        stopping,
        _seat: seat,
    };
    let lines = stream::unfold(reader, |mut reader| async move {
        let lines = reader.next().await?;
        Some((Ok::<String, Infallible>(lines), reader))
    });
    let headers = [
        (CONTENT_TYPE, "application/x-ndjson"),
        (CACHE_CONTROL, "no-store"),
    ];
    Ok((headers, Body::from_stream(lines)).into_response())
}

/// One who traces.
struct Reader {
    app: Arc<App>,
    asker: Asker,
    ticks: Interval,
    /// The number of the last request that each node has told of.
    heard: BTreeMap<NodeId, u64>,
    /// What was noted for others before this one came is not told.
    is_first: bool,
    stopping: Stopping,
    _seat: OwnedSemaphorePermit,
}

impl Reader {
    /// The next second's lines; none: the stream is over. An empty line says that there is nothing
    /// to tell, and keeps the connection.
    async fn next(&mut self) -> Option<String> {
        tokio::select! {
            biased;
            () = self.stopping.begun() => return None,
            _ = self.ticks.tick() => {}
        }
        self.asker.now(&self.app).filter(|user| may_trace(user))?;
        let since = self.heard.iter().map(|(node, number)| (*node, *number));
        let survey = StatusPoll::Requests {
            since: since.collect(),
        };
        let Some(Outcome::Requests(told)) = watch::ask(&self.app, survey).await else {
            return Some("\n".to_owned());
        };
        let view = self.app.database.view();
        let (mut lines, mut count) = (String::new(), 0);
        for (node, requests) in told {
            if let Some(last) = requests.last() {
                self.heard.insert(node, last.number);
            }
            for request in requests {
                count += 1;
                if self.is_first || count > REQUESTS_MAX {
                    continue;
                }
                for event in events(&view, node, &request) {
                    lines.push_str(&event.to_string());
                    lines.push('\n');
                }
            }
        }
        self.is_first = false;
        if lines.is_empty() {
            lines.push('\n');
        }
        Some(lines)
    }
}
