//! Generated passwords. In all scenarios, the world checks that no client reaches an open node.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use serde_json::{Value, json};

use crate::secrets::put;
use crate::world::World;
use crate::{
    Part, THREE, THREE_ACTIVE, THREE_VOLUMES, check, condition, ended, object, rounds, settle, spec,
};

const PASSWORD: &str = "shop-default-password";
const OPERATOR: &str = "shop-operator-login";
const METRICS: &str = "shop-metrics-login";
const TOKEN: &str = "shop-join-token";

fn secret_names(world: &World) -> Vec<String> {
    let objects = world.server.objects();
    let secrets = objects.of("secrets");
    secrets.map(|(name, _)| name.to_owned()).collect()
}

fn password_in(world: &World, secret: &str) -> String {
    let secret = object(world, "secrets", secret);
    let bytes = BASE64_STANDARD.decode(secret["data"]["password"].as_str().unwrap());
    String::from_utf8(bytes.unwrap()).unwrap()
}

fn user(world: &World, name: &str) -> String {
    world.inner().users[name].clone()
}

fn named_secret(world: &World) -> Option<String> {
    world.store().unwrap().status.unwrap().password_secret_name
}

fn lose(world: &World, secret: &str) {
    world.server.objects().remove("secrets", secret);
}

fn set(world: &World, field: &str, value: Value) {
    world.edit(|store| store["spec"][field] = value);
}

/// Deletes the resource with its children, and creates it again on its volumes.
fn recreate(world: &World) {
    let spec = object(world, "mydatastores", "shop")["spec"].take();
    world.server.objects().remove("mydatastores", "shop");
    world.step();
    world.create(spec);
}

/// Clients are admitted, and the Secrets have the passwords that are in force.
fn assert_protected(world: &World) {
    let password = password_in(world, PASSWORD);
    let expected = format!("reset >{password} ~* &* +@all on");
    assert_eq!(user(world, "default"), expected);
    let expected = format!("reset >{} +mds.metrics on", password_in(world, METRICS));
    assert_eq!(user(world, "generated-metrics"), expected);
    assert_eq!(named_secret(world).as_deref(), Some(PASSWORD));
    assert_eq!(world.ways_in(), [true; 2]);
}

async fn running() -> World {
    let world = World::new(spec());
    settle(&world, "creation").await;
    world
}

/// A cluster of release 0.6.0 that this operator has taken over.
pub(crate) async fn released() -> World {
    let cases: Vec<Value> = serde_json::from_str(include_str!("released.json")).unwrap();
    let world = World::new(cases[0]["spec"].clone());
    for plural in ["statefulsets", "services"] {
        let mut child = cases[0][plural].clone();
        child["metadata"]["ownerReferences"] = json!([{
            "apiVersion": "mydatastore.dev/v1alpha1", "kind": "MyDataStore", "name": "shop",
            "uid": world.server.uid("mydatastores", "shop"),
        }]);
        world.server.objects().put(plural, "shop", child);
    }
    world.set_hosts(&["a", "b", "c"]);
    world.start_without_password().await;
    settle(&world, "the new operator").await;
    world
}

#[tokio::test]
async fn a_new_cluster_gets_passwords_that_only_its_secrets_show() {
    let world = running().await;
    assert_protected(&world);
    let password = password_in(&world, PASSWORD);
    assert_eq!(password.len(), 64);
    assert_ne!(password, password_in(&running().await, PASSWORD));
    let passwords = [PASSWORD, OPERATOR, METRICS].map(|secret| password_in(&world, secret));
    for (key, object) in &world.server.objects().all {
        let text = object.to_string();
        assert!(!passwords.iter().any(|one| text.contains(one)), "{key:?}");
    }
    let monitor = object(&world, "servicemonitors", "shop");
    let login = &monitor["spec"]["endpoints"][0]["basicAuth"];
    assert_eq!(login["password"]["name"], METRICS);
}

