//! The manifests that the documentation shows, read as `kubectl` reads them.

#![allow(clippy::unwrap_used, reason = "this is a test")]

use std::collections::BTreeMap;
use std::path::Path;

use kube::CustomResourceExt as _;
use mds_operator::children::{Setting, children};
use mds_operator::crd::{MyDataStore, MyDataStoreSpec};
use mds_operator::tls::Speech;
use serde::Deserialize as _;
use serde_json::{Value, json};

/// `kubectl` reads YAML 1.1, in which some words are not text, not even as the name of a field.
fn as_kubectl_reads(value: Value) -> Value {
    let truth = |word: &str| match word.to_lowercase().as_str() {
        "y" | "yes" | "on" => Some(true),
        "n" | "no" | "off" => Some(false),
        _ => None,
    };
    match value {
        Value::Object(fields) => {
            let read = fields.into_iter().map(|(name, value)| {
                let name = truth(&name).map_or(name, |truth| truth.to_string());
                (name, as_kubectl_reads(value))
            });
            Value::Object(read.collect())
        }
        Value::Array(items) => items.into_iter().map(as_kubectl_reads).collect(),
        Value::String(word) => truth(&word).map_or(Value::String(word), Value::Bool),
        other => other,
    }
}

fn documents(text: &str) -> Vec<Value> {
    let documents = serde_norway::Deserializer::from_str(text);
    documents
        .map(|document| as_kubectl_reads(Value::deserialize(document).unwrap()))
        .collect()
}

fn of<'a>(documents: &'a [Value], kind: &str, name: &str) -> &'a Value {
    let mut all = documents.iter();
    let found = all.find(|one| one["kind"] == kind && one["metadata"]["name"] == name);
    found.unwrap_or_else(|| panic!("there is no {kind} {name}"))
}

/// Whether `kubectl` takes a word for something else than text.
fn is_mistaken(word: &str) -> bool {
    as_kubectl_reads(json!(word)) != json!(word)
}

/// Names of fields, and words that are values, as the API server knows them.
fn words(schema: &Value, found: &mut Vec<String>) {
    if let Some(fields) = schema["properties"].as_object() {
        found.extend(fields.keys().cloned());
        fields.values().for_each(|field| words(field, found));
    }
    words_of_items(schema, found);
}

fn words_of_items(schema: &Value, found: &mut Vec<String>) {
    let allowed = schema["enum"].as_array().into_iter().flatten();
    found.extend(allowed.filter_map(|word| Some(word.as_str()?.to_owned())));
    if !schema["items"].is_null() {
        words(&schema["items"], found);
    }
}

#[test]
fn no_word_of_the_resource_means_something_else_in_yaml() {
    let definition = json!(MyDataStore::crd());
    let schema = &definition["spec"]["versions"][0]["schema"]["openAPIV3Schema"];
    let mut found = Vec::new();
    words(&schema["properties"]["spec"], &mut found);
    assert!(found.len() > 30, "{found:?}");
    found.retain(|word| is_mistaken(word));
    assert_eq!(
        found,
        ["n"],
        "it has another name, and is read for older resources alone"
    );
}

#[test]
fn replicas_can_be_chosen_in_yaml() {
    let read = |text: &str| {
        let spec = documents(text).remove(0);
        serde_json::from_value::<MyDataStoreSpec>(spec).unwrap()
    };
    let spec = read("{image: mds, size: 5, replicationFactor: 5}");
    assert_eq!((spec.replicas(), spec.read_quorum()), (5, 3));
    assert_eq!(
        read("{image: mds, size: 5, n: 5}").replicas(),
        3,
        "`n` is no name"
    );
    // What was stored under the older name holds.
    let stored = json!({"image": "mds", "size": 5, "n": 5});
    let stored: MyDataStoreSpec = serde_json::from_value(stored).unwrap();
    assert_eq!(stored.replicas(), 5);
}

/// As by manifests of earlier versions.
#[test]
fn a_node_hears_of_its_host_where_the_operator_may_not_ask_for_hosts() {
    for (domain, path) in [
        ("Zone", "metadata.labels['topology.kubernetes.io/zone']"),
        ("Host", "spec.nodeName"),
        ("Auto", "spec.nodeName"),
    ] {
        let store = json!({"metadata": {"name": "shop", "namespace": "shops"},
            "spec": {"image": "mds", "failureDomain": domain}});
        let store: MyDataStore = serde_json::from_value(store).unwrap();
        let setting = Setting {
            replicas: Some(3),
            ..Setting::default()
        };
        let set = children(&store, &setting).unwrap().pop().unwrap().body;
        let env = &set["spec"]["template"]["spec"]["containers"][0]["env"];
        let mut env = env.as_array().unwrap().iter();
        let zone = env
            .find(|variable| variable["name"] == "MYDATASTORE_ZONE")
            .unwrap();
        assert_eq!(zone["valueFrom"]["fieldRef"]["fieldPath"], path);
    }
}

