//! Moves the files of other programs out of the engine's way before it opens.
//!
//! Its checks would take `Thumbs.db` or `@eaDir` for a keyspace or a data file, and so would fjall
//! after a rollback. Such entries move to the top of the database's directory, which both ignore.
//!
//! **Invariant**: nothing is deleted, and no entry moves that fjall could have made.

use std::io;
use std::path::Path;

use super::{BLOBS_DIRECTORY, KEYSPACES_DIRECTORY, TABLES_DIRECTORY};
use crate::engine::directory::{entries, set_aside};

pub(super) fn set_all_aside(database: &Path) -> io::Result<()> {
    for entry in entries(database)? {
        if passes_for_journal(&entry) && !is_journal(&entry) {
            set_aside(&entry, database)?;
        }
    }
    for keyspace in entries(&database.join(KEYSPACES_DIRECTORY))? {
        if !has_number_as_name(&keyspace) {
            set_aside(&keyspace, database)?;
        } else if keyspace.is_dir() {
            for folder in [TABLES_DIRECTORY, BLOBS_DIRECTORY] {
                for file in entries(&keyspace.join(folder))? {
                    if !has_number_as_name(&file) || file.is_dir() {
                        set_aside(&file, database)?;
                    }
                }
            }
        }
    }
    Ok(())
}

/// Whether fjall has made this entry of the database's directory as a journal.
pub(super) fn is_journal(entry: &Path) -> bool {
    entry
        .extension()
        .is_some_and(|extension| extension == "jnl")
        && has_number_as_name(&entry.with_extension(""))
}

fn passes_for_journal(entry: &Path) -> bool {
    let extension = entry.extension().unwrap_or_default();
    extension.eq_ignore_ascii_case("jnl") || name_of(entry).is_none()
}

/// Whether an entry is named as keyspaces, tables and blob files are.
pub(super) fn has_number_as_name(entry: &Path) -> bool {
    name_of(entry).is_some_and(|name| name.parse().is_ok_and(|id: u64| id.to_string() == name))
}

fn name_of(entry: &Path) -> Option<&str> {
    entry.file_name()?.to_str()
}
