//! The part of the administration API (`crates/http/README.md`) that the operator needs.
//!
//! Pods are asked at their IP addresses, which no certificate names. So what a node has to show is
//! the name that all nodes have: [`NODE_NAME`].
//!
//! Documents are read leniently (fields that are not known are ignored, missing ones have a
//! default), so that the operator works with nodes somewhat older or newer than itself: an upgrade
//! has both.

use std::collections::BTreeMap;
use std::fmt;
use std::future::Future;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use mds_tls::NODE_NAME;
use serde::Deserialize;
use serde_json::{Value, json};
use ureq::http::{Method, Request, StatusCode, Uri};
use ureq::tls::{PemItem, RootCerts, TlsConfig};
use ureq::unversioned::resolver::{ResolvedSocketAddrs, Resolver};
use ureq::unversioned::transport::{DefaultConnector, NextTimeout};

use crate::assessment::Assessment;
use crate::decide::{Cluster, Member, Node, Quorums, Stage};

/// A node that does not answer a question within this time is taken for silent.
const ASK_TIMEOUT: Duration = Duration::from_secs(3);

/// Time to connect, with one retransmission of the first packet. A dead host delays each round by
/// this much.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(1_500);

/// A request to the ring is answered within 40 s.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(45);

/// Bytes of an answer that are read at most.
const ANSWER_BYTES_MAX: u64 = 16 << 20;

/// A name and a password, as HTTP has them. Does not show them.
#[derive(Clone, PartialEq, Eq)]
pub struct Login {
    user: String,
    header: String,
}

impl Login {
    /// Of this user.
    pub fn new(user: &str, password: &str) -> Login {
        let both = BASE64_STANDARD.encode(format!("{user}:{password}"));
        Login {
            user: user.to_owned(),
            header: format!("Basic {both}"),
        }
    }
}

impl fmt::Debug for Login {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Login({}, ..)", self.user)
    }
}

/// How the operator speaks with the nodes of one cluster.
#[derive(Clone, Debug, Default)]
pub struct Access {
    /// Who it is, the likeliest first. Before there are users, nodes look at none.
    pub logins: Vec<Login>,
    /// Whose certificates the nodes show.
    authority: Option<RootCerts>,
}

impl Access {
    /// Believes nodes whose certificates are of these authorities, in PEM.
    ///
    /// # Errors
    /// If there is none in it.
    pub fn trust(&mut self, pem: &str) -> Result<(), &'static str> {
        let items = ureq::tls::parse_pem(pem.as_bytes());
        let found = items.filter_map(|item| match item {
            Ok(PemItem::Certificate(certificate)) => Some(certificate),
            _ => None,
        });
        let found: Vec<_> = found.collect();
        if found.is_empty() {
            return Err("it contains no PEM certificate");
        }
        self.authority = Some(RootCerts::new_with_certs(&found));
        Ok(())
    }
}

/// A node, and how it is spoken with.
#[derive(Clone, Debug)]
pub struct Address {
    /// `ip:port`.
    pub at: String,
    /// Whether it speaks TLS.
    pub is_encrypted: bool,
    /// Who asks.
    pub access: Arc<Access>,
}

/// Why a node tells nothing.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Silence {
    /// It does not answer: it may be starting.
    Down,
    /// It answers, and will not speak with the operator, or the operator not with it.
    Refused(String),
}

/// What one node tells.
#[derive(Clone, Debug, Default)]
pub struct Report {
    /// `/v1/status`.
    pub status: Status,
    /// `/v1/transition`.
    pub transition: Transition,
    /// `/v1/epochs`; None while the store is not open.
    pub epochs: Option<Epochs>,
}

/// `/v1/status`.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct Status {
    node: MemberBody,
    cluster: String,
    config: Option<Quorums>,
    epoch: u64,
    raft: RaftBody,
    members: Vec<MemberBody>,
    numbers: BTreeMap<String, f64>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
struct MemberBody {
    id: String,
    name: String,
    stage: String,
    alive: bool,
    zone: String,
    region: String,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
struct RaftBody {
    role: String,
    applied: u64,
}

/// `/v1/transition`.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct Transition {
    version: u64,
    stage: String,
    change: String,
    blocked_by: Vec<Named>,
    excluded: Vec<Named>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
struct Named {
    id: String,
    name: String,
}

/// `/v1/epochs`.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct Epochs {
    lag_epochs: u64,
    blocked_by: Vec<Named>,
}

impl Report {
    /// What the node says of itself.
    pub fn node(&self) -> Node {
        let epochs = self.epochs.clone().unwrap_or_default();
        let hints = self.status.numbers.get("hints_pending");
        Node {
            id: self.status.node.id.clone(),
            born: self.is_born(),
            hints: hints.copied().unwrap_or(0.0) as u64,
            lag_epochs: epochs.lag_epochs,
            verification_blocked_by: epochs.blocked_by.into_iter().map(|one| one.name).collect(),
        }
    }

