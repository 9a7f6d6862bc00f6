//! Secrets: certificates, the operator's own user, and the users that a resource describes.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use mds_operator::crd::TlsMode;
use serde_json::{Value, json};

use crate::passwords::released;
use crate::world::World;
use crate::{
    Part, THREE, THREE_ACTIVE, THREE_VOLUMES, check, context, ended, object, run, settle, spec,
};

const AUTHORITY: &str = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n";

pub(crate) fn put(world: &World, name: &str, entries: &[(&str, &str)]) {
    let encoded = |(key, value): &(&str, &str)| ((*key).to_owned(), BASE64_STANDARD.encode(value));
    let data: BTreeMap<String, String> = entries.iter().map(encoded).collect();
    let secret = json!({"apiVersion": "v1", "kind": "Secret", "data": data});
    world.server.objects().put("secrets", name, secret);
}

fn put_all(world: &World) {
    put(
        world,
        "tls",
        &[("tls.crt", "c"), ("tls.key", "k"), ("ca.crt", AUTHORITY)],
    );
    put(world, "gossip", &[("gossip.key", &"5e".repeat(32))]);
    put(
        world,
        "operator",
        &[("username", "operator"), ("password", "one")],
    );
    put(world, "app", &[("password", "two\n")]);
}

fn secure(store: &mut Value) {
    store["spec"]["tls"] = json!({"secretName": "tls", "gossipSecretName": "gossip"});
    store["spec"]["credentialsSecretName"] = json!("operator");
    store["spec"]["users"] = json!([
        {"name": "default", "enabled": false},
        {"name": "app", "rules": ["~*", "+@read"], "passwords": [{"name": "app"}]},
    ]);
}

/// What a round says.
async fn said(world: &World) -> String {
    world.step();
    context(world)
        .round(&world.store().unwrap())
        .await
        .unwrap()
        .message
}

fn template(world: &World) -> String {
    object(world, "statefulsets", "shop")["spec"]["template"].to_string()
}

#[test]
fn a_new_cluster_closes_its_peer_port_with_a_token_and_keeps_it() {
    const SECRET: &str = "shop-join-token";
    run(async {
        let world = World::new(spec());
        settle(&world, "creation").await;
        let token = object(&world, "secrets", SECRET);
        let assert_closed = || {
            let template = template(&world);
            let required = json!({"name": "MYDATASTORE_TLS_NODES", "value": "required"});
            for part in [SECRET, "MYDATASTORE_TOKEN_FILE", &required.to_string()] {
                assert!(template.contains(part), "{part}: {template}");
            }
            assert!(!template.contains("gossip.key"), "{template}");
            assert_eq!(object(&world, "secrets", SECRET), token);
        };
        assert_closed();

        put_all(&world);
        world.edit(secure);
        settle(&world, "TLS for clients").await;
        assert_eq!(world.client_modes(), [TlsMode::Required; 3]);
        assert_closed();

        // A pod with another token could not reach the others.
        world.server.objects().remove("secrets", SECRET);
        let told = said(&world).await;
        assert!(told.contains("shop-join-token is lost"), "{told}");
        assert!(world.server.objects().get("secrets", SECRET).is_none());
    });
}

/// The world looks that no two nodes speak in ways that the other does not understand.
#[test]
fn a_running_cluster_goes_over_to_tls_and_back() {
    run(async {
        let world = released().await;
        assert!(!template(&world).contains("TOKEN_FILE"));
        put_all(&world);
        world.edit(secure);
        settle(&world, "to TLS").await;
        assert_eq!(world.client_modes(), [TlsMode::Required; 3]);
        world.edit(|store| store["spec"]["size"] = json!(4));
        settle(&world, "up, with TLS").await;
        world.edit(|store| store["spec"]["size"] = json!(3));
        settle(&world, "down, with TLS").await;

        let early = |store: &mut Value| store["spec"]["tls"] = Value::Null;
        world.edit(early);
        let told = said(&world).await;
        assert!(
            told.contains("set tls.clients and tls.nodes to Disabled"),
            "{told}"
        );
        world.edit(|store| {
            store["spec"]["tls"] = json!({"secretName": "tls", "gossipSecretName": "gossip",
                "clients": "Disabled", "nodes": "Disabled"});
        });
        settle(&world, "back").await;
        world.edit(early);
        settle(&world, "plain").await;
        assert_eq!(world.client_modes(), [TlsMode::Disabled; 3]);
        let volumes = [THREE_VOLUMES, &["data-shop-3"]].concat();
        assert_eq!(world.outcome(), ended(THREE, &volumes, THREE_ACTIVE));
    });
}

