//! What clients want that takes longer than a turn: logins, and changes of users.
//!
//! Nothing else of a client is looked at while its errand is out: what it says behind `AUTH` it may
//! say only if that succeeds.

use std::sync::Arc;

use mds_access::{Asked, CommandId, Denied, User, Users};
use mds_cluster::MemberState;
use mds_cluster::state::Access;
use mds_commands::Reply;
use mds_node::api::{Now, Submit};
use mds_node::front::{Errand, ErrandDone, ErrandError};
use mds_types::database::DatabaseCount;

use super::Conn;
use crate::commands::{greeting, wrong_password};
use crate::front::RespFront;
use crate::pipeline::action::AfterErrand;
use crate::pipeline::answer::Answer;
use crate::pubsub::subscriptions::SubscriptionKind;
use crate::slab::Key;

/// An errand that is out.
#[derive(Debug)]
pub(crate) struct Running {
    pub(crate) conn: Key,
    slot: u64,
    /// As whom its client wants to log in.
    name: Option<bytes::Bytes>,
    after: AfterErrand,
}

impl RespFront {
    pub(crate) fn begin_errand(&mut self, key: Key, errand: Errand, after: AfterErrand) {
        let Some(conn) = self.conns.get_mut(key) else {
            return;
        };
        conn.waits.is_waiting_for_errand = true;
        let name = match &errand {
            Errand::LogIn { name, .. } => Some(name.clone()),
            _ => None,
        };
        conn.waits.is_logging_in = name.is_some();
        let running = Running {
            conn: key,
            slot: conn.reserve_slot(),
            name,
            after,
        };
        let number = u64::from(self.errands.insert(running));
        self.wanted_errands.push((number, errand));
    }

    pub(crate) fn end_errand(
        &mut self,
        now: Now,
        number: u64,
        done: Result<ErrandDone, ErrandError>,
        core: &mut dyn Submit,
    ) {
        let Some(running) = self.errands.remove(Key::from(number)) else {
            return;
        };
        let Some(conn) = self.conns.get_mut(running.conn) else {
            return;
        };
        if done.is_ok() && matches!(running.after, AfterErrand::Shutdown) {
            conn.waits.is_waiting_for_shutdown = true;
            self.is_shutdown_wanted = true;
            return;
        }
        (conn.waits.is_waiting_for_errand, conn.waits.is_logging_in) = (false, false);
        let mut protocol = conn.protocol;
        // The user may have been changed or removed since its password was checked.
        let done = done.and_then(|done| match done {
            ErrandDone::LoggedIn(user) => {
                let user = self.shared.users.find(user.name.as_bytes());
                let user = user.filter(|user| user.is_on).cloned();
                user.map(ErrandDone::LoggedIn)
                    .ok_or(ErrandError::WrongPassword)
            }
            other => Ok(other),
        });
        let said = match done {
            Ok(ErrandDone::LoggedIn(user)) => {
                conn.log_in(&user);
                match running.after {
                    AfterErrand::Greet(wanted, name) => {
                        (conn.protocol, protocol) = (wanted, wanted);
                        if let Some(name) = name {
                            conn.client.name = name;
                        }
                        greeting(conn)
                    }
                    _ => Reply::Ok,
                }
            }
            Ok(ErrandDone::Changed) => match running.after {
                AfterErrand::Configure(changes) => {
                    self.configure(now, running.conn, running.slot, *changes, core);
                    return self.resume(now, running.conn, core);
                }
                AfterErrand::Say(status) => Reply::Status(status),
                _ => Reply::Ok,
            },
            Ok(ErrandDone::Deleted(count)) => Reply::Integer(count as i64),
            Ok(ErrandDone::Drawn(password)) => Reply::string(password),
            Err(ErrandError::WrongPassword) => {
                let refusal = wrong_password(&running.name.unwrap_or_default(), conn);
                self.shared.refusals.note(now, refusal);
                Reply::Error(format!("WRONGPASS {}", ErrandError::WrongPassword).into())
            }
            Err(ErrandError::BadRule(error)) => {
                Reply::Error(format!("ERR {}", error.for_sender()).into())
            }
            Err(ErrandError::Refused(why)) => Reply::Error(format!("ERR {why}").into()),
        };
        let answer = Answer::Reply(said);
        self.shared
            .stats
            .answered(now, conn.slots.begun_of(running.slot), true, &answer);
        conn.slots.set_protocol(running.slot, protocol);
        conn.answer(running.slot, answer);
        self.resume(now, running.conn, core);
    }

    /// From the node's admission on, its users are the cluster's.
    pub(crate) fn confirm_logins(&mut self, core: &dyn Submit) {
        let is_admitted = || {
            matches!(
                core.view().standing,
                MemberState::Active | MemberState::Waiting
            )
        };
        if self.knows_users || !is_admitted() {
            return;
        }
        self.take_users(&core.view().access, core.view().databases);
        self.knows_users = true;
        for key in self.by_id.values() {
            if let Some(conn) = self.conns.get_mut(*key) {
                conn.auth.is_provisional = false;
            }
        }
    }

    /// Users have changed: connections have the rights that theirs has now, and those of users that
    /// are gone, or that may not hear any more what they listen to, are closed.
    pub(crate) fn take_users(&mut self, access: &Arc<Access>, databases: DatabaseCount) {
        if Arc::ptr_eq(&self.shared.access, access) && self.shared.users.databases() == databases {
            return;
        }
        let users = Arc::new(Users::new(&access.users).with_databases(databases));
        self.shared.access = access.clone();
        self.shared.users = users.clone();
        let keys: Vec<Key> = self.by_id.values().copied().collect();
        for key in keys {
            let Some(conn) = self.conns.get_mut(key) else {
                continue;
            };
            let user = match &conn.auth.user {
                Some(user) => users.find(user.name.as_bytes()),
                None if users.is_open() => Some(users.default_user()),
                None => continue,
            };
            let is_confirmed = |user| {
                !conn.auth.is_provisional || conn.auth.user.as_ref().is_none_or(|own| own == user)
            };
            match user.filter(|user| is_confirmed(*user)) {
                Some(user) if may_listen(conn, user) => conn.log_in(user),
                // It may have made this change itself, and gets the reply first.
                _ if conn.waits.is_waiting_for_errand => conn.ending = true,
                _ => self.cut(key),
            }
        }
    }
}

fn may_listen(conn: &Conn, user: &User) -> bool {
    let Some(subscribe) = CommandId::named("SUBSCRIBE") else {
        return false;
    };
    let may_monitor = || Asked::of(&["MONITOR".into()]).is_some_and(|it| user.check(&it).is_ok());
    if conn.is_monitor && !may_monitor() || conn.client.is_replica && !user.may_replicate() {
        return false;
    }
    conn.subscribed.iter().all(|(kind, name)| {
        let asked = Asked {
            channels: vec![name.clone()],
            are_patterns: *kind == SubscriptionKind::Pattern,
            ..Asked::bare(subscribe)
        };
        !matches!(user.check(&asked), Err(Denied::Channel(_)))
    })
}
