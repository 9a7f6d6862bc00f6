//! `GET /debug/pprof/profile`: where this node's processor time goes.
//!
//! [`sampling`] takes the samples, [`flame`] draws them.

mod flame;
pub(crate) mod sampling;

use std::time::Duration;

use axum::extract::{RawQuery, State};
use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use axum::response::IntoResponse;

use self::sampling::ProfileError;
use super::Shared;
use super::query::Query;
use super::reply::{Handled, Refusal};

pub use sampling::{SECONDS_MAX, keep_samples_in};

/// How long, if it is not said.
const SECONDS: u32 = 10;

/// Takes a profile, and answers when it has ended.
pub(super) async fn profile(State(app): Shared, RawQuery(query): RawQuery) -> Handled {
    if !app.settings.is_profiling_allowed {
        let how = "profiling is off: start the node with `profiling = true` (--profiling true)";
        return Err(Refusal::new(StatusCode::FORBIDDEN, how));
    }
    let (seconds, is_svg) = asked(query.as_deref())?;
    if !app.settings.memory.admits(sampling::SYMBOLS_BYTES) {
        let why = format!(
            "a profile needs {} MiB for the names of the functions, and that is not free below \
             memory_max: raise the limit, or use perf",
            sampling::SYMBOLS_BYTES >> 20
        );
        return Err(Refusal::new(StatusCode::SERVICE_UNAVAILABLE, why));
    }
    let time = Duration::from_secs(seconds.into());
    let stacks = sampling::take(time, app.settings.memory.clone()).await;
    let stacks = stacks.map_err(|error| match error {
        ProfileError::Busy => Refusal::new(StatusCode::CONFLICT, error.to_string()),
        ProfileError::Failed(_) => {
            Refusal::new(StatusCode::INTERNAL_SERVER_ERROR, error.to_string())
        }
    })?;
    let name = &app.settings.info.name;
    let (kind, text) = match is_svg {
        true => {
            let samples: u64 = stacks.values().sum();
            let title = format!("{name}: CPU profile of {seconds} s, {samples} samples");
            ("image/svg+xml", flame::draw(&stacks, &title))
        }
        false => ("text/plain; charset=utf-8", sampling::collapsed(&stacks)),
    };
    Ok(([(CONTENT_TYPE, kind)], text).into_response())
}

/// For how many seconds, and whether as a picture.
fn asked(query: Option<&str>) -> Result<(u32, bool), String> {
    let query = Query::strict(query, &["seconds", "format"])?;
    let seconds = query.number("seconds", 1, SECONDS_MAX)?.unwrap_or(SECONDS);
    match query.bytes("format") {
        None | Some(b"svg") => Ok((seconds, true)),
        Some(b"collapsed") => Ok((seconds, false)),
        Some(_) => Err("`format` must be `svg` or `collapsed`".to_owned()),
    }
}