#[tokio::test]
async fn clients_wait_for_the_last_node_to_have_the_password() {
    let world = World::new(spec());
    world.inner().behind = Some("10.0.0.1:8101".to_owned());
    rounds(&world, 20).await;
    assert!(!world.inner().is_open());
    assert_eq!(world.ways_in(), [false; 2]);
    assert!(condition(&world, "Ready").starts_with("False: clients are held"));
    world.inner().behind = None;
    settle(&world, "it has caught up").await;
    assert_protected(&world);
}

#[tokio::test]
async fn clients_wait_for_a_declared_password_too() {
    let world = World::new(spec());
    put(&world, "own", &[("username", "own"), ("password", "one")]);
    set(&world, "credentialsSecretName", json!("own"));
    let default = json!({"name": "default", "passwords": [{"name": "app"}]});
    set(&world, "users", json!([default]));
    assert!(rounds(&world, 20).await.contains("app does not exist"));
    assert_eq!(world.ways_in(), [false; 2]);
    put(&world, "app", &[("password", "two")]);
    settle(&world, "the Secret is there").await;
    assert_eq!(world.ways_in(), [true; 2]);
    assert_eq!(secret_names(&world), ["app", "own", TOKEN]);
    assert_eq!(named_secret(&world), None);
}

#[tokio::test]
async fn other_users_do_not_leave_default_open() {
    let world = World::new(spec());
    put(&world, "app", &[("password", "two")]);
    let app = json!({"name": "app", "passwords": [{"name": "app"}]});
    set(&world, "users", json!([app]));
    settle(&world, "creation").await;
    assert_protected(&world);
    assert_eq!(user(&world, "app"), "reset >two on");
}

#[test]
fn no_lost_secret_and_no_new_resource_locks_anyone_out_whatever_fails() {
    let parts: [Part; 5] = [
        ("a chosen password", |world| {
            assert_protected(world);
            let mut secret = object(world, "secrets", PASSWORD);
            secret["data"]["password"] = json!(BASE64_STANDARD.encode("chosen"));
            world.server.objects().put("secrets", PASSWORD, secret);
        }),
        ("the password is lost", |world| lose(world, PASSWORD)),
        ("the logins are lost", |world| {
            lose(world, OPERATOR);
            lose(world, METRICS);
        }),
        ("a new resource", |world| {
            recreate(world);
            lose(world, PASSWORD);
        }),
        ("nothing has changed", |world| {
            assert_protected(world);
            assert_eq!(password_in(world, PASSWORD), "chosen");
            let own = password_in(world, OPERATOR);
            assert!(user(world, "generated-operator").contains(&own));
        }),
    ];
    check(&parts, &ended(THREE, THREE_VOLUMES, THREE_ACTIVE));
}

#[tokio::test]
async fn a_cluster_that_has_lost_all_secrets_keeps_serving_and_says_what_to_do() {
    let world = running().await;
    let password = password_in(&world, PASSWORD);
    let users = world.inner().users.clone();
    for secret in [PASSWORD, OPERATOR, METRICS] {
        lose(&world, secret);
    }
    let said = rounds(&world, 5).await;
    assert!(said.contains("create shop-default-password"), "{said}");
    assert_eq!(world.inner().users, users);
    assert_eq!(world.ways_in(), [true; 2]);
    put(&world, PASSWORD, &[("password", &password)]);
    settle(&world, "the password is back").await;
    assert_protected(&world);
}

#[tokio::test]
async fn secrets_that_are_lost_during_the_creation_are_generated_again() {
    for count in 1..=6 {
        let world = World::new(spec());
        rounds(&world, count).await;
        if !world.inner().users.is_empty() {
            assert!(count > 3, "the first rounds are covered");
            break;
        }
        lose(&world, PASSWORD);
        lose(&world, OPERATOR);
        settle(&world, "creation").await;
        assert_protected(&world);
    }
}

#[tokio::test]
async fn an_empty_password_is_reported_and_not_applied() {
    let world = running().await;
    let before = user(&world, "default");
    put(&world, PASSWORD, &[("password", "")]);
    assert!(rounds(&world, 3).await.contains("has no `password`"));
    assert_eq!(user(&world, "default"), before);
}