    /// The present epoch.
    pub fn epoch(&self) -> u64 {
        self.status.epoch
    }

    fn is_born(&self) -> bool {
        self.status.cluster.chars().any(|digit| digit != '0')
    }

    /// How well informed the node is: by what it has applied of Raft's log; of equals, the leader.
    pub fn rank(&self) -> (u64, bool) {
        (self.status.raft.applied, self.status.raft.role == "leader")
    }

    /// The cluster, as this node knows it; None before it is born.
    pub fn cluster(&self) -> Option<Cluster> {
        let quorums = self.status.config.clone().filter(|_| self.is_born())?;
        let members = self.status.members.iter().filter_map(|member| {
            let stage = Stage::of(&member.stage)?;
            let one = Member {
                name: member.name.clone(),
                stage,
                alive: member.alive,
                zone: member.zone.clone(),
                region: member.region.clone(),
            };
            Some((member.id.clone(), one))
        });
        // A node is named once for each thing that it is waited for.
        let ids = |nodes: &[Named]| {
            let mut ids: Vec<String> = Vec::new();
            for node in nodes {
                if !ids.contains(&node.id) {
                    ids.push(node.id.clone());
                }
            }
            ids
        };
        Some(Cluster {
            id: self.status.cluster.clone(),
            quorums,
            version: self.transition.version,
            stage: self.transition.stage.clone(),
            change: self.transition.change.clone(),
            blocked_by: ids(&self.transition.blocked_by),
            excluded: ids(&self.transition.excluded),
            members: members.collect(),
            health: None,
        })
    }
}

/// The cluster as the best informed node knows it. That node may have just started, and not have
/// heard of the others yet. So a member is also alive if it answers, and most nodes say so.
pub(crate) fn combined<'a>(reports: impl Iterator<Item = &'a Report> + Clone) -> Option<Cluster> {
    let mut cluster = reports.clone().max_by_key(|it| it.rank())?.cluster()?;
    let count = cluster.members.len();
    for (id, member) in &mut cluster.members {
        let answers = reports.clone().any(|it| it.status.node.id == *id);
        let views = reports.clone().flat_map(|it| &it.status.members);
        member.alive |= answers && 2 * views.filter(|it| it.id == *id && it.alive).count() > count;
    }
    Some(cluster)
}

/// The way to the nodes. There is one for HTTP, and one for tests.
pub trait Database: Send + Sync + 'static {
    /// Asks a node for all that it tells.
    fn report(&self, node: Address) -> impl Future<Output = Result<Report, Silence>> + Send;

    /// Has a node assess the health of its cluster. None: it does not, or is of an older version.
    fn assessment(&self, node: Address) -> impl Future<Output = Option<Assessment>> + Send;

    /// Has a node do something; what it answers.
    ///
    /// # Errors
    /// The node's refusal, or why there was no answer, in words.
    fn ask(
        &self,
        node: Address,
        method: Method,
        path: String,
        body: Value,
    ) -> impl Future<Output = Result<Value, String>> + Send;
}

/// Nodes, by HTTP.
#[derive(Clone)]
pub struct HttpDatabase {
    /// For nodes without TLS. Each of the others has its own: connections are kept by name, and all
    /// have the same.
    plain: ureq::Agent,
}

impl Default for HttpDatabase {
    fn default() -> HttpDatabase {
        HttpDatabase {
            plain: config(TlsConfig::default()).into(),
        }
    }
}

fn config(tls: TlsConfig) -> ureq::config::Config {
    let config = ureq::Agent::config_builder().http_status_as_error(false);
    let config = config.timeout_connect(Some(CONNECT_TIMEOUT));
    // Pods are in reach, and nobody on the way needs to know the password.
    config.proxy(None).max_redirects(0).tls_config(tls).build()
}

/// Finds one address, whatever the name.
#[derive(Debug)]
struct At(SocketAddr);

impl Resolver for At {
    fn resolve(
        &self,
        _: &Uri,
        _: &ureq::config::Config,
        _: NextTimeout,
    ) -> Result<ResolvedSocketAddrs, ureq::Error> {
        let mut found = self.empty();
        found.push(self.0);
        Ok(found)
    }
}

/// Several requests to one node.
struct Session {
    agent: ureq::Agent,
    /// What addresses begin with.
    base: String,
    /// Those that have not been found wrong yet, the likeliest first. In the end: nobody.
    logins: Vec<Option<Login>>,
}

