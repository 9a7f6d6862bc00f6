//! Who asks, and whether they may: the users of the cluster, as Redis clients have them.
//!
//! A user says who it is by `Authorization: Basic`, or by `Bearer NAME.PASSWORD`, where a program
//! wants a token. Whoever says nothing is the user `default`. What is asked for needs the same
//! right as the command that does it by RESP; what has no such command, a right of its own, with
//! `MDS.` before its name.
//!
//! A client's certificate says who it is, too.
//!
//! Health and readiness are for everybody: probes have no password. So are the files that the page
//! is made of, which say nothing of the cluster.

use std::net::IpAddr;
use std::sync::Arc;

use axum::body::{Body, HttpBody as _};
use axum::extract::rejection::ExtensionRejection;
use axum::extract::{Extension, FromRequestParts, Request};
use axum::http::header::{AUTHORIZATION, HeaderValue};
use axum::http::request::Parts;
use axum::http::{HeaderMap, Method, StatusCode, Uri};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use mds_access::{Asked, CommandId, User};
use mds_node::front::{Errand, ErrandDone, ErrandError};
use mds_runtime::{PROTECTED, users_of};
use tokio::sync::oneshot;

use super::keyspace::Keyspace;
use super::middleware::Next;
use super::query::Query;
use super::reply::{Handled, Refusal};
use super::server::Peer;
use super::{App, commands, followers, key, replicas};

const REVOKED: &str = "nothing was done: the permission was revoked while the body was sent";

/// A listing of keys, or of the replicas of one, has this header if its user may change none of
/// them. The web UI then offers no changes.
const READ_ONLY_HEADER: &str = "x-mds-read-only";

/// The commands that delete a key, or write a value of each type.
const WRITES: [&str; 8] = [
    "SET", "DEL", "HSET", "RPUSH", "SADD", "ZADD", "XADD", "JSON.SET",
];

/// Whose request it is that was let in.
#[derive(Clone, Debug)]
pub(super) struct Asker {
    pub(super) user: Arc<User>,
    from: Option<IpAddr>,
}

impl Asker {
    /// The node itself, which may do everything.
    pub(super) fn node() -> Asker {
        let user = mds_access::Users::default().default_user().clone();
        Asker { user, from: None }
    }

    /// The user as it is now; none if it would not be let in any more as it was.
    pub(super) fn now(&self, app: &App) -> Option<Arc<User>> {
        let (view, protection) = (app.database.view(), app.settings.protection);
        let is_refused = |from| protection.refuses(&view, from);
        if self.from.is_some_and(is_refused) {
            return None;
        }
        let now = users_of(&view).find(self.user.name.as_bytes())?.clone();
        let is_let_in = now.is_on && (now.is_without_password || !self.user.is_without_password);
        is_let_in.then_some(now)
    }
}

/// A handler behind [`guard`] takes it as an argument.
impl<S: Send + Sync> FromRequestParts<S> for Asker {
    type Rejection = ExtensionRejection;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Asker, Self::Rejection> {
        Ok(Extension::from_request_parts(parts, state).await?.0)
    }
}

/// Refuses what whoever asks may not do.
pub(super) async fn guard(app: &Arc<App>, mut request: Request, next: impl Next) -> Handled {
    if is_public(request.uri().path()) {
        return Ok(next.run(request).await);
    }
    let asked = asked(request.method(), request.uri());
    let peer = request.extensions().get::<Peer>();
    let protection = app.settings.protection;
    let is_refused = |peer: &Peer| protection.refuses(&app.database.view(), peer.addr.ip());
    if peer.is_some_and(is_refused) {
        return Err(Refusal::new(StatusCode::FORBIDDEN, PROTECTED));
    }
    let user = who(app, request.headers(), peer).await?;
    check(&user, asked.as_ref())?;
    let is_administrative = asked.as_ref().is_some_and(is_administrative);
    let (method, path) = (request.method(), request.uri().path());
    // An import, an export or a backup sends thousands of these.
    let is_bulk = ["/v1/load/", "/v1/records/", "/v1/cuts/"].map(|it| path.starts_with(it));
    let is_bulk = is_bulk.contains(&true) || (path == followers::PATH && *method == Method::PUT);
    if is_administrative && *method != Method::GET && !is_bulk {
        let from = peer.map(|peer| tracing::field::display(peer.addr));
        tracing::info!(target: "mds_audit", user = user.name, from, %method, path,
            "administration by HTTP");
    }
    let shows_keys = matches!(path, "/v1/list" | "/v1/tree") || path.starts_with(replicas::PATH);
    let is_read_only = shows_keys && !may_write(&user, key_of(request.uri()).as_ref());
    let from = peer.map(|peer| peer.addr.ip());
    let asker = Asker { user, from };
    request.extensions_mut().insert(asker.clone());
    let mut response = run_while_allowed(app, asker, asked, request, next).await?;
    if is_read_only {
        let headers = response.headers_mut();
        headers.insert(READ_ONLY_HEADER, HeaderValue::from_static("true"));
    }
    Ok(response)
}

