//! `CLIENT TRACKING` and what belongs to it. What it comes to is said in
//! [`crate::pubsub::invalidations`].

use std::borrow::Cow;

use bytes::Bytes;
use mds_access::Asked;
use mds_commands::{Args, Flags, Handler, Reply, find_public};
use mds_exec::Trace;
use mds_node::api::Now;
use mds_node::wire::FrontRequestKind;
use mds_types::NodeId;

use super::strings::words_of;
use super::{Action, Call, Planned, SYNTAX_ERROR, YES_OR_NO, ask_all, ok, reply, scripts, shown};
use crate::connection::Conn;
use crate::connection::space::Space;
use crate::nodes::requests::{Outcome, ToAllNodes};
use crate::pubsub::invalidations::Trackers;
use crate::pubsub::tracking::{Mode, PREFIXES_MAX, ReadKeys};

pub(crate) const NO_REDIRECT: &str = "ERR The client ID you want redirect to does not exist";
const BOTH_MODES: &str = "ERR You can't specify both OPTIN mode and OPTOUT mode";
const NOT_WITH_PREFIXES: &str = "ERR OPTIN and OPTOUT are not compatible with BCAST";
const NO_PREFIXES: &str = "ERR PREFIX option requires BCAST mode to be enabled";
const OTHER_CHOICE: &str = "ERR You can't switch OPTIN/OPTOUT mode before disabling tracking for \
    this client, and then re-enabling it with a different mode.";
const OTHER_MODE: &str = "ERR You can't switch BCAST mode on/off before disabling tracking for \
    this client, and then re-enabling it with a different mode.";
const NOT_CHOOSING: &str = "ERR CLIENT CACHING can be called only when the client is in tracking \
    mode with OPTIN or OPTOUT mode enabled";

pub(super) fn tracking(call: &mut Call<'_>) -> Planned {
    if call.is(2, "OFF") {
        call.conn.caching.tracking = None;
        return ok();
    }
    if !call.is(2, "ON") {
        return Err(SYNTAX_ERROR.into());
    }
    let (mut redirect, mut prefixes) = (None, Vec::new());
    let [mut is_broadcast, mut opts_in, mut opts_out, mut is_noloop] = [false; 4];
    let mut index = 3;
    while index < call.len() {
        if call.is(index, "REDIRECT") && index + 1 < call.len() {
            index += 1;
            redirect = Some(u64::try_from(call.integer(index)?).unwrap_or(u64::MAX));
        } else if call.is(index, "PREFIX") && index + 1 < call.len() {
            index += 1;
            prefixes.push(Bytes::copy_from_slice(call.arg(index)));
        } else if call.is(index, "BCAST") {
            is_broadcast = true;
        } else if call.is(index, "OPTIN") {
            opts_in = true;
        } else if call.is(index, "OPTOUT") {
            opts_out = true;
        } else if call.is(index, "NOLOOP") {
            is_noloop = true;
        } else {
            return Err(SYNTAX_ERROR.into());
        }
        index += 1;
    }
    let mode = match (is_broadcast, opts_in, opts_out) {
        (false, ..) if !prefixes.is_empty() => return Err(NO_PREFIXES.into()),
        (true, false, false) => Mode::Prefixes(Vec::new()),
        (true, ..) => return Err(NOT_WITH_PREFIXES.into()),
        (_, true, true) => return Err(BOTH_MODES.into()),
        (_, true, false) => Mode::Chosen,
        (_, false, true) => Mode::NotRefused,
        (_, false, false) => Mode::All,
    };
    let mode = match (
        call.conn.caching.tracking.as_ref().map(|now| &now.mode),
        mode,
    ) {
        (Some(Mode::Prefixes(known)), Mode::Prefixes(_)) => joined(known, prefixes)?,
        (Some(Mode::Prefixes(_)), _) | (Some(_), Mode::Prefixes(_)) => {
            return Err(OTHER_MODE.into());
        }
        (Some(Mode::Chosen), Mode::NotRefused) | (Some(Mode::NotRefused), Mode::Chosen) => {
            return Err(OTHER_CHOICE.into());
        }
        (None, Mode::Prefixes(_)) => joined(&[], prefixes)?,
        (_, mode) => mode,
    };
    let wanted = WantedTracking {
        mode,
        is_noloop,
        redirect,
    };
    let is_here = |client: &u64| call.shared.open_ids.contains(client);
    if let Some(client) = redirect.filter(|client| !is_here(client)) {
        call.conn.waits.is_fenced = true;
        let outcome = Outcome::Tracking(Box::new(wanted));
        return ask_all(ToAllNodes::new(FrontRequestKind::Redirect, outcome).with_number(client));
    }
    wanted.begin(call.now, call.conn, &mut call.shared.trackers, None);
    ok()
}

