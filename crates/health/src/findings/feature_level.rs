//! The finding about a held feature level.

use super::Draft;
use crate::cluster::Cluster;
use crate::health::Level;

/// A forgotten hold would keep the features and fixes of all later releases off.
pub(super) fn held(cluster: &Cluster) -> Option<Draft> {
    cluster.view.access.holds_level().then(|| {
        let clause = format!("the feature level is held at {}", cluster.view.level);
        Draft::new("level_held", Level::Note, clause)
            .why("Features and fixes that need a higher level stay off.")
            .command("When you need no rollback any more:", "level release")
    })
}
