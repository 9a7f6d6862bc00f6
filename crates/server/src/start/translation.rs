//! What the directives of Redis mean here. This module does no I/O.
//!
//! **Invariants**
//!
//! 1. Every directive is used, refused, or named in the report as unused.
//! 2. No directive makes a node less durable, and none evicts a key that Redis would keep for
//!    ever under the same policy.
//! 3. As in Redis, the last directive of a name counts, and `1k` is 1000 while `1kb` is 1024.
//! 4. The report contains no password.
//! 5. A file gives no more access than in Redis. `e2e/redis_conf.py` runs the same files on both.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, TcpListener};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::time::Duration;

use mds_access::{CommandId, DEFAULT, Secret, User};
use mds_types::database::DATABASES_MAX;

use super::addresses::{Bind, Listeners};
use super::ignored;
use super::redis_conf::Directive;
use super::setup::ClusterSetup;
use crate::config::{ConfigValue, Effective, Origin, TlsMode, units};
use crate::redis_files::RedisFiles;

/// The directives that have a meaning here.
const USED: [&str; 46] = [
    "acl-pubsub-default",
    "aclfile",
    "appenddirname",
    "aof-load-truncated",
    "appendfilename",
    "appendonly",
    "availability-zone",
    "bind",
    "busy-reply-threshold",
    "cluster-enabled",
    "databases",
    "dbfilename",
    "dir",
    "include",
    "loglevel",
    "lua-time-limit",
    "maxclients",
    "maxmemory",
    "maxmemory-policy",
    "min-replicas-to-write",
    "min-slaves-to-write",
    "notify-keyspace-events",
    "port",
    "protected-mode",
    "rename-command",
    "replica-announce-ip",
    "replica-announce-port",
    "replicaof",
    "requirepass",
    "save",
    "sentinel",
    "slaveof",
    "timeout",
    "tls-auth-clients",
    "tls-auth-clients-user",
    "tls-ca-cert-file",
    "tls-cert-file",
    "tls-cluster",
    "tls-key-file",
    "tls-port",
    "tls-protocols",
    "tls-replication",
    "unixsocket",
    "unixsocketgroup",
    "unixsocketperm",
    "user",
];

/// The port of Redis.
pub(super) const REDIS_PORT: u16 = 6379;

/// The longest of the save points that Redis has by default.
const DEFAULT_SAVE_S: u64 = 3600;

/// Whether Redis or Valkey has a directive of this name.
pub(crate) fn is_directive(name: &str) -> bool {
    USED.contains(&name) || ignored::reason(name).is_some()
}

/// What the directives ask for, beyond the settings of the node.
#[derive(Default)]
pub(super) struct Translation {
    pub(super) listeners: Listeners,
    /// The password of the user `default`, and its source. An empty one removes the password.
    pub(super) password: Option<(String, Origin)>,
    /// Whether a line `user default` overrules any password. One with `nopass` does not.
    pub(super) ignores_password: bool,
    /// Whether Redis would encrypt the traffic between its servers.
    pub(super) encrypts_peers: bool,
    pub(super) setup: ClusterSetup,
    /// What was used and what was not, one line each.
    pub(super) report: Vec<String>,
}

/// Applies directives to the settings of a node.
pub(super) fn translate(
    directives: &[Directive],
    effective: &mut Effective,
) -> Result<Translation, String> {
    let mut translator = Translator {
        last: directives
            .iter()
            .map(|one| (current_name(&one.name), one))
            .collect(),
        effective,
        result: Translation::default(),
        unused: BTreeMap::new(),
        notes: Vec::new(),
    };
    translator.check_names()?;
    translator.paths()?;
    translator.files(directives)?;
    translator.settings()?;
    translator.listeners()?;
    translator.memory()?;
    translator.safeguards()?;
    translator.users(directives)?;
    Ok(translator.finish())
}

/// Redis takes an old name of a directive for the same setting, so the later of the two counts.
fn current_name(name: &str) -> &str {
    match name {
        "lua-time-limit" => "busy-reply-threshold",
        "min-slaves-to-write" => "min-replicas-to-write",
        name => name,
    }
}

