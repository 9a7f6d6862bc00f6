//! Creating, building and dropping indexes.

use std::sync::Arc;

use bytes::Bytes;

use super::catalog::Listed;
use super::index::Index;
use super::index::row::Row;
use super::index::term::Class;
use super::vector::CodeForm;
use super::{BUILDING, Definition, shown};
use crate::call::{Call, Outcome};
use crate::work::Work;
use crate::{Args, Change, Refusal, Reply, SYNTAX_ERROR, WorkingSet};

/// What the deletion of a document counts for, in bytes of [`Work`].
const DELETION_BYTES: usize = 8 * 1024;

/// A step deletes fewer documents if their rows are longer than this.
const USUAL_ROW_BYTES: usize = 512;

/// The cursor of a built index on which `DD` has begun. A new index of that name lacks it.
pub(super) const DROPPING: &str = "DD";

/// The error of a step of `FT.DROPINDEX DD` whose index is gone.
pub const DROPPED_MEANWHILE: &str =
    "Unknown Index name: another client has dropped it, after some of its documents were deleted";

impl WorkingSet {
    /// The index with this name, if the user may use it.
    pub(super) fn listed(&mut self, name: &[u8]) -> Result<Option<Listed>, Refusal> {
        let listed = self.catalog().find(name).cloned();
        listed
            .map(|listed| self.check_rights(&listed.definition).map(|()| listed))
            .transpose()
    }

    /// Refuses an index that may lack documents.
    pub(super) fn check_complete(&self, listed: &Listed) -> Result<(), Refusal> {
        let is_loading = |prefix: &Bytes| {
            self.source()
                .is_some_and(|source| source.is_loading(prefix))
        };
        if listed.definition.prefixes.iter().any(is_loading) {
            let name = shown(listed.definition.name());
            return Err(format!("LOADING documents of the index {name} are being imported").into());
        }
        if !listed.is_built {
            return Err(BUILDING.into());
        }
        Ok(())
    }
}

pub(super) fn create(call: &mut Call<'_>, work: &Work) -> Outcome {
    let catalog = call.db.catalog();
    if catalog.find(call.word(1)).is_some() {
        return Err("Index already exists".into());
    }
    let listed = Listed {
        definition: Arc::new(Definition::parse(call.rest(1))?),
        number: catalog
            .free_number()
            .map_err(|why| call.db.over_limit(why))?,
        is_built: false,
        is_converted: call.db.search.code_form == CodeForm::WithOutliers,
    };
    call.db.check_rights(&listed.definition)?;
    call.db.begin_step();
    call.db.put(&listed.key(), Index::default());
    call.db.change_catalog(|all| all.push(listed.clone()));
    // No listing has the keys that this execution has written.
    call.db.mark_changes_unindexed();
    let outcome = call.db.build_index(&listed, work);
    call.db.end_step(outcome.is_ok());
    outcome.map(|()| Reply::Ok)
}

/// Works on the index whose [turn](super::Builds) it is, or the oldest if none has been chosen.
pub(super) fn build_step(call: &mut Call<'_>, work: &Work) -> Outcome {
    let catalog = call.db.catalog();
    let has_turn = |listed: &&Listed| catalog.builds.turn.is_none_or(|turn| turn == listed.number);
    match catalog.unfinished().find(has_turn) {
        Some(listed) if listed.is_built => call.db.convert_index(listed, work)?,
        Some(listed) => call.db.build_index(listed, work)?,
        None => {}
    }
    Ok(Reply::Ok)
}

pub(super) fn drop_index(call: &mut Call<'_>, work: &Work) -> Outcome {
    match call.rest(2) {
        [] => drop_with(call, None, work),
        // redis-py before version 5.1 sends an empty argument.
        [option] if option.is_empty() => drop_with(call, None, work),
        [_] if call.is(2, "DD") => drop_with(call, Some(usize::MAX), work),
        _ => Err(SYNTAX_ERROR.into()),
    }
}

pub(super) fn drop_step(call: &mut Call<'_>, work: &Work) -> Outcome {
    if call.is(3, "CONTINUE") {
        let built = call
            .db
            .listed(call.word(1))?
            .filter(|listed| listed.is_built);
        if call.db.index(&built.ok_or(DROPPED_MEANWHILE)?)?.cursor != DROPPING {
            return Err(DROPPED_MEANWHILE.into());
        }
    }
    drop_with(call, Some(call.count(2)?), work)
}

/// Whether a document has been indexed, or could be now that some of its fields have expired.
fn is_indexable(db: &mut WorkingSet, listed: &Listed, row: &Row) -> bool {
    let has_term_of = |class: Class| {
        row.terms()
            .any(|(term, _)| term.first() == Some(&(class as u8)))
    };
    if !has_term_of(Class::Failed) {
        return true;
    }
    if !has_term_of(Class::FieldExpiry) {
        return false;
    }
    let document = db.document(&row.key, db.expired_by_ms());
    let entries = db.entries_of(&listed.definition, &row.key, document.as_ref());
    entries.is_some_and(|entries| !entries.has_failed)
}

/// Drops the index, unless it has more documents than are to be deleted.
fn drop_with(call: &mut Call<'_>, deletions_max: Option<usize>, work: &Work) -> Outcome {
    let listed = call.db.listed(call.word(1))?.ok_or("Unknown Index name")?;
    let db = &mut *call.db;
    if let Some(deletions_max) = deletions_max {
        db.check_complete(&listed)?;
        let index = db.index(&listed)?.clone();
        let mut keys = Vec::new();
        let mut deletions = 0;
        for (_, row) in index.documents() {
            work.spend(row.bytes())?;
            // As in Redis, a document that cannot be indexed stays.
            if is_indexable(db, &listed, &row) {
                work.spend(DELETION_BYTES)?;
                deletions += row.bytes().div_ceil(USUAL_ROW_BYTES).max(1);
                keys.push(row.key);
            }
            if deletions >= deletions_max {
                break;
            }
        }
        let has_more = deletions >= deletions_max;
        for key in keys {
            if db.delete(&key) {
                db.say(&key, Change::Generic, "del");
            } else {
                // It has expired, and has to leave the index all the same.
                db.changed(&key);
            }
        }
        if has_more {
            if let Some(index) = db.edit::<Index>(&listed.key())? {
                index.cursor = DROPPING.into();
            }
            db.changed(&listed.key());
            return Ok(Reply::Nil);
        }
    }
    db.delete(&listed.key());
    db.change_catalog(|all| all.retain(|other| other.number != listed.number));
    Ok(Reply::Ok)
}