impl Session {
    fn new(database: &HttpDatabase, node: &Address) -> Result<Session, Silence> {
        let logins = node
            .access
            .logins
            .iter()
            .cloned()
            .map(Some)
            .chain([None])
            .collect();
        if !node.is_encrypted {
            let base = format!("http://{}", node.at);
            return Ok(Session {
                agent: database.plain.clone(),
                base,
                logins,
            });
        }
        let refused = |why: &str| Silence::Refused(why.to_owned());
        let at: SocketAddr = node
            .at
            .parse()
            .map_err(|_| refused("the node's address is invalid"))?;
        let roots = node.access.authority.clone();
        let roots =
            roots.ok_or_else(|| refused("the node uses TLS, but its CA certificate is unknown"))?;
        let provider = mds_tls::provider();
        let tls = TlsConfig::builder()
            .unversioned_rustls_crypto_provider(provider)
            .root_certs(roots)
            .build();
        Ok(Session {
            agent: ureq::Agent::with_parts(config(tls), DefaultConnector::default(), At(at)),
            base: format!("https://{NODE_NAME}:{}", at.port()),
            logins,
        })
    }

    /// An answer, whatever it says.
    fn call(
        &mut self,
        method: &Method,
        path: &str,
        body: &Value,
        timeout: Duration,
    ) -> Result<(StatusCode, Vec<u8>), ureq::Error> {
        loop {
            let mut request = Request::builder()
                .method(method.clone())
                .uri(format!("{}{path}", self.base));
            if let Some(Some(login)) = self.logins.first() {
                request = request.header("authorization", &login.header);
            }
            let mut answer = if body.is_null() {
                let request = self.agent.configure_request(request.body(())?);
                self.agent
                    .run(request.timeout_global(Some(timeout)).build())?
            } else {
                let request = request.header("content-type", "application/json");
                let request = self
                    .agent
                    .configure_request(request.body(body.to_string())?);
                self.agent
                    .run(request.timeout_global(Some(timeout)).build())?
            };
            let body = answer.body_mut().with_config().limit(ANSWER_BYTES_MAX);
            let body = body.read_to_vec()?;
            if answer.status() != StatusCode::UNAUTHORIZED || self.logins.len() < 2 {
                return Ok((answer.status(), body));
            }
            self.logins.remove(0);
        }
    }

    fn get<T: serde::de::DeserializeOwned>(&mut self, path: &str) -> Result<T, Silence> {
        let answer = self.call(&Method::GET, path, &Value::Null, ASK_TIMEOUT);
        let (status, body) = answer.map_err(|error| match &error {
            ureq::Error::Tls(_) | ureq::Error::Rustls(_) => Silence::Refused(error.to_string()),
            // What rustls finds wrong with a certificate comes as this.
            ureq::Error::Io(io) if io.kind() == std::io::ErrorKind::InvalidData => {
                Silence::Refused(format!("TLS connection failed: {io}"))
            }
            _ => Silence::Down,
        })?;
        match status {
            StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => Err(Silence::Refused(format!(
                "the node refuses the operator's request: {}",
                refusal(&body)
            ))),
            _ if status.is_success() => serde_json::from_slice(&body).map_err(|_| Silence::Down),
            _ => Err(Silence::Down),
        }
    }
}

/// The words in an answer that is none.
fn refusal(body: &[u8]) -> String {
    let document = serde_json::from_slice::<Value>(body).ok();
    let words = document.and_then(|body| Some(body.get("error")?.as_str()?.to_owned()));
    words.unwrap_or_else(|| String::from_utf8_lossy(body).into_owned())
}

impl Database for HttpDatabase {
    async fn report(&self, node: Address) -> Result<Report, Silence> {
        let this = self.clone();
        let asked = tokio::task::spawn_blocking(move || {
            let mut session = Session::new(&this, &node)?;
            Ok(Report {
                status: session.get("/v1/status")?,
                transition: session.get("/v1/transition")?,
                epochs: session.get("/v1/epochs?limit=1").ok(),
            })
        });
        asked.await.unwrap_or(Err(Silence::Down))
    }

    async fn assessment(&self, node: Address) -> Option<Assessment> {
        let this = self.clone();
        let ask = move || Session::new(&this, &node).ok()?.get("/v1/health").ok();
        tokio::task::spawn_blocking(ask).await.ok()?
    }

    async fn ask(
        &self,
        node: Address,
        method: Method,
        path: String,
        body: Value,
    ) -> Result<Value, String> {
        let this = self.clone();
        let asked = tokio::task::spawn_blocking(move || {
            let at = &node.at;
            let mut session = Session::new(&this, &node).map_err(|why| match why {
                Silence::Refused(why) => format!("{at}: {why}"),
                Silence::Down => format!("{at} does not respond"),
            })?;
            let (status, body) = session
                .call(&method, &path, &body, REQUEST_TIMEOUT)
                .map_err(|error| format!("{at} does not respond: {error}"))?;
            match status.is_success() {
                true => Ok(serde_json::from_slice(&body).unwrap_or(Value::Null)),
                false => Err(refusal(&body)),
            }
        });
        asked.await.map_err(|error| error.to_string())?
    }
}

