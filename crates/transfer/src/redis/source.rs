//! The masters of a source, and what is asked of them as a client.
//!
//! **Invariants**
//!
//! 1. Redis counts unsent replies as its memory, and evicts keys to make room for them. So the
//!    dumps in flight have about [`DUMP_BYTES_MAX`] at most, or are of one key.
//! 2. A lost connection is opened again only to the same process. A restarted one may lack keys.

use std::collections::BTreeMap;
use std::io::Write;
use std::ops::{ControlFlow, RangeInclusive};
use std::sync::Arc;

use bytes::Bytes;

use super::{Connection, Reply};
use crate::error::refuse;
use crate::rdb::{self, code, put_length, put_string};
use crate::{Error, Index, Obstacle, Result, Rules, Slots};

/// The keys that one `SCAN` asks for.
const SCAN_COUNT: &str = "256";

/// The size of the values whose dumps are requested together.
const DUMP_BYTES_MAX: u64 = 64 * 1024;

/// Connects and logs in to `host:port`.
pub type Connect = Arc<dyn Fn(&str) -> Result<Connection> + Send + Sync>;

/// A standalone server, or one master of a Redis Cluster.
pub struct Master {
    /// A client's connection to it.
    pub connection: Connection,
    /// Its slots.
    pub slots: Slots,
    /// Whether it belongs to a Redis Cluster.
    pub is_in_cluster: bool,
    /// The ID of its process, if it reports one.
    pub run_id: Option<String>,
    connect: Connect,
    /// False once it has refused `MEMORY USAGE`.
    has_sizes: bool,
    database: u64,
    /// Whether it knows `PEXPIRETIME`, once that has been tried.
    has_exact_expiry: Option<bool>,
}

/// What `INFO replication` says.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Replication {
    /// Whether it is a master.
    pub is_master: bool,
    /// The ID of its stream, and that of the stream that it continues.
    pub ids: [String; 2],
    /// The length of its stream.
    pub offset: u64,
    /// The number of its own replicas.
    pub replicas: i64,
    /// Whether it is a replica with a working link to its master.
    pub is_link_up: bool,
    /// Whether it is a replica that refuses the writes of its clients.
    pub is_read_only: bool,
}

impl Replication {
    /// Reads the reply of `INFO replication`.
    pub fn parse(text: &[u8]) -> Replication {
        let mut fields = fields_of(text);
        let mut field = |name| fields.remove(name).unwrap_or_default();
        Replication {
            is_master: field("role") == "master",
            ids: ["master_replid", "master_replid2"].map(&mut field),
            offset: field("master_repl_offset").parse().unwrap_or(0),
            replicas: field("connected_slaves").parse().unwrap_or(0),
            is_link_up: field("master_link_status") == "up",
            is_read_only: field("slave_read_only") == "1",
        }
    }
}

/// A key as `DUMP` returns it.
pub(crate) struct Dump {
    pub(crate) payload: Bytes,
    pub(crate) expires_at_ms: Option<u64>,
}

impl Dump {
    /// From the replies to `DUMP`, and to a command whose time counts from `origin_ms`.
    fn of(replies: &[Reply], origin_ms: u64) -> Option<Dump> {
        let [Reply::Text(payload), Reply::Integer(ms @ -1..)] = replies else {
            return None;
        };
        Some(Dump {
            payload: payload.clone(),
            expires_at_ms: u64::try_from(*ms).ok().map(|ms| origin_ms + ms),
        })
    }
}