/// The options of a `CLIENT TRACKING ON`.
#[derive(Debug)]
pub(crate) struct WantedTracking {
    mode: Mode,
    is_noloop: bool,
    redirect: Option<u64>,
}

impl WantedTracking {
    /// `node`: another node that has the client to which it redirects.
    pub(crate) fn begin(
        self,
        now: Now,
        conn: &mut Conn,
        trackers: &mut Trackers,
        node: Option<NodeId>,
    ) {
        // Invalidations that are due stay so.
        let tracking = conn.caching.tracking.get_or_insert_default();
        tracking.mode = self.mode;
        tracking.next = None;
        tracking.is_broken = false;
        tracking.is_noloop = self.is_noloop;
        tracking.redirect = self.redirect;
        tracking.redirect_node = node;
        trackers.add(now, conn.id);
    }
}

/// The prefixes that a client has named, and those that it names now.
fn joined(known: &[Bytes], named: Vec<Bytes>) -> Result<Mode, Cow<'static, str>> {
    if known.len() + named.len() > PREFIXES_MAX {
        return Err(format!("ERR at most {PREFIXES_MAX} prefixes are allowed").into());
    }
    let overlap = |one: &Bytes, other: &Bytes| one.starts_with(other) || other.starts_with(one);
    for (index, prefix) in named.iter().enumerate() {
        let refuse = |which: &str, other: &Bytes| {
            let (prefix, other) = (shown(prefix), shown(other));
            Err(format!(
                "ERR Prefix '{prefix}' overlaps with {which} prefix '{other}'. Prefixes for a \
                 single client must not overlap."
            )
            .into())
        };
        if let Some(other) = known.iter().find(|other| overlap(prefix, other)) {
            return refuse("an existing", other);
        }
        if let Some(other) = named[index + 1..]
            .iter()
            .find(|other| overlap(prefix, other))
        {
            return refuse("another provided", other);
        }
    }
    Ok(Mode::Prefixes([known, &named].concat()))
}

/// Notes which keys the command in hand reads, if its client keeps them. What `CLIENT CACHING` has
/// said holds for the next command, or for all of a transaction.
pub(super) fn note_read(call: &mut Call<'_>, action: &Action) {
    if call.conn.transaction.queue.is_some() {
        return;
    }
    let is_client = find_public(call.arg(0)).is_some_and(|it| it.handler == Handler::Client);
    let is_choice = is_client && (call.is(1, "TRACKING") || call.is(1, "CACHING"));
    if (call.conn.caching.tracking.as_ref()).is_some_and(|tracking| tracking.tracks_next()) {
        call.conn.caching.planned = read_by(call, action);
    }
    if let Some(tracking) = &mut call.conn.caching.tracking {
        // In a transaction it runs after the reads that it was meant for, which were not tracked.
        tracking.is_flush_due |= is_choice && call.conn.transaction.deferred.is_some();
        if !is_client {
            tracking.next = None;
        }
    }
}

