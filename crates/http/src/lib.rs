//! HTTP: keys and values as bytes, administration as JSON, metrics as text.
//!
//! | path | |
//! |---|---|
//! | `PUT GET HEAD DELETE /v1/kv/{key}` | one key; see [`kv`], and [`guarded`] for conditions |
//! | `POST /v1/incr/{key}` | adds to a number; see [`counters`] |
//! | `POST /v1/commands` | runs Redis commands; see [`commands`] |
//! | `GET /v1/replicas/{key}` | what each replica has of a key; see [`replicas`] |
//! | `GET /v1/scan`, `GET /v1/list` | a page of one partition, of everything; see [`scan`] |
//! | `GET /v1/tree` | keys counted by folder; see [`scan`] |
//! | `/v1/load`, `/v1/records` | for imports and exports; see [`load`] and [`records`] |
//! | `/v1/cuts`, `/v1/backup` | for backups; see [`cuts`] and [`followers`] |
//! | `GET /v1/epochs`, `GET /v1/verify` | how far epochs are verified; see [`epochs`] |
//! | `GET /v1/status`, `/v1/ring`, `/v1/members`, `/v1/config`, `/v1/digest` | see [`admin`] |
//! | `GET /v1/health` | the health of the whole cluster; see [`watch`] and [`mds_health`] |
//! | `GET /v1/watch` | the whole cluster, as a stream of what changes; see [`watch`] |
//! | `GET /v1/trace` | what becomes of single requests, as a stream; see [`trace`] |
//! | `GET /v1/hotkeys`, `/v1/bigkeys`, `/v1/slowlog`, `/v1/clients`, `/v1/disk` | [`diagnostics`] |
//! | `GET /v1/history` | figures and events of the last day; see [`history`] |
//! | `POST /v1/init` | gives birth to a cluster |
//! | `GET POST /v1/transition` | changes of the ring; see [`transition`] |
//! | `POST /v1/plan` | what a change of the ring would do; see [`plan`] |
//! | `GET POST /v1/reform` | forms the cluster anew from the nodes that are left; see [`reform`] |
//! | `GET /set?key=&value=`, `GET /get?key=` | the interface of the system this one descends from |
//! | `GET /v1/users`, `GET PUT DELETE /v1/users/{name}` | who may do what; see [`users`] |
//! | `GET /health` | the process lives; depends on nothing else, so that load never kills it |
//! | `GET /ready` | this node serves as it should, or why not |
//! | `GET /metrics` | for Prometheus |
//! | `GET /debug/pprof/profile` | where the processor time goes; see [`profile`] |
//! | `GET /`, `GET /ui/...` | the page for people; programs get a list of routes; see [`page`] |
//! | `GET /v1/simulate` | a small cluster to play with; see [`simulate`] |
//!
//! What it asks of a node is the trait [`database::Database`], so it can be tested apart from one;
//! what an administrator decides about it comes as [`Settings`]. It knows no configuration file, no
//! command line and no other front-end.
//!
//! A key is any 1 to 32768 bytes. In a path, a query or JSON it is percent-encoded, slashes may
//! stand as they are; one whose encoded form is beyond 65,000 bytes does not fit into a URL and
//! has to go by RESP. The parameter `db` names the keys of a database: see [`Keyspace`].
//!
//! **Invariants.** A status code says what a client may do: 4xx is the client's mistake, 503 means
//! that nothing was done, 504 that it is not known what was done. Nothing a client sends grows
//! memory beyond the named limits of [`limits`]; what is over them is refused at once, never
//! queued.
//!
//! What a request asks of a write and this server does not do is refused, not ignored: see
//! [`unsupported`]. So is what pages of other sites ask for: see [`site`].
//!
//! Who asks, and whether they may, says [`access`].

mod access;
mod admin;
pub mod bodies;
pub mod bounds;
mod collections;
mod commands;
mod compaction;
mod conditions;
mod counters;
mod cuts;
pub mod database;
pub mod diagnostics;
mod epochs;
mod followers;
mod guarded;
pub mod history;
mod key;
mod keyspace;
mod kv;
pub mod limits;
mod load;
mod local_routes;
mod metrics;
mod middleware;
mod names;
mod original;
mod own_backup;
pub mod page;
mod pages;
mod plan;
pub mod profile;
mod query;
pub mod rdb;
mod records;
mod reform;
mod replicas;
mod reply;
mod ring_request;
mod scan;
pub mod server;
mod settings;
pub mod simulate;
mod site;
#[cfg(test)]
mod tests;
mod trace;
mod transition;
mod unread;
mod unsupported;
pub mod users;
mod watch;

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::{Request, State};
use axum::middleware::{Next, from_fn_with_state};
use axum::routing::{get, post, put};
use bytes::Bytes;
use mds_commands::{OUT_OF_SPACE, Reply};
use mds_exec::Program;
use mds_node::api::{Op, Outcome, Request as DataRequest, RequestError, RequestOptions};
use mds_types::Version;
use tokio::sync::Semaphore;

