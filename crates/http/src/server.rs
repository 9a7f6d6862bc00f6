//! The listener: connections in, answers out, an orderly end.
//!
//! One task a connection, on the thread that runs this. More connections than the limit wait in the
//! kernel's queue. Every wait for a client has an end ([`super::limits`]), so a slow or silent
//! client holds its connection only for a while.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;

use axum::Router;
use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use axum::http::{Request, StatusCode};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use mds_node::front::KEEPALIVE;
use mds_tls::{Mode, Stream, Tls};
use socket2::{SockRef, TcpKeepalive};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tower::util::MapRequest;

use super::limits;
use super::reply::Refusal;

/// The sockets of one HTTP port, on one address or several.
pub struct Listeners(Vec<TcpListener>);

impl Listeners {
    /// Duplicates of these non-blocking sockets, for the current runtime.
    ///
    /// # Errors
    /// The system has refused a further file descriptor.
    pub fn copies_of(sockets: &[std::net::TcpListener]) -> std::io::Result<Listeners> {
        let copy = |socket: &std::net::TcpListener| TcpListener::from_std(socket.try_clone()?);
        Ok(Listeners(
            sockets.iter().map(copy).collect::<Result<_, _>>()?,
        ))
    }

    async fn accept(&self) -> std::io::Result<(TcpStream, SocketAddr)> {
        std::future::poll_fn(|context| {
            let mut polled = self.0.iter().map(|socket| socket.poll_accept(context));
            polled.find(Poll::is_ready).unwrap_or(Poll::Pending)
        })
        .await
    }
}

impl From<TcpListener> for Listeners {
    fn from(socket: TcpListener) -> Listeners {
        Listeners(vec![socket])
    }
}

/// Serves until `shutdown` completes, then lets requests in progress finish, for
/// [`limits::DRAIN_TIMEOUT`] at most. Returns how many connections were still busy then.
///
/// Clients may speak TLS, or have to, as `tls` says.
pub async fn serve(
    listener: Listeners,
    router: Router,
    connections_max: u32,
    tls: Tls,
    shutdown: impl Future<Output = ()>,
) -> usize {
    let connections_max = connections_max.max(1);
    let connections = Arc::new(Semaphore::new(connections_max as usize));
    let (stop, stopping) = watch::channel(false);
    let mut shutdown = pin!(shutdown);
    loop {
        let accepted = tokio::select! {
            () = &mut shutdown => break,
            accepted = accept(&listener, &connections) => accepted,
        };
        let (stream, peer, permit) = accepted;
        let (tls, router, stopping) = (tls.clone(), router.clone(), stopping.clone());
        tokio::spawn(async move {
            connection((stream, peer), &tls, router, stopping).await;
            drop(permit);
        });
    }
    drop(listener);
    // Fails only when no connection is there to hear it.
    let _ = stop.send(true);
    let all = connections.acquire_many(connections_max);
    if tokio::time::timeout(limits::DRAIN_TIMEOUT, all)
        .await
        .is_ok()
    {
        return 0;
    }
    let left = connections_max as usize - connections.available_permits();
    tracing::warn!(
        left,
        "closing HTTP connections that were still busy at shutdown"
    );
    left
}

/// The routes of a node that admits no clients yet. All but `/health` answer 503 with the reason.
pub fn unavailable(reason: watch::Receiver<String>) -> Router {
    let status = axum::http::StatusCode::SERVICE_UNAVAILABLE;
    let refuse = move || std::future::ready(Refusal::new(status, reason.borrow().clone()));
    let alive = axum::routing::get(crate::admin::health);
    Router::new().route("/health", alive).fallback(refuse)
}

/// The next connection, once there is room for one.
async fn accept(
    listener: &Listeners,
    connections: &Arc<Semaphore>,
) -> (TcpStream, SocketAddr, OwnedSemaphorePermit) {
    loop {
        let Ok(permit) = Arc::clone(connections).acquire_owned().await else {
            // The semaphore is never closed; should it be, there is nothing more to accept.
            return std::future::pending().await;
        };
        match listener.accept().await {
            Ok((stream, peer)) => return (stream, peer, permit),
            Err(error) => {
                tracing::warn!(%error, "cannot accept an HTTP connection");
                tokio::time::sleep(limits::ACCEPT_RETRY_PAUSE).await;
            }
        }
    }
}