struct Translator<'a> {
    last: BTreeMap<&'a str, &'a Directive>,
    effective: &'a mut Effective,
    result: Translation,
    /// The reason, for each directive that has no effect.
    unused: BTreeMap<&'a str, &'static str>,
    notes: Vec<String>,
}

impl<'a> Translator<'a> {
    fn get(&self, name: &str) -> Option<&'a Directive> {
        self.last.get(name).copied()
    }

    fn parsed<T>(
        &self,
        name: &str,
        parse: impl Fn(&str) -> Result<T, String>,
    ) -> Result<Option<T>, String> {
        let parsed = self.get(name).map(|directive| {
            parse(&directive.value()?.to_ascii_lowercase()).map_err(|why| directive.error(why))
        });
        parsed.transpose()
    }

    fn skip(&mut self, name: &'a str, reason: &'static str) {
        if self.last.contains_key(name) {
            self.unused.insert(name, reason);
        }
    }

    fn set(&mut self, directive: &'a Directive, setting: &str, text: &str) -> Result<(), String> {
        let offered = self.effective.offer(setting, text, directive.origin);
        if !offered.map_err(|error| directive.error(error))? {
            self.skip(&directive.name, "overridden by a MyDataStore setting");
        }
        Ok(())
    }

    fn check_names(&mut self) -> Result<(), String> {
        for (name, directive) in self.last.clone() {
            let is_no_one = directive.values.join(" ").eq_ignore_ascii_case("no one");
            match name {
                "replicaof" | "slaveof" if !is_no_one => {
                    return Err(directive.error(
                        "a node cannot replicate from Redis. Remove this, and use --join to add \
                         the node to a MyDataStore cluster",
                    ));
                }
                "sentinel" => {
                    return Err(directive.error(
                        "this configures a Sentinel, which is not needed: every node answers \
                         Sentinel clients. Give the file of the Redis server",
                    ));
                }
                _ if USED.contains(&name) => {}
                _ => match ignored::reason(name) {
                    Some(reason) => self.skip(name, reason),
                    // A mistyped `requirepass` or `bind` must not leave a node open.
                    None => match USED.iter().find(|used| is_typo_of(name, used)) {
                        Some(used) => {
                            let why = format!("unknown directive (did you mean `{used}`?)");
                            return Err(directive.error(why));
                        }
                        None => self.skip(name, "unknown"),
                    },
                },
            }
        }
        if self.parsed("cluster-enabled", bool::parse)? == Some(true) {
            self.notes.push(
                "cluster-enabled: `port` serves standalone clients. Cluster clients must use the \
                 Cluster port (resp_listen), which has its own keys"
                    .to_owned(),
            );
        }
        Ok(())
    }

    /// Relative paths in a file start at `dir`, which is the working directory of Redis.
    fn paths(&mut self) -> Result<(), String> {
        let path_of = |directive: &Directive| {
            PathBuf::parse(directive.value()?).map_err(|why| directive.error(why))
        };
        let dir = self.get("dir").map(path_of).transpose()?;
        let has_tls = self.parsed("tls-port", port)?.is_some_and(|port| port != 0);
        for (name, setting) in [
            ("dir", "data_dir"),
            ("unixsocket", "unix_socket"),
            ("tls-cert-file", "tls_cert_file"),
            ("tls-key-file", "tls_key_file"),
            ("tls-ca-cert-file", "tls_ca_file"),
        ] {
            let Some(directive) = self.get(name) else {
                continue;
            };
            let is_in_file = directive.origin == Origin::File;
            if name.starts_with("tls") && is_in_file && !has_tls {
                self.skip(name, "no effect without tls-port");
            } else if name == "dir" || !directive.value()?.is_empty() {
                let base = dir.clone().filter(|_| is_in_file && name != "dir");
                let path = base.unwrap_or_default().join(path_of(directive)?);
                if name == "unixsocket" && is_in_file && self.runs_beside_redis(&path) {
                    self.skip(name, "Redis still listens on it");
                    continue;
                }
                self.set(directive, setting, &path.text())?;
            }
        }
        Ok(())
    }

    /// Without `dir`, Redis' files are in the working directory, or where the data is told to be.
    fn files(&mut self, directives: &[Directive]) -> Result<(), String> {
        let dir = match self.get("dir") {
            Some(directive) => PathBuf::parse(directive.value()?)?,
            None if self.effective.origin("data_dir") == Origin::Default => PathBuf::from("."),
            None => self.effective.config.data_dir.clone(),
        };
        let mut files = RedisFiles::in_dir(dir);
        for (name, file_name) in [
            ("dbfilename", &mut files.dbfilename),
            ("appenddirname", &mut files.appenddirname),
            ("appendfilename", &mut files.appendfilename),
        ] {
            if let Some(directive) = self.get(name) {
                directive.value()?.clone_into(file_name);
                if file_name.contains('/') {
                    return Err(directive.error("expected a name, not a path"));
                }
            }
        }
        files.appendonly = self.parsed("appendonly", bool::parse)?;
        files.loads_truncated_aof = self.parsed("aof-load-truncated", bool::parse)? != Some(false);
        files.is_shard = self.parsed("cluster-enabled", bool::parse)? == Some(true);
        let origin = self.effective.origin("single_listen");
        let has_own_address = !matches!(origin, Origin::Default | Origin::DefaultVariable);
        match port_of_file(directives, has_own_address) {
            PortOfFile::NoFile => {}
            PortOfFile::Used => files.takes_port = true,
            PortOfFile::Left(port) => files.is_port_taken = is_taken(port),
        }
        let is_dir_of_file = |line: &&Directive| line.name == "dir" && line.origin == Origin::File;
        if let Some(line) = directives.iter().rfind(is_dir_of_file) {
            let dir = PathBuf::parse(line.value()?)?;
            files.overruled_dir = Some(dir).filter(|dir| *dir != files.dir);
        }
        files.save_every = longest_save_point(directives)?;
        self.effective.redis.files = Some(files);
        Ok(())
    }

    /// Whether `--port` moves this node out of the way of a Redis that has this socket.
    fn runs_beside_redis(&self, socket: &Path) -> bool {
        let is_moved = self
            .get("port")
            .is_some_and(|port| port.origin == Origin::Flag);
        is_moved && UnixStream::connect(socket).is_ok()
    }

    fn settings(&mut self) -> Result<(), String> {
        for (name, setting) in [
            ("availability-zone", "zone"),
            ("databases", "databases"),
            ("loglevel", "log_level"),
            ("maxclients", "resp_connections_max"),
            ("notify-keyspace-events", "notify_keyspace_events"),
            ("protected-mode", "protected_mode"),
            ("timeout", "resp_idle_timeout_ms"),
            ("unixsocketperm", "unix_socket_mode"),
        ] {
            let Some(directive) = self.get(name) else {
                continue;
            };
            let value = directive.value()?;
            let text = match name {
                "availability-zone" if value.is_empty() => continue,
                "unixsocketperm" if value == "0" => continue,
                "databases"
                    if value
                        .parse()
                        .is_ok_and(|count: u64| count > DATABASES_MAX as u64) =>
                {
                    self.skip("databases", "as far as it exceeds 256");
                    Ok(DATABASES_MAX.to_string())
                }
                "loglevel" => log_level(value).map(str::to_owned),
                "timeout" => units::whole_seconds(value).map(|seconds| format!("{seconds}s")),
                _ => Ok(value.to_owned()),
            };
            self.set(
                directive,
                setting,
                &text.map_err(|why| directive.error(why))?,
            )?;
        }
        Ok(())
    }

    fn listeners(&mut self) -> Result<(), String> {
        if let Some(directive) = self.get("bind") {
            let words = directive.values.iter();
            let words = words.flat_map(|value| value.split([' ', ',']));
            let binds = words.filter(|word| !word.is_empty()).map(bind);
            let binds: Result<Vec<Bind>, String> = binds.collect();
            let binds = binds.map_err(|why| directive.error(why))?;
            if binds.is_empty() {
                return Err(directive.error("expected at least one address"));
            }
            self.result.listeners.bind = Some((binds, directive.origin));
        }
        let plain = self.parsed("port", port)?;
        let tls = self.parsed("tls-port", port)?.filter(|port| *port != 0);
        let given = [
            self.get("port"),
            self.get("tls-port").filter(|_| tls.is_some()),
        ];
        if let Some(origin) = given.iter().flatten().map(|one| one.origin).max() {
            // A file keeps the default port of Redis beside its TLS port. The flag alone does not.
            let implied = (origin == Origin::File).then_some(REDIS_PORT);
            let plain = plain.or(implied).filter(|port| *port != 0);
            let plain = plain.filter(|port| Some(*port) != tls);
            self.result.listeners.ports = Some((tls.into_iter().chain(plain).collect(), origin));
            // The permissions of a Unix socket may be all that protects this Redis.
            if let Some(directive) = given[0].filter(|it| it.origin == Origin::File)
                && tls.or(plain).is_none()
                && self.effective.origin("http_listen") == Origin::Default
            {
                return Err(directive.error(
                    "Redis would open no TCP port, but a node always has an HTTP port and a \
                     Cluster port, which all local users can reach. Set a password, and confirm \
                     with --port 0",
                ));
            }
            self.effective.redis.tls_port = tls;
            if let Some(directive) = given[1] {
                let mode = if plain.is_some() {
                    "optional"
                } else {
                    "required"
                };
                self.set(directive, "tls_clients", mode)?;
            }
        }
        let host = self.get("replica-announce-ip").map(Directive::value);
        self.result.listeners.announced = (
            host.transpose()?.map(str::to_owned),
            self.parsed("replica-announce-port", port)?,
        );
        self.client_certificates(tls.is_some())
    }

    /// With `tls-port` and a CA, Redis requires client certificates unless it is told otherwise.
    fn client_certificates(&mut self, has_tls_port: bool) -> Result<(), String> {
        let is_required = self.parsed("tls-auth-clients", |value| match value {
            "optional" => Ok(false),
            _ => bool::parse(value).map_err(|_| "expected yes, no or optional".to_owned()),
        })?;
        let has_ca = self.get("tls-ca-cert-file").or(self.get("tls-ca-cert-dir"));
        let asking = self.get("tls-auth-clients").or(has_ca);
        let logs_in = self.parsed("tls-auth-clients-user", |field| match field {
            "cn" | "off" => Ok(field == "cn"),
            _ => Err("expected CN or off".to_owned()),
        })?;
        let is_ca_of_redis = has_ca.is_some_and(|it| !self.unused.contains_key(&*it.name));
        self.effective.redis.ignores_certificate_names = !logs_in.unwrap_or(!is_ca_of_redis);
        let config = &self.effective.config;
        let has_tls = has_tls_port || config.tls_clients != TlsMode::Off;
        match asking {
            _ if !has_tls && config.tls_cert_file.is_empty() => {
                self.skip("tls-auth-clients", "no effect without tls-port");
            }
            Some(directive) if is_required.unwrap_or(true) => {
                if config.tls_ca_file.is_empty() {
                    return Err(directive.error("client certificates need tls-ca-cert-file"));
                }
                self.set(directive, "tls_client_cert_required", "true")?;
                self.notes.push(
                    "TLS clients need a certificate, as in Redis; `tls-auth-clients no` turns \
                     that off"
                        .to_owned(),
                );
            }
            _ => {}
        }
        Ok(())
    }

    /// The directives on which a user relies, and which have no setting of their own.
    fn safeguards(&mut self) -> Result<(), String> {
        let count = |text: &str| {
            text.parse::<u8>()
                .map_err(|_| "expected a number from 0 to 255".to_owned())
        };
        let replicas = self.parsed("min-replicas-to-write", count)?;
        let ms = |text: &str| text.parse().map_err(|_| "expected milliseconds".to_owned());
        self.effective.redis.busy_reply_threshold_ms = self.parsed("busy-reply-threshold", ms)?;
        let is_off = |name| {
            self.get(name)
                .is_some_and(|directive| directive.values == ["0"])
        };
        if let Some(replicas @ 1..) = replicas
            && !is_off("min-replicas-max-lag")
            && !is_off("min-slaves-max-lag")
        {
            self.effective.redis.replicas_min = replicas;
            self.notes.push(format!(
                "min-replicas-to-write: Redis clients can write only while {} nodes with a copy \
                 run",
                u16::from(replicas) + 1
            ));
        }
        let versions = self.parsed("tls-protocols", |versions| Ok(versions.to_owned()))?;
        let has = |version| versions.as_ref().is_some_and(|all| all.contains(version));
        self.effective.redis.requires_tls_1_3 = has("1.3") && !has("1.2");
        for name in ["tls-cluster", "tls-replication"] {
            self.result.encrypts_peers |= self.parsed(name, bool::parse)? == Some(true);
        }
        let is_in_file = |directive: &Directive| directive.origin == Origin::File;
        self.effective.redis.opens_only_single_port =
            self.get("protected-mode").is_some_and(is_in_file)
                && !self.unused.contains_key("protected-mode");
        match self.get("unixsocketgroup") {
            Some(directive)
                if self.effective.config.unix_socket.is_some()
                    && !directive.value()?.is_empty() =>
            {
                Err(directive.error(
                    "the socket gets the node's group, or that of its directory if this has the \
                     setgid bit. Choose one of these, and remove the directive",
                ))
            }
            _ => Ok(()),
        }
    }

    fn memory(&mut self) -> Result<(), String> {
        let policy = self.parsed("maxmemory-policy", |policy| {
            let is_known = policy == "noeviction"
                || policy.split_once('-').is_some_and(|(keys, order)| {
                    matches!(keys, "allkeys" | "volatile")
                        && matches!(order, "lru" | "lfu" | "lrm" | "random" | "ttl")
                });
            let why = "expected a policy such as noeviction or allkeys-lru";
            is_known.then(|| policy.to_owned()).ok_or(why.to_owned())
        })?;
        let bytes = self.parsed("maxmemory", size)?;
        let policy = policy.unwrap_or_default();
        self.effective.redis.maxmemory = mds_resp::Maxmemory::new(bytes.unwrap_or(0), &policy);
        let evicts = policy.starts_with("allkeys");
        self.result.setup.is_volatile = policy.starts_with("volatile") && bytes != Some(0);
        if bytes == Some(0) || !policy.is_empty() && !evicts {
            self.result.setup.database_bytes_max = Some(None);
        }
        let Some((directive, bytes @ 1..)) = self.get("maxmemory").zip(bytes) else {
            if evicts {
                self.skip("maxmemory-policy", "no effect without maxmemory");
            }
            return Ok(());
        };
        let limit = bytes.max(mds_node::memory::LIMIT_BYTES_MIN);
        self.set(directive, "memory_max", &limit.to_string())?;
        let raised = if limit > bytes { ", its minimum" } else { "" };
        let eviction = if evicts {
            self.result.setup.database_bytes_max = Some(Some(bytes));
            let bound = mds_units::size_text(bytes);
            format!("Each database evicts its least recently used keys above {bound}")
        } else if policy.starts_with("volatile") {
            self.result.setup.database_bytes_max = Some(Some(bytes));
            let bound = mds_units::size_text(bytes);
            format!("Each database evicts keys with a TTL above {bound}")
        } else {
            "Data is stored on disk and can be larger".to_owned()
        };
        self.notes.push(format!(
            "maxmemory limits the node's memory to {}{raised}. {eviction}",
            mds_units::size_text(limit)
        ));
        Ok(())
    }

    fn users(&mut self, directives: &[Directive]) -> Result<(), String> {
        if let Some(directive) = self.get("requirepass") {
            self.result.password = Some((directive.value()?.to_owned(), directive.origin));
        }
        let has_all_channels = self.parsed("acl-pubsub-default", |rule| match rule {
            "allchannels" | "resetchannels" => Ok(rule == "allchannels"),
            _ => Err("expected allchannels or resetchannels".to_owned()),
        })?;
        let is_file = |it: &Directive| it.origin == Origin::File || it.name == "aclfile";
        self.result.setup.has_file = directives.iter().any(is_file);
        for directive in directives {
            match (directive.name.as_str(), &directive.values[..]) {
                ("user", [name, written @ ..]) => {
                    let completed = |rules: &[String]| match has_all_channels {
                        Some(true) => with_all_channels(rules),
                        _ => rules.to_vec(),
                    };
                    let rules = completed(written);
                    let words: Vec<&str> = rules.iter().map(String::as_str).collect();
                    let mut user = User::new(name);
                    let checked = user.apply(&words, &|hex| Secret::quick(hex, [0; 16]));
                    checked.map_err(|mut error| {
                        let precedes =
                            |at: &usize| completed(&written[..*at]).len() < error.position;
                        error.position = (0..written.len()).take_while(precedes).count();
                        directive.error(error)
                    })?;
                    if name == DEFAULT && !user.is_without_password {
                        self.result.ignores_password = true;
                        self.skip("requirepass", "the line `user default` decides");
                    }
                    if self
                        .result
                        .setup
                        .users
                        .insert(name.clone(), rules)
                        .is_some()
                    {
                        return Err(directive.error(format!("{name} is declared twice")));
                    }
                }
                ("user", []) => return Err(directive.error("expected a name and ACL rules")),
                ("rename-command", [command, _]) => {
                    let is_known = CommandId::named(&command.to_ascii_uppercase()).is_some();
                    let denied = &mut self.result.setup.denied_commands;
                    denied.extend(is_known.then(|| command.to_ascii_lowercase()));
                }
                ("rename-command", _) => return Err(directive.error("expected two names")),
                _ => {}
            }
        }
        self.effective.redis.denied_commands = self.result.setup.denied_commands.clone();
        let denied = Vec::from_iter(self.result.setup.denied_commands.iter().cloned());
        if !denied.is_empty() {
            self.notes.push(format!(
                "rename-command: ACL rules deny {} to all users. New names do not work",
                denied.join(", ")
            ));
        }
        Ok(())
    }

    fn finish(mut self) -> Translation {
        let is_used = |one: &&&Directive| !self.unused.contains_key(&*one.name);
        let used = self.last.values().filter(is_used);
        let used = used.filter(|one| one.origin == Origin::File);
        let used: Vec<&str> = used.map(|one| one.name.as_str()).collect();
        let report = &mut self.result.report;
        if !used.is_empty() {
            report.push(format!("used: {}", used.join(", ")));
        }
        report.append(&mut self.notes);
        let mut by_reason: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
        for (name, reason) in self.unused {
            by_reason.entry(reason).or_default().push(name);
        }
        for (reason, names) in by_reason {
            report.push(format!("ignored, {reason}: {}", names.join(", ")));
        }
        self.result
    }
}

