//! Giving birth to a cluster.

use std::time::Duration;

use mds_http::bodies::{InitBody, StatusBody};
use mds_http::database::RESTARTING_FOR_INIT;
use ureq::http::{Method, StatusCode};

use super::{Call, Client, Reply};
use crate::output::Failure;
use crate::wait;

/// `init` waits for nodes to be found and for Raft to agree.
const INIT_PATIENCE: Duration = Duration::from_secs(65);

/// How long `init` waits for a node that restarts for it, and the pause between two requests.
const RESTART_PATIENCE: Duration = Duration::from_secs(30);
const RESTART_PAUSE: Duration = Duration::from_millis(200);

/// What became of a try to give birth to a cluster.
pub(crate) enum Tried {
    /// The cluster lives.
    Born(Box<StatusBody>),
    /// The node is part of one, or one is in its reach.
    ThereIsOne(Failure),
    /// Nothing was done.
    Not(Failure),
}

/// Tries once.
///
/// # Errors
/// What no further try would mend.
pub(crate) fn try_init(client: &Client, body: &InitBody) -> Result<Tried, Failure> {
    let call = Call::new(Method::POST, "/v1/init")
        .json(body)
        .timeout(INIT_PATIENCE);
    let is_restarting = |reply: &Reply| reply.error().error == RESTARTING_FOR_INIT;
    let mut reply = client.call(&call);
    if reply.as_ref().is_ok_and(is_restarting) {
        reply = wait::until(
            wait::every(RESTART_PAUSE, RESTART_PATIENCE),
            || client.call(&call),
            |reply| reply.as_ref().is_ok_and(|reply| !is_restarting(reply)),
        );
    }
    let reply = match reply {
        Ok(reply) => reply,
        Err(error) => return Ok(Tried::Not(error.into())),
    };
    Ok(match reply.status {
        StatusCode::CONFLICT => Tried::ThereIsOne(reply.failure()),
        status if status.is_success() => Tried::Born(Box::new(reply.json()?)),
        _ => Tried::Not(reply.failure()),
    })
}

/// Gives birth to a cluster.
pub fn init_cluster(client: &Client, body: &InitBody) -> Result<StatusBody, Failure> {
    match try_init(client, body)? {
        Tried::Born(status) => Ok(*status),
        Tried::ThereIsOne(failure) | Tried::Not(failure) => Err(failure),
    }
}