/// Who has connected.
#[derive(Clone, Debug)]
pub(crate) struct Peer {
    pub(crate) addr: SocketAddr,
    /// Whom its certificate names, if it has shown one.
    pub(crate) subject: Option<Arc<str>>,
}

/// Tells an answer that has no end by itself when the listener is about to stop.
/// Without a listener, that never happens.
#[derive(Clone, Debug)]
pub(crate) struct Stopping(Option<watch::Receiver<bool>>);

impl Stopping {
    /// Waits for that.
    pub(crate) async fn begun(&mut self) {
        match &mut self.0 {
            // An error means that the listener is gone: that is a stop too.
            Some(stopping) => drop(stopping.wait_for(|stop| *stop).await),
            None => std::future::pending().await,
        }
    }
}

impl<S: Sync> FromRequestParts<S> for Stopping {
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Stopping, Infallible> {
        Ok(parts.extensions.get().cloned().unwrap_or(Stopping(None)))
    }
}

async fn connection(
    (stream, peer): (TcpStream, SocketAddr),
    tls: &Tls,
    router: Router,
    mut stopping: watch::Receiver<bool>,
) {
    // Without these the connection works, only less well.
    let _ = stream.set_nodelay(true);
    let socket = SockRef::from(&stream);
    #[cfg(target_os = "linux")]
    let _ = socket.set_tcp_user_timeout(Some(limits::SEND_STALL_TIMEOUT));
    // ... and this is for a client whose machine vanishes while it waits for a long answer.
    let keepalive = TcpKeepalive::new()
        .with_time(KEEPALIVE)
        .with_interval(KEEPALIVE / 3)
        .with_retries(3);
    let _ = socket.set_tcp_keepalive(&keepalive);
    let mut http = http1::Builder::new();
    http.timer(TokioTimer::new())
        .header_read_timeout(limits::HEAD_READ_TIMEOUT)
        // Who has sent all it had to say, as `nc -N` does, still waits for the answer.
        .half_close(true)
        .max_headers(limits::HEADERS_MAX)
        .max_header_size(limits::HEAD_BYTES_MAX);
    let accepted = async {
        stream.readable().await?;
        mds_tls::accept(stream, tls.for_clients(), true).await
    };
    let stream = match tokio::time::timeout(limits::FIRST_WORD_TIMEOUT, accepted).await {
        Ok(Ok(stream)) => stream,
        Ok(Err(error)) if error.kind() == std::io::ErrorKind::InvalidData => {
            return tracing::info!(%peer, %error, "HTTP TLS handshake failed");
        }
        Ok(Err(error)) => {
            return tracing::debug!(%peer, %error, "HTTP connect failed");
        }
        Err(_) => return,
    };
    let router = match stream {
        Stream::Plain(_) if tls.clients == Mode::Required => {
            http.keep_alive(false);
            Router::new().fallback(async || {
                let why = "this port speaks TLS only: use https://, or give `mydatastore` the CA \
                    certificate with --ca FILE";
                Refusal::new(StatusCode::UPGRADE_REQUIRED, why)
            })
        }
        _ => router,
    };
    let who = Peer {
        addr: peer,
        subject: stream
            .subject()
            .filter(|_| !tls.ignores_certificate_names)
            .map(Arc::from),
    };
    let endless = Stopping(Some(stopping.clone()));
    let router = MapRequest::new(router, move |mut request: Request<Incoming>| {
        request.extensions_mut().insert(who.clone());
        request.extensions_mut().insert(endless.clone());
        request
    });
    let service = TowerToHyperService::new(router);
    let mut connection = pin!(http.serve_connection(TokioIo::new(stream), service));
    // An error means that the listener is gone: that is a stop too.
    let stopped = async move { drop(stopping.wait_for(|stop| *stop).await) };
    let ended = tokio::select! {
        ended = connection.as_mut() => ended,
        () = stopped => {
            connection.as_mut().graceful_shutdown();
            connection.await
        }
    };
    if let Err(error) = ended {
        // A client's business: it went away, was too slow or spoke something else.
        tracing::debug!(%peer, %error, "HTTP connection ended early");
    }
}
