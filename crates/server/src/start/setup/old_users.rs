//! Reads the record in which release 0.6.0 has kept the users of a node's files.

use std::collections::BTreeMap;
use std::path::Path;

use mds_access::Secret;
use mds_access::password::{salt_of, sha256_hex};
use mds_types::NodeId;

use crate::data_file;

/// A slow hash of each user's rules, by name.
const FILE: &str = "declared-users.json";

/// Whether each user differs from that record, with those that were deleted. Empty without one.
pub(super) fn compare(
    users: &BTreeMap<String, Vec<String>>,
    node: NodeId,
    dir: &Path,
) -> Result<BTreeMap<String, bool>, String> {
    let Some(last): Option<BTreeMap<String, String>> = data_file::json(dir, FILE)? else {
        return Ok(BTreeMap::new());
    };
    let hash = |name: &String| {
        let rules = users.get(name)?.join("\n");
        let salt = salt_of(&node.to_string(), name);
        Some(Secret::new(&sha256_hex(rules.as_bytes()), salt).to_string())
    };
    let deleted = last.keys().filter(|name| !users.contains_key(*name));
    let has_changed = |name: &String| (name.clone(), last.get(name) != hash(name).as_ref());
    Ok(users.keys().chain(deleted).map(has_changed).collect())
}

/// Deletes the record once a newer one has replaced it. A rollback then undoes no later edit.
pub(super) fn remove(dir: &Path) {
    // It is not read beside the newer record.
    let _ = std::fs::remove_file(dir.join(FILE));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn added_changed_and_deleted_users_differ_from_the_record() {
        let dir = tempfile::tempdir().unwrap();
        let node = NodeId(7);
        let users = [("kept", "on"), ("edited", "off"), ("added", "on")];
        let users = users.map(|(name, rule)| (name.to_owned(), vec![rule.to_owned()]));
        let users = BTreeMap::from(users);
        assert_eq!(compare(&users, node, dir.path()), Ok(BTreeMap::new()));

        let record = ["kept", "edited", "deleted"].map(|name| {
            let salt = salt_of("0000000000000007", name);
            (name, Secret::new(&sha256_hex(b"on"), salt).to_string())
        });
        let json = serde_json::to_vec(&BTreeMap::from(record)).unwrap();
        data_file::replace(dir.path(), FILE, &json).unwrap();
        let mut unchanged = compare(&users, node, dir.path()).unwrap();
        let changed = unchanged.extract_if(.., |_, has_changed| *has_changed);
        let changed = Vec::from_iter(changed.map(|(name, _)| name));
        assert_eq!(changed, ["added", "deleted", "edited"]);
        assert_eq!(Vec::from_iter(unchanged.into_keys()), ["kept"]);
    }
}