/// The server at an address, or all masters of its Redis Cluster in the order of their slots.
///
/// # Errors
/// A server cannot be reached, or refuses the user.
pub fn masters(connect: &Connect, address: &str) -> Result<Vec<Master>> {
    let master = |mut connection, slots, is_in_cluster| {
        Ok::<_, Error>(Master {
            run_id: info(&mut connection, "server")?.remove("run_id"),
            connection,
            slots,
            is_in_cluster,
            connect: connect.clone(),
            has_sizes: true,
            database: 0,
            has_exact_expiry: None,
        })
    };
    let mut connection = connect(address)?;
    if info(&mut connection, "cluster")?
        .get("cluster_enabled")
        .is_none_or(|it| it != "1")
    {
        return Ok(vec![master(connection, Slots::all(), false)?]);
    }
    let mut owners: BTreeMap<String, Slots> = BTreeMap::new();
    let unknown_form = || format!("{address} answered CLUSTER SLOTS in an unknown form");
    for range in connection.call(&["CLUSTER", "SLOTS"])?.elements() {
        let [Reply::Integer(first), Reply::Integer(last), owner, ..] = range.elements() else {
            return refuse(unknown_form());
        };
        let [host, Reply::Integer(port), ..] = owner.elements() else {
            return refuse(unknown_form());
        };
        let host = match &*String::from_utf8_lossy(&host.text()) {
            "" => address.rsplit_once(':').unwrap_or_default().0.to_owned(),
            host if host.contains(':') => format!("[{host}]"),
            host => host.to_owned(),
        };
        let slots = owners.entry(format!("{host}:{port}")).or_default();
        slots.0.push((*first as u16, *last as u16));
        slots.0.sort_unstable();
    }
    let mut owners = Vec::from_iter(owners);
    if owners.is_empty() {
        return refuse(format!("the Redis Cluster of {address} has no slots"));
    }
    owners.sort_by(|one, other| one.1.0.cmp(&other.1.0));
    let connected = |(address, slots): (String, _)| master(connect(&address)?, slots, true);
    owners.into_iter().map(connected).collect()
}

fn info(connection: &mut Connection, section: &str) -> Result<BTreeMap<String, String>> {
    Ok(fields_of(&connection.call(&["INFO", section])?.text()))
}

fn fields_of(info: &[u8]) -> BTreeMap<String, String> {
    let text = String::from_utf8_lossy(info);
    let fields = text.lines().filter_map(|line| line.split_once(':'));
    fields
        .map(|(name, value)| (name.to_owned(), value.to_owned()))
        .collect()
}

/// Whether a server is the process with this ID. Without an ID, any that has keys counts as that.
fn is_process(connection: &mut Connection, run_id: Option<&String>) -> Result<bool> {
    Ok(match run_id {
        Some(_) => info(connection, "server")?.get("run_id") == run_id,
        None => !info(connection, "keyspace")?.is_empty(),
    })
}

impl Master {
    /// Asks for the state of its replication.
    ///
    /// # Errors
    /// The connection or the command has failed.
    pub fn replication(&mut self) -> Result<Replication> {
        let text = self.call(&["INFO", "replication"])?.text();
        Ok(Replication::parse(&text))
    }

    /// Whether it has kept running since it reported this [`Master::run_id`].
    ///
    /// # Errors
    /// The connection or the command has failed.
    pub fn is_process(&mut self, run_id: Option<&String>) -> Result<bool> {
        self.exchange(|connection| is_process(connection, run_id))
    }

    /// Replaces its connection.
    ///
    /// # Errors
    /// The server cannot be reached, or has been restarted.
    pub fn reconnect(&mut self) -> Result<()> {
        let mut connection = (self.connect)(&self.connection.address)?;
        if !is_process(&mut connection, self.run_id.as_ref())? {
            let address = connection.address;
            return refuse(format!(
                "{address} has been restarted, and may have lost data"
            ));
        }
        if self.database != 0 {
            connection.call(&["SELECT", &self.database.to_string()])?;
        }
        self.connection = connection;
        Ok(())
    }

    /// Repeats an exchange once on a new connection, because servers close idle ones.
    fn exchange<T>(&mut self, run: impl Fn(&mut Connection) -> Result<T>) -> Result<T> {
        if !self.connection.has_failed() {
            match run(&mut self.connection) {
                Err(_) if self.connection.has_failed() => {}
                outcome => return outcome,
            }
        }
        self.reconnect()?;
        run(&mut self.connection)
    }

    /// A number of `INFO`. Zero if the server reports none.
    pub(crate) fn figure(&mut self, section: &str, name: &str) -> Result<u64> {
        let figure = self.info(section)?.remove(name);
        Ok(figure.and_then(|text| text.parse().ok()).unwrap_or(0))
    }

