//! The commands that set, merge and delete values of any type.

use std::collections::{BTreeMap, BTreeSet};

use super::JsonCall;
use super::outline::Outline;
use super::path::{Path, Selector};
use super::value::Json;
use crate::call::{Outcome, count_of};
use crate::work::Work;
use crate::{Args, Change, Refusal, Reply, SYNTAX_ERROR};

#[derive(Clone, Copy, PartialEq, Eq)]
enum Mode {
    Always,
    IfAbsent,
    IfPresent,
    Merge,
}

/// The distinct matches of a path, without those that lie within another.
pub(super) fn outermost(
    path: &Path,
    document: &Outline,
    work: &Work,
) -> Result<Vec<Vec<usize>>, Refusal> {
    let mut all = Vec::from_iter(
        path.select(document, work)?
            .into_iter()
            .map(|found| found.positions),
    );
    all.sort_unstable();
    all.dedup_by(|later, earlier| later.starts_with(earlier));
    Ok(all)
}

/// Serves the arguments `key path value` at this position. Returns whether it has set anything.
fn put(
    json: &mut JsonCall<'_, '_>,
    at: usize,
    mode: Mode,
    event: &'static str,
) -> Result<bool, Refusal> {
    let key = json.call.word(at);
    let path = json.path(at + 1)?;
    if path.is_root() && (mode != Mode::Merge || json.call.db.metadata(key).is_none()) {
        let data = json.call.db.json_data(json.argument(at + 2)?)?;
        return match (json.call.db.json_text(key)?, mode) {
            (None, Mode::IfPresent) | (Some(_), Mode::IfAbsent) => Ok(false),
            _ => json.store_data(at, data, event).map(|()| true),
        };
    }
    let value = json.value(at + 2)?;
    let stored = match json.document(at)? {
        Some(stored) => stored,
        None if mode == Mode::IfPresent => return Ok(false),
        None => return Err("ERR new objects must be created at the root".into()),
    };
    let mut document = json.editable(&stored)?;
    let targets = outermost(&path, &stored, json.work)?;
    json.check_copies(&json.call.rest(at + 2)[..1], targets.len())?;
    let is_changed = if targets.is_empty() {
        mode != Mode::IfPresent && add_member(&stored, &mut document, path, value, json.work)?
    } else {
        for positions in &targets {
            match document.descendant_mut(positions, json.work)? {
                Some(target) if mode == Mode::Merge => target.merge(&value, json.work)?,
                Some(target) => target.clone_from(&value),
                None => {}
            }
        }
        mode != Mode::IfAbsent
    };
    if is_changed {
        json.store(at, &document, event)?;
    }
    Ok(is_changed)
}

/// Creates the member that a path names, if its parent is an object.
fn add_member(
    stored: &Outline,
    document: &mut Json,
    mut path: Path,
    value: Json,
    work: &Work,
) -> Result<bool, Refusal> {
    if !path.is_static() {
        return Err(
            "ERR wrong static path: only names and indexes can lead to a new member".into(),
        );
    }
    let last = path
        .segments
        .pop()
        .and_then(|mut segment| segment.selectors.pop());
    let Some(Selector::Name(name)) = last else {
        return Err("ERR array index out of range".into());
    };
    let Some(parent) = outermost(&path, stored, work)?.pop() else {
        return Ok(false);
    };
    let Some(Json::Object(members)) = document.descendant_mut(&parent, work)? else {
        return Ok(false);
    };
    members.insert(name.plain, value);
    Ok(true)
}

fn ok_or_nil(is_set: bool) -> Reply {
    if is_set { Reply::Ok } else { Reply::Nil }
}

pub(super) fn set(json: &mut JsonCall<'_, '_>) -> Outcome {
    let conditions = [("NX", Mode::IfAbsent), ("XX", Mode::IfPresent)];
    let mode = match json.call.len() {
        4 => Mode::Always,
        5 => json.call.choice(4, &conditions).ok_or(SYNTAX_ERROR)?,
        _ => {
            return Err("ERR syntax error: JSON.SET takes NX or XX, but not FORMAT or FPHA".into());
        }
    };
    put(json, 1, mode, "json.set").map(ok_or_nil)
}

pub(super) fn merge(json: &mut JsonCall<'_, '_>) -> Outcome {
    put(json, 1, Mode::Merge, "json.merge").map(ok_or_nil)
}

pub(super) fn set_many(json: &mut JsonCall<'_, '_>) -> Outcome {
    if json.call.len() % 3 != 1 {
        return Err(json.call.wrong_number());
    }
    json.call.db.begin_step();
    let outcome = (1..json.call.len()).step_by(3).try_for_each(|at| {
        if put(json, at, Mode::Always, "json.mset")? {
            return Ok(());
        }
        Err(json
            .path(at + 1)?
            .absent(", and its parent is not an object"))
    });
    json.call.db.end_step(outcome.is_ok());
    outcome.map(|()| Reply::Ok)
}

pub(super) fn delete(json: &mut JsonCall<'_, '_>) -> Outcome {
    json.expect_at_most(3)?;
    let path = json.path(2)?;
    let key = json.call.word(1);
    let Some(stored) = json.document(1)? else {
        return count_of(0);
    };
    if path.is_root() {
        json.call.db.delete(key);
        json.call.notify(key, Change::Module, "json.del");
        return count_of(1);
    }
    let mut document = json.editable(&stored)?;
    let targets = outermost(&path, &stored, json.work)?;
    let mut by_parent = BTreeMap::<_, BTreeSet<usize>>::new();
    for (position, parent) in targets.iter().filter_map(|target| target.split_last()) {
        by_parent.entry(parent).or_default().insert(*position);
    }
    // Descendants come first, because a removal shifts the positions that lead to them.
    for (parent, removed) in by_parent.into_iter().rev() {
        let mut is_kept = (0..).map(|position| !removed.contains(&position));
        match document.descendant_mut(parent, json.work)? {
            Some(Json::Array(elements)) => elements.retain(|_| is_kept.next() == Some(true)),
            Some(Json::Object(members)) => members.retain(|_, _| is_kept.next() == Some(true)),
            _ => {}
        }
    }
    if !targets.is_empty() {
        json.store(1, &document, "json.del")?;
    }
    count_of(targets.len())
}
