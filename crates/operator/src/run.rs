//! The process: the [rounds](crate::rounds) while it holds the lease, and an endpoint for health
//! and metrics.

use std::io::IsTerminal as _;
use std::net::{Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::SystemTime;

use axum::Router;
use axum::routing::get;
use clap::Args;
use kube::Client;
use tokio::signal::unix::{SignalKind, signal};

use crate::database::HttpDatabase;
use crate::hosts;
use crate::lease::Lease;
use crate::reconcile::Context;
use crate::rounds::{Counts, all_rounds};

/// How the operator is run.
#[derive(Args, Debug)]
pub struct RunArgs {
    /// Watch only this namespace [default: all namespaces]
    #[arg(long, env = "WATCH_NAMESPACE")]
    namespace: Option<String>,
    /// Listen address for /health and /metrics
    #[arg(long, default_value = "0.0.0.0:8080")]
    listen: SocketAddr,
    /// Namespace of the Lease used for leader election
    #[arg(long, env = "POD_NAMESPACE", default_value = "default")]
    lease_namespace: String,
    /// Unique identity of this process in the Lease [default: generated]
    #[arg(long, env = "POD_NAME")]
    identity: Option<String>,
}

/// In a cluster whose primary IP family is IPv6, `0.0.0.0` stands for both families.
fn reachable_by_probes(mut listen: SocketAddr) -> SocketAddr {
    let api_server = std::env::var("KUBERNETES_SERVICE_HOST").unwrap_or_default();
    if listen.ip().is_unspecified() && api_server.parse::<Ipv6Addr>().is_ok() {
        listen.set_ip(Ipv6Addr::UNSPECIFIED.into());
    }
    listen
}

/// Runs until SIGTERM, Ctrl-C or until the lease is lost.
///
/// # Errors
/// Why it could not start or go on.
pub fn main(args: &RunArgs) -> Result<(), Box<dyn std::error::Error>> {
    let filter =
        tracing_subscriber::EnvFilter::try_from_default_env().unwrap_or_else(|_| "info".into());
    tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_ansi(std::io::stderr().is_terminal())
        .with_writer(|| &mds_log::STDERR)
        .init();
    mds_log::survive_file_size_limit();
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    let runtime = builder.worker_threads(2).enable_all().build()?;
    runtime.block_on(async {
        let mut terminate = signal(SignalKind::terminate())?;
        let mut interrupt = signal(SignalKind::interrupt())?;
        let client = Client::try_default().await?;
        let identity = args.identity.clone().unwrap_or_else(own_name);
        let lease = Lease::new(client.clone(), &args.lease_namespace, &identity);
        tokio::select! {
            ended = work(client, &lease, &identity, args) => return ended,
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
        tracing::info!("stopping");
        lease.release().await;
        Ok(())
    })
}

/// A name that no other operator has, on whichever machine: whoever finds its own in the lease
/// takes it for its own.
fn own_name() -> String {
    let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
    let nanoseconds = since.unwrap_or_default().as_nanos();
    format!("mds-operator-{}-{nanoseconds}", std::process::id())
}

async fn work(
    client: Client,
    lease: &Lease,
    identity: &str,
    args: &RunArgs,
) -> Result<(), Box<dyn std::error::Error>> {
    let counts = Arc::new(Counts::default());
    let shown = counts.clone();
    let routes = Router::new()
        .route("/health", get(|| async { "ok" }))
        .route("/metrics", get(move || async move { shown.text() }));
    let listener = tokio::net::TcpListener::bind(reachable_by_probes(args.listen)).await?;
    tokio::spawn(async move { axum::serve(listener, routes).await });

    let until = lease.acquire().await;
    tracing::info!(identity, "acquired the leader lease");
    counts.leads.store(1, Ordering::Relaxed);
    let context = Context {
        client,
        database: HttpDatabase::default(),
        namespace: args.lease_namespace.clone(),
        hosts: hosts::Cache::new(hosts::AGE_MAX),
    };
    tokio::select! {
        () = lease.keep(until) => Err("lost the leader lease".into()),
        () = all_rounds(&context, args.namespace.as_deref(), &counts) => Ok(()),
    }
}