    /// The value of a setting. `None` if it has no such setting, or refuses `CONFIG`.
    pub(crate) fn setting(&mut self, name: &str) -> Result<Option<Bytes>> {
        let reply = self.try_all(&[["CONFIG", "GET", name]])?.remove(0);
        Ok(reply.elements().get(1).map(Reply::text))
    }

    /// The fields of a section of `INFO`.
    pub(crate) fn info(&mut self, section: &str) -> Result<BTreeMap<String, String>> {
        self.exchange(|connection| info(connection, section))
    }

    /// Runs a command that is safe to repeat, and must succeed.
    pub(crate) fn call<T: AsRef<[u8]>>(&mut self, words: &[T]) -> Result<Reply> {
        self.exchange(|connection| connection.call(words))
    }

    /// Runs commands that are safe to repeat, in a pipeline. A reply may be an error.
    pub(super) fn try_all<T: AsRef<[u8]>, const N: usize>(
        &mut self,
        commands: &[[T; N]],
    ) -> Result<Vec<Reply>> {
        self.exchange(|connection| {
            commands.iter().for_each(|words| connection.send(words));
            commands.iter().map(|_| connection.reply()).collect()
        })
    }

    /// As [`Master::call`], for a pipeline.
    pub(crate) fn call_all<T: AsRef<[u8]>, const N: usize>(
        &mut self,
        commands: impl IntoIterator<Item = [T; N]>,
    ) -> Result<Vec<Reply>> {
        let commands = Vec::from_iter(commands);
        let replies = self.try_all(&commands)?.into_iter();
        let names = commands
            .iter()
            .map(|it| String::from_utf8_lossy(it[0].as_ref()));
        replies
            .zip(names)
            .map(|(reply, name)| self.connection.checked(reply, &name))
            .collect()
    }

    /// Figures that change with every write, but not when keys expire. A server may report none.
    pub(crate) fn write_counts(&mut self) -> Result<Vec<String>> {
        let mut info = self.info("persistence")?;
        let names = ["rdb_changes_since_last_save", "rdb_last_save_time"];
        Ok(names.iter().filter_map(|it| info.remove(*it)).collect())
    }

    /// Those of these keys that are in its slots, and that it does not have.
    pub(crate) fn missing(
        &mut self,
        database: u64,
        keys: impl Iterator<Item = Bytes>,
    ) -> Result<Vec<Bytes>> {
        let own = Vec::from_iter(keys.filter(|it| self.slots.hold(it)));
        if !own.is_empty() {
            self.select(database)?;
        }
        let counts = self.call_all(own.iter().map(|key| [b"EXISTS", &key[..]]))?;
        let missing = own
            .into_iter()
            .zip(counts)
            .filter(|it| it.1 == Reply::Integer(0));
        Ok(missing.map(|(key, _)| key).collect())
    }

    /// The databases that have keys.
    pub(crate) fn databases(&mut self) -> Result<Vec<u64>> {
        let names = self.info("keyspace")?.into_keys();
        Ok(names
            .filter_map(|name| name.strip_prefix("db")?.parse().ok())
            .collect())
    }

    pub(crate) fn select(&mut self, database: u64) -> Result<()> {
        if database != self.database {
            self.call(&["SELECT", &database.to_string()])?;
            self.database = database;
        }
        Ok(())
    }

    /// The next keys of the selected database. The cursor begins as `0`, and ends as `None`.
    pub(crate) fn scan(&mut self, cursor: &Bytes) -> Result<(Vec<Bytes>, Option<Bytes>)> {
        let words = [b"SCAN", &cursor[..], b"COUNT", SCAN_COUNT.as_bytes()];
        let reply = self.call(&words)?;
        let [cursor, keys] = reply.elements() else {
            return refuse(format!(
                "{} answered SCAN in an unknown form",
                self.connection.address
            ));
        };
        let keys = keys.elements().iter().map(Reply::text).collect();
        Ok((keys, Some(cursor.text()).filter(|cursor| cursor != "0")))
    }

