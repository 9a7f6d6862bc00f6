//! `get`, `put`, `set`, `del`, `scan`.

use std::ffi::OsString;
use std::io::{IsTerminal, Read};
use std::os::unix::ffi::OsStringExt;
use std::time::Duration;

use clap::Args;
use mds_http::Keyspace;
use mds_http::bodies::{PageBody, RecordBody, ReplicasBody, WrittenBody};
use mds_http::{percent_decode, percent_encode};
use mds_types::Version;
use mds_types::limits::VALUE_BYTES_MAX;
use mds_units as units;
use serde::Serialize;
use ureq::http::{Method, StatusCode};

use super::NodeArgs;
use super::keyspace::{KeyspaceArgs, OtherKeyspace, default_of};
use crate::client::{Call, Client, ClientError, Reply};
use crate::output::{self, Failure};

/// Milliseconds that a node may need beyond the timeout it was asked to keep.
const TIMEOUT_GRACE_MS: u64 = 3_000;

/// Arguments of `get`.
#[derive(Args, Debug)]
pub struct GetArgs {
    /// The key
    key: OsString,
    /// Number of replicas that must answer (R), `local` or `each`
    #[arg(long, value_name = "R")]
    r: Option<mds_types::Quorum>,
    /// Time to wait for replicas, in milliseconds
    #[arg(long, value_name = "MS", value_parser = units::timeout_ms)]
    timeout_ms: Option<u32>,
    #[command(flatten)]
    keyspace: KeyspaceArgs,
    #[command(flatten)]
    node: NodeArgs,
}

/// Arguments of `put`.
#[derive(Args, Debug)]
pub struct PutArgs {
    /// The key
    key: OsString,
    /// The value; read from standard input if omitted
    #[arg(allow_negative_numbers = true)]
    value: Option<OsString>,
    /// Time to live, such as 500ms, 30s, 15m, 2h or 7d
    #[arg(long, value_name = "TIME")]
    ttl: Option<String>,
    /// With --retry-token: the expiry time that the first attempt printed
    #[arg(
        long,
        value_name = "MS",
        requires = "retry_token",
        conflicts_with = "ttl"
    )]
    expires_at_ms: Option<u64>,
    /// Write only if the key does not exist; otherwise exit with code 1
    #[arg(long, conflicts_with_all = ["if_version", "w", "retry_token"])]
    if_absent: bool,
    /// Write only if the key has this version, as printed by `get --json` or by a write; otherwise
    /// exit with code 1
    #[arg(long, value_name = "VERSION", conflicts_with_all = ["w", "retry_token"])]
    if_version: Option<Version>,
    #[command(flatten)]
    write: WriteArgs,
    #[command(flatten)]
    keyspace: KeyspaceArgs,
    #[command(flatten)]
    node: NodeArgs,
}

/// Arguments of `del`.
#[derive(Args, Debug)]
pub struct DelArgs {
    /// The key
    key: OsString,
    /// Delete only if the key has this version, as printed by `get --json` or by a write; otherwise
    /// exit with code 1
    #[arg(long, value_name = "VERSION", conflicts_with_all = ["w", "retry_token"])]
    if_version: Option<Version>,
    #[command(flatten)]
    write: WriteArgs,
    #[command(flatten)]
    keyspace: KeyspaceArgs,
    #[command(flatten)]
    node: NodeArgs,
}

/// What all writes take.
#[derive(Args, Debug)]
struct WriteArgs {
    /// Number of replicas that must store the write (W), `local` or `each`
    #[arg(long, value_name = "W")]
    w: Option<mds_types::Quorum>,
    /// Time to wait for replicas, in milliseconds
    #[arg(long, value_name = "MS", value_parser = units::timeout_ms)]
    timeout_ms: Option<u32>,
    /// Retry a write whose outcome is unknown, using the token that it printed; the retry is
    /// idempotent
    #[arg(long, value_name = "TOKEN")]
    retry_token: Option<String>,
}

