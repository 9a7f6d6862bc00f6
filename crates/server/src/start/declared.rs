//! What a node's last start declared for the whole cluster: users, the password and eviction.
//!
//! These are stored in the cluster, where commands change them too. This record tells a changed
//! file, which may have to take effect as it does in Redis, from one that must undo nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use mds_access::password::{salt_of, sha256_hex};
use mds_access::{DEFAULT, Secret};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::home;
use super::setup::{Limits, Positions};

const FILE: &str = "declared-users.json";
const OPTIONS_FILE: &str = "declared-options.json";

/// A hash of each user's rules. It is a slow one, because rules contain passwords.
#[derive(Serialize, Deserialize)]
pub(super) struct Declared(BTreeMap<String, String>);

impl Declared {
    pub(super) fn of(users: &BTreeMap<String, Vec<String>>, node: &str) -> Declared {
        let hashed = users
            .iter()
            .map(|(name, rules)| (name.clone(), slow_hash(&rules.join("\n"), node, name)));
        Declared(hashed.collect())
    }

    /// The users that were added, changed or deleted since the record in `dir`, if there is one.
    pub(super) fn changed(&self, dir: &Path) -> Result<Option<BTreeSet<String>>, String> {
        let Some(Declared(last)) = load(dir, FILE)? else {
            return Ok(None);
        };
        let names = self.0.keys().chain(last.keys());
        let changed = names.filter(|name| last.get(*name) != self.0.get(*name));
        Ok(Some(changed.cloned().collect()))
    }

    pub(super) fn store(&self, dir: &Path) -> Result<(), String> {
        store(self, dir, FILE)
    }
}

/// The options other than users. `None` stands for one that was not given.
#[derive(Serialize, Deserialize, Default)]
pub(super) struct DeclaredOptions {
    pub(super) password_hash: Option<String>,
    pub(super) limits: Option<Limits>,
    /// Those of each option and user.
    pub(super) positions: Positions,
}

impl DeclaredOptions {
    pub(super) fn of(
        password: Option<&str>,
        limits: Option<Limits>,
        node: &str,
    ) -> DeclaredOptions {
        DeclaredOptions {
            password_hash: password.map(|password| slow_hash(password, node, DEFAULT)),
            limits,
            positions: Positions::new(),
        }
    }

    /// `None` for a new node, and at the first start after an upgrade from 0.6.0.
    pub(super) fn load(dir: &Path) -> Result<Option<DeclaredOptions>, String> {
        load(dir, OPTIONS_FILE)
    }

    /// A password that was left out keeps its last value, so that giving it again is no edit.
    pub(super) fn store(self, last: DeclaredOptions, dir: &Path) -> Result<(), String> {
        let options = DeclaredOptions {
            password_hash: self.password_hash.or(last.password_hash),
            ..self
        };
        store(&options, dir, OPTIONS_FILE)
    }
}

fn slow_hash(secret: &str, node: &str, user: &str) -> String {
    Secret::new(&sha256_hex(secret.as_bytes()), salt_of(node, user)).to_string()
}

fn load<T: DeserializeOwned>(dir: &Path, file: &str) -> Result<Option<T>, String> {
    let parsed = home::contents(dir, file)?.map(|json| serde_json::from_slice(&json));
    parsed
        .transpose()
        .map_err(|error| home::failed(dir, file, error))
}

fn store(record: &impl Serialize, dir: &Path, file: &str) -> Result<(), String> {
    let json = serde_json::to_vec(record).map_err(|error| home::failed(dir, file, error))?;
    home::replace(dir, file, &json)
}