    /// Whether it reports expiries exactly. Redis 6 reports only the time that is left.
    pub(crate) fn has_exact_expiry(&mut self) -> Result<bool> {
        if self.has_exact_expiry.is_none() {
            let reply = self.try_all(&[["PEXPIRETIME"]])?.remove(0);
            let is_known = matches!(reply, Reply::Error(why) if why.contains("wrong number"));
            self.has_exact_expiry = Some(is_known);
        }
        Ok(self.has_exact_expiry == Some(true))
    }

    /// The approximate sizes of values. An unknown size counts as [`DUMP_BYTES_MAX`].
    fn sizes(&mut self, keys: &[Bytes]) -> Result<Vec<u64>> {
        if !self.has_sizes || keys.len() <= 1 {
            return Ok(vec![DUMP_BYTES_MAX; keys.len()]);
        }
        let commands = keys.iter().map(|key| [&b"MEMORY"[..], b"USAGE", key]);
        let replies = self.try_all(&Vec::from_iter(commands))?;
        self.has_sizes = !replies.iter().all(|it| matches!(it, Reply::Error(_)));
        let size = |reply| match reply {
            Reply::Nil => 0,
            Reply::Integer(bytes) => bytes.cast_unsigned().min(DUMP_BYTES_MAX),
            _ => DUMP_BYTES_MAX,
        };
        Ok(replies.into_iter().map(size).collect())
    }

