//! `SAVE`, `BGSAVE`, `BGREWRITEAOF`, `LASTSAVE`, `WAITAOF` and `SHUTDOWN`.
//!
//! A script sends these for one of two reasons. It wants its writes on disk, which they are when
//! they are acknowledged. Or it is about to copy an RDB file, which no node writes. So they succeed
//! only if the first is true and the second cannot go unnoticed: `CONFIG GET` names no file, and
//! the data directory holds no old one.

use std::borrow::Cow;

use mds_commands::{Args, Reply};

use super::{Action, Answer, Call, Planned, SYNTAX_ERROR, acl, connection, ok, reply};

const NOT_SYNCED: &str = "ERR this node does not sync writes to disk before it acknowledges them, \
    and cannot do so on request: set fsync to `always`, with an engine other than `memory`";

const OLD_DUMP: &str = "ERR this server writes no RDB file, so the dump.rdb in its data directory \
    is out of date: remove it, and see docs/backups.md for backups. Acknowledged writes are on \
    disk";

fn check_durable(call: &Call<'_>) -> Result<(), Cow<'static, str>> {
    match call.shared.config.settings.is_durable {
        true => Ok(()),
        false => Err(NOT_SYNCED.into()),
    }
}

fn check_save(call: &mut Call<'_>) -> Result<(), Cow<'static, str>> {
    check_durable(call)?;
    if call.shared.config.settings.has_old_dump {
        return Err(OLD_DUMP.into());
    }
    tracing::warn!(
        client = %call.conn.peer,
        "SAVE and BGSAVE write no RDB file, because acknowledged writes are already on disk: see \
         docs/backups.md for backups"
    );
    Ok(())
}

pub(super) fn save(call: &mut Call<'_>) -> Planned {
    check_save(call)?;
    ok()
}

pub(super) fn bgsave(call: &mut Call<'_>) -> Planned {
    match call.len() {
        1 => {}
        2 if call.is(1, "SCHEDULE") => {}
        2 if call.is(1, "CANCEL") => {
            return Err("ERR Background saving is currently not in progress or scheduled".into());
        }
        _ => return Err(SYNTAX_ERROR.into()),
    }
    check_save(call)?;
    reply(Reply::Status("Background saving started"))
}

/// The WAL is truncated continuously, which is what a rewrite is for.
pub(super) fn bgrewriteaof(call: &mut Call<'_>) -> Planned {
    check_durable(call)?;
    reply(Reply::Status(
        "Background append only file rewriting started",
    ))
}

/// The Unix time up to which all acknowledged writes are known to be on disk.
pub(super) fn saved_until_s(call: &Call<'_>) -> u64 {
    let until = match call.shared.config.settings.is_durable {
        true => call.now,
        false => call.shared.stats.started.unwrap_or(call.now),
    };
    until.wall_us / 1_000_000
}

pub(super) fn lastsave(call: &mut Call<'_>) -> Planned {
    reply(Reply::Integer(saved_until_s(call).cast_signed()))
}

/// Never waits, like `WAIT`. The first replica of the key stands for Redis' local disk.
pub(super) fn waitaof(call: &mut Call<'_>) -> Planned {
    let local = call.integer(1)?;
    if !(0..=1).contains(&local) {
        return Err("ERR value is out of range, value must between 0 and 1".into());
    }
    if call.integer(2)? < 0 {
        return Err("ERR value is out of range, must be positive".into());
    }
    connection::timeout_ms(call, 3)?;
    check_durable(call)?;
    Ok(Action::Answer(Answer::SyncedReplicas))
}

/// Stops this node as SIGTERM does. The options about saving and waiting have no effect.
pub(super) fn shutdown(call: &mut Call<'_>) -> Planned {
    let has = |option: &str| (1..call.len()).any(|index| call.is(index, option));
    if call.len() == 2 && has("ABORT") {
        return Err("ERR No shutdown in progress.".into());
    }
    let options = ["NOSAVE", "SAVE", "NOW", "FORCE"];
    let is_known = |index| options.iter().any(|option| call.is(index, option));
    if !(1..call.len()).all(is_known) || has("SAVE") && has("NOSAVE") {
        return Err(SYNTAX_ERROR.into());
    }
    acl::audit(call, "SHUTDOWN");
    Ok(Action::Shutdown)
}
