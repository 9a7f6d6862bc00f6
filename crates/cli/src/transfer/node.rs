//! The cluster, through the HTTP port of a node.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use mds_backup::{Api, Request, Response};
use mds_exec::LoadBatch;
use mds_transfer::cut::Source;
use mds_transfer::redis::Replication;
use mds_transfer::temp::TempSpace;
use mds_transfer::wire::{self, Change, Outcome, State};
use mds_transfer::{Cluster, Error, Keyspace, Live, Page, Result};
use mds_types::Record;
use serde_json::{Value, json};
use ureq::http::{Method, StatusCode};

use super::backup::terminal::{catch_interrupts, check_interrupt};
use super::rate::Rate;
use super::temp::TempDirectory;
use crate::NodeArgs;
use crate::client::{Call, Client, Reply};
use crate::output::{self, Failure};

/// Consecutive attempts before a command gives up. The pauses between them add up to two minutes.
const ATTEMPTS_MAX: u32 = 125;
const PAUSE_MS_MAX: u64 = 1_000;

/// The user hears of a failure at this attempt.
const ATTEMPT_NOTED: u32 = 6;

/// Longer than the batches of one request may take.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(90);

pub(super) struct Node {
    pub(super) client: Client,
    /// Until it has, a failure is more likely a wrong address than an outage.
    has_answered: AtomicBool,
    /// The limit for the batches of a load.
    pub(super) rate: Rate,
    is_interruptible: AtomicBool,
    pub(super) temp_directory: TempDirectory,
}

pub(super) fn strange(what: &str) -> Error {
    Error::Unavailable(format!("the node's response is not {what}"))
}

/// Waits before the next of consecutive attempts, or gives up.
pub(super) fn back_off(attempt: u32, why: &str) -> Result<()> {
    if attempt >= ATTEMPTS_MAX {
        return Err(Error::Unavailable(why.to_owned()));
    }
    if attempt == ATTEMPT_NOTED {
        output::note(format!("{why}; trying again for two minutes"));
    }
    let pause_ms = PAUSE_MS_MAX.min(10 << attempt.min(10));
    std::thread::sleep(Duration::from_millis(pause_ms));
    Ok(())
}

fn load_parameter(load: Option<u64>) -> String {
    load.map(|id| format!("load={id}")).unwrap_or_default()
}

impl Node {
    pub(super) fn connect(args: &NodeArgs) -> Result<Node, Failure> {
        Ok(Node::of(args.client()?))
    }

    pub(super) fn of(client: Client) -> Node {
        Node {
            client,
            has_answered: AtomicBool::new(false),
            rate: Rate::default(),
            is_interruptible: AtomicBool::new(false),
            temp_directory: TempDirectory::default(),
        }
    }

    /// The node in this process, which may be too busy to answer the first request.
    pub(super) fn local(routes: mds_http::LocalRoutes) -> Node {
        Node {
            has_answered: AtomicBool::new(true),
            ..Node::of(Client::local(routes))
        }
    }

    /// Makes one request fail after Ctrl-C. The later ones can then clean up.
    pub(super) fn allow_interrupt(&self) {
        self.is_interruptible.store(true, Ordering::Relaxed);
        catch_interrupts();
    }

    /// Fails if Ctrl-C has been pressed. No later request fails for that reason.
    pub(super) fn end_interrupts(&self) -> Result<()> {
        match self.is_interruptible.swap(false, Ordering::Relaxed) {
            true => check_interrupt(),
            false => Ok(()),
        }
    }

    /// The records of the keyspaces that are open.
    pub(super) fn records(&self) -> Result<Live<'_>> {
        Ok(Live {
            cluster: self,
            load: None,
            partition_count: self.state()?.partition_count,
        })
    }

    /// Sends a request once. An error says why it failed in a way that a retry may cure: without a
    /// response, with a timeout, or with a server error.
    pub(super) fn send(&self, call: &Call<'_>) -> Result<Reply, String> {
        let reply = self.client.call(call).map_err(|error| error.to_string())?;
        match reply.status {
            StatusCode::REQUEST_TIMEOUT => Err(reply.error().error),
            status if status.is_success() || status.is_client_error() => Ok(reply),
            _ => Err(reply.error().error),
        }
    }

    pub(super) fn call(&self, call: &Call<'_>, on_conflict: fn(String) -> Error) -> Result<Reply> {
        let (call, mut attempt) = (call.clone().timeout(ANSWER_TIMEOUT), 0);
        let reply = loop {
            attempt += 1;
            check_interrupt().or_else(|_| self.end_interrupts())?;
            match self.send(&call) {
                Ok(reply) => break reply,
                Err(why) if self.has_answered.load(Ordering::Relaxed) => back_off(attempt, &why)?,
                Err(why) => return Err(Error::Unavailable(why)),
            }
        };
        match reply.status {
            status if status.is_success() => {
                self.has_answered.store(true, Ordering::Relaxed);
                Ok(reply)
            }
            StatusCode::CONFLICT => Err(on_conflict(reply.error().error)),
            StatusCode::NOT_FOUND => Err(Error::Refused(format!(
                "{} is too old for this command: upgrade it",
                reply.addr
            ))),
            _ => Err(Error::Refused(reply.error().error)),
        }
    }

    /// The cluster's identity and settings.
    pub(super) fn source(&self) -> Result<Source> {
        let reply = self.call(&Call::get("/v1/cuts"), Error::Refused)?;
        reply.json().map_err(|_| strange("a cluster's settings"))
    }

    /// The reply to a command on the single-Redis port.
    fn command(&self, words: &[&str]) -> Result<Value> {
        let body = json!({ "commands": [words] }).to_string();
        let body = self.post("/v1/commands?db=0".to_owned(), body.as_bytes())?;
        let body: Value = serde_json::from_slice(&body).map_err(|_| strange("JSON"))?;
        Ok(body["replies"][0].clone())
    }

    /// The number of Redis Sentinels that monitor any node.
    pub(super) fn sentinel_count(&self) -> Result<u64> {
        let reply = self.command(&["PUBSUB", "NUMSUB", "__sentinel__:hello"])?;
        Ok(reply[1].as_u64().unwrap_or(0))
    }

    /// What `INFO replication` says on the single-Redis port.
    pub(super) fn replication(&self) -> Result<Replication> {
        let reply = self.command(&["INFO", "replication"])?;
        match reply.as_str() {
            Some(text) => Ok(Replication::parse(text.as_bytes())),
            None => Err(Error::Refused(format!(
                "the node refused INFO: {}",
                reply["error"]
            ))),
        }
    }

    fn post(&self, path: String, body: &[u8]) -> Result<Bytes> {
        let call = Call::new(Method::POST, path).body(body);
        Ok(self.call(&call, |_| Error::Ended)?.body.into())
    }
}

