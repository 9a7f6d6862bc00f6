//! Rounds of the operator against an API server and a world in memory. Each scenario is run once as
//! it is, and then again and again with one call failing, another one each time: refused, in
//! conflict, or done and never answered, which is what an operator leaves that is killed there. It
//! has to come to the same end every time, and the world looks that nothing unsafe happens on the
//! way.

// A test's helpers may fail like the test itself.
#![allow(clippy::unwrap_used)]

mod api_server;
mod backups;
mod children;
mod lease;
mod outages;
mod passwords;
mod rounds;
mod secrets;
mod state;
mod world;

use std::collections::BTreeSet;
use std::time::Duration;

use api_server::Fault;
use mds_operator::hosts;
use mds_operator::reconcile::Context;
use mds_types::sweep;
use serde_json::{Value, json};
use world::World;

/// Rounds that one part of a scenario may take.
const ROUNDS_MAX: usize = 150;

/// A part of a scenario: what a person or fate does, and whether that is all that should come of
/// it.
type Part = (&'static str, fn(&World));

fn spec() -> Value {
    json!({"size": 3, "image": "mds:1", "storage": {"size": "1Gi"}})
}

fn run(test: impl Future<Output = ()>) {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .build();
    runtime.unwrap().block_on(test);
}

fn context(world: &World) -> Context<World> {
    Context {
        client: world.server.client(),
        database: world.clone(),
        namespace: "system".to_owned(),
        hosts: hosts::Cache::new(Duration::ZERO),
    }
}

fn object(world: &World, plural: &str, name: &str) -> Value {
    world.server.objects().get(plural, name).unwrap().clone()
}

/// A condition's status and message.
fn condition(world: &World, type_: &str) -> String {
    let conditions = world.store().unwrap().status.unwrap().conditions;
    let found = conditions.iter().find(|it| it.type_ == type_).unwrap();
    format!("{}: {}", found.status, found.message)
}

/// So many rounds, each after a step of the world. Returns the last one's message.
async fn rounds(world: &World, count: usize) -> String {
    let mut said = String::new();
    for _ in 0..count {
        world.step();
        let store = world.store().unwrap();
        said = context(world).round(&store).await.unwrap().message;
    }
    said
}

/// Lets the operator work until it says that it is done. Before each round it stops if `is_known`
/// says how it will end; whether it did.
async fn settle_unless(
    world: &World,
    part: &str,
    mut is_known: impl FnMut(&World) -> bool,
) -> bool {
    let context = context(world);
    let mut said = String::new();
    for _ in 0..ROUNDS_MAX {
        if is_known(world) {
            return true;
        }
        world.step();
        let Some(store) = world.store() else {
            world.step();
            return false;
        };
        let round = context.round(&store).await;
        said = format!("{round:?}");
        if round.is_ok_and(|round| round.reason == "Done") {
            return false;
        }
    }
    panic!("{part} does not end: {said}; {}", world.outcome());
}

async fn settle(world: &World, part: &str) {
    settle_unless(world, part, |_| false).await;
}

/// How the world stood when a round began, in the run without a fault.
struct Moment {
    /// How many parts had begun.
    begun: usize,
    world: World,
    calls: usize,
}

/// Where worlds have stood that came to the expected end: how many parts had begun, and the state.
type Stood = BTreeSet<(usize, u64)>;

/// The same end whichever call fails, and it is the one expected.
///
/// A run with a fault goes on from the last moment before it, and ends where it stands as an
/// earlier run has stood after its fault, or the one without: from there on both are the same.
fn check(parts: &[Part], expected: &str) {
    run(async {
        let mut moments = Vec::new();
        let world = World::new(spec());
        for begun in 0..=parts.len() {
            let name = begin(parts, begun, &world);
            let keep = |world: &World| {
                let calls = world.server.objects().calls;
                let world = world.copy();
                moments.push(Moment {
                    begun,
                    world,
                    calls,
                });
                false
            };
            settle_unless(&world, name, keep).await;
        }
        assert_eq!(world.outcome(), expected);
        let stood = moments
            .iter()
            .map(|moment| (moment.begun, moment.world.state()));
        let mut stood: Stood = stood.collect();
        let calls = world.server.objects().calls;
        // The stride is no multiple of three, so that the reads still take their turns.
        for call in (1..=calls).step_by(sweep::short_or_full(11, 1)) {
            let from = moments.iter().rfind(|moment| moment.calls < call).unwrap();
            let mut faults = vec![Fault::Unanswered, Fault::Refused, Fault::Conflict];
            // A read has no effect, however it fails, so the reads take turns at the three ways.
            if world.server.objects().reads.contains(&call) {
                faults = vec![faults[call % faults.len()]];
            }
            for fault in faults {
                let (outcome, path) = outcome_with(parts, from, (call, fault), &stood).await;
                let outcome = outcome.as_deref().unwrap_or(expected);
                assert_eq!(outcome, expected, "call {call} of {calls}: {fault:?}");
                stood.extend(path);
            }
        }
    });
}

/// Begins a part, of which the first is the creation; its name.
fn begin(parts: &[Part], begun: usize, world: &World) -> &'static str {
    let Some((name, part)) = begun.checked_sub(1).map(|index| parts[index]) else {
        return "creation";
    };
    part(world);
    name
}