/// Until the operator named the folder, the image's own word held.
#[test]
fn nodes_find_what_the_image_had_them_store() {
    let store = MyDataStore::new(
        "shop",
        serde_json::from_value(json!({"image": "i"})).unwrap(),
    );
    let setting = Setting {
        replicas: Some(3),
        ..Setting::default()
    };
    let set = children(&store, &setting).unwrap().pop().unwrap().body;
    let node = &set["spec"]["template"]["spec"]["containers"][0];
    let env = node["env"].as_array().unwrap();
    let folder = env.iter().find(|one| one["name"] == "MYDATASTORE_DATA_DIR");
    let folder = folder.unwrap()["value"].as_str().unwrap();
    let mounts = node["volumeMounts"].as_array().unwrap();
    assert!(mounts.contains(&json!({"name": "data", "mountPath": folder})));
    for file in ["Dockerfile", "Dockerfile.scratch"] {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../deploy/image");
        let image = std::fs::read_to_string(path.join(file)).unwrap();
        let word = format!("ENV MYDATASTORE_DATA_DIR={folder} ");
        assert!(image.contains(&word), "{file} has another folder");
    }
}

/// Every resource in the documentation.
#[test]
fn the_documentation_shows_resources_that_are_right() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/kubernetes.md");
    let text = std::fs::read_to_string(path).unwrap();
    let blocks = text
        .split("```yaml\n")
        .skip(1)
        .filter_map(|rest| rest.split("```").next());
    let stores = blocks
        .flat_map(documents)
        .filter(|one| one["kind"] == "MyDataStore");
    let mut count = 0;
    for store in stores {
        let store: MyDataStore = serde_json::from_value(store).unwrap();
        children(&store, &Setting::default()).unwrap();
        count += 1;
    }
    assert!(count > 0);
}

#[test]
fn the_secure_example_fits_together() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../deploy/kubernetes/examples");
    let text = std::fs::read_to_string(path.join("secure.yaml")).unwrap();
    let documents = documents(&text);
    let store = of(&documents, "MyDataStore", "shop");
    let store: MyDataStore = serde_json::from_value(store.clone()).unwrap();
    let tls = store.spec.tls.as_ref().unwrap();
    let certificate = &of(&documents, "Certificate", "shop-tls")["spec"];
    assert_eq!(certificate["secretName"], json!(tls.secret_name));
    let names = certificate["dnsNames"].as_array().unwrap();
    for name in [
        "node.mydatastore",
        "shop",
        "shop.shops",
        "shop.shops.svc",
        "shop.shops.svc.cluster.local",
        "*.shop-peers.shops.svc",
    ] {
        assert!(names.contains(&json!(name)), "{name}");
    }
    // Every Secret that is not cert-manager's is made in the comment.
    let passwords = store.spec.users.iter().flat_map(|user| &user.passwords);
    let secrets = passwords.map(|password| &password.name);
    let others = [&tls.gossip_secret_name, &store.spec.credentials_secret_name];
    for name in secrets.chain(others.into_iter().flatten()) {
        assert!(
            text.contains(&format!("#   new {name} --from-file")),
            "{name}"
        );
    }

    let setting = Setting {
        replicas: Some(3),
        speech: Speech {
            clients: tls.clients,
            nodes: Some(tls.nodes),
        },
        operator_namespace: "mydatastore-system",
        domains: Some(&BTreeMap::from([("host-1".to_owned(), "a".to_owned())])),
        ..Setting::default()
    };
    let children = children(&store, &setting).unwrap();
    for child in &children {
        let kinds = mds_operator::children::kinds();
        assert!(kinds.contains(&child.resource), "{:?}", child.resource);
    }
    let child = |kind: &str| {
        let mut all = children.iter();
        all.find(|child| child.resource.kind == kind).unwrap().body["spec"].clone()
    };
    is_restricted(&child("StatefulSet")["template"]["spec"]);
    let policy = child("NetworkPolicy");
    for rule in policy["ingress"].as_array().unwrap() {
        let from = rule["from"].as_array().unwrap();
        let own = json!({"podSelector": {"matchLabels": mds_operator::children::selector("shop")}});
        assert!(from.contains(&own), "{rule}");
        let is_for_peers = rule["ports"][0]["port"] == "peer";
        assert_eq!(
            from.len() == 1,
            is_for_peers,
            "only nodes reach the port of nodes: {rule}"
        );
    }
}

