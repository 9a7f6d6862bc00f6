//! `CLIENT LIST` and `CLIENT KILL`: which connections of this node are meant, and how one is shown.

use std::borrow::Cow;

use bytes::Bytes;
use mds_commands::{Args, integer};
use mds_node::api::Now;

use super::{Action, Call, Planned, SYNTAX_ERROR, acl, shown};
use crate::conn::Conn;
use crate::reply::Protocol;
use crate::subscriptions::Way;

/// Which connections are meant: those of which all that is named here is so.
#[derive(Clone, Default, Debug)]
pub(crate) struct Which {
    ids: Option<Vec<u64>>,
    address: Option<String>,
    /// Whether they listen to channels.
    listens: Option<bool>,
    /// Replicas of Redis: there are none.
    is_nobody: bool,
    /// Not this one.
    but: Option<u64>,
    user: Option<String>,
}

impl Which {
    pub(crate) fn means(&self, conn: &Conn) -> bool {
        let is_one = |ids: &Vec<u64>| ids.contains(&conn.id);
        !self.is_nobody
            && self.but != Some(conn.id)
            && self.ids.as_ref().is_none_or(is_one)
            && self
                .address
                .as_ref()
                .is_none_or(|address| *address == conn.peer)
            && self.user.as_ref().is_none_or(|name| {
                let user = conn.user.as_ref();
                user.is_some_and(|user| user.name == *name)
            })
            && self
                .listens
                .is_none_or(|listens| listens != conn.listens_to.is_empty())
    }

    fn set_type(&mut self, name: &[u8]) -> Result<(), Cow<'static, str>> {
        match name.to_ascii_lowercase().as_slice() {
            b"normal" => self.listens = Some(false),
            b"pubsub" => self.listens = Some(true),
            b"master" | b"replica" | b"slave" => self.is_nobody = true,
            _ => return Err(format!("ERR Unknown client type '{}'", shown(name)).into()),
        }
        Ok(())
    }
}

fn id_of(word: &[u8], why: &'static str) -> Result<u64, Cow<'static, str>> {
    let id = integer(word).and_then(|id| u64::try_from(id).ok());
    id.filter(|id| *id > 0).ok_or(why.into())
}

pub(super) fn list(call: &mut Call<'_>) -> Planned {
    let mut which = Which::default();
    if call.len() == 4 && call.is(2, "TYPE") {
        which.set_type(call.arg(3))?;
    } else if call.len() > 3 && call.is(2, "ID") {
        let ids = call.command.args_from(3);
        let ids = ids.map(|id| id_of(id, "ERR Invalid client ID"));
        which.ids = Some(ids.collect::<Result<_, _>>()?);
    } else if call.len() != 2 {
        return Err(SYNTAX_ERROR.into());
    }
    Ok(Action::ClientList(which))
}

pub(super) fn kill(call: &mut Call<'_>) -> Planned {
    acl::audit(call, "CLIENT KILL");
    let address = |index| String::from_utf8_lossy(call.arg(index)).into_owned();
    if call.len() == 3 {
        let which = Which {
            address: Some(address(2)),
            ..Which::default()
        };
        return Ok(Action::ClientKill(which, true));
    }
    let mut which = Which {
        but: Some(call.conn.id),
        ..Which::default()
    };
    for index in (2..call.len()).step_by(2) {
        if index + 1 == call.len() {
            return Err(SYNTAX_ERROR.into());
        }
        let value = call.arg(index + 1);
        if call.is(index, "ID") {
            let id = id_of(value, "ERR client-id should be greater than 0")?;
            which.ids = Some(vec![id]);
        } else if call.is(index, "ADDR") {
            which.address = Some(address(index + 1));
        } else if call.is(index, "TYPE") {
            which.set_type(value)?;
        } else if call.is(index, "USER") {
            let Some(user) = call.shared.users.find(value) else {
                return Err(format!("ERR No such user '{}'", shown(value)).into());
            };
            which.user = Some(user.name.clone());
        } else if call.is(index, "SKIPME") && call.is(index + 1, "NO") {
            which.but = None;
        } else if !(call.is(index, "SKIPME") && call.is(index + 1, "YES")) {
            return Err(SYNTAX_ERROR.into());
        }
    }
    Ok(Action::ClientKill(which, false))
}

/// A connection, as `CLIENT LIST` and `CLIENT INFO` show it.
pub(crate) fn client_line(conn: &Conn, now: Now) -> String {
    let (age, idle) = conn.age_and_idle(now);
    let text = |bytes: &Bytes| String::from_utf8_lossy(bytes).into_owned();
    let protocol = match conn.protocol {
        Protocol::Resp2 => 2,
        Protocol::Resp3 => 3,
    };
    let listens = |way| {
        conn.listens_to
            .iter()
            .filter(|(its, _)| *its == way)
            .count()
    };
    let mut flags = String::new();
    for (flag, is_so) in [
        ('P', !conn.listens_to.is_empty()),
        ('x', conn.queue.is_some()),
        ('t', conn.tracking.is_some()),
    ] {
        flags.extend(is_so.then_some(flag));
    }
    if flags.is_empty() {
        flags.push('N');
    }
    let queued = conn.queue.as_ref().map_or(-1, |queue| queue.len() as i64);
    let redirect = match &conn.tracking {
        Some(tracking) => i128::from(tracking.redirect.unwrap_or(0)),
        None => -1,
    };
    format!(
        "id={} addr={} name={} age={age} idle={idle} flags={flags} db={} sub={} psub={} ssub={} \
         multi={queued} qbuf={} omem={} tot-mem={} cmd={} user={} redir={redirect} \
         resp={protocol} lib-name={} lib-ver={}\n",
        conn.id,
        conn.peer,
        text(&conn.name),
        conn.space.database().unwrap_or(0),
        listens(Way::Channel),
        listens(Way::Pattern),
        listens(Way::Sharded),
        conn.input.len(),
        conn.untaken_bytes(),
        conn.buffered_bytes(),
        conn.last_command.to_lowercase(),
        conn.user.as_ref().map_or("(none)", |user| &user.name),
        text(&conn.library),
        text(&conn.library_version),
    )
}
