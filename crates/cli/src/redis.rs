//! `redis` and `ping`: a Redis command, run through `/v1/commands`.

use std::ffi::OsString;
use std::io::IsTerminal;
use std::os::unix::ffi::OsStrExt;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use clap::Args;
use mds_http::Keyspace;
use mds_http::limits::COMMANDS_TIMEOUT_MS;
use mds_units as units;
use serde::Deserialize;
use serde_json::{Value, json};
use ureq::http::Method;

use super::NodeArgs;
use super::data::{with_patience, write_answer};
use super::keyspace::DB_VARIABLE;
use crate::client::Call;
use crate::output::{self, Failure};

/// Arguments of `redis`.
#[derive(Args, Debug)]
pub struct RedisArgs {
    /// The command and its arguments
    #[arg(required = true, allow_negative_numbers = true, value_name = "WORD")]
    words: Vec<OsString>,
    /// Number of a database of the single-Redis port, or `cluster` for the keys of the Cluster port
    #[arg(long, env = DB_VARIABLE, value_name = "DB", default_value = "0")]
    db: Keyspace,
    /// Time to wait for the reply, in milliseconds; it also ends a blocking command
    #[arg(long, value_name = "MS", default_value_t = COMMANDS_TIMEOUT_MS)]
    #[arg(value_parser = units::timeout_ms)]
    timeout_ms: u32,
    #[command(flatten)]
    node: NodeArgs,
}

#[derive(Deserialize)]
struct Response {
    replies: [Value; 1],
}

/// Runs `redis`.
pub fn redis(args: &RedisArgs) -> Result<(), Failure> {
    let words: Vec<&[u8]> = args.words.iter().map(|word| word.as_bytes()).collect();
    let reply = run(&args.node, args.db, &words, args.timeout_ms)?;
    print(&reply, &args.node)
}

/// Runs `ping`.
pub fn ping(node: &NodeArgs) -> Result<(), Failure> {
    let reply = run(node, Keyspace::Cluster, &[b"PING"], COMMANDS_TIMEOUT_MS)?;
    print(&reply, node)
}

/// The reply to a command. An error reply is a failure.
fn run(node: &NodeArgs, db: Keyspace, words: &[&[u8]], timeout_ms: u32) -> Result<Value, Failure> {
    let encoded = |word| json!({ "base64": BASE64_STANDARD.encode(word) });
    let words: Vec<Value> = words.iter().map(encoded).collect();
    let body = json!({ "commands": [words] });
    let path = format!("/v1/commands?db={db}&timeout_ms={timeout_ms}");
    let call = Call::new(Method::POST, path).json(&body);
    let answer = write_answer(node, &with_patience(call, Some(timeout_ms)))?;
    let Response { replies: [reply] } = answer.json()?;
    match reply["error"].as_str() {
        Some(error) => Err(failure(error)),
        None => Ok(reply),
    }
}

fn failure(error: &str) -> Failure {
    match error.split(' ').next() {
        Some("UNKNOWN") => Failure::unknown(error),
        Some("QUORUM" | "TIMEOUT" | "BUSY" | "LOADING" | "OOM") => Failure::unavailable(error),
        _ => Failure::usage(error),
    }
}

fn print(reply: &Value, node: &NodeArgs) -> Result<(), Failure> {
    if node.json {
        output::json(reply)?;
    } else if std::io::stdout().is_terminal() {
        output::line(output::harmless(&readable(reply)))?;
    } else {
        output::print(&raw(reply))?;
    }
    Ok(())
}

/// The bytes of a bulk string.
fn bytes(reply: &Value) -> Option<Vec<u8>> {
    match reply.as_str() {
        Some(text) => Some(text.into()),
        None => BASE64_STANDARD.decode(reply["base64"].as_str()?).ok(),
    }
}

/// For a pipe: each value as it is, and a line break.
fn raw(reply: &Value) -> Vec<u8> {
    let mut line = match reply {
        Value::Array(items) => return items.iter().flat_map(raw).collect(),
        Value::Null => Vec::new(),
        _ => bytes(reply).unwrap_or_else(|| readable(reply).into()),
    };
    line.push(b'\n');
    line
}

/// For a terminal: numbered elements, and strings in quotes without control characters.
fn readable(reply: &Value) -> String {
    match reply {
        Value::Null => "(nil)".to_owned(),
        Value::Array(items) if items.is_empty() => "(empty array)".to_owned(),
        Value::Array(items) => {
            let width = items.len().to_string().len();
            let indent = format!("\n{}", " ".repeat(width + 2));
            let lines = (1..).zip(items).map(|(number, item)| {
                format!("{number:width$}) {}", readable(item).replace('\n', &indent))
            });
            lines.collect::<Vec<_>>().join("\n")
        }
        _ => match (
            bytes(reply),
            reply["status"].as_str(),
            reply["error"].as_str(),
        ) {
            (Some(bytes), ..) => quoted(&bytes),
            (_, Some(status), _) => status.to_owned(),
            (.., Some(error)) => format!("(error) {error}"),
            _ => reply.to_string(),
        },
    }
}

/// Text of several lines that end in CR LF, as that of `INFO`, is shown as its lines.
fn quoted(bytes: &[u8]) -> String {
    match std::str::from_utf8(bytes) {
        Ok(text)
            if text.ends_with("\r\n") && !text.lines().any(|it| it.contains(char::is_control)) =>
        {
            text.trim_end().replace("\r\n", "\n")
        }
        Ok(text) if !text.contains(char::is_control) => format!("{text:?}"),
        _ => format!("\"{}\"", bytes.escape_ascii()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replies_are_numbered_for_terminals_and_raw_for_pipes() {
        let reply = json!(["é", [7, null, []], {"base64": "G/8="}, {"status": "OK"}]);
        assert_eq!(
            readable(&reply),
            "1) \"é\"\n2) 1) 7\n   2) (nil)\n   3) (empty array)\n3) \"\\x1b\\xff\"\n4) OK"
        );
        assert_eq!(raw(&reply), b"\xc3\xa9\n7\n\n\x1b\xff\nOK\n");
        assert_eq!(readable(&json!("# Server\r\na:1\r\n")), "# Server\na:1");
    }

    #[test]
    fn the_exit_code_says_whether_to_retry() {
        for (error, code) in [("ERR syntax error", 2), ("QUORUM x", 3), ("UNKNOWN x", 4)] {
            assert_eq!(failure(error).code(), code, "{error}");
        }
    }
}
