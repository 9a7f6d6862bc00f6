//! The consent that `restore --replace` needs to delete keys which no backup keeps.
//!
//! **Invariant**: only `--no-undo` gives it, or a user at a terminal. A script without that option
//! deletes nothing that it cannot bring back.

use std::cell::Cell;
use std::io::{self, IsTerminal};

use bytes::Bytes;
use mds_transfer::{Error, Keyspace, Live, Result, has_prefix};

use crate::output;

/// The keys that a restore deletes, and whether they may be lost.
pub(super) struct Consent {
    pub(super) keyspaces: Vec<Keyspace>,
    pub(super) prefix: Bytes,
    pub(super) is_given: Cell<bool>,
}

impl Consent {
    /// Fails if there are such keys, and the user wants them kept. `why` says why no backup does.
    pub(super) fn require(&self, records: &Live<'_>, why: &str) -> Result<()> {
        if self.is_given.get() || !self.has_keys(records)? {
            return Ok(());
        }
        let loss = format!("there is no way back from this restore: {why}");
        if io::stdin().is_terminal() && io::stderr().is_terminal() {
            output::warn(&loss);
            output::aside("Type `yes` to delete the present keys and restore anyway:");
            let mut answer = String::new();
            if io::stdin().read_line(&mut answer).is_ok() && answer.trim() == "yes" {
                self.is_given.set(true);
                return Ok(());
            }
        }
        Err(Error::Refused(format!(
            "nothing was restored, because {loss}\nAdd --no-undo to delete the present keys for \
             good. To keep them, first run `mydatastore backup create` with another location."
        )))
    }

    fn has_keys(&self, records: &Live<'_>) -> Result<bool> {
        let now_ms = records.cluster.now_ms();
        for keyspace in &self.keyspaces {
            if has_prefix(records, (*keyspace, &self.prefix), now_ms)? {
                return Ok(true);
            }
        }
        Ok(false)
    }
}