/// Whether a user may run one of [`WRITES`] on a stored key. `None` ignores its key rules.
pub(super) fn may_write(user: &User, key: Option<&Bytes>) -> bool {
    let mut commands = WRITES.into_iter().filter_map(CommandId::named);
    commands.any(|command| {
        let asked = match key {
            Some(key) => Asked::on_key(command, key.clone()),
            None => Asked::bare(command),
        };
        user.check(&asked).is_ok()
    })
}

/// Runs a request that was allowed when its head arrived. The client decides how long the body
/// takes, so the permission is checked again at its end.
async fn run_while_allowed(
    app: &Arc<App>,
    asker: Asker,
    asked: Option<Asked>,
    request: Request,
    next: impl Next,
) -> Handled {
    if request.body().is_end_stream() {
        return Ok(next.run(request).await);
    }
    let ((revoked, mut was_revoked), app) = (oneshot::channel(), app.clone());
    let at_end = stream::once(async move {
        let is_allowed = asker
            .now(&app)
            .is_some_and(|user| check(&user, asked.as_ref()).is_ok());
        (!is_allowed).then(|| {
            // The receiver is gone only if the response has been sent.
            let _ = revoked.send(());
            Err(axum::Error::new(REVOKED))
        })
    });
    let checked = |body: Body| {
        let refusal = at_end.filter_map(std::future::ready);
        Body::from_stream(body.into_data_stream().chain(refusal))
    };
    let response = next.run(request.map(checked)).await;
    match was_revoked.try_recv() {
        Ok(()) => Err(Refusal::new(StatusCode::FORBIDDEN, REVOKED)),
        Err(_) => Ok(response),
    }
}

/// Why a user may not make a request.
fn check(user: &User, asked: Option<&Asked>) -> Result<(), Refusal> {
    let Some(asked) = asked else { return Ok(()) };
    // An import reads records as an export does, also where `rename-command` denies `SYNC`. The
    // permission for backups covers the same data.
    let may_back_up = |command| {
        user.check(&Asked {
            command,
            ..asked.clone()
        })
        .is_ok()
    };
    if asked.command.entry().name == "SYNC"
        && CommandId::named("MDS.BACKUP").is_some_and(may_back_up)
    {
        return Ok(());
    }
    user.check(asked)
        .map_err(|denied| Refusal::new(StatusCode::FORBIDDEN, user.refusal(asked.command, &denied)))
}

fn is_administrative(asked: &Asked) -> bool {
    let mut categories = asked.command.entry().categories.names();
    categories.any(|category| category == "admin")
}

async fn who(app: &App, headers: &HeaderMap, peer: Option<&Peer>) -> Result<Arc<User>, Refusal> {
    let unauthorized = |why| Refusal::new(StatusCode::UNAUTHORIZED, why);
    let view = app.database.view();
    let given = headers.get(AUTHORIZATION);
    // Until there are users, such a header was meant for somebody on the way.
    let given = given.filter(|_| view.access.has_users());
    let Some(given) = given else {
        let users = users_of(&view);
        let subject = peer.and_then(|peer| peer.subject.as_ref());
        let user = subject.and_then(|name| users.find(name.as_bytes()));
        if let Some(user) = user.filter(|user| user.is_on) {
            return Ok(user.clone());
        }
        return match users.is_open() {
            true => Ok(users.default_user().clone()),
            false => Err(unauthorized("a user name and a password are required")),
        };
    };
    let malformed = "the Authorization header is neither `Basic` nor `Bearer NAME.PASSWORD`";
    let (name, password) = credentials(given).ok_or_else(|| unauthorized(malformed))?;
    let login = Errand::LogIn { name, password };
    match app.database.run_errand(login).await {
        Ok(ErrandDone::LoggedIn(user)) => Ok(user),
        Ok(_) | Err(ErrandError::WrongPassword) => Err(unauthorized("wrong user name or password")),
        Err(error) => Err(Refusal::new(
            StatusCode::SERVICE_UNAVAILABLE,
            error.to_string(),
        )),
    }
}