    /// Divides keys into the groups whose dumps are requested together.
    fn groups<'k>(&mut self, keys: &'k [Bytes]) -> Result<Vec<Vec<&'k Bytes>>> {
        let mut sized = keys.iter().zip(self.sizes(keys)?).peekable();
        let mut groups = Vec::new();
        while sized.peek().is_some() {
            let mut group = Vec::new();
            let mut room = DUMP_BYTES_MAX;
            while let Some((key, size)) = sized.next_if(|(_, size)| *size <= room) {
                group.push(key);
                room -= size;
            }
            groups.push(group);
        }
        Ok(groups)
    }

    /// Whether the user may read the dump and the expiry of any key.
    ///
    /// # Errors
    /// The connection has failed.
    pub fn allows_dumps(&mut self) -> Result<bool> {
        let expiry = if self.has_exact_expiry()? {
            "PEXPIRETIME"
        } else {
            "PTTL"
        };
        let key = "mydatastore-import-probe";
        let replies = self.try_all(&[["DUMP", key], [expiry, key]])?;
        // A redirection comes only after the check of the rights.
        let is_forbidden = |reply: &Reply| match reply {
            Reply::Error(why) => why.starts_with("NOPERM") || why.starts_with("ERR"),
            _ => false,
        };
        Ok(!replies.iter().any(is_forbidden))
    }

    /// As [`Master::dump`], with the offsets of this stream just before and after each read.
    pub(crate) fn dump_at_offsets(
        &mut self,
        keys: &[Bytes],
        replication_id: &str,
        clock: &dyn Fn() -> u64,
        mut take: impl FnMut(&Bytes, Option<Dump>, RangeInclusive<u64>) -> ControlFlow<()>,
    ) -> Result<ControlFlow<()>> {
        let is_exact = self.has_exact_expiry()?;
        let expiry: &[u8] = if is_exact { b"PEXPIRETIME" } else { b"PTTL" };
        let info: [&[u8]; 2] = [b"INFO", b"replication"];
        let offset_in = |reply: &Reply| {
            let replication = Replication::parse(&reply.text());
            if replication.ids[0] != replication_id {
                return refuse("the source has another replication ID than the import's stream");
            }
            Ok(replication.offset)
        };
        for keys in self.groups(keys)? {
            let reads = keys
                .iter()
                .flat_map(|key| [[b"DUMP", &key[..]], [expiry, key], info]);
            let replies = self.call_all([info].into_iter().chain(reads))?;
            let origin_ms = if is_exact { 0 } else { clock() };
            let mut before = offset_in(&replies[0])?;
            for (key, replies) in keys.into_iter().zip(replies[1..].chunks(3)) {
                let after = offset_in(&replies[2])?;
                if take(key, Dump::of(&replies[..2], origin_ms), before..=after).is_break() {
                    return Ok(ControlFlow::Break(()));
                }
                before = after;
            }
        }
        Ok(ControlFlow::Continue(()))
    }

    /// Hands the dumps of these keys to `take`, one at a time.
    pub(crate) fn dump(
        &mut self,
        keys: &[Bytes],
        clock: &dyn Fn() -> u64,
        mut take: impl FnMut(&Bytes, Option<Dump>) -> Result<()>,
    ) -> Result<()> {
        let is_exact = self.has_exact_expiry()?;
        let expiry: &[u8] = if is_exact { b"PEXPIRETIME" } else { b"PTTL" };
        for keys in self.groups(keys)? {
            let commands = keys
                .iter()
                .flat_map(|key| [[b"DUMP", &key[..]], [expiry, key]]);
            let replies = self.call_all(commands)?;
            let origin_ms = if is_exact { 0 } else { clock() };
            for (key, replies) in keys.into_iter().zip(replies.chunks(2)) {
                take(key, Dump::of(replies, origin_ms))?;
            }
        }
        Ok(())
    }

    /// See [`read_indexes`](super::read_indexes).
    ///
    /// # Errors
    /// The connection or a command has failed.
    pub fn indexes(&mut self) -> Result<Option<Vec<Index>>> {
        self.select(0)?;
        self.exchange(super::read_indexes)
    }

    /// What to report if the user may not read its indexes.
    pub fn hidden_indexes(&self) -> Obstacle {
        Obstacle::of_indexes(format!(
            "{} may have search indexes: allow the user +ft._list +ft.info +ft.syndump",
            self.connection.address
        ))
    }

    /// The texts of its function libraries. A server that does not know `FUNCTION` has none.
    pub(crate) fn libraries(&mut self) -> Result<Vec<Bytes>> {
        let address = self.connection.address.clone();
        let texts = match self.try_all(&[["FUNCTION", "DUMP"]])?.remove(0) {
            Reply::Error(why) if why.contains("unknown command") => return Ok(Vec::new()),
            Reply::Error(why) => Err(why.into()),
            reply => mds_commands::libraries_of_dump(&reply.text(), usize::MAX),
        };
        texts.or_else(|why| refuse(format!("{address} refused FUNCTION DUMP: {why}")))
    }

    /// Writes an RDB file without `PSYNC`: each key as it is when `SCAN` finds it. A key may be in
    /// the file twice, and the later one counts.
    ///
    /// # Errors
    /// The connection, a command or `out` has failed.
    pub fn scan_snapshot(
        &mut self,
        rules: &Rules,
        out: &mut dyn Write,
        clock: &dyn Fn() -> u64,
    ) -> Result<()> {
        // The first dump says which version the header needs.
        let (mut has_header, mut items) = (false, Vec::new());
        for text in self.libraries()? {
            items.push(code::LIBRARY);
            put_string(&mut items, &text);
        }
        for database in self.databases()? {
            self.select(database)?;
            items.push(code::DATABASE);
            put_length(&mut items, database);
            let mut cursor = Some(Bytes::from("0"));
            while let Some(at) = cursor {
                let mut keys;
                (keys, cursor) = self.scan(&at)?;
                keys.retain(|key| rules.chooses(database, key));
                self.dump(&keys, clock, |key, dump| {
                    let Some(dump) = dump else { return Ok(()) };
                    let (version, value) = rdb::version_of_dump(&dump.payload)?;
                    if !std::mem::replace(&mut has_header, true) {
                        out.write_all(rdb::header(version).as_bytes())?;
                    }
                    if let Some(at_ms) = dump.expires_at_ms {
                        items.push(code::EXPIRY_MS);
                        items.extend(at_ms.to_le_bytes());
                    }
                    items.push(value[0]);
                    put_string(&mut items, key);
                    out.write_all(&std::mem::take(&mut items))?;
                    Ok(out.write_all(&value[1..])?)
                })?;
            }
        }
        if !has_header {
            out.write_all(rdb::header(10).as_bytes())?;
        }
        // A checksum of zero is not checked. Each dump's own has been.
        items.extend([code::END, 0, 0, 0, 0, 0, 0, 0, 0]);
        Ok(out.write_all(&items)?)
    }
}
