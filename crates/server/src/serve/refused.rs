//! A node that its cluster has removed remembers that.
//!
//! Service managers restart it. If the link to the cluster were down at one of those starts, the
//! nodes that a `reform` has given up would find each other, and serve their old data.

use std::path::Path;

use mds_disk::atomic_file;

use super::ServeError;
use crate::config::OnRemoved;

const FILE: &str = "refused";

/// Stores the cluster's refusal. A failure is only logged, because the node stops anyway.
pub(super) fn note(dir: &Path, reason: &str) {
    if let Err(error) = atomic_file::write(&dir.join(FILE), "new", &[reason]) {
        tracing::warn!("cannot record the removal of this node: {error}");
    }
}

/// Repeats a stored refusal, unless the node is to begin anew.
pub(super) fn check(dir: &Path, on_removed: OnRemoved) -> Result<(), ServeError> {
    let path = dir.join(FILE);
    let Ok(reason) = std::fs::read(&path) else {
        return Ok(());
    };
    if on_removed == OnRemoved::Rejoin {
        return std::fs::remove_file(&path).map_err(|error| ServeError::new(path.display(), error));
    }
    Err(ServeError(format!(
        "{}. To read that data, remove the file {} and start the node where no client reaches it",
        String::from_utf8_lossy(&reason),
        path.display()
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_is_repeated_until_the_node_may_rejoin() {
        let dir = tempfile::tempdir().unwrap();
        check(dir.path(), OnRemoved::Stop).unwrap();
        note(dir.path(), "it was removed");
        let error = check(dir.path(), OnRemoved::Stop).unwrap_err();
        assert!(error.to_string().starts_with("it was removed"), "{error}");
        check(dir.path(), OnRemoved::Rejoin).unwrap();
        check(dir.path(), OnRemoved::Stop).unwrap();
    }
}
