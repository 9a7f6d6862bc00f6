//! `GET /v1/watch`: the whole cluster as one document that keeps itself up to date.
//!
//! An event stream: first the document `whole`, then once a second a `patch` of it (RFC 7396).
//! One task looks at the cluster for all who watch ([`cluster`]), and only while somebody does: it
//! asks the other members over the connections that nodes have anyway, and each describes itself
//! ([`portrait`]).
//!
//! `GET /v1/health` asks in the same way, once ([`survey`]), and answers with the part `health` of
//! that document. It never answers from an earlier look.
//!
//! **Invariants**
//!
//! 1. Nothing is kept for a reader: whoever is slow misses looks, and gets the document whole
//!    again. What is on its way to it the connection bounds.
//! 2. A stream lasts as long as its reader may see what is in it, and no longer than the node
//!    serves: it ends when the node begins to stop.

mod cluster;
mod document;
mod patch;
mod portrait;
mod report;
mod survey;
#[cfg(test)]
mod tests;
mod times;

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use axum::extract::State;
use axum::http::header::{CACHE_CONTROL, HeaderName};
use axum::response::sse::{Event, KeepAlive, Sse};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use futures_util::stream;
use mds_access::{Asked, CommandId, User};
use mds_health::{DatabaseOutlook, Layout};
use mds_node::api::{Op, Outcome, Request, RequestError, RequestOptions, StatusPoll};
use mds_protocol::round_trips::distance_of;
use mds_runtime::{Inquiries, now};
use mds_types::NodeId;
use serde_json::{Map, Value, json};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tokio::time::{Interval, MissedTickBehavior};

pub(super) use self::portrait::name;
pub(super) use self::times::quantile_us;

use self::cluster::Seen;
use self::document::Document;
use self::survey::Surveyor;
use self::times::Times;
use super::access::{Asker, may_write};
use super::reply::{Handled, Refusal};
use super::server::Stopping;
use super::{App, Shared, diagnostics, limits, reply};

/// Time between two looks at the cluster.
pub(super) const LOOK_EVERY: Duration = Duration::from_secs(1);

/// How long the other nodes have to answer: less than the time between two looks. The round trip to
/// the farthest one is added.
const ANSWER_MS_MAX: u32 = 700;

/// A stream in which there is nothing to say for so long has a comment, so that no proxy takes it
/// for dead.
const COMMENT_AFTER: Duration = Duration::from_secs(5);

/// Reports that are prepared for other nodes at a time. Further questions get no answer.
const REPORTS_MAX: usize = 64;

/// What all who watch share.
pub(super) struct Watch {
    look_every: Duration,
    seats: Arc<Semaphore>,
    latest: watch::Sender<Option<Arc<Look>>>,
    /// Whether a task looks at the cluster. Held while a reader comes, and while that task decides
    /// that there is none.
    is_looking: Mutex<bool>,
    times: Mutex<Times>,
    layout: Mutex<Option<Arc<Layout>>>,
    /// When a survey first found each new member unconnected, milliseconds since 1970.
    newcomers_noticed_ms: Mutex<BTreeMap<NodeId, u64>>,
}

/// One look at the cluster, and what is new in it.
struct Look {
    number: u64,
    document: Document,
    patch: Map<String, Value>,
}

impl Watch {
    pub(super) fn new(look_every: Duration) -> Watch {
        Watch {
            look_every,
            seats: Arc::new(Semaphore::new(limits::WATCHERS_MAX)),
            latest: watch::Sender::new(None),
            is_looking: Mutex::new(false),
            times: Mutex::default(),
            layout: Mutex::default(),
            newcomers_noticed_ms: Mutex::default(),
        }
    }

    /// Ticks when it is time for another look.
    pub(super) fn ticks(&self) -> Interval {
        let mut ticks = tokio::time::interval(self.look_every);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        ticks
    }