/// What a node does with the port of its redis.conf.
enum PortOfFile {
    NoFile,
    Used,
    /// `--port` or `single_listen` replaces this one.
    Left(u16),
}

fn port_of_file(directives: &[Directive], has_own_address: bool) -> PortOfFile {
    let last_port = |origin| {
        let given = directives
            .iter()
            .rfind(|directive| directive.name == "port" && directive.origin == origin);
        given.and_then(|directive| port(directive.value().ok()?).ok())
    };
    let of_file = last_port(Origin::File).unwrap_or(REDIS_PORT);
    if directives
        .iter()
        .all(|directive| directive.origin != Origin::File)
    {
        PortOfFile::NoFile
    } else if has_own_address || last_port(Origin::Flag).is_some_and(|own| own != of_file) {
        PortOfFile::Left(of_file)
    } else {
        PortOfFile::Used
    }
}

fn is_taken(port: u16) -> bool {
    TcpListener::bind((Ipv4Addr::UNSPECIFIED, port))
        .is_err_and(|error| error.kind() == std::io::ErrorKind::AddrInUse)
}

/// The lines of `save` add up, and an empty one clears them.
fn longest_save_point(directives: &[Directive]) -> Result<Option<Duration>, String> {
    let mut lines = directives
        .iter()
        .filter(|directive| directive.name == "save")
        .peekable();
    let mut longest = lines.peek().is_none().then_some(DEFAULT_SAVE_S);
    for line in lines {
        let words = line
            .values
            .iter()
            .flat_map(|value| value.split_whitespace());
        let numbers: Result<Vec<u64>, _> = words.map(str::parse).collect();
        let numbers = numbers
            .ok()
            .filter(|numbers| numbers.len().is_multiple_of(2));
        let numbers = numbers.ok_or_else(|| line.error("expected pairs of seconds and changes"))?;
        let seconds = numbers.into_iter().step_by(2).max();
        longest = seconds.and(seconds.max(longest));
    }
    Ok(longest.map(|seconds| Duration::from_secs(seconds.max(1))))
}