/// What the database shows of its users, by name.
pub fn users_shown(answer: &Value) -> BTreeMap<String, String> {
    let users = answer["users"].as_array().into_iter().flatten();
    let named = users.filter_map(|user| Some((user["name"].as_str()?.to_owned(), shown(user))));
    named.collect()
}

/// What it shows of one.
pub fn shown(user: &Value) -> String {
    json!([user["is_on"], user["passwords"], user["rules"]]).to_string()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn who_is_waited_for_twice_is_named_once() {
        let of = |id: &str| json!({"id": id, "name": id});
        let report = Report {
            status: serde_json::from_value(json!({
                "cluster": "c1", "config": {"n": 3, "r": 2, "w": 2},
            }))
            .unwrap(),
            transition: serde_json::from_value(json!({
                "stage": "stream", "blocked_by": [of("b"), of("a"), of("b")],
            }))
            .unwrap(),
            epochs: None,
        };
        assert_eq!(report.cluster().unwrap().blocked_by, ["b", "a"]);
    }

    /// A node that speaks TLS, and knows one user once it has one.
    fn node(name: &str) -> (Address, std::thread::JoinHandle<Vec<String>>) {
        use std::io::{BufRead, BufReader, Read, Write};

        let certified = rcgen::generate_simple_self_signed([name.to_owned()]).unwrap();
        let key =
            rustls::pki_types::PrivatePkcs8KeyDer::from(certified.signing_key.serialize_der());
        let provider = mds_tls::provider();
        let config = rustls::ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(vec![certified.cert.der().clone()], key.into())
            .unwrap();
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let at = listener.local_addr().unwrap().to_string();
        let serve = move || {
            let mut asked = Vec::new();
            let connection = rustls::ServerConnection::new(Arc::new(config)).unwrap();
            let stream = rustls::StreamOwned::new(connection, listener.accept().unwrap().0);
            let mut stream = BufReader::new(stream);
            loop {
                let (mut lines, mut line) = (Vec::new(), String::new());
                while stream.read_line(&mut line).unwrap_or(0) > 2 {
                    lines.push(std::mem::take(&mut line).trim().to_lowercase());
                }
                let Some(first) = lines.first().cloned() else {
                    return asked;
                };
                let field = |name: &str| lines.iter().find_map(|line| line.strip_prefix(name));
                let length = field("content-length: ").map_or(0, |text| text.parse().unwrap());
                stream.read_exact(&mut vec![0; length]).unwrap();
                let right = Login::new("operator", "new").header.to_lowercase();
                let is_right = field("authorization: ") == Some(&right);
                asked.push(format!("{first} {is_right}"));
                let status = if is_right {
                    "200 OK"
                } else {
                    "401 Unauthorized"
                };
                let answer = format!("HTTP/1.1 {status}\r\nContent-Length: 2\r\n\r\n{{}}");
                stream.get_mut().write_all(answer.as_bytes()).unwrap();
            }
        };
        let mut access = Access {
            logins: ["old", "new"]
                .map(|password| Login::new("operator", password))
                .into(),
            authority: None,
        };
        access.trust(&certified.cert.pem()).unwrap();
        let access = Arc::new(access);
        (
            Address {
                at,
                is_encrypted: true,
                access,
            },
            std::thread::spawn(serve),
        )
    }

    #[tokio::test]
    async fn a_node_is_known_by_its_name_and_a_password_by_trying() {
        let (address, served) = node(NODE_NAME);
        HttpDatabase::default().report(address).await.unwrap();
        let asked = served.join().unwrap();
        assert_eq!(
            asked,
            [
                "get /v1/status http/1.1 false",
                "get /v1/status http/1.1 true",
                "get /v1/transition http/1.1 true",
                "get /v1/epochs?limit=1 http/1.1 true",
            ]
        );
    }

    #[tokio::test]
    async fn a_stranger_is_told_no_password() {
        let (address, served) = node("somebody.else");
        let silence = HttpDatabase::default().report(address).await.unwrap_err();
        assert!(
            matches!(&silence, Silence::Refused(why) if why.contains("TLS")),
            "{silence:?}"
        );
        assert_eq!(served.join().unwrap(), [] as [String; 0]);
    }

    #[test]
    fn no_password_is_shown() {
        let mut access = Access::default();
        access.logins.push(Login::new("operator", "secret"));
        assert_eq!(format!("{:?}", access.logins), "[Login(operator, ..)]");
        assert!(access.trust("nothing").is_err());
    }
}