    /// A place among those who may watch at a time; a refusal if none is free.
    pub(super) fn take_seat(&self) -> Result<OwnedSemaphorePermit, Refusal> {
        let seat = Arc::clone(&self.seats).try_acquire_owned();
        let why = "too many clients are watching the cluster through this node";
        seat.map_err(|_| RequestError::Overloaded(why).into())
    }

    /// What this node says of itself.
    fn portrait(&self, app: &App, now_ms: u64) -> Value {
        let mut times = self.times.lock().unwrap_or_else(PoisonError::into_inner);
        portrait::portrait(app, &mut times, now_ms)
    }
}

/// Asks the nodes, for those who watch. None: this node is on its way up or down.
pub(super) async fn ask(app: &App, survey: StatusPoll) -> Option<Outcome> {
    let round_trips = app.database.round_trips().into_iter();
    let farthest = round_trips.map(|(_, took)| distance_of(took)).max();
    let options = RequestOptions {
        timeout_ms: Some(ANSWER_MS_MAX + farthest.unwrap_or_default().as_millis() as u32),
        ..RequestOptions::default()
    };
    let op = Op::StatusPoll(survey);
    app.database.request(Request { op, options }).await.ok()
}

/// Answers the questions of other nodes, as long as this one runs.
pub(super) async fn answer(app: Arc<App>, mut inquiries: Inquiries) {
    let reports = Arc::new(Semaphore::new(REPORTS_MAX));
    while let Some((question, asker)) = inquiries.recv().await {
        if question.is_empty() {
            let portrait = app.watch.portrait(&app, now().wall_ms());
            // The asker may have timed out.
            let _ = asker.send(Bytes::from(portrait.to_string()));
        } else if let Ok(permit) = Arc::clone(&reports).try_acquire_owned() {
            // A report may wait for a count, and the node's status must not wait behind it.
            let app = Arc::clone(&app);
            drop(tokio::spawn(async move {
                if let Some(report) = diagnostics::answer(&app, &question).await {
                    let _ = asker.send(report);
                }
                drop(permit);
            }));
        }
    }
}

/// Asks these nodes now what would become of the databases if they continued alone.
pub(super) async fn databases_of(app: &App, survivors: &[NodeId]) -> Vec<DatabaseOutlook> {
    let mut surveyor = Surveyor::default();
    surveyor.ask(app).await;
    let report = |node: &NodeId| surveyor.said.get(node)?.report.as_deref();
    let reports: Vec<_> = survivors.iter().map(report).collect();
    mds_health::databases_after_loss(&reports, app.database.view().databases)
}

/// Asks the members now which databases may be inconsistent if these nodes are removed by force.
pub(super) async fn inconsistent_without(app: &App, lost: &BTreeSet<NodeId>) -> Vec<u8> {
    let mut surveyor = Surveyor::default();
    surveyor.ask(app).await;
    let report = |node: &NodeId| surveyor.said.get(node)?.report.as_deref();
    let view = app.database.view();
    mds_health::inconsistent_without(&view.rings.current, view.databases, lost, report)
}

pub(super) async fn health(State(app): Shared) -> Response {
    let round = Surveyor::default().ask(&app).await;
    ([(CACHE_CONTROL, "no-store")], reply::ok(&round.health)).into_response()
}

pub(super) async fn watch(State(app): Shared, asker: Asker, stopping: Stopping) -> Handled {
    let seat = app.watch.take_seat()?;
    let looks = subscribe(&app);
    let reader = Reader {
        may: may(&asker.user),
        asker,
        looks,
        last: None,
        stopping,
        app,
        _seat: seat,
    };
    let events = stream::unfold(reader, |mut reader| async move {
        let event = reader.next().await?;
        Some((Ok::<Event, Infallible>(event), reader))
    });
    let events = Sse::new(events).keep_alive(KeepAlive::new().interval(COMMENT_AFTER));
    // Some proxies collect an answer before they pass it on, unless they are told.
    let headers = [
        (CACHE_CONTROL, "no-store"),
        (HeaderName::from_static("x-accel-buffering"), "no"),
    ];
    Ok((headers, events).into_response())
}

