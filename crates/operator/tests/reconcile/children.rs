//! Children that exist already, that Kubernetes rejects, or that an earlier operator created.

use serde_json::{Value, json};

use crate::world::World;
use crate::{condition, object, rounds, run, settle, spec};

fn ports(world: &World) -> Vec<u64> {
    let service = object(world, "services", "shop");
    let ports = service["spec"]["ports"].as_array().unwrap().iter();
    ports.map(|port| port["port"].as_u64().unwrap()).collect()
}

fn uids(world: &World) -> Vec<Option<String>> {
    let pods = ["shop-0", "shop-1", "shop-2"];
    pods.map(|pod| world.server.uid("pods", pod)).into()
}

#[test]
fn the_service_monitor_logs_in_with_its_secret() {
    run(async {
        let mut spec = spec();
        spec["metricsSecretName"] = json!("scraper");
        let world = World::new(spec);
        settle(&world, "the cluster runs").await;
        let monitor = object(&world, "servicemonitors", "shop");
        let password = &monitor["spec"]["endpoints"][0]["basicAuth"]["password"];
        assert_eq!(*password, json!({"name": "scraper", "key": "password"}));
    });
}

#[test]
fn an_object_of_another_application_is_left_alone() {
    let of_another_database = json!({"app.kubernetes.io/name": "mydatastore",
        "app.kubernetes.io/instance": "shop-peers",
        "app.kubernetes.io/managed-by": "mds-operator"});
    for (plural, name, labels) in [
        ("services", "shop", json!({"app": "web"})),
        ("services", "shop-peers", of_another_database),
        ("serviceaccounts", "shop", json!({})),
        ("configmaps", "shop-hosts", json!({})),
        ("networkpolicies", "shop", json!({})),
        ("poddisruptionbudgets", "shop", json!({})),
        ("servicemonitors", "shop", json!({})),
        ("statefulsets", "shop", json!({})),
    ] {
        run(async {
            let world = World::new(spec());
            let foreign = json!({"metadata": {"labels": labels}});
            world.server.objects().put(plural, name, foreign);
            let before = object(&world, plural, name);
            let store = world.store().unwrap();
            let round = crate::context(&world).round(&store).await.unwrap();
            assert_eq!(round.reason, "NameTaken", "{plural}");
            let told = condition(&world, "Degraded");
            assert!(told.contains(&format!("{name} already exists")), "{told}");
            assert_eq!(object(&world, plural, name), before);
            assert_eq!(world.server.objects().all.len(), 2, "nothing was created");

            world.server.objects().remove(plural, name);
            settle(&world, "the name is free").await;
        });
    }
}

#[test]
fn a_rejected_stateful_set_stays_in_the_status_of_a_new_resource() {
    run(async {
        let world = World::new(spec());
        world.server.objects().refuses = Some(("statefulsets", 500));
        rounds(&world, 2).await;
        let told = condition(&world, "Degraded");
        assert!(
            told.starts_with("True") && told.ends_with("it is wrong"),
            "{told}"
        );
        let before = object(&world, "mydatastores", "shop");
        rounds(&world, 3).await;
        assert_eq!(object(&world, "mydatastores", "shop"), before);
        world.server.objects().refuses = None;
        settle(&world, "corrected").await;
    });
}

#[test]
fn a_new_cluster_has_6379_and_publishes_http_only_when_asked() {
    run(async {
        let world = World::new(spec());
        for (service, expected) in [
            (json!({}), &[7101, 6379, 8101][..]),
            (json!({"type": "LoadBalancer"}), &[7101, 6379]),
            (
                json!({"type": "NodePort", "http": true}),
                &[7101, 6379, 8101],
            ),
            (json!({"type": "NodePort"}), &[7101, 6379]),
            (json!({"type": "ClusterIP", "http": false}), &[7101, 6379]),
        ] {
            world.edit(|store| store["spec"]["service"] = service.clone());
            settle(&world, "another Service").await;
            rounds(&world, 1).await;
            assert_eq!(ports(&world), expected, "{service}");
        }
        let node = &object(&world, "pods", "shop-0")["spec"]["containers"][0];
        let listen = json!({"name": "MYDATASTORE_SINGLE_LISTEN", "value": "0.0.0.0:6379"});
        assert!(node["env"].as_array().unwrap().contains(&listen));
        assert_eq!(node["lifecycle"]["preStop"]["sleep"]["seconds"], 5);
        assert_eq!(node["args"][0], "serve");
    });
}

/// `released.json` has two specs, and the StatefulSet and Service that the released operator made
/// of each. Any difference in the pod template would restart every database with the operator.
#[test]
fn an_upgrade_of_the_operator_restarts_no_pod_and_closes_no_port() {
    let cases: Vec<Value> = serde_json::from_str(include_str!("released.json")).unwrap();
    for case in cases {
        run(async {
            let world = World::new(case["spec"].clone());
            for plural in ["statefulsets", "services"] {
                let released = case[plural].clone();
                world.server.objects().put(plural, "shop", released);
            }
            world.set_hosts(&["a", "b", "c"]);
            world.start_without_password().await;
            let pods = uids(&world);
            settle(&world, "the new operator").await;
            rounds(&world, 3).await;
            assert_eq!(uids(&world), pods);
            assert_eq!(world.inner().users.len(), 0);
            assert_eq!(world.server.objects().of("secrets").count(), 0);
            assert_eq!(world.ways_in(), [true; 2]);
            for plural in ["statefulsets", "services"] {
                let now = object(&world, plural, "shop");
                assert_eq!(now["spec"], case[plural]["spec"]);
            }

            world.edit(|store| {
                store["spec"]["config"] = json!({});
                store["spec"]["singleRedis"] = json!({"enabled": true});
                store["spec"]["service"] = json!({"type": "NodePort"});
            });
            settle(&world, "the new fields").await;
            assert_eq!(ports(&world), [7101, 6379]);
        });
    }
}

#[test]
fn the_engine_of_a_running_cluster_cannot_be_changed() {
    run(async {
        let world = World::new(spec());
        settle(&world, "creation").await;
        let pods = uids(&world);
        world.edit(|store| store["spec"]["config"] = json!({"engine": "leveldb"}));
        rounds(&world, 5).await;
        let told = condition(&world, "Degraded");
        assert!(told.contains("created by `fjall`"), "{told}");
        assert_eq!(uids(&world), pods);

        let mut from_the_start = spec();
        from_the_start["config"] = json!({"engine": "leveldb"});
        settle(&World::new(from_the_start), "creation").await;
    });
}
