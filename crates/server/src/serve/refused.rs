//! A node remembers that its cluster has removed it, or has found its directory outdated.
//!
//! Service managers restart it. If the link to the cluster were down at one of those starts, such
//! nodes would find each other, and serve their old data.

use std::path::Path;

use mds_cluster::ClusterView;
use mds_disk::{atomic_file, datadir};
use mds_types::NodeId;
use serde::{Deserialize, Serialize};

use super::ServeError;
use crate::config::OnRemoved;

const FILE: &str = "refused";

#[derive(Serialize, Deserialize)]
struct Refusal {
    node: NodeId,
    is_removed: bool,
    reason: String,
}

/// Stores why the node stops, if that is final. A failure is only logged.
pub(super) fn note(dir: &Path, view: &ClusterView, reason: &str) {
    let is_removed = view.standing.is_removed();
    if !is_removed && !view.standing.is_outdated_copy(view.my_boot) {
        return;
    }
    let refusal = Refusal {
        node: view.me,
        is_removed,
        reason: reason.to_owned(),
    };
    let stored = atomic_file::create(&dir.join(FILE), "new", |file| {
        serde_json::to_writer(file, &refusal).map_err(std::io::Error::from)
    });
    if let Err(error) = stored {
        tracing::warn!("cannot record the refusal of this node: {error}");
    }
}

/// Fails the start with the stored refusal, if there is one. With `on_removed = "rejoin"`, a
/// removed node starts with an empty directory and a new ID instead.
pub(super) fn check(dir: &Path, on_removed: OnRemoved) -> Result<(), ServeError> {
    let path = dir.join(FILE);
    let Ok(json) = std::fs::read(&path) else {
        return Ok(());
    };
    let refusal: Refusal =
        serde_json::from_slice(&json).map_err(|error| ServeError::new(path.display(), error))?;
    if refusal.is_removed && on_removed == OnRemoved::Rejoin {
        datadir::note_removal(dir, refusal.node)
            .map_err(|error| ServeError::new("cannot record the removal of this node", error))?;
        return std::fs::remove_file(&path).map_err(|error| ServeError::new(path.display(), error));
    }
    Err(ServeError(format!(
        "{}. The file {} remembers this refusal. Remove it only to read the old data where no \
         client reaches it, or if all nodes have been restored from copies",
        refusal.reason,
        path.display()
    )))
}

#[cfg(test)]
mod tests {
    use mds_cluster::MemberState;
    use mds_cluster::state::{REMOVED, start_number_used};
    use mds_types::MemberInfo;

    use super::*;

    fn refused_for(reason: &str) -> tempfile::TempDir {
        let dir = tempfile::tempdir().unwrap();
        let mut view = ClusterView::unborn(NodeId(7), MemberInfo::default(), 4);
        view.standing = MemberState::Refused(reason.to_owned());
        note(dir.path(), &view, reason);
        dir
    }

    #[test]
    fn only_final_refusals_are_repeated() {
        for reason in [REMOVED, &start_number_used(4)] {
            let error = check(refused_for(reason).path(), OnRemoved::Stop).unwrap_err();
            assert!(error.to_string().starts_with(reason), "{error}");
        }
        check(refused_for("it is too old").path(), OnRemoved::Stop).unwrap();
    }

    #[test]
    fn a_removed_node_may_begin_anew_and_a_copy_may_not() {
        let removed = refused_for(REMOVED);
        std::fs::write(removed.path().join(datadir::IDENTITY), "").unwrap();
        check(removed.path(), OnRemoved::Rejoin).unwrap();
        assert!(!datadir::is_inhabited(removed.path()));
        assert!(check(refused_for(&start_number_used(4)).path(), OnRemoved::Rejoin).is_err());
    }
}