/// `tls: {}` is enough: the operator makes what nobody names, once, and renews it in time.
#[test]
fn a_cluster_gets_certificates_of_its_own() {
    run(async {
        let world = World::new(spec());
        world.edit(|store| store["spec"]["tls"] = json!({}));
        settle(&world, "creation").await;
        assert_eq!(world.client_modes(), [TlsMode::Required; 3]);
        let secret = || {
            world
                .server
                .objects()
                .get("secrets", "shop-tls")
                .unwrap()
                .clone()
        };
        let made = secret();
        for key in ["ca.crt", "ca.key", "tls.crt", "tls.key", "gossip.key"] {
            assert!(made["data"][key].is_string(), "{key}");
        }
        assert!(
            made["metadata"]["ownerReferences"].is_null(),
            "it stays, as volumes do"
        );
        let pods = format!("{:?}", world.server.objects().get("statefulsets", "shop"));
        assert!(
            pods.contains("tls.key") && !pods.contains("ca.key"),
            "{pods}"
        );

        said(&world).await;
        assert_eq!(secret(), made);
        let mut old = made.clone();
        old["metadata"]["annotations"]["mydatastore.dev/made"] = json!("1000000000");
        world.server.objects().put("secrets", "shop-tls", old);
        said(&world).await;
        let renewed = secret();
        assert_ne!(renewed["data"]["tls.crt"], made["data"]["tls.crt"]);
        for key in ["ca.crt", "ca.key", "gossip.key"] {
            assert_eq!(renewed["data"][key], made["data"][key], "{key}");
        }

        // So is a recent one that lacks the key identifier.
        let mut lacking = renewed.clone();
        let annotations = lacking["metadata"]["annotations"].as_object_mut().unwrap();
        annotations.remove("mydatastore.dev/authority-key-identifier");
        world.server.objects().put("secrets", "shop-tls", lacking);
        said(&world).await;
        assert_ne!(secret()["data"]["tls.crt"], renewed["data"]["tls.crt"]);
        assert_eq!(secret()["data"]["ca.crt"], made["data"]["ca.crt"]);
    });
}

#[test]
fn nothing_is_made_before_its_secrets_are_there() {
    run(async {
        let world = World::new(spec());
        world.edit(secure);
        let pair = [("tls.crt", "c"), ("tls.key", "k")];
        let whole = [pair[0], pair[1], ("ca.crt", AUTHORITY)];
        for (lacking, name, entries) in [
            ("the Secret tls does not exist yet", "tls", &pair[..]),
            (
                "the Secret gossip does not exist yet",
                "gossip",
                &[("gossip.key", "short")],
            ),
            ("the Secret tls has no `ca.crt`", "tls", &whole),
            ("64 hexadecimal digits", "app", &[]),
        ] {
            let told = said(&world).await;
            assert!(told.contains(lacking), "{told}");
            assert!(world.server.objects().of("statefulsets").next().is_none());
            put(&world, name, entries);
        }
        put_all(&world);
        settle(&world, "creation").await;
        assert_eq!(world.client_modes(), [TlsMode::Required; 3]);
    });
}

/// Whichever call fails, the operator does not lock itself out when it takes the rights of whoever
/// does not log in.
#[test]
fn the_operator_gets_in_whatever_fails() {
    let close: Part = ("users", |world| {
        put_all(world);
        world.edit(|store| {
            store["spec"]["credentialsSecretName"] = json!("operator");
            store["spec"]["users"] = json!([{"name": "default", "enabled": false}]);
        });
    });
    let look: Part = ("nothing but that", |world| {
        assert_eq!(world.inner().users["default"], "reset off");
    });
    check(&[close, look], &ended(THREE, THREE_VOLUMES, THREE_ACTIVE));
}

#[test]
fn users_are_kept_as_they_are_described() {
    run(async {
        let world = World::new(spec());
        put_all(&world);
        world.edit(secure);
        settle(&world, "creation").await;
        let users = || world.inner().users.clone();
        let made = users();
        assert_eq!(made["default"], "reset off");
        assert_eq!(made["app"], "reset >two ~* +@read on");
        assert!(
            made["operator"].starts_with("reset >one +mds.status"),
            "{made:?}"
        );
        let status = format!("{:?}", world.store().unwrap().status);
        assert!(!status.contains("two"), "{status}");

        // Another password, and somebody who meddles.
        put(&world, "app", &[("password", "three")]);
        settle(&world, "another password").await;
        assert_eq!(users()["app"], "reset >three ~* +@read on");
        world
            .inner()
            .users
            .insert("app".to_owned(), "reset off".to_owned());
        settle(&world, "somebody meddles").await;
        assert_eq!(
            users(),
            BTreeMap::from_iter(made.into_iter().map(|(name, words)| {
                let words = words.replace("two", "three");
                (name, words)
            }))
        );

        // One that is wrong holds up nothing else.
        world.edit(|store| {
            store["spec"]["users"][1]["rules"] = json!(["+@nonsense"]);
            store["spec"]["size"] = json!(4);
        });
        for _ in 0..40 {
            let told = said(&world).await;
            assert!(
                told.contains("users: app: Unknown command or category"),
                "{told}"
            );
        }
        assert_eq!(world.store().unwrap().status.unwrap().ring_members, 4);

        world.edit(|store| store["spec"]["users"] = json!([{"name": "default", "enabled": false}]));
        settle(&world, "a user less").await;
        assert_eq!(
            users().into_keys().collect::<Vec<_>>(),
            ["default", "operator"]
        );
    });
}