#[test]
fn the_application_example_fits_together() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../deploy/kubernetes/examples");
    let text = std::fs::read_to_string(path.join("application.yaml")).unwrap();
    let documents = documents(&text);
    let store = of(&documents, "MyDataStore", "shop");
    let store: MyDataStore = serde_json::from_value(store.clone()).unwrap();
    let made = children(&store, &Setting::default()).unwrap();
    let mut services = made.iter().filter(|it| it.resource.kind == "Service");
    let service = services.find(|it| it.name == "shop").unwrap();
    let mut ports = service.body["spec"]["ports"].as_array().unwrap().iter();
    let port = &ports.find(|port| port["name"] == "single").unwrap()["port"];

    let pod = &of(&documents, "Deployment", "visits")["spec"]["template"]["spec"];
    let variables = &pod["containers"][0]["env"];
    let source = json!({"name": "shop-default-password", "key": "password"});
    assert_eq!(variables[0]["valueFrom"]["secretKeyRef"], source);
    assert!(!store.spec.declares_default_user());
    let password = variables[0]["name"].as_str().unwrap();
    let url = format!("redis://default:$({password})@shop.shops.svc:{port}/0");
    assert_eq!(variables[1], json!({"name": "REDIS_URL", "value": url}));
}

/// What Kubernetes' standard `restricted` asks of a pod.
fn is_restricted(pod: &Value) {
    assert_eq!(pod["securityContext"]["runAsNonRoot"], true);
    assert_eq!(
        pod["securityContext"]["seccompProfile"]["type"],
        "RuntimeDefault"
    );
    for field in ["hostNetwork", "hostPID", "hostIPC"] {
        assert!(pod[field].is_null(), "{field}");
    }
    for container in pod["containers"].as_array().unwrap() {
        let context = &container["securityContext"];
        assert_eq!(context["allowPrivilegeEscalation"], false);
        assert_eq!(context["capabilities"]["drop"], json!(["ALL"]));
        assert!(
            container["ports"]
                .as_array()
                .unwrap()
                .iter()
                .all(|port| port["hostPort"].is_null())
        );
    }
    for volume in pod["volumes"].as_array().unwrap() {
        let kinds = volume
            .as_object()
            .unwrap()
            .keys()
            .filter(|key| *key != "name");
        for kind in kinds {
            assert!(
                ["configMap", "projected"].contains(&kind.as_str()),
                "{kind}"
            );
        }
    }
}

#[test]
fn pods_and_the_service_have_what_the_resource_adds() {
    let spec = |more: Value| {
        let mut spec = json!({"image": "mydatastore:1"});
        spec.as_object_mut()
            .unwrap()
            .extend(more.as_object().unwrap().clone());
        let spec: MyDataStoreSpec = serde_json::from_value(spec).unwrap();
        MyDataStore::new("shop", spec)
    };
    let setting = Setting {
        replicas: Some(3),
        ..Setting::default()
    };
    let store = spec(json!({
        "pods": {
            "labels": {"team": "shop"}, "annotations": {"a/b": "c"},
            "env": [{"name": "TZ", "value": "UTC"}],
            "sidecars": [{"name": "shipper", "image": "shipper:1"}],
            "volumes": [{"name": "logs", "emptyDir": {}}],
            "terminationGracePeriodSeconds": 90,
        },
        "service": {"type": "LoadBalancer", "annotations": {"cloud/internal": "true"}},
    }));
    let made = children(&store, &setting).unwrap();
    let body = |kind: &str| {
        let mut found = made.iter().filter(|one| one.name == "shop");
        &found.find(|one| one.resource.kind == kind).unwrap().body
    };
    let template = &body("StatefulSet")["spec"]["template"];
    let labels = json!({"team": "shop", "app.kubernetes.io/name": "mydatastore",
        "app.kubernetes.io/instance": "shop"});
    assert_eq!(
        template["metadata"],
        json!({"labels": labels, "annotations": {"a/b": "c"}})
    );
    let pod = &template["spec"];
    assert_eq!(pod["containers"][1]["name"], "shipper");
    let env = pod["containers"][0]["env"].as_array().unwrap();
    assert!(env.contains(&json!({"name": "TZ", "value": "UTC"})));
    assert_eq!(pod["volumes"][0]["name"], "logs");
    assert_eq!(pod["terminationGracePeriodSeconds"], 90);
    let service = body("Service");
    assert_eq!(service["spec"]["type"], "LoadBalancer");
    assert_eq!(
        service["metadata"]["annotations"],
        json!({"cloud/internal": "true", "mydatastore.dev/defaults": "2"})
    );

    for (pods, why) in [
        (
            json!({"env": [{"name": "MYDATASTORE_FSYNC"}]}),
            "belong in `config`",
        ),
        (
            json!({"sidecars": [{"name": "mydatastore"}]}),
            "a name that the operator does not use",
        ),
        (
            json!({"sidecars": [{"image": "nameless:1"}]}),
            "a name that the operator does not use",
        ),
        (
            json!({"volumes": [{"name": "data"}]}),
            "a name that the operator does not use",
        ),
        (
            json!({"labels": {"app.kubernetes.io/name": "x"}}),
            "reserved for the pod selector",
        ),
    ] {
        let refused = children(&spec(json!({"pods": pods})), &setting).unwrap_err();
        assert!(refused.to_string().contains(why), "{refused}");
    }
}
