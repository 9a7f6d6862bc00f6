//! `CLIENT LIST`, `KILL` and `UNBLOCK`: which connections are meant, and how one is shown.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::mem::discriminant;

use bytes::Bytes;
use mds_access::Users;
use mds_commands::{Args, integer};
use mds_node::api::Now;
use mds_node::front::Endpoint;
use mds_node::wire::FrontRequestKind;

use super::strings::words_of;
use super::{Call, Planned, SYNTAX_ERROR, YES_OR_NO, acl, ask_all, shown};
use crate::connection::Conn;
use crate::nodes::requests::{Outcome, ToAllNodes};
use crate::pubsub::subscriptions::SubscriptionKind;
use crate::pubsub::tracking::Mode;

/// The letters that Redis and Valkey use in `flags`. Many never apply here.
const KNOWN_FLAGS: &[u8] = b"OSMPxbtRBdcuAUreTIiEN";

/// One condition on a connection.
#[derive(Clone, Debug)]
enum Filter {
    Ids(BTreeSet<u64>),
    Address(Bytes),
    LocalAddress(Bytes),
    Ip(Bytes),
    Type(ClientType),
    User(String),
    Name(Bytes),
    Library(Bytes),
    LibraryVersion(Bytes),
    Database(u64),
    /// It has all of these flags.
    Flags(Bytes),
    /// It has all of these capabilities.
    Capabilities(Bytes),
    /// It is at least this many seconds old.
    Age(u64),
    /// It has been idle for at least this many seconds.
    Idle(u64),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum ClientType {
    Normal,
    PubSub,
    Replica,
    /// No connection is one.
    Master,
}

impl Filter {
    fn matches(&self, conn: &Conn, now: Now) -> bool {
        let has_all = |own: &str, wanted: &Bytes| wanted.iter().all(|it| own.contains(*it as char));
        match self {
            Filter::Ids(ids) => ids.contains(&conn.client.id),
            Filter::Address(address) => *address == conn.peer,
            Filter::LocalAddress(address) => *address == local_address(conn),
            Filter::Ip(ip) => {
                let host = conn.peer.rsplit_once(':').map(|(host, _)| host);
                host.is_some_and(|host| *ip == host.trim_matches(['[', ']']))
            }
            Filter::Type(ClientType::Normal) => {
                conn.subscribed.is_empty() && !conn.client.is_replica
            }
            Filter::Type(ClientType::PubSub) => !conn.subscribed.is_empty(),
            Filter::Type(ClientType::Replica) => conn.client.is_replica,
            Filter::Type(ClientType::Master) => false,
            Filter::User(name) => conn
                .auth
                .user
                .as_ref()
                .is_some_and(|user| user.name == *name),
            Filter::Name(name) => *name == conn.client.name,
            Filter::Library(name) => *name == conn.client.library,
            Filter::LibraryVersion(version) => *version == conn.client.library_version,
            Filter::Database(number) => *number == conn.space.database().map_or(0, u64::from),
            Filter::Flags(wanted) => has_all(&flags(conn), wanted),
            Filter::Capabilities(wanted) => has_all(capabilities(conn), wanted),
            Filter::Age(seconds) => conn.client.age_and_idle(now).0 >= *seconds,
            Filter::Idle(seconds) => conn.client.age_and_idle(now).1 >= *seconds,
        }
    }

    /// Reads a filter that takes one value. The name is in upper case, without `NOT-`.
    fn parse(name: &[u8], value: Bytes, users: &Users) -> Result<Filter, Cow<'static, str>> {
        let at_least = |least: u64, what: &str| {
            let number = integer(&value)
                .ok_or_else(|| format!("ERR {what} is not an integer or out of range"))?;
            let bound = ["greater than or equal to 0", "greater than 0"][least as usize];
            let number = u64::try_from(number).ok().filter(|number| *number >= least);
            number.ok_or_else(|| format!("ERR {what} should be {bound}"))
        };
        Ok(match name {
            b"ADDR" => Filter::Address(value),
            b"LADDR" => Filter::LocalAddress(value),
            b"IP" => Filter::Ip(value),
            b"NAME" => Filter::Name(value),
            b"LIB-NAME" => Filter::Library(value),
            b"LIB-VER" => Filter::LibraryVersion(value),
            b"DB" => Filter::Database(at_least(0, "db")?),
            b"MAXAGE" => Filter::Age(at_least(1, "maxage")?),
            b"IDLE" => Filter::Idle(at_least(1, "idle")?),
            b"TYPE" => Filter::Type(match value.to_ascii_lowercase().as_slice() {
                b"normal" => ClientType::Normal,
                b"pubsub" => ClientType::PubSub,
                b"replica" | b"slave" => ClientType::Replica,
                b"master" | b"primary" => ClientType::Master,
                _ => return Err(format!("ERR Unknown client type '{}'", shown(&value)).into()),
            }),
            b"USER" => match users.find(&value) {
                Some(user) => Filter::User(user.name.clone()),
                None => return Err(format!("ERR No such user '{}'", shown(&value)).into()),
            },
            b"FLAGS" => Filter::Flags(letters(value, KNOWN_FLAGS, "flags")?),
            b"CAPA" => Filter::Capabilities(letters(value, b"r", "capa")?),
            _ => return Err(SYNTAX_ERROR.into()),
        })
    }
}

