//! The consent that `--replace` needs to delete keys which no backup keeps.
//!
//! **Invariant**: only `--no-undo` gives it, or a user at a terminal. A script without that option
//! deletes nothing that it cannot bring back.

use std::cell::Cell;
use std::io::{self, IsTerminal};

use bytes::Bytes;
use mds_transfer::{Error, Keyspace, Live, Plan, Result, Session, has_prefix};

use super::node::Node;
use crate::output;

/// The keys that a restore or an import deletes, and whether they may be lost.
pub(super) struct Consent {
    /// `restore` or `import`.
    pub(super) command: &'static str,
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
        let command = self.command;
        let loss = format!("there is no way back from this {command}: {why}");
        if io::stdin().is_terminal() && io::stderr().is_terminal() {
            output::warn(&loss);
            output::aside(format!(
                "Type `yes` to delete the present keys and {command} anyway:"
            ));
            let mut answer = String::new();
            if io::stdin().read_line(&mut answer).is_ok() && answer.trim() == "yes" {
                self.is_given.set(true);
                return Ok(());
            }
        }
        Err(Error::Refused(format!(
            "nothing was changed, because {loss}\nAdd --no-undo to delete the present keys for \
             good. To keep them, first run `mydatastore backup create` with a new location."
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

/// Begins or resumes an import. `no_undo`: the user has given that option.
pub(super) fn begin_import<'a>(node: &'a Node, plan: &Plan, no_undo: bool) -> Result<Session<'a>> {
    const WHY: &str = "it keeps no copy of the keys that --replace deletes";
    if !plan.replaces {
        return Session::begin(node, plan);
    }
    let consent = Consent {
        command: "import",
        keyspaces: plan.keyspaces.clone(),
        prefix: Bytes::new(),
        is_given: Cell::new(no_undo),
    };
    // Clients must not wait for the user's answer.
    if Session::current(node)?.is_none() {
        consent.require(&node.records()?, WHY)?;
    }
    Session::begin_with(node, plan, &|| {
        // A client may have written the first key meanwhile.
        let session = Session::current(node)?.ok_or(Error::Ended)?;
        consent.require(&session.records(), WHY).map(|()| None)
    })
}