/// The keys that the command in hand reads. Those of a traced script are known only at its end.
fn read_by(call: &Call<'_>, action: &Action) -> ReadKeys {
    let mut kept = ReadKeys::default();
    if let Action::Exec(queue, _) = action {
        let space = queue.space().unwrap_or(call.conn.space);
        queue.reads().for_each(|it| kept.extend(named(space, it)));
        kept.has_others |= queue.has_scripts() && !scripts::is_traced(call);
    } else if let Some(spec) = find_public(call.arg(0)) {
        if spec.has(Flags::SCRIPT) {
            kept.has_others = !scripts::is_traced(call);
        } else if spec.resolve(call.arg(1)).has(Flags::READONLY) {
            kept = named(call.conn.space, &words_of(call));
        }
    }
    kept
}

/// The keys that a traced script has read.
pub(crate) fn read_by_script(space: Space, trace: &Trace) -> ReadKeys {
    let is_read = |words: &&Vec<Bytes>| {
        let row = find_public(&words[0]).map(|spec| spec.resolve(words.arg(1)));
        row.is_some_and(|row| row.has(Flags::READONLY))
    };
    let mut kept = ReadKeys::default();
    for words in trace.calls.iter().filter(is_read) {
        kept.extend(named(space, words));
    }
    kept.has_others |= trace.omitted > 0;
    kept
}

/// The keys that a read command names.
fn named(space: Space, words: &[Bytes]) -> ReadKeys {
    let kept = Asked::of(words).map(|asked| ReadKeys {
        keys: (asked.keys.iter().map(|(key, _)| space.stored_name(key))).collect(),
        has_others: asked.finds_keys,
    });
    kept.unwrap_or_default()
}

pub(super) fn caching(call: &mut Call<'_>) -> Planned {
    let choice = call.choice(2, YES_OR_NO);
    let Some(tracking) = &mut call.conn.caching.tracking else {
        return Err(NOT_CHOOSING.into());
    };
    let is_yes = choice.ok_or(SYNTAX_ERROR)?;
    match (&tracking.mode, is_yes) {
        (Mode::Chosen, true) | (Mode::NotRefused, false) => {}
        (Mode::Prefixes(_), _) => return Err(NOT_CHOOSING.into()),
        _ => {
            let (word, mode) = if is_yes {
                ("YES", "OPTIN")
            } else {
                ("NO", "OPTOUT")
            };
            let why = format!("is only valid when tracking is enabled in {mode} mode.");
            return Err(format!("ERR CLIENT CACHING {word} {why}").into());
        }
    }
    tracking.next = Some(is_yes);
    ok()
}

/// The connection that hears of a client's keys: 0, if it is the client's own; -1, if nobody does.
fn redirect(call: &Call<'_>) -> i64 {
    let tracking = call.conn.caching.tracking.as_ref();
    tracking.map_or(-1, |tracking| {
        tracking
            .redirect
            .map_or(0, |id| i64::try_from(id).unwrap_or(i64::MAX))
    })
}

pub(super) fn get_redirect(call: &mut Call<'_>) -> Planned {
    reply(Reply::Integer(redirect(call)))
}

pub(super) fn info(call: &mut Call<'_>) -> Planned {
    let mut flags = vec!["off"];
    let mut prefixes: &[Bytes] = &[];
    if let Some(tracking) = &call.conn.caching.tracking {
        flags = vec!["on"];
        match &tracking.mode {
            Mode::All => {}
            Mode::Chosen => flags.push("optin"),
            Mode::NotRefused => flags.push("optout"),
            Mode::Prefixes(_) => flags.push("bcast"),
        }
        prefixes = tracking.prefixes().unwrap_or_default();
        flags.extend(
            tracking
                .next
                .map(|is_yes| if is_yes { "caching-yes" } else { "caching-no" }),
        );
        flags.extend(tracking.is_noloop.then_some("noloop"));
        flags.extend(tracking.is_broken.then_some("broken_redirect"));
    }
    let flags = flags.into_iter().map(Reply::text).collect();
    let prefixes = prefixes.iter().cloned().map(Reply::Bulk).collect();
    reply(Reply::fields([
        ("flags", Reply::Set(flags)),
        ("redirect", Reply::Integer(redirect(call))),
        ("prefixes", Reply::Array(prefixes)),
    ]))
}
