//! Stale reads and lost writes, from the clients' history alone.
//!
//! A read *misses* a write that was acknowledged before the read began, if:
//!
//! - the write added an item to a cart, and none of the returned carts has that item; or
//! - the write is a plain one, and every returned value is older: its own write had ended before
//!   this one began. Concurrent writes may take effect in either order.
//!
//! A read that misses a write is *stale*. A write that a final read misses is *lost*.

use std::collections::BTreeMap;
use std::time::Duration;

use super::{Kind, Violation};
use crate::request::Key;
use crate::sim::history::Operation;
use crate::sim::plan::Action;
use crate::value::Value;

/// An index of the writes in a history.
pub(crate) struct Writes<'a> {
    history: &'a [Operation],
    /// The places of each key's acknowledged writes.
    acknowledged: BTreeMap<&'a Key, Vec<usize>>,
    by_value: BTreeMap<&'a Value, &'a Operation>,
}

impl<'a> Writes<'a> {
    pub(crate) fn of(history: &'a [Operation]) -> Writes<'a> {
        let mut acknowledged: BTreeMap<&Key, Vec<usize>> = BTreeMap::new();
        let mut by_value = BTreeMap::new();
        for (place, operation) in history.iter().enumerate() {
            if let Some(value) = operation.written() {
                by_value.insert(value, operation);
            }
            if operation.is_acknowledged_write() {
                let places = acknowledged.entry(operation.request.key()).or_default();
                places.push(place);
            }
        }
        Writes {
            history,
            acknowledged,
            by_value,
        }
    }

    /// The places of the writes that a read misses. A read that has failed misses none.
    pub(crate) fn missed_by(&self, read: &Operation) -> Vec<usize> {
        let key = read.request.key();
        let (Some(values), Some(places)) = (read.returned(), self.acknowledged.get(key)) else {
            return Vec::new();
        };
        let ends = values.iter().filter_map(|value| self.end_of(key, value));
        let newest_end = ends.max();
        let is_missed = |place: &usize| {
            let write = &self.history[*place];
            let is_reflected = match write.written().and_then(Value::added_item) {
                Some(item) => values.iter().any(|cart| cart.has_item(item)),
                None => newest_end.is_some_and(|end| end >= write.start),
            };
            write.end < read.start && !is_reflected
        };
        places.iter().copied().filter(is_missed).collect()
    }

    /// By when a value's write has taken effect. None: it is no write to this key.
    fn end_of(&self, key: &Key, value: &Value) -> Option<Duration> {
        let write = self.by_value.get(value)?;
        let end = if write.response.is_some() {
            write.end
        } else {
            Duration::MAX
        };
        (write.request.key() == key).then_some(end)
    }
}

fn final_reads(history: &[Operation]) -> impl Iterator<Item = (usize, &Operation)> {
    let operations = history.iter().enumerate();
    operations.filter(|(_, operation)| operation.action.is_final())
}

pub(super) fn check_no_lost_writes(history: &[Operation]) -> Result<(), Violation> {
    let writes = Writes::of(history);
    for (place, read) in final_reads(history) {
        let Some(&missed) = writes.missed_by(read).last() else {
            continue;
        };
        let write = &history[missed];
        let has_values = read.returned().is_some_and(|values| !values.is_empty());
        let lack = match write.written().and_then(Value::added_item) {
            Some(item) if has_values => format!("without item {item}"),
            _ => "instead".to_owned(),
        };
        let sentence = format!(
            "{write} was acknowledged, but after the cluster had time to settle, {read} \
             returned {} {lack}.",
            read.outcome()
        );
        let violation = Violation::new(Kind::LostWrite, sentence);
        return Err(violation.by(place).against(missed));
    }
    Ok(())
}

pub(super) fn check_no_obsolete_siblings(history: &[Operation]) -> Result<(), Violation> {
    let mut read_by_step: BTreeMap<u32, &[Value]> = BTreeMap::new();
    let mut replaced_by: BTreeMap<&Value, usize> = BTreeMap::new();
    for (place, operation) in history.iter().enumerate() {
        if operation.action != Action::AddToCart {
            continue;
        }
        if let Some(values) = operation.returned() {
            read_by_step.insert(operation.step, values);
        } else if operation.is_acknowledged_write() {
            let merged = read_by_step[&operation.step];
            replaced_by.extend(merged.iter().map(|value| (value, place)));
        }
    }
    for (place, read) in final_reads(history) {
        for value in read.returned().unwrap_or_default() {
            if let Some(&write) = replaced_by.get(value) {
                let sentence = format!(
                    "{read} still returned {value:?}, although a client had read that value and \
                     replaced it by {}.",
                    history[write]
                );
                let violation = Violation::new(Kind::ObsoleteSibling, sentence);
                return Err(violation.by(place).against(write));
            }
        }
    }
    Ok(())
}
