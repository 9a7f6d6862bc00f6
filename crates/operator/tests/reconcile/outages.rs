//! What the status, the events and the Service show when nodes stop, on purpose or not.

use std::time::Duration;

use mds_operator::rounds::{Counts, all_rounds};
use serde_json::{Value, json};

use crate::world::World;
use crate::{ROUNDS_MAX, condition, context, object, rounds, run, settle, spec};

/// Runs the operator for so many seconds of simulated time, in a world that stands still.
async fn operate(world: &World, seconds: u64) {
    let (context, counts) = (context(world), Counts::default());
    let rounds = all_rounds(&context, Some("shops"), &counts);
    let ended = tokio::time::timeout(Duration::from_secs(seconds), rounds);
    ended.await.unwrap_err();
}

fn warnings(world: &World, reason: &str) -> Vec<Value> {
    let objects = world.server.objects();
    let events = objects.of("events").map(|(_, event)| event);
    let events = events.filter(|it| it["type"] == "Warning" && it["reason"] == reason);
    events.map(|event| event["message"].clone()).collect()
}

#[test]
fn ready_is_false_until_a_restart_has_replaced_every_pod_and_nothing_is_degraded() {
    run(async {
        let world = World::new(spec());
        settle(&world, "creation").await;
        let pods = ["shop-0", "shop-1", "shop-2"];
        let before = pods.map(|pod| world.server.uid("pods", pod));
        world.edit(|store| store["spec"]["restartedAt"] = json!("noon"));
        for _ in 0..ROUNDS_MAX {
            rounds(&world, 1).await;
            assert_eq!(condition(&world, "Degraded"), "False: ");
            if condition(&world, "Ready").starts_with("True") {
                break;
            }
        }
        assert!(condition(&world, "Ready").starts_with("True"));
        for (pod, before) in pods.iter().zip(before) {
            assert_ne!(world.server.uid("pods", pod), before, "{pod}");
        }
        world.edit(|store| store["spec"]["restartedAt"] = Value::Null);
        assert_eq!(
            rounds(&world, 2).await,
            "",
            "removing the field restarts nothing"
        );
        // The restart excuses nothing that comes after it.
        world.lose(0, false);
        rounds(&world, 1).await;
        assert_eq!(condition(&world, "Degraded"), "True: down: shop-0");
    });
}

/// The controller catches up between the operator's look at the pods and its apply.
#[test]
fn pods_that_were_compared_with_the_previous_template_are_not_ready() {
    run(async {
        let world = World::new(spec());
        settle(&world, "creation").await;
        world.edit(|store| store["spec"]["restartedAt"] = json!("noon"));
        rounds(&world, 1).await;
        world.server.objects().on_patch = Some(Box::new(|objects| {
            let mut set = objects.get("statefulsets", "shop").unwrap().clone();
            set["status"]["observedGeneration"] = set["metadata"]["generation"].clone();
            objects.put("statefulsets", "shop", set);
        }));
        let store = world.store().unwrap();
        context(&world).round(&store).await.unwrap();
        assert!(condition(&world, "Ready").starts_with("False"));
    });
}

#[tokio::test(start_paused = true)]
async fn the_pod_of_a_dead_host_leaves_the_service() {
    let world = World::new(spec());
    settle(&world, "creation").await;
    let is_ready = |pod| object(&world, "pods", pod)["status"]["conditions"][0]["status"] == "True";
    world.silence("shop-1");

    // The manifests of an earlier version do not allow it, which stops nothing else.
    world.server.objects().refuses = Some(("pods", 403));
    operate(&world, 5).await;
    assert!(is_ready("shop-1"));
    assert_eq!(warnings(&world, "NodeDown").len(), 1);
    assert_eq!(condition(&world, "Degraded"), "True: down: shop-1");

    world.server.objects().refuses = None;
    operate(&world, 5).await;
    assert_eq!(
        ["shop-0", "shop-1", "shop-2"].map(is_ready),
        [true, false, true]
    );
    let removed = json!("shop-1 is down, and was removed from the Service");
    assert!(warnings(&world, "NodeDown").contains(&removed));
    assert_eq!(
        condition(&world, "Available"),
        "True: 2 of 3 nodes are ready"
    );
}

#[tokio::test(start_paused = true)]
async fn an_oom_kill_is_in_the_status_and_in_one_event_although_the_pod_is_ready_again() {
    let world = World::new(spec());
    settle(&world, "creation").await;
    let mut pod = object(&world, "pods", "shop-2");
    pod["spec"]["containers"][0]["resources"] = json!({"limits": {"memory": "512Mi"}});
    pod["status"]["containerStatuses"] = json!([{
        "name": "mydatastore", "ready": true, "restartCount": 1, "image": "", "imageID": "",
        "lastState": {"terminated": {"exitCode": 137, "reason": "OOMKilled"}},
    }]);
    world.server.objects().put("pods", "shop-2", pod);
    operate(&world, 35).await;
    let said = "shop-2 was OOMKilled: its memory limit is 512Mi";
    assert_eq!(condition(&world, "Degraded"), format!("True: {said}"));
    assert_eq!(warnings(&world, "OOMKilled"), [said]);
    assert!(condition(&world, "Ready").starts_with("True"));
}

#[tokio::test(start_paused = true)]
async fn a_round_that_fails_does_not_leave_ready_true() {
    let world = World::new(spec());
    settle(&world, "creation").await;
    world.server.objects().refuses = Some(("services", 503));
    operate(&world, 2).await;
    for type_ in ["Ready", "Available"] {
        let told = condition(&world, type_);
        assert!(
            told.starts_with("Unknown") && told.contains("it is wrong"),
            "{told}"
        );
    }
    assert!(world.store().unwrap().status.unwrap().cluster_id.is_some());
    world.server.objects().refuses = None;
    operate(&world, 2).await;
    assert!(condition(&world, "Ready").starts_with("True"));
}

#[tokio::test(start_paused = true)]
async fn rounds_go_on_while_a_slow_api_server_lists_the_resources() {
    let world = World::new(spec());
    settle(&world, "creation").await;
    world.silence("shop-1");
    world.server.objects().latency = Duration::from_millis(1_200);
    // That is the time of one round, and a few further calls.
    operate(&world, 42).await;
    assert_eq!(condition(&world, "Degraded"), "True: down: shop-1");
}

#[tokio::test]
async fn nodes_that_have_just_started_degrade_nothing() {
    let world = World::new(spec());
    while !rounds(&world, 1).await.starts_with("initializing") {}
    // No readiness probe has run since.
    for _ in 0..2 {
        let round = context(&world).round(&world.store().unwrap()).await;
        assert!(round.unwrap().message.contains("not ready"));
        assert_eq!(condition(&world, "Degraded"), "False: ");
    }
    settle(&world, "creation").await;
    world.inner().newcomer = Some("shop-2".to_owned());
    rounds(&world, 1).await;
    assert_eq!(condition(&world, "Degraded"), "False: ");
}