use self::database::Database;
use self::reply::{Handled, Refusal};

pub use key::{decode as percent_decode, encode as percent_encode};
pub use keyspace::{DEFAULT_DB_HEADER, Keyspace};
pub use local_routes::LocalRoutes;
pub use plan::approve_due_changes;
pub use settings::Settings;

/// What all handlers share.
pub struct App {
    database: Arc<dyn Database>,
    settings: Settings,
    /// What browsers may know this node as.
    names: names::Names,
    /// One permit for each data request in progress.
    gate: Semaphore,
    /// One permit for each KiB of request bodies in memory.
    body_budget: Semaphore,
    metrics: metrics::Metrics,
    watch: watch::Watch,
    history: history::History,
    compaction: compaction::CompactionStatus,
    /// The location of the setting `backup`.
    own_backup: std::sync::OnceLock<own_backup::OwnBackup>,
    replica_link: rdb::status::LinkStatus,
    /// Why the last save of the RDB file has failed, if it has.
    failed_save: tokio::sync::watch::Sender<Option<String>>,
    served_loads: load::ServedLoads,
    repetitions: commands::Repetitions,
    /// When this front-end began, milliseconds since 1970.
    started_ms: u64,
}

type Shared = State<Arc<App>>;

/// Why there is no outcome.
#[derive(Debug, thiserror::Error)]
enum AskError {
    /// The database says so.
    #[error(transparent)]
    Request(#[from] RequestError),
    /// The database did not answer at all: a defect, survived.
    #[error("no answer: the outcome is unknown")]
    NoAnswer,
}

impl App {
    /// The front-end of a node. Where other nodes may ask how this one is, it needs a runtime.
    pub fn new(database: Arc<dyn Database>, settings: impl Into<Settings>) -> Arc<App> {
        App::looking(database, settings, watch::LOOK_EVERY)
    }

    /// The front-end of a node, which looks at the cluster as often as this for those who watch.
    fn looking(
        database: Arc<dyn Database>,
        settings: impl Into<Settings>,
        look_every: Duration,
    ) -> Arc<App> {
        let settings = settings.into();
        let inquiries = database.inquiries();
        let replica_link = rdb::status::LinkStatus::default();
        let compaction = compaction::CompactionStatus::default();
        let app = Arc::new(App {
            gate: Semaphore::new(settings.requests_max),
            body_budget: Semaphore::new(settings.memory.budget().http_bodies / 1024),
            metrics: metrics::Metrics::new(Arc::clone(&database), &replica_link, &compaction),
            compaction,
            replica_link,
            failed_save: tokio::sync::watch::Sender::new(None),
            served_loads: load::ServedLoads::default(),
            repetitions: commands::Repetitions::default(),
            names: names::Names::of(&settings),
            watch: watch::Watch::new(look_every),
            history: history::History::default(),
            own_backup: std::sync::OnceLock::new(),
            started_ms: mds_runtime::now().wall_ms(),
            database,
            settings,
        });
        if let Some(inquiries) = inquiries {
            drop(tokio::spawn(watch::answer(Arc::clone(&app), inquiries)));
        }
        app
    }

    /// Asks the database, and does not wait for ever even if it never answers.
    async fn ask(&self, op: Op, options: RequestOptions) -> Result<Outcome, AskError> {
        let timeout_ms = options
            .timeout_ms
            .unwrap_or(self.settings.request_timeout_ms);
        let turn_wait = match op {
            Op::Put { .. } | Op::Delete { .. } => limits::TURN_WAIT,
            _ => Duration::ZERO,
        };
        let patience = turn_wait + Duration::from_millis(timeout_ms.into()) + limits::ANSWER_GRACE;
        let answer = self.database.request(DataRequest { op, options });
        match tokio::time::timeout(patience, answer).await {
            Ok(answer) => answer.map_err(AskError::Request),
            Err(_) => Err(AskError::NoAnswer),
        }
    }

