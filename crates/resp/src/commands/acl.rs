//! Who a client is, and what it may do: `AUTH`, `ACL`, and the look at every command.

use std::borrow::Cow;

use bytes::Bytes;
use mds_access::{Asked, DEFAULT, Naming, User, catalog};
use mds_commands::{Args, CATEGORIES, Categories, Flags, Reply, Spec, lookup};
use mds_node::api::Now;
use mds_node::front::Errand;

use super::strings::words_of;
use super::{Action, Call, Planned, reply, shown};
use crate::connection::Conn;
use crate::connection::space::Space;
use crate::pipeline::action::AfterErrand;
use crate::stats::acl_log::{Reason, Refusal, Refusals};

const NO_PASSWORDS: &str = "ERR AUTH <password> called without any password configured for the \
                            default user. Are you sure your configuration is correct?";

const NOT_LOGGED_IN: &str = "NOAUTH Authentication required.";

/// As in Redis.
const PASSWORD_BITS_MAX: i64 = 4_096;

/// Entries that `ACL LOG` returns unless it is told otherwise.
const REFUSALS_SHOWN: usize = 10;

/// Names in one line of the audit log, at most.
const AUDITED_NAMES_MAX: usize = 32;

/// Why a client may not give the command in hand.
pub(super) fn refusal(call: &mut Call<'_>, spec: &Spec) -> Option<Cow<'static, str>> {
    if call.conn.auth.may_do_everything || spec.has(Flags::NO_AUTH) {
        return None;
    }
    if call.conn.auth.user.is_none() {
        if call.conn.client.is_sentinel_only {
            return super::sentinel::refusal_without_login(call, spec);
        }
        return Some(NOT_LOGGED_IN.into());
    }
    let words = words_of(call);
    // Libraries probe for subcommands when they connect. Redis logs no denial for those.
    if let Err(unknown) = spec.check(&words)
        && super::absent::refusal(&format!(
            "{}|{}",
            spec.name,
            super::shown(call.arg(1)).to_ascii_uppercase()
        ))
        .is_none()
    {
        return Some(unknown);
    }
    refusal_of_words(call.now, call.conn, &mut call.shared.refusals, &words)
}

/// Why a client may not run this command now. The refusal is noted for `ACL LOG`.
pub(crate) fn refusal_of_words(
    now: Now,
    conn: &Conn,
    refusals: &mut Refusals,
    words: &[Bytes],
) -> Option<Cow<'static, str>> {
    let (why, refusal) = check(conn, conn.next_space(), words)?;
    refusals.note(now, refusal);
    Some(format!("NOPERM {why}").into())
}

/// Why a client may not run a command that it has queued, now that it says `EXEC`.
pub(super) fn refusal_at_exec(
    now: Now,
    (conn, space): (&Conn, Space),
    refusals: &mut Refusals,
    words: &[Bytes],
) -> Option<Cow<'static, str>> {
    let (why, refusal) = check(conn, space, words)?;
    refusals.note(now, refusal.in_transaction());
    Some(format!("NOPERM the user's rules changed after the command was queued: {why}").into())
}

fn check(conn: &Conn, space: Space, words: &[Bytes]) -> Option<(String, Refusal)> {
    let user = conn
        .auth
        .user
        .as_ref()
        .filter(|_| !conn.auth.may_do_everything)?;
    let asked = asked_in(space, words)?;
    let denied = user.check(&asked).err()?;
    let refusal = Refusal::of(&denied, &asked, conn, &user.name);
    Some((user.refusal(asked.command, &denied), refusal))
}

/// What a command does for a client that sees these keys.
fn asked_in(space: Space, words: &[Bytes]) -> Option<Asked> {
    let mut asked = Asked::of(words)?.in_database(space.database().unwrap_or(0));
    if space.database().is_some() {
        asked.naming = Naming::InDatabase;
    }
    Some(asked)
}

/// Says in the log who administers what.
pub(super) fn audit(call: &Call<'_>, what: &str) {
    let user = call.conn.auth.user.as_ref().map_or("", |user| &user.name);
    let from = &call.conn.peer;
    let database = call.conn.space.database();
    tracing::info!(target: "mds_audit", user, from, database, what, "administration by RESP");
}