/// Goes on from a moment with a call that fails; what came of it, unless that is known from where
/// others have stood, and where it stood itself after the fault.
async fn outcome_with(
    parts: &[Part],
    from: &Moment,
    fault: (usize, Fault),
    stood: &Stood,
) -> (Option<String>, Stood) {
    let world = from.world.copy();
    world.server.objects().fault = Some(fault);
    let mut path = Stood::new();
    for begun in from.begun..=parts.len() {
        let name = match begun == from.begun {
            true => "the part with the fault",
            false => begin(parts, begun, &world),
        };
        let is_known = |world: &World| {
            if world.server.objects().calls < fault.0 {
                return false;
            }
            let stands = (begun, world.state());
            path.insert(stands);
            stood.contains(&stands)
        };
        if settle_unless(&world, name, is_known).await {
            return (None, path);
        }
    }
    (Some(world.outcome()), path)
}

fn ended(pods: &[&str], volumes: &[&str], members: &[&str]) -> String {
    format!(
        "pods {pods:?}, volumes {volumes:?}, members {members:?}, stateful sets [\"shop\"], births \
        1"
    )
}

const THREE: &[&str] = &["shop-0 mds:1", "shop-1 mds:1", "shop-2 mds:1"];
const THREE_VOLUMES: &[&str] = &["data-shop-0", "data-shop-1", "data-shop-2"];
const THREE_ACTIVE: &[&str] = &["shop-0 active", "shop-1 active", "shop-2 active"];

fn scale(world: &World, size: u32) {
    world.edit(|store| store["spec"]["size"] = json!(size));
}

#[test]
fn three_are_born_once() {
    check(&[], &ended(THREE, THREE_VOLUMES, THREE_ACTIVE));
}

#[test]
fn the_assessment_of_any_one_node_reaches_the_conditions() {
    run(async {
        let world = World::new(spec());
        settle(&world, "birth").await;
        let assessment = json!({
            "findings": [
                {"kind": "no_quorum", "title": "Writes fail.", "why": "Disks are full."},
                {"kind": "verification_lag", "title": "It lags.", "why": "By an hour."},
            ],
            "nodes": [{"id": "any", "state": "serving"}],
        });
        for pod in ["shop-0", "shop-1", "shop-2"] {
            world.inner().assessment = Some((pod.to_owned(), assessment.clone()));
            settle(&world, pod).await;
            let said = |type_: &str| condition(&world, type_);
            assert_eq!(said("Available"), "False: Writes fail. Disks are full.");
            assert_eq!(said("Degraded"), "True: It lags. By an hour.");
        }
    });
}

#[test]
fn three_become_five_and_three_again_and_volumes_stay() {
    let volumes = [THREE_VOLUMES, &["data-shop-3", "data-shop-4"]].concat();
    check(
        &[
            ("up", |world| scale(world, 5)),
            ("down", |world| scale(world, 3)),
        ],
        &ended(THREE, &volumes, THREE_ACTIVE),
    );
}

