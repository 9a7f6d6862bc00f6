//! `/metrics`: what the node and this front-end have counted, for Prometheus.
//!
//! Labels are bounded: routes and methods are words of ours, never a client's; keys, clients and
//! epochs are never labels.

use std::fmt;
use std::sync::Arc;

use axum::extract::{Request, State};
use axum::http::header::CONTENT_TYPE;
use axum::http::{Method, StatusCode};
use axum::response::{IntoResponse, Response};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::text::encode;
use prometheus_client::encoding::{DescriptorEncoder, EncodeLabelSet, MetricEncoder, NoLabelSet};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::Registry;
use tokio::time::Instant;

use super::middleware::Next;
use super::reply::{Handled, Refusal};
use super::{App, Shared};
use crate::compaction::CompactionStatus;
use crate::database::{Database, Reading};
use crate::rdb::status::LinkStatus;

/// The route of a path, as a label: one of these words whatever a client asks for.
fn route_label(path: &str) -> &'static str {
    const EXACT: &[&str] = &[
        "/v1/commands",
        "/v1/scan",
        "/v1/list",
        "/v1/tree",
        "/v1/history",
        "/v1/load",
        "/v1/load/batches",
        "/v1/load/flush",
        "/v1/records/scan",
        "/v1/records/get",
        "/v1/cuts/page",
        "/v1/backup",
        "/v1/backup/follower",
        "/v1/backup/list",
        "/v1/status",
        "/v1/ring",
        "/v1/members",
        "/v1/config",
        "/v1/digest",
        "/v1/epochs",
        "/v1/verify",
        "/v1/health",
        "/v1/watch",
        "/v1/trace",
        "/v1/hotkeys",
        "/v1/bigkeys",
        "/v1/slowlog",
        "/v1/clients",
        "/v1/disk",
        "/v1/init",
        "/v1/transition",
        "/v1/plan",
        "/v1/reform",
        "/set",
        "/get",
        "/health",
        "/ready",
        "/metrics",
        "/debug/pprof/profile",
        "/v1/simulate",
    ];
    const PREFIXES: &[&str] = &[
        "/v1/kv/",
        "/v1/incr/",
        "/v1/replicas/",
        "/v1/users",
        "/v1/cuts",
        "/ui/",
    ];
    let exact = EXACT.iter().find(|&&exact| exact == path);
    let known = exact.or_else(|| PREFIXES.iter().find(|&&prefix| path.starts_with(prefix)));
    known.map_or("other", |route| route.trim_end_matches('/'))
}

/// A method as a label.
fn method_label(method: &Method) -> &'static str {
    match *method {
        Method::GET => "GET",
        Method::HEAD => "HEAD",
        Method::PUT => "PUT",
        Method::POST => "POST",
        Method::DELETE => "DELETE",
        _ => "other",
    }
}

#[derive(Clone, PartialEq, Eq, Hash, Debug, EncodeLabelSet)]
struct RequestLabels {
    route: &'static str,
    method: &'static str,
    code: u16,
}

/// What the front-end counts, and where `/metrics` comes from.
pub(super) struct Metrics {
    registry: Registry,
    requests: Family<RequestLabels, Counter>,
    seconds: Histogram,
    pub(super) shed: Counter,
}

impl Metrics {
    pub(super) fn new(
        database: Arc<dyn Database>,
        replica_link: &LinkStatus,
        compaction: &CompactionStatus,
    ) -> Metrics {
        let mut registry = Registry::with_prefix("mydatastore");
        // The registry puts a full stop behind each help text.
        let requests = Family::default();
        registry.register("http_requests", "HTTP requests answered", requests.clone());
        // 0.1 ms to 13 s.
        let seconds = Histogram::new(exponential_buckets(1e-4, 2.0, 18));
        registry.register(
            "http_request_duration_seconds",
            "Time from the request headers to the response headers",
            seconds.clone(),
        );
        let shed: Counter = Counter::default();
        registry.register(
            "http_requests_shed",
            "HTTP requests refused because too many were in progress",
            shed.clone(),
        );
        replica_link.register(&mut registry);
        compaction.register(&mut registry);
        registry.register_collector(Box::new(Samples(database)));
        Metrics {
            registry,
            requests,
            seconds,
            shed,
        }
    }
}

/// Counts and times every request.
pub(super) async fn measure(app: &App, request: Request, next: impl Next) -> Response {
    let route = route_label(request.uri().path());
    let method = method_label(request.method());
    let start = Instant::now();
    let response = next.run(request).await;
    let labels = RequestLabels {
        route,
        method,
        code: response.status().as_u16(),
    };
    app.metrics.seconds.observe(start.elapsed().as_secs_f64());
    app.metrics.requests.get_or_create(&labels).inc();
    response
}

pub(super) async fn metrics(State(app): Shared) -> Handled {
    let mut text = String::new();
    if let Err(error) = encode(&mut text, &app.metrics.registry) {
        tracing::error!(%error, "cannot encode the metrics");
        let message = "cannot encode the metrics";
        return Err(Refusal::new(StatusCode::INTERNAL_SERVER_ERROR, message));
    }
    let kind = "application/openmetrics-text; version=1.0.0; charset=utf-8";
    Ok(([(CONTENT_TYPE, kind)], text).into_response())
}

/// The node's samples, read anew at each scrape.
struct Samples(Arc<dyn Database>);

impl fmt::Debug for Samples {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Samples")
    }
}

impl Collector for Samples {
    fn encode(&self, mut encoder: DescriptorEncoder) -> Result<(), fmt::Error> {
        let samples = self.0.samples();
        for family in samples.chunk_by(|one, next| one.name == next.name) {
            let first = &family[0];
            let kind = match first.reading {
                Reading::Counter(_) => MetricType::Counter,
                Reading::Gauge(_) => MetricType::Gauge,
                Reading::Histogram { .. } => MetricType::Histogram,
            };
            let mut encoder = encoder.encode_descriptor(first.name, first.help, None, kind)?;
            for sample in family {
                match sample.labels.is_empty() {
                    true => encode_reading(&sample.reading, &mut encoder)?,
                    false => {
                        let mut labelled = encoder.encode_family(&sample.labels)?;
                        encode_reading(&sample.reading, &mut labelled)?;
                    }
                }
            }
        }
        Ok(())
    }
}

fn encode_reading(reading: &Reading, encoder: &mut MetricEncoder) -> Result<(), fmt::Error> {
    match reading {
        Reading::Counter(value) => encoder.encode_counter::<NoLabelSet, _, u64>(value, None),
        Reading::Gauge(value) => encoder.encode_gauge(value),
        Reading::Histogram { buckets, sum } => {
            let count = buckets.iter().map(|(_, count)| count).sum();
            encoder.encode_histogram::<NoLabelSet>(*sum, count, buckets, None)
        }
    }
}
