//! Push messages, which answer no command: pub/sub, `MONITOR`, and client-side caching.

pub(crate) mod audience;
pub(crate) mod invalidations;
pub(crate) mod monitor;
mod push;
pub(crate) mod redirects;
pub(crate) mod subscriptions;
pub(crate) mod tracking;