#[test]
fn volumes_of_nodes_that_have_left_go_if_they_are_to() {
    let delete: Part = ("up, volumes to be deleted", |world| {
        world.edit(|store| {
            store["spec"]["size"] = json!(4);
            store["spec"]["volumeRetention"] = json!({"whenScaled": "Delete"});
        });
    });
    check(
        &[delete, ("down", |world| scale(world, 3))],
        &ended(THREE, THREE_VOLUMES, THREE_ACTIVE),
    );
}

#[test]
fn another_image_is_rolled_out_one_pod_at_a_time() {
    let pods = ["shop-0 mds:2", "shop-1 mds:2", "shop-2 mds:2"];
    check(
        &[("upgrade", |world| {
            world.edit(|store| store["spec"]["image"] = json!("mds:2"))
        })],
        &ended(&pods, THREE_VOLUMES, THREE_ACTIVE),
    );
}

#[test]
fn a_pod_that_is_down_keeps_its_place_and_one_without_its_volume_is_replaced() {
    let parts: &[Part] = &[
        ("a pod is lost", |world| {
            world.lose(1, false);
            world.step();
        }),
        ("nothing but that", |world| {
            assert_eq!(world.nodes(), 3, "the same nodes")
        }),
        ("a volume is lost", |world| {
            world.lose(2, true);
            world.step();
        }),
    ];
    check(parts, &ended(THREE, THREE_VOLUMES, THREE_ACTIVE));
}

#[test]
fn a_lost_zone_is_replaced_in_one_change() {
    run(async {
        let world = World::new(json!({"size": 9, "image": "mds:1"}));
        world.set_hosts(&["a", "b", "c"]);
        settle(&world, "creation").await;
        let zones = world.zones();
        let (before, changes_before) = world.members_and_changes();
        for pod in ["shop-1", "shop-4", "shop-7"] {
            assert_eq!(zones[pod], "b");
            world.silence(pod);
        }
        // The new pods start one after another.
        for ordinal in [1, 4, 7] {
            assert_eq!(world.members_and_changes().1, changes_before);
            world.lose(ordinal, true);
            let mut rounds = 0..10;
            settle_unless(&world, "a new pod", |_| rounds.next().is_none()).await;
        }
        settle(&world, "the replacement").await;
        let (after, changes) = world.members_and_changes();
        assert_eq!(changes, changes_before + 1);
        assert_eq!((after.len(), after.intersection(&before).count()), (9, 6));
        assert_eq!(world.zones(), zones);
    });
}

#[test]
fn what_is_deleted_leaves_its_volumes_unless_they_are_to_go() {
    let delete = |world: &World| {
        let mut objects = world.server.objects();
        let mut store = objects.get("mydatastores", world::NAME).unwrap().clone();
        store["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:00Z");
        objects.put("mydatastores", world::NAME, store);
    };
    let gone = |volumes: &[&str]| {
        format!(
            "pods [], volumes {volumes:?}, members {THREE_ACTIVE:?}, stateful sets [], births 1"
        )
    };
    check(&[("deletion", delete)], &gone(THREE_VOLUMES));
    let with_volumes = |world: &World| {
        world.edit(|store| store["spec"]["volumeRetention"] = json!({"whenDeleted": "Delete"}));
    };
    check(
        &[("retention", with_volumes), ("deletion", delete)],
        &gone(&[]),
    );
}