/// Arguments of `scan`.
#[derive(Args, Debug)]
pub struct ScanArgs {
    /// List only keys with this prefix; a trailing * is ignored
    #[arg(default_value = "")]
    prefix: OsString,
    /// List only keys that match this glob pattern, as Redis' SCAN does
    #[arg(long = "match", value_name = "PATTERN")]
    pattern: Option<OsString>,
    /// List only keys of this type: string, hash, list, set, zset, stream or json
    #[arg(long = "type", value_name = "TYPE")]
    kind: Option<String>,
    /// Stop after this many records
    #[arg(long, default_value_t = 100, value_name = "RECORDS")]
    limit: u64,
    /// Also print values
    #[arg(long)]
    values: bool,
    /// Number of replicas that must answer (R), `local` or `each`
    #[arg(long, value_name = "R")]
    r: Option<mds_types::Quorum>,
    #[command(flatten)]
    keyspace: KeyspaceArgs,
    #[command(flatten)]
    node: NodeArgs,
}

fn key_path(key: &OsString, parameters: &[(&str, Option<String>)]) -> String {
    key_path_under("/v1/kv/", key, parameters)
}

pub(super) fn key_path_under(
    path: &str,
    key: &OsString,
    parameters: &[(&str, Option<String>)],
) -> String {
    let key = percent_encode(&key.clone().into_vec());
    with_query(format!("{path}{key}"), parameters)
}

fn with_query(mut path: String, parameters: &[(&str, Option<String>)]) -> String {
    let mut mark = '?';
    for (name, value) in parameters {
        if let Some(value) = value {
            path.push_str(&format!("{mark}{name}={value}"));
            mark = '&';
        }
    }
    path
}

pub(super) fn text<T: ToString>(number: Option<T>) -> Option<String> {
    number.map(|number| number.to_string())
}

