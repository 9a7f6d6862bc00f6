//! `SAVE`, `BGSAVE`, `BGREWRITEAOF`, `LASTSAVE`, `WAITAOF`, `SHUTDOWN` and `min-replicas-to-write`.
//!
//! A script saves for one of two reasons. It wants its writes on disk, which they are when
//! they are acknowledged. Or it is about to copy a file. So they succeed only if the first is true,
//! and the file is current or absent.

use std::borrow::Cow;

use mds_commands::{Args, Flags, Handler, Refusal, Reply, Spec};
use mds_node::front::Errand;

use super::{Action, Answer, Call, Planned, SYNTAX_ERROR, acl, connection, replication, reply};
use crate::SaveAtStop;
use crate::pipeline::action::AfterErrand;
use crate::pipeline::pause::may_write;

const NOT_SYNCED: &str = "ERR this node does not sync writes to disk before it acknowledges them, \
    and cannot do so on request: set fsync to `always`, with an engine other than `memory`";

const OLD_AOF: &str = "ERR this server writes no append-only file, so the one in its directory is \
    out of date: remove it, and use BGSAVE or `mydatastore backup`";

const OTHER_KEYS: &str = "ERR the RDB file has no keys of the Cluster port: use `mydatastore \
    export --db cluster`, or `mydatastore backup`";

fn check_durable(call: &Call<'_>) -> Result<(), Cow<'static, str>> {
    match call.shared.config.settings.is_durable {
        true => Ok(()),
        false => Err(NOT_SYNCED.into()),
    }
}

fn plan_save(call: &Call<'_>, in_background: bool, after: AfterErrand) -> Planned {
    check_durable(call)?;
    if call.is_cluster() {
        return Err(OTHER_KEYS.into());
    }
    Ok(Action::Errand(Errand::Save { in_background }, after))
}

pub(super) fn save(call: &mut Call<'_>) -> Planned {
    let in_background = false;
    plan_save(call, in_background, AfterErrand::Ok)
}

pub(super) fn bgsave(call: &mut Call<'_>) -> Planned {
    match call.len() {
        1 => {}
        2 if call.is(1, "SCHEDULE") => {}
        2 if call.is(1, "CANCEL") && call.shared.config.rdb_file.saves().is_running => {
            return Err("ERR a save cannot be cancelled".into());
        }
        2 if call.is(1, "CANCEL") => {
            return Err("ERR Background saving is currently not in progress or scheduled".into());
        }
        _ => return Err(SYNTAX_ERROR.into()),
    }
    let in_background = true;
    plan_save(
        call,
        in_background,
        AfterErrand::Say("Background saving started"),
    )
}

/// The WAL is truncated continuously, which is what a rewrite is for.
pub(super) fn bgrewriteaof(call: &mut Call<'_>) -> Planned {
    check_durable(call)?;
    if call.shared.config.rdb_file.has_old_aof {
        return Err(OLD_AOF.into());
    }
    reply(Reply::Status(
        "Background append only file rewriting started",
    ))
}

pub(super) fn lastsave(call: &mut Call<'_>) -> Planned {
    reply(Reply::Integer(
        call.shared.config.rdb_file.saves().last_s.cast_signed(),
    ))
}

/// Refuses a write while fewer replicas run than `min-replicas-to-write` asks for. A Redis replica
/// counts too.
pub(super) fn lack_of_replicas(call: &mut Call<'_>, row: &Spec) -> Option<Refusal> {
    let wanted = usize::from(call.shared.config.settings.replicas_min);
    if wanted == 0 || call.view.live_copies() > wanted {
        return None;
    }
    let link = replication::link_view(call).link;
    let links = link.iter().filter(|link| link.is_online).count();
    let writes = match row.handler {
        Handler::Fcall => !row.has(Flags::READONLY),
        Handler::Eval | Handler::EvalSha => may_write(row, call.command, &mut call.shared.scripts),
        // An import stores its function libraries as a client does.
        _ => row.has(Flags::WRITE) && !(call.is(0, "FUNCTION") && call.view.load.is_some()),
    };
    let is_refused = writes && call.view.live_copies() + links <= wanted;
    is_refused.then(|| "NOREPLICAS Not enough good replicas to write.".into())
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

/// Stops this node as SIGTERM does, with `SAVE` but no `FORCE` only once the RDB file is written.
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
    let stops_at_once = has("NOW");
    let at_stop = match (has("SAVE"), has("NOSAVE")) {
        (true, _) => SaveAtStop::Always,
        (_, true) => SaveAtStop::Never,
        _ => SaveAtStop::IfKept,
    };
    // The first save shows that it works, and the one at the stop has the last writes.
    let action = if has("SAVE") && !has("FORCE") {
        let in_background = false;
        plan_save(call, in_background, AfterErrand::Shutdown)?
    } else {
        Action::Shutdown
    };
    call.shared.replica_links.stops_at_once = stops_at_once;
    acl::audit(call, "SHUTDOWN");
    call.shared.config.rdb_file.saves().at_stop = at_stop;
    Ok(action)
}