/// With the kind of resource all resources are deleted, at a time when the operator may be gone.
/// The one that is installed next finds them so.
#[test]
fn uninstalling_the_operator_leaves_the_database() {
    const KIND: (&str, &str) = ("customresourcedefinitions", "mydatastores.mydatastore.dev");
    let uninstall = |world: &World| {
        world.edit(|store| store["spec"]["volumeRetention"] = json!({"whenDeleted": "Delete"}));
        let mut objects = world.server.objects();
        let deleted = json!({"deletionTimestamp": "2026-01-01T00:00:00Z"});
        let kind = json!({"apiVersion": "apiextensions.k8s.io/v1",
            "kind": "CustomResourceDefinition", "metadata": deleted,
            "spec": {"group": "", "names": {"kind": "", "plural": ""}, "scope": "",
                "versions": []}});
        objects.put(KIND.0, KIND.1, kind);
        let mut store = objects.get("mydatastores", world::NAME).unwrap().clone();
        store["metadata"]["deletionTimestamp"] = deleted["deletionTimestamp"].clone();
        objects.put("mydatastores", world::NAME, store);
    };
    let install = |world: &World| {
        assert!(world.store().is_none(), "it has gone with its kind");
        world.server.objects().remove(KIND.0, KIND.1);
        world.create(spec());
    };
    check(
        &[("uninstall", uninstall), ("install", install)],
        &ended(THREE, THREE_VOLUMES, THREE_ACTIVE),
    );
}

/// An operator that is slow sees a pod, and another one stands in its place when it comes to act.
#[test]
fn what_is_deleted_is_what_was_looked_at() {
    run(async {
        let world = World::new(spec());
        settle(&world, "creation").await;
        world.edit(|store| store["spec"]["image"] = json!("mds:2"));
        let context = context(&world);
        world.step();
        context.round(&world.store().unwrap()).await.unwrap();
        world.step();
        // The next round is to restart the highest pod. Meanwhile that has been restarted already.
        let calls = world.server.objects().calls;
        let before = world.server.uid("pods", "shop-2");
        world.server.objects().on_delete = Some(Box::new(|objects| {
            let pod = objects.get("pods", "shop-2").unwrap().clone();
            let mut another = pod;
            another["metadata"].as_object_mut().unwrap().remove("uid");
            objects.put("pods", "shop-2", another);
        }));
        let refused = context
            .round(&world.store().unwrap())
            .await
            .unwrap_err()
            .to_string();
        assert!(refused.contains("another object"), "{refused}");
        assert!(world.server.objects().calls > calls);
        let after = world.server.uid("pods", "shop-2");
        assert!(
            after.is_some() && after != before,
            "the other pod is still there"
        );
    });
}

/// What `kubectl wait` and alerts go by.
#[test]
fn conditions_are_true_when_it_matters() {
    run(async {
        let world = World::new(spec());
        let context = context(&world);
        let conditions = async || {
            context.round(&world.store().unwrap()).await.unwrap();
            let store = world.store().unwrap();
            let conditions = store.status.unwrap().conditions;
            let generation = store.metadata.generation.unwrap();
            assert!(
                conditions
                    .iter()
                    .all(|one| one.observed_generation == generation)
            );
            let said = conditions
                .iter()
                .map(|one| format!("{}={}", one.type_, one.status));
            (said.collect::<Vec<String>>().join(" "), conditions)
        };
        world.step();
        let (begun, _) = conditions().await;
        assert_eq!(
            begun,
            "Ready=False Available=False Progressing=True Degraded=False"
        );
        settle(&world, "creation").await;
        let (done, _) = conditions().await;
        assert_eq!(
            done,
            "Ready=True Available=True Progressing=False Degraded=False"
        );
        assert!(context.is_at_rest(&world.store().unwrap()).await.unwrap());

        world.lose(0, false);
        world.step();
        assert!(!context.is_at_rest(&world.store().unwrap()).await.unwrap());
        let (one_down, told) = conditions().await;
        assert_eq!(
            one_down,
            "Ready=False Available=True Progressing=True Degraded=True"
        );
        assert!(told[3].message.contains("shop-0"), "{told:?}");
        world.lose(0, false);
        world.lose(1, false);
        world.step();
        let (two_down, told) = conditions().await;
        assert!(two_down.contains("Available=False"), "{two_down}");
        assert!(
            told[1].message.contains("no response from shop-0, shop-1"),
            "{told:?}"
        );
        settle(&world, "all are back").await;

        world.server.objects().refuses = Some(("statefulsets", 422));
        let (refused, told) = conditions().await;
        assert_eq!(
            refused,
            "Ready=False Available=True Progressing=False Degraded=True"
        );
        assert!(
            told[0]
                .message
                .contains("Kubernetes rejected the StatefulSet shop"),
            "{told:?}"
        );
        world.server.objects().refuses = None;
        world.edit(|store| store["spec"]["paused"] = json!(true));
        let (paused, _) = conditions().await;
        assert_eq!(
            paused,
            "Ready=Unknown Available=True Progressing=False Degraded=False"
        );
    });
}