pub(super) fn with_patience(call: Call<'_>, timeout_ms: Option<u32>) -> Call<'_> {
    match timeout_ms {
        Some(ms) => call.timeout(Duration::from_millis(u64::from(ms) + TIMEOUT_GRACE_MS)),
        None => call,
    }
}

/// Where else the key is, for a command that names no keyspace.
pub(super) fn elsewhere(
    client: &Client,
    key: &OsString,
    keyspace: KeyspaceArgs,
) -> Option<OtherKeyspace> {
    if keyspace.db.is_some() {
        return None;
    }
    let other = OtherKeyspace::of(&replicas_of(client, key, None)?);
    exists(client, key, Some(other.0)).then_some(other)
}

/// It asks the replicas, so that nothing is repaired.
fn exists(client: &Client, key: &OsString, keyspace: Option<Keyspace>) -> bool {
    let reply = replicas_of(client, key, keyspace);
    let found = reply.and_then(|reply| reply.json::<ReplicasBody>().ok());
    found.is_some_and(|found| found.replicas.iter().any(|one| one.state == "value"))
}

fn replicas_of(client: &Client, key: &OsString, keyspace: Option<Keyspace>) -> Option<Reply> {
    let path = key_path_under("/v1/replicas/", key, &[("db", text(keyspace))]);
    client.call(&Call::get(path)).ok()
}

/// Runs `get`.
pub fn get(args: &GetArgs) -> Result<(), Failure> {
    let parameters = [
        args.keyspace.parameter(),
        ("r", text(args.r)),
        ("timeout_ms", text(args.timeout_ms)),
    ];
    let call = Call::get(key_path(&args.key, &parameters));
    let client = args.node.client()?;
    let reply = client.call(&with_patience(call, args.timeout_ms))?;
    let is_absent = reply.status == StatusCode::NOT_FOUND;
    if is_absent && let Some(other) = elsewhere(&client, &args.key, args.keyspace) {
        output::note(other.has_a_match());
    }
    let reply = reply.success()?;
    if args.node.json {
        let record = RecordBody {
            key: percent_encode(&args.key.clone().into_vec()),
            version: reply.header("x-mds-version").unwrap_or_default().to_owned(),
            value_bytes: reply.body.len() as u64,
            value: Some(percent_encode(&reply.body)),
            expires_at_ms: reply
                .header("x-mds-expires-at-ms")
                .and_then(|ms| ms.parse().ok()),
            database: args.keyspace.db.unwrap_or(default_of(&reply)).database(),
            kind: Some(reply.header("x-mds-type").unwrap_or("string").to_owned()),
            ..RecordBody::default()
        };
        return output::json(&record);
    }
    match std::io::stdout().is_terminal() {
        true => output::line(output::harmless(&String::from_utf8_lossy(&reply.body))),
        false => output::print(&reply.body),
    }
}

/// `put` by the name of Redis' command, whose users expect database 0.
pub fn set(args: &PutArgs) -> Result<(), Failure> {
    let reply = store(args)?;
    if args.keyspace.db.is_none() && default_of(&reply) == Keyspace::Cluster {
        output::note("this is a key of the Cluster port: for the single-Redis port, add --db 0");
    }
    Ok(())
}

/// Runs `put`.
pub fn put(args: &PutArgs) -> Result<(), Failure> {
    store(args)?;
    if let Some(other) = elsewhere(&args.node.client()?, &args.key, args.keyspace) {
        output::note(other.is_unchanged());
    }
    Ok(())
}

fn store(args: &PutArgs) -> Result<Reply, Failure> {
    let value = match &args.value {
        Some(value) => value.clone().into_vec(),
        None => match read_value(std::io::stdin().lock())? {
            nothing if nothing.is_empty() => {
                return Err(Failure::usage(
                    "no value was given and standard input is empty: to write an empty value, use \
                     `put KEY \"\"`",
                ));
            }
            value => value,
        },
    };
    // The node counts the time to live: this machine's clock may be wrong.
    let ttl_ms = args.ttl.as_deref().map(ttl_ms).transpose()?;
    let parameters = [
        ("w", text(args.write.w)),
        ("timeout_ms", text(args.write.timeout_ms)),
        args.keyspace.parameter(),
        ("ttl_ms", text(ttl_ms)),
        ("expires_at_ms", text(args.expires_at_ms)),
    ];
    let call = Call::new(Method::PUT, key_path(&args.key, &parameters)).body(&value);
    let call = match args.if_absent {
        true => call.header("if-none-match", "*"),
        false => only_if_version(call, args.if_version),
    };
    write(call, &args.write, &args.node)
}

/// Runs `del`.
pub fn del(args: &DelArgs) -> Result<(), Failure> {
    let parameters = [
        ("w", text(args.write.w)),
        ("timeout_ms", text(args.write.timeout_ms)),
        args.keyspace.parameter(),
    ];
    let call = Call::new(Method::DELETE, key_path(&args.key, &parameters));
    let call = only_if_version(call, args.if_version);
    let client = args.node.client()?;
    if let Some(other) = elsewhere(&client, &args.key, args.keyspace) {
        if args.write.retry_token.is_none() && !exists(&client, &args.key, None) {
            // A replica that has not answered may have the key.
            write_answer(&args.node, &with_patience(call, args.write.timeout_ms))?;
            return Err(Failure::not_found(format!(
                "there is no such key, but {}",
                other.has_a_match()
            )));
        }
        output::note(other.is_unchanged());
    }
    write(call, &args.write, &args.node).map(drop)
}

fn only_if_version(call: Call<'_>, version: Option<Version>) -> Call<'_> {
    match version {
        Some(version) => call.header("if-match", format!("\"{version}\"")),
        None => call,
    }
}

fn write(call: Call<'_>, args: &WriteArgs, node: &NodeArgs) -> Result<Reply, Failure> {
    let call = match &args.retry_token {
        Some(token) => call.header("idempotency-key", token.clone()),
        None => call,
    };
    let reply = write_answer(node, &with_patience(call, args.timeout_ms))?;
    let written: WrittenBody = reply.json()?;
    let WrittenBody { acked, version } = &written;
    let text = format!("ok, on {acked} replicas, version {version}");
    output::json_or_line(node.json, &written, text)?;
    Ok(reply)
}

/// The answer to a write that succeeded.
pub(super) fn write_answer(node: &NodeArgs, call: &Call<'_>) -> Result<Reply, Failure> {
    match node.client()?.call(call) {
        Ok(reply) if reply.status.is_success() => Ok(reply),
        Ok(reply) => Err(write_failure(&reply)),
        Err(error @ ClientError::NoAnswer { .. }) => Err(Failure::unknown(format!(
            "{error}\nthe outcome of the write is unknown: read the key, or repeat the write"
        ))),
        Err(error) => Err(error.into()),
    }
}

fn write_failure(reply: &Reply) -> Failure {
    let failure = reply.failure();
    match (failure.code(), reply.header("x-mds-expires-at-ms")) {
        (4, Some(at)) => Failure::unknown(format!("{failure} --expires-at-ms {at}")),
        // A gateway time-out of a write without a token is of unknown outcome all the same.
        (3, _) if reply.status.as_u16() == 504 => Failure::unknown(failure.to_string()),
        _ => failure,
    }
}

fn read_value(from: impl Read) -> Result<Vec<u8>, Failure> {
    let mut value = Vec::new();
    let mut limited = from.take(VALUE_BYTES_MAX as u64 + 1);
    limited
        .read_to_end(&mut value)
        .map_err(|error| Failure::usage(format!("cannot read the value: {error}")))?;
    match value.len() > VALUE_BYTES_MAX {
        true => Err(Failure::usage(format!(
            "the value is larger than the limit of {VALUE_BYTES_MAX} bytes"
        ))),
        false => Ok(value),
    }
}

fn ttl_ms(ttl: &str) -> Result<u64, Failure> {
    duration_ms(ttl).ok_or_else(|| {
        Failure::usage(format!(
            "--ttl is `{ttl}`: expected a time such as 500ms, 30s, 15m, 2h, 7d"
        ))
    })
}

/// `500ms`, `30s`, `15m`, `2h`, `7d`. Zero is no time to live.
fn duration_ms(text: &str) -> Option<u64> {
    units::with_units(text).filter(|ms| *ms > 0)
}

/// Runs `scan`.
pub fn scan(args: &ScanArgs) -> Result<(), Failure> {
    let client = args.node.client()?;
    let prefix = args.prefix.clone().into_vec();
    // As people write it who know Redis. Elsewhere a star is a letter like any other.
    let prefix = percent_encode(prefix.strip_suffix(b"*").unwrap_or(&prefix));
    let mut cursor: Option<String> = None;
    let mut left = args.limit;
    let heads = [
        "key",
        "bytes",
        "version",
        "expires at (ms)",
        "value",
        "type",
        "db",
    ];
    let mut table = output::table(&heads);
    let pattern = args.pattern.clone();
    let pattern = pattern.map(|pattern| percent_encode(&pattern.into_vec()));
    let encoded = |text: &String| percent_encode(text.as_bytes());
    let mut records = Vec::new();
    while left > 0 {
        let parameters = [
            args.keyspace.parameter(),
            ("prefix", Some(prefix.clone()).filter(|it| !it.is_empty())),
            ("match", pattern.clone()),
            ("type", args.kind.as_ref().map(encoded)),
            ("limit", Some(left.min(1_000).to_string())),
            ("values", Some(args.values.to_string())),
            ("r", text(args.r)),
            ("cursor", cursor.as_ref().map(encoded)),
        ];
        let page: PageBody = client.get(&with_query("/v1/list".to_owned(), &parameters))?;
        left = left.saturating_sub(page.records.len() as u64);
        records.extend(page.records);
        cursor = page.next;
        if cursor.is_none() {
            break;
        }
    }
    if records.is_empty() && args.keyspace.db.is_none() && !prefix.is_empty() {
        let path = format!("/v1/list?limit=1&prefix={prefix}");
        let other = OtherKeyspace::of(&client.call(&Call::get(path.clone()))?);
        let page = client.get::<PageBody>(&format!("{path}&db={}", other.0));
        if page.is_ok_and(|page| !page.records.is_empty()) {
            output::note(other.has_a_match());
        }
    }
    if args.node.json {
        let records: Vec<Listed<'_>> = records.iter().map(Listed::new).collect();
        return output::json(&records);
    }
    for record in &records {
        let value = record.value.as_deref().map(|value| shortened(shown(value)));
        table.add_row([
            shown(record.name.as_ref().unwrap_or(&record.key)),
            record.value_bytes.to_string(),
            record.version.clone(),
            text(record.expires_at_ms).unwrap_or_default(),
            value.unwrap_or_default(),
            record.kind.clone().unwrap_or_default(),
            text(record.database).unwrap_or_default(),
        ]);
    }
    output::line(table)?;
    let more = match cursor {
        Some(_) => "; raise --limit to see more",
        None => "",
    };
    output::line(format!("{} records{more}", records.len()))
}

/// A record for programs. Key and value are percent-encoded, as they may be any bytes; what is text
/// stands there as text, too, as the other commands take it.
#[derive(Serialize)]
struct Listed<'a> {
    #[serde(flatten)]
    record: &'a RecordBody,
    #[serde(skip_serializing_if = "Option::is_none")]
    key_text: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value_text: Option<String>,
}

impl Listed<'_> {
    fn new(record: &RecordBody) -> Listed<'_> {
        let text = |encoded: &str| String::from_utf8(percent_decode(encoded)?).ok();
        Listed {
            record,
            key_text: text(&record.key),
            value_text: record.value.as_deref().and_then(text),
        }
    }
}

