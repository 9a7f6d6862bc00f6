//! The users that the files of Redis declared at a node's last start.
//!
//! Users are stored in the cluster, where commands change them too. Only this record shows that
//! somebody has edited or deleted a user in a file, which has to take effect as it does in Redis.

use std::collections::BTreeMap;
use std::path::Path;

use mds_access::Secret;
use mds_access::password::{salt_of, sha256_hex};
use serde::{Deserialize, Serialize};

use super::home;

const FILE: &str = "declared-users.json";

/// A hash of each user's rules. It is a slow one, because rules contain passwords.
#[derive(Serialize, Deserialize)]
pub(super) struct Declared(BTreeMap<String, String>);

impl Declared {
    pub(super) fn of(users: &BTreeMap<String, Vec<String>>, node: &str) -> Declared {
        let hashed = users.iter().map(|(name, rules)| {
            let digest = sha256_hex(rules.join("\n").as_bytes());
            (
                name.clone(),
                Secret::new(&digest, salt_of(node, name)).to_string(),
            )
        });
        Declared(hashed.collect())
    }

    /// The users that were added, changed or deleted since the record in `dir`, if there is one.
    pub(super) fn edited(&self, dir: &Path) -> Result<Vec<String>, String> {
        let Some(json) = home::contents(dir, FILE)? else {
            return Ok(Vec::new());
        };
        let Declared(last) =
            serde_json::from_slice(&json).map_err(|error| home::failed(dir, FILE, error))?;
        let changed = self.0.keys().filter(|it| last.get(*it) != self.0.get(*it));
        let deleted = last.keys().filter(|it| !self.0.contains_key(*it));
        Ok(changed.chain(deleted).cloned().collect())
    }

    pub(super) fn store(&self, dir: &Path) -> Result<(), String> {
        let json = serde_json::to_vec(self).map_err(|error| home::failed(dir, FILE, error))?;
        home::replace(dir, FILE, &json)
    }
}
