//! The location that this node's setting `backup` names, and `/v1/backup/list`.

use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::extract::State;
use axum::http::StatusCode;
use mds_backup::format::Listing;
use serde::Serialize;
use tokio::sync::Mutex;

use super::reply::{Handled, Refusal};
use super::{App, Shared, reply};

/// A listing is reused for so long, because each costs requests to the bucket.
const LISTING_AGE_MAX: Duration = Duration::from_secs(10);

/// A follower has reported to the cluster by this time after the node's start.
const FIRST_REPORT_MAX: Duration = Duration::from_secs(30);

type Lister = dyn Fn() -> Result<Listing, String> + Send + Sync;

pub(super) struct OwnBackup {
    location: String,
    lister: Arc<Lister>,
    started: Instant,
    /// The last listing. The lock lets one run at a time, even if its client has left.
    listed: Arc<Mutex<Option<Listed>>>,
}

struct Listed {
    at: Instant,
    listing: Result<Listing, String>,
}

#[derive(Serialize)]
struct Body<'a> {
    location: &'a str,
    #[serde(flatten)]
    listing: &'a Listing,
}

impl App {
    /// Tells the front-end that this node backs up to a location. `list` reads that, and may block.
    pub fn set_backup(
        &self,
        location: String,
        list: impl Fn() -> Result<Listing, String> + Send + Sync + 'static,
    ) {
        self.own_backup.get_or_init(|| OwnBackup {
            location,
            lister: Arc::new(list),
            started: Instant::now(),
            listed: Arc::default(),
        });
    }

    /// The location to which the cluster should be backing up by now.
    pub(super) fn expected_backup(&self) -> Option<&str> {
        let backup = self.own_backup.get()?;
        (backup.started.elapsed() >= FIRST_REPORT_MAX).then_some(&backup.location)
    }
}

pub(super) async fn list(State(app): Shared) -> Handled {
    let why = "this node has no setting `backup`: run `mydatastore backup list LOCATION`";
    let backup = app.own_backup.get();
    let backup = backup.ok_or_else(|| Refusal::new(StatusCode::NOT_FOUND, why))?;
    let mut listed = Arc::clone(&backup.listed).lock_owned().await;
    let lister = Arc::clone(&backup.lister);
    let read = tokio::task::spawn_blocking(move || {
        listed.take_if(|listed| listed.at.elapsed() > LISTING_AGE_MAX);
        let listed = listed.get_or_insert_with(|| Listed {
            listing: lister(),
            at: Instant::now(),
        });
        listed.listing.clone()
    });
    let listing = read.await.unwrap_or_else(|error| Err(error.to_string()));
    let listing = listing.map_err(|why| Refusal::new(StatusCode::BAD_GATEWAY, why))?;
    Ok(reply::ok(&Body {
        location: &backup.location,
        listing: &listing,
    }))
}
