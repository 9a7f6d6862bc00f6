//! The Redis servers around a cluster.

use mds_types::database::HANDOVER_NOTE_PREFIX;

use super::*;

#[test]
fn sentinels_and_refused_replicas_are_named_in_warnings() {
    let scene = Scene::three()
        .says(1, |report| report.redis_sentinels = vec!["db3".into()])
        .says(2, |report| {
            report.redis_sentinels = vec!["db2".into(), "db3".into()];
            report.refused_replicas = vec![("db2:6379".into(), "a reason".into())];
        });
    assert_eq!(scene.kinds(), ["redis_sentinel", "redis_replica_refused"]);
    assert!(scene.summary().contains("Sentinel on db2 and db3;"));
    assert_eq!(scene.health().findings[1].why, "db2:6379: a reason.");

    let admitted = scene.says(3, |report| {
        report.redis_replica = Some(crate::RedisReplica {
            address: "db2:6379".into(),
            state: crate::LinkState::Online(0),
        });
    });
    assert_eq!(admitted.kinds(), ["redis_sentinel", "redis_replica"]);
}

#[test]
fn the_advice_on_a_handover_follows_its_stage() {
    for (stage, command_count) in [("fenced", 2), ("promoting", 1), ("promoted", 0)] {
        let mut scene = Scene::three();
        scene.view.load = Some(Load {
            id: 1,
            databases: (0..16).collect(),
            has_cluster_keys: false,
            note: format!(r#"{HANDOVER_NOTE_PREFIX}{{"stage":"{stage}","target":"redis://old"}}"#),
        });
        assert!(scene.summary().contains("handover to redis://old has"));
        assert_eq!(scene.commands().len(), command_count);
    }
}

#[test]
fn a_node_that_refuses_writes_for_lack_of_replicas_is_not_well() {
    let asking = |count| Scene::three().says(1, |report| report.replicas_min = Some(count));
    assert_eq!(asking(2).kinds(), Scene::three().kinds());
    assert_eq!(asking(3).kinds(), ["min_replicas_unmet"]);
}

#[test]
fn a_node_whose_save_has_failed_is_not_well() {
    let scene = Scene::three().says(2, |report| report.failed_save = Some("a reason".into()));
    assert_eq!(scene.kinds(), ["save_failed"]);
    assert!(scene.health().findings[0].why.ends_with(": a reason."));
}