/// A template that no pod starts from costs one node, and is mended at once. A setting that no node
/// would start with costs none.
#[test]
fn what_is_wrong_is_told_and_does_no_harm() {
    run(async {
        let world = World::new(spec());
        settle(&world, "creation").await;
        let before = world.outcome();
        let rounds = async |count: usize| rounds(&world, count).await;
        world.edit(|store| store["spec"]["config"] = json!({"request_timout_ms": "1000"}));
        let told = rounds(20).await;
        assert!(
            told.contains("did you mean `request_timeout_ms`?"),
            "{told}"
        );
        assert_eq!(world.outcome(), before);

        world.edit(|store| {
            store["spec"]["config"] = json!({"request_timeout_ms": "1000"});
            store["spec"]["image"] = json!("mds:broken");
        });
        let told = rounds(20).await;
        assert!(told.contains("there is no such image"), "{told}");
        assert_eq!(world.outcome().matches("mds:broken").count(), 1);
        world.edit(|store| store["spec"]["image"] = json!("mds:2"));
        rounds(4).await;
        assert_eq!(world.outcome().matches("mds:broken").count(), 0);
        settle(&world, "mended").await;
        let objects = world.server.objects();
        for (name, pod) in objects.of("pods") {
            let env = pod["spec"]["containers"][0]["env"].as_array().unwrap();
            let setting = json!({"name": "MYDATASTORE_REQUEST_TIMEOUT_MS", "value": "1000"});
            assert!(env.contains(&setting), "{name}");
        }
    });
}

/// A pod of the new image without the limit could let the feature level rise.
#[test]
fn every_pod_of_a_held_upgrade_has_the_limit_also_after_the_rollback() {
    run(async {
        let world = World::new(spec());
        settle(&world, "creation").await;
        let old =
            world.server.objects().of("pods").next().unwrap().1["spec"]["containers"][0]["image"]
                .clone();
        let limit = json!({"name": "MYDATASTORE_FEATURE_LEVEL_MAX", "value": "6"});
        for image in [json!("mds:2"), old] {
            world.edit(|store| {
                store["spec"]["config"] = json!({"feature_level_max": "6"});
                store["spec"]["image"] = image.clone();
            });
            settle(&world, "a new image").await;
            for (name, pod) in world.server.objects().of("pods") {
                let node = &pod["spec"]["containers"][0];
                assert_eq!(node["image"], image, "{name}");
                assert!(node["env"].as_array().unwrap().contains(&limit), "{name}");
            }
        }
    });
}

/// Whatever Kubernetes tells a pod. What was once meant holds for those that come later.
#[test]
fn nodes_know_their_failure_domains() {
    run(async {
        let world = World::new(spec());
        world.set_hosts(&["a", "b", "b"]);
        settle(&world, "creation").await;
        let said = |world: &World| world.zones().into_values().collect::<Vec<String>>();
        assert_eq!(said(&world), ["host-0", "host-1", "host-2"]);
        world.set_hosts(&["a", "b", "c"]);
        scale(&world, 4);
        settle(&world, "up").await;
        assert_eq!(said(&world), ["host-0", "host-1", "host-2", "host-0"]);

        let world = World::new(spec());
        world.set_hosts(&["a", "b", "c", "a"]);
        settle(&world, "creation").await;
        assert_eq!(said(&world), ["a", "b", "c"]);
        let budget = |world: &World| {
            let objects = world.server.objects();
            let budget = objects.get("poddisruptionbudgets", "shop").unwrap();
            budget["spec"]["maxUnavailable"].clone()
        };
        scale(&world, 4);
        settle(&world, "up").await;
        assert_eq!(budget(&world), 1);
        let mut host = world
            .server
            .objects()
            .get("nodes", "host-3")
            .unwrap()
            .clone();
        host["spec"]["unschedulable"] = json!(true);
        world.server.objects().put("nodes", "host-3", host);
        settle(&world, "a host that is emptied").await;
        assert_eq!(budget(&world), 2, "two nodes are in its zone");
    });
}