/// Whether a user may see what others ask, with all keys and values.
pub(super) fn may_trace(user: &User) -> bool {
    let asked = asked(&Method::GET, &Uri::from_static("/v1/trace"));
    asked.is_some_and(|asked| user.check(&asked).is_ok())
}

/// Name and password.
fn credentials(header: &HeaderValue) -> Option<(Bytes, Bytes)> {
    let (scheme, given) = header.to_str().ok()?.trim().split_once(' ')?;
    let (both, separator) = match scheme.to_ascii_lowercase().as_str() {
        "basic" => (BASE64_STANDARD.decode(given.trim()).ok()?, b':'),
        "bearer" => (given.trim().as_bytes().to_vec(), b'.'),
        _ => return None,
    };
    let both = Bytes::from(both);
    let at = both.iter().position(|byte| *byte == separator)?;
    Some((both.slice(..at), both.slice(at + 1..)))
}

/// Whether a path needs no login.
fn is_public(path: &str) -> bool {
    matches!(path, "/" | "/health" | "/ready") || path.starts_with("/ui/")
}

/// What a request is about to do; none: it needs no permission as a whole.
fn asked(method: &Method, uri: &Uri) -> Option<Asked> {
    let path = uri.path();
    let is_read = method.is_safe();
    let name = match path {
        _ if is_public(path) => return None,
        // The Redis front-end checks each command.
        commands::PATH => return None,
        "/metrics" => "MDS.METRICS",
        "/debug/pprof/profile" => "MDS.PROFILE",
        // It costs this node some work, and is for whoever looks after it.
        "/v1/simulate" => "MDS.CHANGE",
        "/v1/digest" | "/v1/verify" => "MDS.VERIFY",
        "/v1/scan" | "/v1/list" | "/v1/tree" => "SCAN",
        "/v1/trace" | "/v1/hotkeys" | "/v1/bigkeys" => "MONITOR",
        "/v1/records/scan" | "/v1/records/get" => "SYNC",
        "/v1/backup" | followers::PATH if !is_read => "MDS.BACKUP",
        _ if path.starts_with("/v1/cuts") => "MDS.BACKUP",
        // It changes nothing.
        "/v1/plan" => "MDS.STATUS",
        "/v1/slowlog" => "SLOWLOG|GET",
        "/v1/clients" => "CLIENT|LIST",
        "/v1/users" => "ACL|LIST",
        "/set" => "SET",
        "/get" => "GET",
        _ if path.starts_with("/v1/kv/") => match *method {
            Method::PUT => "SET",
            Method::DELETE => "DEL",
            _ => "GET",
        },
        _ if path.starts_with("/v1/replicas/") => "GET",
        _ if path.starts_with("/v1/incr/") => "INCRBYFLOAT",
        _ if path.starts_with("/v1/users/") => match *method {
            Method::DELETE => "ACL|DELUSER",
            Method::PUT => "ACL|SETUSER",
            _ => "ACL|GETUSER",
        },
        _ if is_read => "MDS.STATUS",
        _ => "MDS.CHANGE",
    };
    // They are all in the catalog: a test says so.
    let command = CommandId::named(name)?;
    Some(match key_of(uri) {
        Some(key) => Asked::on_key(command, key),
        // Pages have values, too, and so have the requests of others.
        // A listing of one keyspace leaves out the keys that the user may not read.
        None => Asked {
            finds_keys: matches!(name, "SCAN" | "MONITOR" | "SYNC" | "MDS.BACKUP")
                && (!matches!(path, "/v1/list" | "/v1/tree") || keyspace_of(uri).is_none()),
            ..Asked::bare(command)
        },
    })
}

/// The keyspace that a request names. The handler refuses a query that is not valid.
fn keyspace_of(uri: &Uri) -> Option<Keyspace> {
    Keyspace::of(&Query::lenient(uri.query()).ok()?).ok()?
}