impl Api for Node {
    fn exchange(&self, request: &Request) -> Result<Response, String> {
        let mut call = Call::new(request.method.clone(), &request.path).timeout(request.timeout);
        if let Some(body) = &request.body {
            call = call.body(body);
        }
        let reply = self.client.call(&call).map_err(|error| error.to_string())?;
        Ok(Response {
            status: reply.status,
            body: reply.body.into(),
        })
    }

    fn wait(&self, ms: u64) -> Result<()> {
        self.pause(ms);
        check_interrupt()
    }

    fn note(&self, text: &str) {
        output::note(text);
    }
}

impl Node {
    /// Runs `FUNCTION LOAD`, and returns its error reply.
    fn load_library(&self, options: &[&str], text: &[u8]) -> Result<Option<String>> {
        let mut command = vec![json!("FUNCTION"), json!("LOAD")];
        command.extend(options.iter().map(|option| json!(option)));
        command.push(json!({ "base64": BASE64_STANDARD.encode(text) }));
        let body = json!({ "commands": [command] }).to_string();
        let body = self.post("/v1/commands".to_owned(), body.as_bytes())?;
        let body: Value = serde_json::from_slice(&body).map_err(|_| strange("JSON"))?;
        Ok(body["replies"][0]["error"].as_str().map(str::to_owned))
    }
}

fn library_not_loaded(why: &str) -> Error {
    Error::Unavailable(format!("a function library was not loaded: {why}"))
}

impl Cluster for Node {
    fn temp_space(&self) -> &dyn TempSpace {
        &self.temp_directory
    }

    fn state(&self) -> Result<State> {
        let reply = self.call(&Call::get("/v1/load"), Error::Refused)?;
        let state: State = reply.json().map_err(|_| strange("the state of its load"))?;
        if !state.has_handover {
            let why = "the cluster is below feature level 14: use the command of its own release";
            return Err(Error::Refused(why.to_owned()));
        }
        Ok(state)
    }

    fn change(&self, change: &Change) -> Result<()> {
        let call = Call::new(Method::PUT, "/v1/load").json(change);
        self.call(&call, Error::Refused).map(drop)
    }

    fn run(&self, load: u64, batches: &[(Keyspace, LoadBatch)]) -> Result<Vec<Outcome>> {
        let body = wire::encode_batches(batches);
        self.rate.wait(body.len());
        let body = self.post(format!("/v1/load/batches?load={load}"), &body)?;
        serde_json::from_slice(&body).map_err(|_| strange("a list of outcomes"))
    }

    fn flush(&self, load: u64, database: u8) -> Result<()> {
        let path = format!("/v1/load/flush?load={load}&database={database}");
        self.post(path, &[]).map(drop)
    }

    fn scan(&self, load: Option<u64>, partition: u16, after: Option<Bytes>) -> Result<Page> {
        let path = format!(
            "/v1/records/scan?partition={partition}&{}",
            load_parameter(load)
        );
        let body = self.post(path, &after.unwrap_or_default())?;
        wire::decode_page(body).ok_or_else(|| strange("a page of records"))
    }

    fn get(&self, load: Option<u64>, keys: &[Bytes]) -> Result<Vec<Option<Record>>> {
        let path = format!("/v1/records/get?{}", load_parameter(load));
        let body = self.post(path, &wire::join(keys))?;
        wire::decode_records(body).ok_or_else(|| strange("a list of records"))
    }

    fn install_library(&self, text: &[u8]) -> Result<()> {
        let error = self.load_library(&["REPLACE"], text)?;
        error.map_or(Ok(()), |why| Err(library_not_loaded(&why)))
    }

    fn add_library(&self, text: &[u8], replaces: bool) -> Result<Option<String>> {
        match self.load_library(replaces.then_some("REPLACE").as_slice(), text)? {
            Some(why) if !why.ends_with(" already exists") => Err(library_not_loaded(&why)),
            error => Ok(error.map(|why| why.trim_start_matches("ERR ").to_owned())),
        }
    }

    fn back_off(&self, attempt: u32, why: &str) -> Result<()> {
        back_off(attempt, why)
    }

    fn pause(&self, ms: u64) {
        std::thread::sleep(Duration::from_millis(ms));
    }

    fn now_ms(&self) -> u64 {
        now_ms()
    }
}

pub(super) fn now_ms() -> u64 {
    mds_runtime::now().wall_ms()
}