/// The settings or users that a command names, for the audit log.
pub(super) fn names_for_audit<'a>(mut names: impl Iterator<Item = &'a [u8]>) -> String {
    let mut first: Vec<String> = names.by_ref().take(AUDITED_NAMES_MAX).map(shown).collect();
    let more = names.count();
    first.extend((more > 0).then(|| format!("and {more} more")));
    first.join(" ")
}

pub(super) fn auth(call: &mut Call<'_>) -> Planned {
    let (name, password) = match call.len() {
        2 if call.shared.users.is_open() => return Err(NO_PASSWORDS.into()),
        2 => (Bytes::from_static(DEFAULT.as_bytes()), 1),
        3 => (Bytes::copy_from_slice(call.arg(1)), 2),
        _ => return Err(super::SYNTAX_ERROR.into()),
    };
    Ok(log_in(call, name, password, AfterErrand::Ok))
}

/// Logs in with the password at this place. It is copied, so that nothing that is remembered of the
/// command holds it.
pub(super) fn log_in(call: &Call<'_>, name: Bytes, password: usize, after: AfterErrand) -> Action {
    let password = Bytes::copy_from_slice(call.arg(password));
    Action::Errand(Errand::LogIn { name, password }, after)
}

pub(super) fn acl(call: &mut Call<'_>) -> Planned {
    match call.arg(1).to_ascii_uppercase().as_slice() {
        b"WHOAMI" => {
            let name = call.conn.auth.user.as_ref().map(|user| user.name.clone());
            reply(Reply::string(name.unwrap_or_default()))
        }
        b"USERS" => {
            let users = call.shared.users.iter();
            let names = users.map(|user| Reply::string(user.name.clone()));
            reply(Reply::Array(names.collect()))
        }
        b"LIST" => {
            let users = call.shared.users.iter();
            let lines = users.map(|user| format!("user {} {}", user.name, user.describe()));
            reply(Reply::Array(lines.map(Reply::string).collect()))
        }
        b"GETUSER" => reply(match call.shared.users.find(call.arg(2)) {
            Some(user) => described(user),
            None => Reply::Nil,
        }),
        b"SETUSER" => set_user(call, 2),
        b"DELUSER" => {
            let names = names_for_audit(call.command.args_from(2));
            audit(call, &format!("ACL DELUSER {names}"));
            let names = call.command.args_from(2).map(Bytes::copy_from_slice);
            let errand = Errand::DeleteUsers {
                names: names.collect(),
            };
            Ok(Action::Errand(errand, AfterErrand::Ok))
        }
        b"CAT" => {
            call.expect_at_most(3)?;
            categories(call)
        }
        b"GENPASS" => {
            call.expect_len(2..=3)?;
            let bits = if call.len() == 3 {
                call.integer(2)?
            } else {
                256
            };
            if !(1..=PASSWORD_BITS_MAX).contains(&bits) {
                return Err(format!(
                    "ERR ACL GENPASS argument must be the number of bits for the output password, \
                     a positive number up to {PASSWORD_BITS_MAX}"
                )
                .into());
            }
            let bits = bits as usize;
            Ok(Action::Errand(
                Errand::DrawPassword { bits },
                AfterErrand::Ok,
            ))
        }
        b"DRYRUN" => dry_run(call),
        b"LOG" => {
            call.expect_len(2..=3)?;
            log(call)
        }
        b"LOAD" | b"SAVE" => Err(
            "ERR This instance is not configured to use an ACL file: users are part of the cluster \
             state, which every node stores"
                .into(),
        ),
        _ => call.other_subcommand(),
    }
}

/// Changes the user whose name stands at this place, as the words behind it say.
fn set_user(call: &Call<'_>, place: usize) -> Planned {
    let name = call.arg(place);
    if name
        .iter()
        .any(|byte| byte.is_ascii_whitespace() || *byte == 0)
    {
        return Err("ERR Usernames can't contain spaces or null characters".into());
    }
    audit(call, &format!("ACL SETUSER {}", shown(name)));
    let words = call.command.args_from(place + 1);
    let errand = Errand::SetUser {
        name: Bytes::copy_from_slice(name),
        words: words.map(Bytes::copy_from_slice).collect(),
    };
    Ok(Action::Errand(errand, AfterErrand::Ok))
}

