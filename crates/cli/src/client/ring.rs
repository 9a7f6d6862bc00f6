//! Asking for a change of the ring.
//!
//! Each request has a name. If an answer is lost, the same request with the same name is one and
//! the same, through any node; a failure says it.

use std::time::Duration;

use mds_http::bodies::{RingChangeBody, TransitionBody};
use mds_runtime::random_bytes;
use ureq::http::{Method, StatusCode};

use super::{Call, Client};
use crate::output::Failure;

/// A node tries for 30 s to have a request taken up, and answers for 10 s more.
const ASK_PATIENCE: Duration = Duration::from_secs(45);

/// A name for a request.
fn fresh_request() -> Result<String, Failure> {
    let bytes = random_bytes().map_err(|error| {
        Failure::unavailable(format!(
            "cannot read /dev/urandom: {error}; pass a request ID with --request"
        ))
    })?;
    Ok(format!("{:032x}", u128::from_le_bytes(bytes)))
}

/// Has a change of the ring taken up: the request's name, and how the rings stand then. A request
/// that needs a name and has none is given one; `abort` and `exclude` mean the change under way,
/// which the node knows.
pub fn change_ring(
    client: &Client,
    mut body: RingChangeBody,
) -> Result<(Option<String>, TransitionBody), Failure> {
    if body.request.is_none() && !matches!(body.action.as_str(), "abort" | "exclude") {
        body.request = Some(fresh_request()?);
    }
    let call = Call::new(Method::POST, "/v1/transition")
        .json(&body)
        .timeout(ASK_PATIENCE);
    let again = match &body.request {
        Some(request) => format!("\nto retry this request, add --request {request}"),
        None => String::new(),
    };
    let reply = client
        .call(&call)
        .map_err(|error| Failure::unavailable(format!("{error}{again}")))?;
    match reply.status {
        status if status.is_success() => Ok((body.request, reply.json()?)),
        StatusCode::GATEWAY_TIMEOUT => {
            Err(Failure::unknown(format!("{}{again}", reply.error().error)))
        }
        _ => Err(reply.failure()),
    }
}

/// What has become of a request, as far as a node knows.
pub(crate) fn fate_in<'a>(transition: &'a TransitionBody, request: &str) -> Option<&'a str> {
    let number = |text: &str| u128::from_str_radix(text, 16).ok();
    let mut latest = transition.requests.iter().rev();
    let known = latest.find(|known| number(&known.request) == number(request))?;
    Some(&known.fate)
}

#[cfg(test)]
mod tests {
    use super::*;
    use mds_http::bodies::RequestBody;

    #[test]
    fn requests_are_told_apart_by_their_number() {
        assert_ne!(fresh_request().unwrap(), fresh_request().unwrap());
        let known = TransitionBody {
            requests: vec![RequestBody {
                request: format!("{:032x}", 0xab),
                fate: "finished".to_owned(),
            }],
            ..TransitionBody::default()
        };
        assert_eq!(fate_in(&known, "AB"), Some("finished"));
        assert_eq!(fate_in(&known, "ac"), None);
    }
}