/// Joins those who watch. The first one has the cluster looked at.
fn subscribe(app: &Arc<App>) -> watch::Receiver<Option<Arc<Look>>> {
    let is_looking = &app.watch.is_looking;
    let mut is_looking = is_looking.lock().unwrap_or_else(PoisonError::into_inner);
    let mut looks = app.watch.latest.subscribe();
    // What is there already is news to whoever comes.
    looks.mark_changed();
    if !std::mem::replace(&mut *is_looking, true) {
        drop(tokio::spawn(look(Arc::clone(app))));
    }
    looks
}

/// Looks at the cluster as long as somebody watches.
async fn look(app: Arc<App>) {
    let mut ticks = app.watch.ticks();
    let (mut seen, mut number) = (Seen::default(), 0);
    let mut before = Document::default();
    loop {
        ticks.tick().await;
        let is_looking = &app.watch.is_looking;
        {
            let mut is_looking = is_looking.lock().unwrap_or_else(PoisonError::into_inner);
            if app.watch.latest.receiver_count() == 0 {
                *is_looking = false;
                app.watch.latest.send_replace(None);
                return;
            }
        }
        let document = seen.look(&app).await;
        number += 1;
        let look = Look {
            number,
            patch: document.patch_from(&before),
            document: document.clone(),
        };
        before = document;
        app.watch.latest.send_replace(Some(Arc::new(look)));
    }
}

/// One who watches.
struct Reader {
    app: Arc<App>,
    asker: Asker,
    /// What it was told that it may do.
    may: Value,
    looks: watch::Receiver<Option<Arc<Look>>>,
    /// The number of the look that it has heard of last.
    last: Option<u64>,
    stopping: Stopping,
    _seat: OwnedSemaphorePermit,
}

impl Reader {
    /// The next event; none: the stream is over.
    async fn next(&mut self) -> Option<Event> {
        loop {
            tokio::select! {
                biased;
                () = self.stopping.begun() => return None,
                changed = self.looks.changed() => changed.ok()?,
            }
            let Some(look) = self.looks.borrow_and_update().clone() else {
                continue;
            };
            return self.tell(&look);
        }
    }

    /// What there is to tell of a look: all of it to whoever has not heard of the one before.
    fn tell(&mut self, look: &Look) -> Option<Event> {
        let user = self
            .asker
            .now(&self.app)
            .filter(|user| may_do(user, "MDS.STATUS"))?;
        let may = may(&user);
        let is_next = self.last.is_some_and(|last| last + 1 == look.number);
        self.last = Some(look.number);
        let (name, text) = match is_next {
            true if may == self.may => ("patch", serde_json::to_string(&look.patch)),
            true => {
                let mut patch = look.patch.clone();
                patch.insert("may".to_owned(), may.clone());
                ("patch", serde_json::to_string(&patch))
            }
            false => {
                let whole = Whole {
                    may: &may,
                    document: &look.document,
                };
                ("whole", serde_json::to_string(&whole))
            }
        };
        self.may = may;
        Some(Event::default().event(name).data(text.ok()?))
    }
}

#[derive(serde::Serialize)]
struct Whole<'a> {
    may: &'a Value,
    #[serde(flatten)]
    document: &'a Document,
}

/// Whether a user may do what this command does, keys aside.
fn may_do(user: &User, name: &str) -> bool {
    let command = CommandId::named(name);
    command.is_some_and(|command| user.check(&Asked::bare(command)).is_ok())
}

/// What a user may do, for a page that offers no more than that. Keys have rules of their own.
fn may(user: &User) -> Value {
    json!({
        "user": user.name,
        "administer": may_do(user, "MDS.CHANGE"),
        "read": may_do(user, "GET"),
        "write": may_write(user, None),
    })
}