/// Gives the default user this password alone, or takes it away: `CONFIG SET requirepass`.
pub(super) fn require_password(password: &[u8]) -> Action {
    let word = match password {
        b"" => Bytes::from_static(b"nopass"),
        _ => [b">", password].concat().into(),
    };
    let errand = Errand::SetUser {
        name: Bytes::from_static(DEFAULT.as_bytes()),
        words: vec![Bytes::from_static(b"resetpass"), word],
    };
    Action::Errand(errand, AfterErrand::Ok)
}

fn described(user: &User) -> Reply {
    let mut flags = vec![Reply::text(if user.is_on { "on" } else { "off" })];
    if user.is_without_password {
        flags.push(Reply::text("nopass"));
    }
    let passwords = user.passwords.iter();
    let passwords = passwords.map(|secret| Reply::string(secret.to_string()));
    // Redis has no field for databases, so it is shown only where it matters.
    let names = ["commands", "keys", "channels", "databases"];
    let names = &names[..3 + usize::from(user.has_databases())];
    let fields = |values: [String; 4]| names.iter().copied().zip(values.map(Reply::string));
    let mut shown = user.permissions_shown().into_iter();
    let root = shown.next().map(fields).into_iter().flatten();
    let selectors = shown.map(|one| Reply::fields(fields(one)));
    let selectors = Reply::Array(selectors.collect());
    let mut all = vec![
        ("flags", Reply::Set(flags)),
        ("passwords", Reply::Array(passwords.collect())),
    ];
    all.extend(root);
    all.push(("selectors", selectors));
    Reply::fields(all)
}

fn categories(call: &Call<'_>) -> Planned {
    if call.len() == 2 {
        let names = CATEGORIES.iter().map(|name| Reply::text(name));
        return reply(Reply::Array(names.collect()));
    }
    let name = String::from_utf8_lossy(call.arg(2)).to_lowercase();
    let Some(category) = Categories::named(&name) else {
        return Err(format!("ERR Unknown category '{}'", shown(call.arg(2))).into());
    };
    let entries = catalog::all().iter();
    let entries = entries.filter(|entry| entry.categories.intersects(category));
    let names = entries.map(|entry| Reply::string(entry.name.to_lowercase()));
    reply(Reply::Array(names.collect()))
}

fn dry_run(call: &Call<'_>) -> Planned {
    let Some(user) = call.shared.users.find(call.arg(2)) else {
        return Err(format!("ERR User '{}' not found", shown(call.arg(2))).into());
    };
    let words = &words_of(call)[3..];
    let (spec, asked) = match (lookup(words), asked_in(call.conn.space, words)) {
        (Some(spec), Some(asked)) => (spec, asked),
        _ => return Err(format!("ERR Command '{}' not found", shown(&words[0])).into()),
    };
    if !spec.takes(words.len()) {
        return Err(super::wrong_number(spec.name));
    }
    reply(match user.check(&asked) {
        Ok(()) => Reply::Ok,
        Err(denied) => Reply::string(user.refusal_in_full(asked.command, &denied)),
    })
}

fn log(call: &mut Call<'_>) -> Planned {
    let mut count = REFUSALS_SHOWN;
    if call.len() == 3 && call.is(2, "RESET") {
        call.shared.refusals.clear();
        return super::ok();
    } else if call.len() == 3 {
        count = usize::try_from(call.integer(2)?).unwrap_or(0);
    }
    let entries = call.shared.refusals.latest(count);
    reply(Reply::Array(
        entries.map(|entry| entry.show(call.now)).collect(),
    ))
}

/// A login has failed.
pub(crate) fn wrong_password(name: &[u8], conn: &Conn) -> Refusal {
    Refusal::new(Reason::Auth, "AUTH".to_owned(), conn, &shown(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_audit_log_has_the_first_names_and_counts_the_others() {
        let of = |count| names_for_audit(std::iter::repeat_n(&b"a"[..], count));
        assert_eq!(of(2), "a a");
        assert!(of(AUDITED_NAMES_MAX + 3).ends_with("a a and 3 more"));
    }
}