/// The rules of a user whose permissions and selectors each begin with all channels.
fn with_all_channels(rules: &[String]) -> Vec<String> {
    let mut all = vec!["allchannels".to_owned()];
    for rule in rules {
        all.push(match rule.strip_prefix('(') {
            Some(selector) => format!("(allchannels {selector}"),
            None => rule.clone(),
        });
        all.extend(rule.eq_ignore_ascii_case("reset").then(|| all[0].clone()));
    }
    all
}

fn port(text: &str) -> Result<u16, String> {
    text.parse()
        .map_err(|_| format!("`{text}` is not a port from 0 to 65535"))
}

/// A size in lower case. Redis' `kb`, `mb` and `gb` are powers of 1024.
fn size(text: &str) -> Result<u64, String> {
    let is_binary = ["kb", "mb", "gb", "tb"]
        .iter()
        .any(|unit| text.ends_with(unit));
    let binary = is_binary.then(|| units::bytes(&text.replace('b', "ib")).ok());
    binary.flatten().map_or_else(|| units::bytes(text), Ok)
}

fn log_level(level: &str) -> Result<&'static str, String> {
    match level.to_ascii_lowercase().as_str() {
        "debug" => Ok("debug"),
        "verbose" | "notice" => Ok("info"),
        "warning" => Ok("warn"),
        "nothing" => Ok("off"),
        _ => Err("expected debug, verbose, notice, warning or nothing".to_owned()),
    }
}

