//! The masters of a source, and what is asked of them as a client.

use std::collections::BTreeMap;
use std::io::Write;

use bytes::Bytes;

use super::{Connection, Reply};
use crate::error::refuse;
use crate::rdb::{self, code, put_length, put_string};
use crate::{Result, Slots};

/// The keys that one `SCAN` asks for, and whose dumps are requested together.
const SCAN_COUNT: &str = "256";

/// Connects and logs in to `host:port`.
pub type Connect<'a> = &'a (dyn Fn(&str) -> Result<Connection> + Sync);

/// A standalone server, or one master of a Redis Cluster.
pub struct Master {
    /// A client's connection to it.
    pub connection: Connection,
    /// Its slots.
    pub slots: Slots,
    /// Whether it belongs to a Redis Cluster.
    pub is_in_cluster: bool,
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
}

/// A key as `DUMP` returns it.
pub(crate) struct Dump {
    pub(crate) payload: Bytes,
    pub(crate) expires_at_ms: Option<u64>,
}

/// The server at an address, or all masters of its Redis Cluster in the order of their slots.
///
/// # Errors
/// A server cannot be reached, or refuses the user.
pub fn masters(connect: Connect<'_>, address: &str) -> Result<Vec<Master>> {
    let master = |connection, slots, is_in_cluster| Master {
        connection,
        slots,
        is_in_cluster,
        database: 0,
        has_exact_expiry: None,
    };
    let mut connection = connect(address)?;
    if info(&mut connection, "cluster")?
        .get("cluster_enabled")
        .is_none_or(|it| it != "1")
    {
        return Ok(vec![master(connection, Slots::all(), false)]);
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
    let connected = |(address, slots): (String, _)| Ok(master(connect(&address)?, slots, true));
    owners.into_iter().map(connected).collect()
}

fn info(connection: &mut Connection, section: &str) -> Result<BTreeMap<String, String>> {
    let text = connection.call(&["INFO", section])?.text();
    let text = String::from_utf8_lossy(&text);
    let fields = text.lines().filter_map(|line| line.split_once(':'));
    Ok(fields
        .map(|(name, value)| (name.to_owned(), value.to_owned()))
        .collect())
}

impl Master {
    /// Asks for the state of its replication.
    ///
    /// # Errors
    /// The connection or the command has failed.
    pub fn replication(&mut self) -> Result<Replication> {
        let mut info = info(&mut self.connection, "replication")?;
        let mut field = |name| info.remove(name).unwrap_or_default();
        Ok(Replication {
            is_master: field("role") == "master",
            ids: ["master_replid", "master_replid2"].map(&mut field),
            offset: field("master_repl_offset").parse().unwrap_or(0),
        })
    }

    /// Goes on with a new connection to the same server.
    pub fn reconnect(&mut self, connection: Connection) {
        (self.connection, self.database) = (connection, 0);
    }

    /// Figures that change with every write. A server that does not report them has none.
    pub(crate) fn write_counts(&mut self) -> Result<Vec<String>> {
        let mut info = info(&mut self.connection, "persistence")?;
        let names = ["rdb_changes_since_last_save", "rdb_last_save_time"];
        Ok(names.iter().filter_map(|it| info.remove(*it)).collect())
    }

    /// Those of these keys that are in its slots, and that it does not have.
    pub(crate) fn missing(
        &mut self,
        database: u64,
        keys: impl Iterator<Item = Bytes>,
    ) -> Result<Vec<Bytes>> {
        let (own, mut missing) = (
            Vec::from_iter(keys.filter(|it| self.slots.hold(it))),
            vec![],
        );
        if !own.is_empty() {
            self.select(database)?;
        }
        (own.iter()).for_each(|key| self.connection.send(&[b"EXISTS", &key[..]]));
        for key in own {
            if self.connection.success("EXISTS")? == Reply::Integer(0) {
                missing.push(key);
            }
        }
        Ok(missing)
    }

    /// The databases that have keys.
    pub(crate) fn databases(&mut self) -> Result<Vec<u64>> {
        let names = info(&mut self.connection, "keyspace")?.into_keys();
        Ok(names
            .filter_map(|name| name.strip_prefix("db")?.parse().ok())
            .collect())
    }

    pub(crate) fn select(&mut self, database: u64) -> Result<()> {
        if database != self.database {
            self.connection.call(&["SELECT", &database.to_string()])?;
            self.database = database;
        }
        Ok(())
    }

    /// The next keys of the selected database. The cursor begins as `0`, and ends as `None`.
    pub(crate) fn scan(&mut self, cursor: &Bytes) -> Result<(Vec<Bytes>, Option<Bytes>)> {
        let words = [b"SCAN", &cursor[..], b"COUNT", SCAN_COUNT.as_bytes()];
        let reply = self.connection.call(&words)?;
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
            self.connection.send(&["PEXPIRETIME"]);
            let reply = self.connection.reply()?;
            let is_known = matches!(reply, Reply::Error(why) if why.contains("wrong number"));
            self.has_exact_expiry = Some(is_known);
        }
        Ok(self.has_exact_expiry == Some(true))
    }

    /// Hands the dumps of these keys to `take`, one at a time.
    pub(crate) fn dump(
        &mut self,
        keys: &[Bytes],
        now_ms: u64,
        mut take: impl FnMut(&Bytes, Option<Dump>) -> Result<()>,
    ) -> Result<()> {
        let (command, origin_ms) = match self.has_exact_expiry()? {
            true => ("PEXPIRETIME", 0),
            false => ("PTTL", now_ms),
        };
        for key in keys {
            self.connection.send(&[b"DUMP", &key[..]]);
            self.connection.send(&[command.as_bytes(), key]);
        }
        keys.iter().try_for_each(|key| {
            let dump = match (
                self.connection.success("DUMP")?,
                self.connection.success(command)?,
            ) {
                (Reply::Text(payload), Reply::Integer(ms @ -1..)) => Some(Dump {
                    payload,
                    expires_at_ms: u64::try_from(ms).ok().map(|ms| origin_ms + ms),
                }),
                _ => None,
            };
            take(key, dump)
        })
    }

    /// The texts of its function libraries. A server that does not know `FUNCTION` has none.
    pub(crate) fn libraries(&mut self) -> Result<Vec<Bytes>> {
        self.connection.send(&["FUNCTION", "DUMP"]);
        let address = self.connection.address.clone();
        let texts = match self.connection.reply()? {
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
    pub fn scan_snapshot(&mut self, out: &mut dyn Write, clock: &dyn Fn() -> u64) -> Result<()> {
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
                let keys;
                (keys, cursor) = self.scan(&at)?;
                self.dump(&keys, clock(), |key, dump| {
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