#[test]
fn regions_are_those_of_the_hosts_and_only_where_the_resource_has_them() {
    run(async {
        let hosts = ["us", "us", "us", "eu", "eu"];
        let regions = json!({"replicas": {"us": 3, "eu": 2}, "r": "local", "w": "local"});
        let config = json!({"n": 5, "regions": regions["replicas"], "r": "local", "w": "local"});
        let expected = (config, hosts.map(str::to_owned).to_vec());
        let world = World::new(json!({"size": 5, "image": "mds:1", "regions": regions}));
        world.set_regions(&hosts);
        settle(&world, "creation").await;
        assert_eq!(world.regions(), expected);

        let world = World::new(spec());
        world.set_regions(&hosts);
        settle(&world, "creation").await;
        let file =
            |world: &World| object(world, "configmaps", "shop-hosts")["data"]["host-0"].take();
        assert_eq!(file(&world), "zone = \"host-0\"\n");
        world.edit(|store| {
            (store["spec"]["size"], store["spec"]["regions"]) = (json!(5), regions.clone())
        });
        settle(&world, "a second region").await;
        assert_eq!(world.regions(), expected);

        world.edit(|store| {
            (store["spec"]["size"], store["spec"]["regions"]) = (json!(3), Value::Null)
        });
        settle(&world, "back to one").await;
        let plain = (json!({"n": 3, "r": 2, "w": 2}), vec![String::new(); 3]);
        assert_eq!(world.regions(), plain);

        world.set_regions(&["us", "", "us"]);
        world.edit(|store| store["spec"]["regions"] = json!({"replicas": {"us": 3}}));
        let said = rounds(&world, 40).await;
        assert!(said.starts_with("shop-1 is in no region: label"), "{said}");
    });
}

/// Also those that come later, though a StatefulSet makes them as small as the first.
#[test]
fn volumes_grow_and_do_not_shrink() {
    run(async {
        let world = World::new(spec());
        settle(&world, "creation").await;
        let resize =
            |size: &str| world.edit(|store| store["spec"]["storage"]["size"] = json!(size));
        let sizes = || {
            let objects = world.server.objects();
            let volumes = objects.of("persistentvolumeclaims");
            let size = |volume: &Value| volume["spec"]["resources"]["requests"]["storage"].clone();
            volumes
                .map(|(_, volume)| size(volume))
                .collect::<Vec<Value>>()
        };
        resize("2Gi");
        settle(&world, "larger volumes").await;
        assert_eq!(sizes(), ["2Gi"; 3]);
        scale(&world, 4);
        settle(&world, "up").await;
        settle(&world, "a larger volume").await;
        assert_eq!(sizes(), ["2Gi"; 4]);
        resize("1Gi");
        let round = context(&world)
            .round(&world.store().unwrap())
            .await
            .unwrap();
        assert!(
            round.failed && round.message.contains("cannot shrink"),
            "{round:?}"
        );
        assert_eq!(sizes(), ["2Gi"; 4]);
    });
}

#[test]
fn nothing_is_done_while_it_is_paused_or_wrong() {
    run(async {
        let world = World::new(spec());
        settle(&world, "creation").await;
        let before = world.outcome();
        let context = context(&world);
        world.edit(|store| {
            store["spec"]["paused"] = json!(true);
            store["spec"]["size"] = json!(5);
        });
        for _ in 0..10 {
            world.step();
            let round = context.round(&world.store().unwrap()).await.unwrap();
            assert!(round.message.contains("paused"), "{round:?}");
        }
        assert_eq!(world.outcome(), before);
        let told = world.store().unwrap().status.unwrap();
        assert!(told.message.contains("paused"), "{told:?}");

        // It goes on where it stood.
        world.edit(|store| store["spec"]["paused"] = json!(false));
        settle(&world, "five").await;
        assert_eq!(world.store().unwrap().status.unwrap().ring_members, 5);
    });
}