/// Checks the letters of a filter. An empty one would match, and so kill, every connection.
fn letters(value: Bytes, known: &[u8], what: &str) -> Result<Bytes, String> {
    match !value.is_empty() && value.iter().all(|letter| known.contains(letter)) {
        true => Ok(BTreeSet::from_iter(value).into_iter().collect()),
        false => Err(format!(
            "ERR Unknown {what} found in the provided filter: {}",
            shown(&value)
        )),
    }
}

/// The connections that a command means.
#[derive(Clone, Default, Debug)]
pub(crate) struct Which {
    /// Each filter, and whether a connection has to match it or to fail it.
    filters: Vec<(Filter, bool)>,
    /// Not the client that asks.
    pub(crate) skips_me: bool,
}

impl Which {
    pub(crate) fn means(&self, conn: &Conn, now: Now) -> bool {
        let holds = |(filter, wanted): &(Filter, bool)| filter.matches(conn, now) == *wanted;
        self.filters.iter().all(holds)
    }

    /// Reads the words of a `CLIENT LIST` or a `CLIENT KILL`.
    pub(crate) fn parse(words: &[Bytes], users: &Users) -> Result<Which, Cow<'static, str>> {
        let mut which = Which::default();
        if is_kill_by_address(words) {
            which.add(Filter::Address(words[2].clone()), true);
            return Ok(which);
        }
        which.skips_me = words.is(1, "KILL");
        let mut index = 2;
        while index < words.len() {
            if index + 1 == words.len() {
                return Err(SYNTAX_ERROR.into());
            }
            let word = words[index].to_ascii_uppercase();
            let name = word.strip_prefix(b"NOT-").unwrap_or(&word);
            let wanted = name.len() == word.len();
            if name == b"ID" {
                let ids = words[index + 1..].iter().map_while(|id| integer(id));
                let ids = ids.map(|id| u64::try_from(id).ok().filter(|id| *id > 0));
                let ids: Option<Vec<u64>> = ids.collect();
                let ids = ids.ok_or("ERR client-id should be greater than 0")?;
                if ids.is_empty() {
                    return Err(SYNTAX_ERROR.into());
                }
                index += 1 + ids.len();
                which.add(Filter::Ids(ids.into_iter().collect()), wanted);
                continue;
            }
            if word == b"SKIPME"
                && let Some(is_yes) = words.choice(index + 1, YES_OR_NO)
            {
                which.skips_me = is_yes;
            } else {
                which.add(
                    Filter::parse(name, words[index + 1].clone(), users)?,
                    wanted,
                );
            }
            index += 2;
        }
        Ok(which)
    }

    /// Ids add up. Any other filter replaces an earlier one of its kind.
    fn add(&mut self, filter: Filter, wanted: bool) {
        let same = self.filters.iter_mut().find(|(earlier, its_wanted)| {
            discriminant(earlier) == discriminant(&filter) && *its_wanted == wanted
        });
        match (same, filter) {
            (Some((Filter::Ids(ids), _)), Filter::Ids(more)) => ids.extend(more),
            (Some((earlier, _)), filter) => *earlier = filter,
            (None, filter) => self.filters.push((filter, wanted)),
        }
    }
}

/// Whether it is the old form of `CLIENT KILL`, whose only argument is an address.
fn is_kill_by_address(words: &[Bytes]) -> bool {
    words.len() == 3 && words.is(1, "KILL")
}

/// Checks the filters of the command in hand, which each node then reads again.
fn on_all_nodes(call: &Call<'_>, kind: FrontRequestKind, outcome: Outcome) -> Planned {
    let words = words_of(call).to_vec();
    Which::parse(&words, &call.shared.users)?;
    ask_all(ToAllNodes::new(kind, outcome).with_words(words))
}