    /// Runs a built-in command on one key: its reply, and the key's version.
    async fn update(
        &self,
        key: Bytes,
        words: Vec<Bytes>,
        options: RequestOptions,
    ) -> Result<(Reply, Version), Refusal> {
        let (keys, program) = (vec![key], Program::builtin(words));
        let outcome = self.ask(Op::Update { keys, program }, options).await?;
        let Outcome::Updated { reply, version } = outcome else {
            return Err(reply::wrong_outcome());
        };
        match reply {
            Reply::Error(why) if why == mds_commands::OVER_CAP => Err(RequestError::OverCap.into()),
            Reply::Error(why) if why == OUT_OF_SPACE => Err(RequestError::DiskFull.into()),
            reply => Ok((reply, version)),
        }
    }
}

/// All routes, for clients of the HTTP port.
pub fn router(app: Arc<App>) -> Router {
    let checks = from_fn_with_state(app.clone(), middleware::run);
    routes(&app).layer(checks).with_state(app)
}

fn routes(app: &Arc<App>) -> Router<Arc<App>> {
    let data = Router::new()
        .route(
            "/v1/kv/{*key}",
            get(kv::get).put(kv::put).delete(kv::delete),
        )
        .route(
            "/v1/kv/",
            get(kv::no_key).put(kv::no_key).delete(kv::no_key),
        )
        .route("/v1/incr/{*key}", post(counters::add))
        .route("/v1/incr/", post(kv::no_key))
        .route("/v1/replicas/{*key}", get(replicas::replicas))
        .route("/v1/replicas/", get(kv::no_key))
        .route(commands::PATH, post(commands::run))
        .route("/v1/scan", get(scan::scan))
        .route("/v1/list", get(scan::list))
        .route("/v1/tree", get(scan::tree))
        .route("/v1/load/batches", post(load::batches))
        .route("/v1/load/flush", post(load::flush))
        .route("/v1/records/scan", post(records::scan))
        .route("/v1/records/get", post(records::get))
        .merge(cuts::routes())
        .route("/v1/digest", get(admin::digest))
        .route("/v1/verify", get(epochs::verify))
        .route("/v1/hotkeys", get(diagnostics::hot_keys))
        .route("/v1/bigkeys", get(diagnostics::big_keys))
        .route("/v1/slowlog", get(diagnostics::slow_log))
        .route("/v1/clients", get(diagnostics::clients))
        .route("/v1/disk", get(diagnostics::disk))
        .route("/v1/history", get(diagnostics::history))
        .route("/set", get(original::set))
        .route("/get", get(original::get))
        .layer(from_fn_with_state(app.clone(), shed));
    let page = Router::new()
        .route("/", get(page::front))
        .route("/ui/{*path}", get(page::file))
        .layer(page::compression());
    let control = Router::new()
        .route("/v1/status", get(admin::status))
        .route("/v1/ring", get(admin::ring))
        .route("/v1/members", get(admin::members))
        .route("/v1/config", get(admin::config))
        .route("/v1/epochs", get(epochs::epochs))
        .route("/v1/health", get(watch::health))
        .route("/v1/watch", get(watch::watch))
        .route("/v1/trace", get(trace::trace))
        .route("/v1/init", post(admin::init))
        .route(
            "/v1/transition",
            get(transition::status).post(transition::ask),
        )
        .route("/v1/plan", post(plan::show))
        .route("/v1/reform", get(reform::look).post(reform::act))
        .route("/v1/load", get(load::show).put(load::change))
        .route("/v1/backup", get(cuts::last).put(cuts::note))
        .route("/v1/backup/list", get(own_backup::list))
        .route(
            followers::PATH,
            get(followers::list)
                .put(followers::note)
                .delete(followers::forget),
        )
        .route("/v1/databases", get(bounds::list))
        .route("/v1/databases/default", put(bounds::set_default))
        .route("/v1/databases/{number}", put(bounds::set))
        .route("/v1/users", get(users::list))
        .route(
            "/v1/users/{name}",
            get(users::show).put(users::set).delete(users::delete),
        )
        .route("/health", get(admin::health))
        .route("/ready", get(admin::ready))
        .route("/metrics", get(metrics::metrics))
        .route("/debug/pprof/profile", get(profile::profile))
        .route("/v1/simulate", get(simulate::simulate));
    data.merge(control)
        .merge(page)
        .fallback(reply::no_such_path)
        .method_not_allowed_fallback(reply::no_such_method)
}

/// Refuses a data request at once when too many are in progress: waiting would only make it late.
async fn shed(State(app): Shared, request: Request, next: Next) -> Handled {
    let Ok(_permit) = app.gate.try_acquire() else {
        app.metrics.shed.inc();
        return Err(RequestError::Overloaded("too many concurrent HTTP requests").into());
    };
    Ok(next.run(request).await)
}
