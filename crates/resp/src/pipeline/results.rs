//! Turns the result of one operation into the replies of the commands that wait for it.

use std::collections::VecDeque;

use bytes::Bytes;
use mds_node::api::{Now, Outcome, RequestError, Submit};

use super::action::Then;
use super::hazards::Access;
use super::{answer_later, version_of};
use crate::commands;
use crate::connection::space::Space;
use crate::front::RespFront;
use crate::slab::Key;

/// A command that waits for the result of one operation.
#[derive(Debug)]
pub(crate) struct Asked {
    pub(super) slot: u64,
    pub(super) key: Bytes,
    pub(super) space: Space,
    pub(super) access: Access,
    pub(super) then: Then,
    /// Later commands that share the operation, with their slots.
    pub(super) sharing: Vec<(u64, Then)>,
}

impl RespFront {
    /// Answers the commands. The caller then [resumes](RespFront::resume) their connection.
    pub(crate) fn on_result(
        &mut self,
        now: Now,
        key: Key,
        asked: Asked,
        result: Result<Outcome, RequestError>,
        core: &mut dyn Submit,
    ) {
        let Asked {
            slot,
            key: name,
            space,
            access,
            then,
            sharing,
        } = asked;
        if let Ok(Outcome::Evaluated { found, .. }) = &result {
            let keys = match &then {
                Then::Read(keys) => keys,
                _ => std::slice::from_ref(&name),
            };
            for (key, found) in keys.iter().zip(found) {
                self.note_found(now, space, key, *found, core);
            }
        } else if then.looks_up() {
            for _ in 0..=sharing.len() {
                self.note_read(now, space, &name, &result, core);
            }
        }
        let Some(conn) = self.conns.get_mut(key) else {
            return;
        };
        conn.session.saw(version_of(&result));
        conn.hazards.leave(std::slice::from_ref(&name), access);
        if let Then::Watching(space) = &then {
            let was = commands::watched(now, &result);
            commands::begin_watch(conn, *space, name.clone(), was);
        }
        let keys = std::slice::from_ref(&name);
        if sharing.is_empty() && then.job_for_pages(&name, &result).is_none() {
            let answer = then.answer(now, &name, result);
            return answer_later(conn, &mut self.shared, now, slot, (keys, false), answer);
        }
        if matches!(then, Then::Updated(_)) {
            let answers = then.answer(now, &name, result).split(sharing.len() + 1);
            let slots = std::iter::once(slot).chain(sharing.iter().map(|(slot, _)| *slot));
            for (slot, answer) in slots.zip(answers) {
                answer_later(conn, &mut self.shared, now, slot, (keys, false), answer);
            }
            return;
        }
        let results = std::iter::repeat_n(result, sharing.len() + 1);
        let commands = std::iter::once((slot, then)).chain(sharing);
        let mut paged = VecDeque::new();
        for ((slot, then), result) in commands.zip(results) {
            if let Some(job) = then.job_for_pages(&name, &result) {
                paged.push_back((slot, job));
                continue;
            }
            let answer = then.answer(now, &name, result);
            answer_later(conn, &mut self.shared, now, slot, (keys, false), answer);
        }
        self.read_pages(now, key, space, paged, core);
    }
}