/// One address of `bind`. A leading `-` means that the machine need not have it.
fn bind(word: &str) -> Result<Bind, String> {
    let bare = word.trim_start_matches('-');
    let ip: IpAddr = match bare.trim_matches(['[', ']']) {
        "*" => Ipv4Addr::UNSPECIFIED.into(),
        "::*" => Ipv6Addr::UNSPECIFIED.into(),
        name if name.eq_ignore_ascii_case("localhost") => Ipv4Addr::LOCALHOST.into(),
        text => text.parse().map_err(|_| {
            format!("`{word}` is not an IP address such as 0.0.0.0 or ::1, or a known host name")
        })?,
    };
    let is_optional = bare != word;
    Ok(Bind { ip, is_optional })
}

/// Whether two names differ by one or two neighbouring letters, or by `_` for `-`.
fn is_typo_of(name: &str, known: &str) -> bool {
    let name = name.replace('_', "-");
    let same_start = name.bytes().zip(known.bytes()).take_while(|(a, b)| a == b);
    let start = same_start.count();
    let (name, known) = (&name.as_bytes()[start..], &known.as_bytes()[start..]);
    let ends = name.iter().rev().zip(known.iter().rev());
    let end = ends.take_while(|(a, b)| a == b).count();
    name.len().max(known.len()) - end <= 2
}

#[cfg(test)]
mod tests;
