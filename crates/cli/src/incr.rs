//! `incr`.

use std::ffi::OsString;

use clap::Args;
use mds_http::percent_encode;
use mds_units as units;
use ureq::http::Method;

use super::NodeArgs;
use super::data::{elsewhere, key_path_under, text, with_patience, write_answer};
use super::keyspace::KeyspaceArgs;
use crate::client::{Call, ClientError};
use crate::output::{self, Failure};

/// Arguments of `incr`.
#[derive(Args, Debug)]
pub struct IncrArgs {
    /// The key; a missing key counts as 0
    key: OsString,
    /// Amount to add: an integer or a decimal such as 0.5; may be negative
    #[arg(
        long,
        value_name = "NUMBER",
        default_value = "1",
        allow_hyphen_values = true
    )]
    by: String,
    /// Time to wait for replicas, in milliseconds
    #[arg(long, value_name = "MS", value_parser = units::timeout_ms)]
    timeout_ms: Option<u32>,
    #[command(flatten)]
    keyspace: KeyspaceArgs,
    #[command(flatten)]
    node: NodeArgs,
}

/// Runs `incr`.
pub fn incr(args: &IncrArgs) -> Result<(), Failure> {
    let parameters = [
        args.keyspace.parameter(),
        ("by", Some(percent_encode(args.by.as_bytes()))),
        ("timeout_ms", text(args.timeout_ms)),
    ];
    let path = key_path_under("/v1/incr/", &args.key, &parameters);
    let call = with_patience(Call::new(Method::POST, path).body(b""), args.timeout_ms);
    let reply = write_answer(&args.node, &call)?;
    if let Some(other) = elsewhere(&args.node.client()?, &args.key, args.keyspace) {
        output::note(other.is_unchanged());
    }
    let body = String::from_utf8_lossy(&reply.body);
    match digits(&body) {
        _ if args.node.json => output::print(&reply.body)?,
        Some(number) => output::line(number)?,
        None => {
            let reason = format!("expected a number in `{}`", body.trim());
            let addr = reply.addr;
            return Err(ClientError::Strange { addr, reason }.into());
        }
    }
    Ok(())
}

/// The number in an answer, digit for digit: it may have more than a machine's own has.
fn digits(body: &str) -> Option<&str> {
    let (_, rest) = body.split_once("\"value\":")?;
    let (number, _) = rest.split_once([',', '}'])?;
    Some(number.trim())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_keep_their_digits() {
        assert_eq!(digits("{\"value\":-7}\n"), Some("-7"));
        let long = "{\"value\": 0.12345678901234567891, \"more\": 1}";
        assert_eq!(digits(long), Some("0.12345678901234567891"));
        assert_eq!(digits("{}"), None);
    }
}
