//! The limits on what clients hold: memory, unread output, and requests in flight.

pub(crate) mod memory;
pub(crate) mod output;
mod passing_queue;
pub(crate) mod throttle;
