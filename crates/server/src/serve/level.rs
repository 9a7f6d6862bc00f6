//! Logs the feature level in force, and whether this node's configuration holds it there.

use mds_cluster::MemberState;
use mds_runtime::NodeHandle;
use mds_types::FeatureLevel;

use crate::config::NodeConfig;

/// Logs the level once this node is a member, and each time it rises.
pub(super) async fn tell(config: NodeConfig, mut handle: NodeHandle) {
    let mut told = None;
    loop {
        let view = handle.view();
        let is_member = matches!(view.standing, MemberState::Active | MemberState::Waiting);
        if is_member && told.replace(view.level) != Some(view.level) {
            match hold(&config, view.level) {
                Some(hold) => tracing::warn!("{hold}"),
                None => tracing::info!("feature level {} is in force", view.level),
            }
        }
        if !handle.view_changed().await {
            return;
        }
    }
}

/// What an administrator has to know about a limit that the level in force has reached.
fn hold(config: &NodeConfig, level: FeatureLevel) -> Option<String> {
    let (max, known) = (config.level_max(), FeatureLevel::KNOWN);
    if level > max {
        return Some(format!(
            "feature level {level} is in force, although this node has feature_level_max = {max}: \
             the level never falls. The setting only keeps it from rising further, and a rollback \
             needs a version that supports level {level}"
        ));
    }
    (level == max && level < known).then(|| {
        format!(
            "the feature level is held at {level} by feature_level_max = {max}; this version \
             supports {known}. To let it rise, remove the setting from all nodes and restart \
             them one at a time"
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_log_names_the_setting_that_holds_the_level_or_came_too_late() {
        let mut config = NodeConfig::default();
        assert_eq!(hold(&config, FeatureLevel::KNOWN), None);
        config.feature_level_max = Some(5);
        assert_eq!(hold(&config, FeatureLevel(4)), None);
        let held = hold(&config, FeatureLevel(5)).unwrap();
        assert!(
            held.contains("held at 5 by feature_level_max = 5"),
            "{held}"
        );
        let late = hold(&config, FeatureLevel(6)).unwrap();
        assert!(
            late.contains("although this node has feature_level_max = 5"),
            "{late}"
        );
    }
}