/// Percent-encoded bytes for a person: as text where they are plain text, else as they are.
pub(super) fn shown(encoded: &str) -> String {
    let decoded = percent_decode(encoded).and_then(|bytes| String::from_utf8(bytes).ok());
    match decoded {
        Some(text) if !text.contains(output::is_hidden) => text,
        _ => encoded.to_owned(),
    }
}

/// Letters of a value that a table shows; `--json` and `get` give all.
const SHOWN_MAX: usize = 60;

fn shortened(text: String) -> String {
    match text.char_indices().nth(SHOWN_MAX) {
        Some((end, _)) => format!("{}...", &text[..end]),
        None => text,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_have_units() {
        assert_eq!(duration_ms("500ms"), Some(500));
        assert_eq!(duration_ms("30s"), Some(30_000));
        assert_eq!(duration_ms("1.5s"), Some(1_500));
        assert_eq!(duration_ms("7d"), Some(604_800_000));
        for text in [
            "",
            "5",
            "s",
            "0s",
            "-1s",
            "0.5ms",
            "5w",
            "99999999999999999999s",
            "1s1",
        ] {
            assert_eq!(duration_ms(text), None, "{text}");
        }
    }

    #[test]
    fn keys_become_paths() {
        let key = OsString::from_vec(b"a/b ?\xff".to_vec());
        let parameters = [
            ("r", Some("2".to_owned())),
            ("w", None),
            ("x", Some("1".to_owned())),
        ];
        assert_eq!(key_path(&key, &parameters), "/v1/kv/a/b%20%3F%FF?r=2&x=1");
    }

    #[test]
    fn values_are_bounded() {
        assert_eq!(read_value(&b"\x00\xff"[..]).unwrap(), b"\x00\xff");
        let failure = read_value(std::io::repeat(0)).unwrap_err();
        assert_eq!(failure.code(), 2);
    }

    #[test]
    fn people_see_text_where_it_is_text() {
        assert_eq!(shown("a%20b"), "a b");
        assert_eq!(shown("%FF"), "%FF");
        assert_eq!(shown("a%0Ab"), "a%0Ab");
        for hidden in ["a%E2%81%A2red", "b%E2%80%AEgnp.exe"] {
            assert_eq!(shown(hidden), hidden);
        }
    }
}