pub(super) fn list(call: &mut Call<'_>) -> Planned {
    on_all_nodes(call, FrontRequestKind::ListClients, Outcome::Lines)
}

pub(super) fn kill(call: &mut Call<'_>) -> Planned {
    acl::audit(call, "CLIENT KILL");
    let outcome = if call.len() == 3 {
        Outcome::Found
    } else {
        Outcome::Count
    };
    on_all_nodes(call, FrontRequestKind::KillClients, outcome)
}

pub(super) fn unblock(call: &mut Call<'_>) -> Planned {
    call.expect_len(3..=4)?;
    if call.len() == 4 && !call.is(3, "ERROR") && !call.is(3, "TIMEOUT") {
        return Err("ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR".into());
    }
    call.integer(2)?;
    let asked = ToAllNodes::new(FrontRequestKind::UnblockClient, Outcome::Count);
    ask_all(asked.with_words(words_of(call).to_vec()))
}

fn local_address(conn: &Conn) -> String {
    let endpoint = conn.endpoint.as_ref();
    endpoint.map(Endpoint::to_string).unwrap_or_default()
}

fn capabilities(conn: &Conn) -> &'static str {
    if conn.client.follows_redirects {
        "r"
    } else {
        ""
    }
}

fn flags(conn: &Conn) -> String {
    let tracking = conn.caching.tracking.as_deref();
    let is_broadcast = tracking.is_some_and(|it| matches!(it.mode, Mode::Prefixes(_)));
    let flags = [
        ('O', conn.is_monitor),
        ('S', conn.client.is_replica),
        ('P', !conn.subscribed.is_empty()),
        ('x', conn.transaction.queue.is_some()),
        ('b', conn.waits.is_blocked()),
        ('t', tracking.is_some()),
        ('R', tracking.is_some_and(|it| it.is_broken)),
        ('B', is_broadcast),
        ('U', matches!(conn.endpoint, Some(Endpoint::Unix(_)))),
        ('r', conn.client.is_readonly),
        ('T', conn.client.is_no_touch),
    ];
    let set = flags.iter().filter(|(_, is_set)| *is_set);
    let set: String = set.map(|(flag, _)| flag).collect();
    if set.is_empty() { "N".to_owned() } else { set }
}

/// A connection, as `CLIENT LIST` and `CLIENT INFO` show it. The fields are exactly those of Redis
/// 7.4, because some client libraries reject a field that they do not know, and others a missing
/// one. Those that describe Redis' own buffers are 0.
pub(crate) fn client_line(conn: &Conn, now: Now) -> String {
    let (age, idle) = conn.client.age_and_idle(now);
    let text = |bytes: &Bytes| String::from_utf8_lossy(bytes).into_owned();
    let protocol = conn.protocol.number();
    let listens = |kind| {
        conn.subscribed
            .iter()
            .filter(|(its, _)| *its == kind)
            .count()
    };
    let queue = conn.transaction.queue.as_ref();
    let queued = queue.map_or(-1, |queue| queue.len() as i64);
    let redirect = match &conn.caching.tracking {
        Some(tracking) => i128::from(tracking.redirect.unwrap_or(0)),
        None => -1,
    };
    format!(
        "id={} addr={} laddr={} fd=-1 name={} age={age} idle={idle} flags={} db={} sub={} psub={} \
         ssub={} multi={queued} watch={} qbuf={} qbuf-free=0 argv-mem=0 multi-mem={} rbs=0 rbp=0 \
         obl=0 oll=0 omem={} tot-mem={} events={} cmd={} user={} redir={redirect} \
         resp={protocol} lib-name={} lib-ver={}\n",
        conn.client.id,
        conn.peer,
        local_address(conn),
        text(&conn.client.name),
        flags(conn),
        conn.space.database().unwrap_or(0),
        listens(SubscriptionKind::Channel),
        listens(SubscriptionKind::Pattern),
        listens(SubscriptionKind::Sharded),
        conn.transaction.watched_keys().count(),
        conn.input.bytes.len(),
        queue.map_or(0, |queue| queue.bytes()),
        conn.output.untaken_bytes(),
        conn.buffered_bytes(),
        if conn.output.backlog > 0 { "rw" } else { "r" },
        conn.client.last_command.unwrap_or("NULL").to_lowercase(),
        conn.auth.user.as_ref().map_or("(none)", |user| &user.name),
        text(&conn.client.library),
        text(&conn.client.library_version),
    )
}