#[tokio::test]
async fn a_secret_that_exists_supplies_the_password_but_no_login() {
    let world = World::new(spec());
    put(&world, PASSWORD, &[("password", "mine")]);
    put(&world, OPERATOR, &[("password", "of something else")]);
    assert!(rounds(&world, 3).await.contains("login already exists"));
    assert_eq!(world.server.objects().of("pods").count(), 0);
    lose(&world, OPERATOR);
    settle(&world, "creation").await;
    assert_protected(&world);
    assert_eq!(password_in(&world, PASSWORD), "mine");
}

#[tokio::test]
async fn a_released_cluster_gets_a_password_only_on_request() {
    let world = released().await;
    recreate(&world);
    settle(&world, "a new resource on the old volumes").await;
    assert_eq!(secret_names(&world), [TOKEN]);
    assert!(world.inner().is_open());
    assert_eq!(world.ways_in(), [true; 2]);

    let pod = world.server.uid("pods", "shop-2");
    set(&world, "generatePassword", json!(true));
    settle(&world, "a password").await;
    assert_protected(&world);
    assert_eq!(world.server.uid("pods", "shop-2"), pod);
}

#[tokio::test]
async fn empty_volumes_of_an_earlier_resource_make_a_new_cluster() {
    let world = World::new(spec());
    world.inner().may_be_open = true;
    set(&world, "generatePassword", json!(false));
    set(&world, "image", json!("mds:broken"));
    rounds(&world, 5).await;
    world.edit(|store| store["spec"] = spec());
    recreate(&world);
    settle(&world, "creation").await;
    assert_protected(&world);
}

#[tokio::test]
async fn only_the_field_asks_for_no_password() {
    let world = World::new(spec());
    world.inner().may_be_open = true;
    set(&world, "generatePassword", json!(false));
    settle(&world, "creation").await;
    assert_eq!(secret_names(&world), [TOKEN]);
    assert_eq!(world.ways_in(), [true; 2]);

    for (field, is_open) in [
        (json!(true), false),
        (Value::Null, false),
        (json!(false), true),
        (Value::Null, false),
    ] {
        set(&world, "generatePassword", field.clone());
        settle(&world, "another choice").await;
        assert_eq!(world.inner().is_open(), is_open, "{field}");
        assert_eq!(named_secret(&world).is_none(), is_open, "{field}");
    }
}

#[tokio::test]
async fn declared_users_take_over_from_the_generated_ones() {
    let world = running().await;
    let default = json!({"name": "default", "enabled": false});
    set(&world, "users", json!([default]));
    let said = rounds(&world, 2).await;
    assert!(said.contains("set credentialsSecretName"), "{said}");
    put(&world, "own", &[("username", "own"), ("password", "one")]);
    set(&world, "credentialsSecretName", json!("own"));
    settle(&world, "declared users").await;
    let names = Vec::from_iter(world.inner().users.keys().cloned());
    assert_eq!(names, ["default", "generated-metrics", "own"]);
    assert_eq!(user(&world, "default"), "reset off");
    assert_eq!(named_secret(&world), None);
}

#[tokio::test]
async fn a_restore_logs_in_with_the_generated_password() {
    let world = World::new(spec());
    set(&world, "restoreFrom", json!({"location": "s3://b"}));
    assert!(rounds(&world, 20).await.contains("is restoring"));
    let objects = world.server.objects();
    let (_, job) = objects.of("jobs").next().unwrap();
    let job = job.to_string();
    assert!(job.contains("--user=default") && job.contains(PASSWORD));
    assert!(!job.contains("NO_LOCKOUT"), "{job}");
}

#[tokio::test]
async fn a_paused_resource_gets_no_secret() {
    let world = World::new(spec());
    set(&world, "paused", json!(true));
    rounds(&world, 3).await;
    assert_eq!(world.server.objects().of("secrets").count(), 0);
}