/// The stored key that a request names. The handler refuses one that cannot be read.
fn key_of(uri: &Uri) -> Option<Bytes> {
    let path = uri.path();
    let in_path = ["/v1/kv/", "/v1/incr/", "/v1/replicas/"].into_iter();
    let encoded = match in_path.filter_map(|start| path.strip_prefix(start)).next() {
        Some(encoded) => encoded,
        None if matches!(path, "/set" | "/get") => {
            let pairs = uri.query().unwrap_or_default().split('&');
            let key = pairs.filter_map(|pair| pair.strip_prefix("key=")).next();
            let key = key::decode_form(key.unwrap_or_default());
            return Some(
                keyspace_of(uri)
                    .unwrap_or_default()
                    .stored(&key.unwrap_or_default()),
            );
        }
        None => return None,
    };
    let key = key::decode(encoded).unwrap_or_default();
    Some(keyspace_of(uri).unwrap_or_default().stored(&key))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_need_the_right_of_the_command_that_does_the_same() {
        for (request, expected) in [
            ("GET /health", None),
            ("GET /ready", None),
            ("GET /", None),
            ("GET /ui/js/main.js", None),
            ("GET /v1/kv/a%20b", Some("GET a b")),
            ("PUT /v1/kv/a/b", Some("SET a/b")),
            ("DELETE /v1/kv/a", Some("DEL a")),
            ("GET /v1/kv/a?db=0", Some("GET \0{\x08}a")),
            ("POST /v1/commands", None),
            ("HEAD /v1/kv/a", Some("GET a")),
            ("POST /v1/incr/a", Some("INCRBYFLOAT a")),
            ("GET /v1/replicas/a%20b", Some("GET a b")),
            ("GET /v1/health", Some("MDS.STATUS")),
            ("GET /v1/watch", Some("MDS.STATUS")),
            ("GET /v1/trace", Some("MONITOR")),
            ("GET /set?value=1&key=a+b", Some("SET a b")),
            ("GET /v1/list", Some("SCAN")),
            ("GET /v1/status", Some("MDS.STATUS")),
            ("GET /v1/transition", Some("MDS.STATUS")),
            ("POST /v1/transition", Some("MDS.CHANGE")),
            ("POST /v1/plan", Some("MDS.STATUS")),
            ("POST /v1/init", Some("MDS.CHANGE")),
            ("POST /v1/reform", Some("MDS.CHANGE")),
            ("GET /metrics", Some("MDS.METRICS")),
            ("GET /debug/pprof/profile", Some("MDS.PROFILE")),
            ("GET /v1/simulate?seed=1", Some("MDS.CHANGE")),
            ("GET /v1/digest", Some("MDS.VERIFY")),
            ("GET /v1/databases", Some("MDS.STATUS")),
            ("PUT /v1/databases/3", Some("MDS.CHANGE")),
            ("PUT /v1/load", Some("MDS.CHANGE")),
            ("POST /v1/load/batches", Some("MDS.CHANGE")),
            ("POST /v1/records/get", Some("SYNC")),
            ("GET /v1/cuts", Some("MDS.BACKUP")),
            ("POST /v1/cuts/page?token=00", Some("MDS.BACKUP")),
            ("GET /v1/backup", Some("MDS.STATUS")),
            ("PUT /v1/backup", Some("MDS.BACKUP")),
            ("PUT /v1/backup/follower", Some("MDS.BACKUP")),
            ("DELETE /v1/backup/follower", Some("MDS.BACKUP")),
            ("GET /v1/users", Some("ACL|LIST")),
            ("PUT /v1/users/a", Some("ACL|SETUSER")),
            ("DELETE /v1/users/a", Some("ACL|DELUSER")),
            ("POST /nowhere", Some("MDS.CHANGE")),
        ] {
            let (method, uri) = request.split_once(' ').unwrap();
            let asked = asked(&method.parse().unwrap(), &uri.parse().unwrap());
            let shown = asked.map(|asked| {
                let keys = asked.keys.iter();
                let keys = keys.map(|(key, _)| format!(" {}", String::from_utf8_lossy(key)));
                format!("{}{}", asked.command.entry().name, keys.collect::<String>())
            });
            assert_eq!(shown.as_deref(), expected, "{request}");
        }
    }

    #[test]
    fn credentials_come_in_two_forms() {
        let read = |text: &'static str| {
            let both = credentials(&HeaderValue::from_static(text));
            both.map(|(name, password)| (name.to_vec(), password.to_vec()))
        };
        let alice = Some((b"alice".to_vec(), b"a:b.c".to_vec()));
        assert_eq!(read("Basic YWxpY2U6YTpiLmM="), alice);
        assert_eq!(read("bearer alice.a:b.c"), alice);
        for wrong in [
            "Basic",
            "Basic YWxpY2U=",
            "Basic ?",
            "Bearer alice",
            "Digest a=b",
        ] {
            assert_eq!(read(wrong), None, "{wrong}");
        }
    }
}
