//! The operator's own manifests, kustomize and Helm, from one source: this file. A test compares
//! them with `deploy/`, and the chart of databases too.

use std::path::Path;

use kube::CustomResourceExt;
use serde_json::{Value, json};

use crate::chart;
use crate::children::{container_security, field};
use crate::crd::MyDataStore;

const NAME: &str = "mds-operator";
const NAMESPACE: &str = "mydatastore-system";
const IMAGE: &str = concat!("mydatastore-operator:", env!("CARGO_PKG_VERSION"));

/// What the operator's chart lets one choose: the value, its JSON type, and its place in the
/// Deployment's `spec`.
#[rustfmt::skip]
const CHOSEN: [(&str, &str, &str); 9] = [
    ("replicas", "integer", "/replicas"),
    ("podAnnotations", "object", "/template/metadata/annotations"),
    ("resources", "object", "/template/spec/containers/0/resources"),
    ("imagePullSecrets", "array", "/template/spec/imagePullSecrets"),
    ("nodeSelector", "object", "/template/spec/nodeSelector"),
    ("tolerations", "array", "/template/spec/tolerations"),
    ("affinity", "object", "/template/spec/affinity"),
    ("topologySpreadConstraints", "array", "/template/spec/topologySpreadConstraints"),
    ("priorityClassName", "string", "/template/spec/priorityClassName"),
];

/// How long a pod of the operator stays on a host that Kubernetes has given up, seconds.
const TOLERATION_S: u32 = 10;

/// The custom resource definition, as YAML.
pub fn crd() -> String {
    yaml(&json!(MyDataStore::crd()))
}

fn yaml(document: &Value) -> String {
    // Values that came from JSON can always be written.
    let text = serde_norway::to_string(document).unwrap_or_default();
    // Helm and `kubectl` read YAML 1.1, where the name of the field `n` is *no*.
    let lines = text.lines().map(|line| match line.strip_suffix("n:") {
        Some(indent) if indent.trim().is_empty() => format!("{indent}'n':\n"),
        _ => format!("{line}\n"),
    });
    lines.collect()
}

fn documents(all: &[Value]) -> String {
    let all: Vec<String> = all.iter().map(yaml).collect();
    all.join("---\n")
}

/// What the operator may do, and no more.
fn rules() -> Value {
    let all = json!(["get", "list", "create", "patch", "update"]);
    json!([
        {"apiGroups": ["mydatastore.dev"], "resources": ["mydatastores"],
            "verbs": ["get", "list", "patch"]},
        {"apiGroups": ["mydatastore.dev"],
            "resources": ["mydatastores/status", "mydatastores/finalizers"],
            "verbs": ["get", "patch", "update"]},
        {"apiGroups": ["apps"], "resources": ["statefulsets"], "verbs": all},
        {"apiGroups": [""], "resources": ["services", "configmaps", "serviceaccounts"],
            "verbs": all},
        {"apiGroups": [""], "resources": ["pods"], "verbs": ["get", "list", "delete"]},
        // To take the pod of a dead node out of the Service.
        {"apiGroups": [""], "resources": ["pods/status"], "verbs": ["patch"]},
        {"apiGroups": [""], "resources": ["persistentvolumeclaims"],
            "verbs": ["get", "list", "patch", "delete"]},
        {"apiGroups": [""], "resources": ["events"], "verbs": ["create"]},
        // In which zones the hosts are, and which are being emptied.
        {"apiGroups": [""], "resources": ["nodes"], "verbs": ["list"]},
        // Whether resources are deleted because all of this is.
        {"apiGroups": ["apiextensions.k8s.io"], "resources": ["customresourcedefinitions"],
            "resourceNames": ["mydatastores.mydatastore.dev"], "verbs": ["get"]},
        // Those that a resource names, and those with generated certificates and passwords. They
        // cannot be listed.
        {"apiGroups": [""], "resources": ["secrets"], "verbs": ["get", "create", "patch"]},
        {"apiGroups": ["batch"], "resources": ["cronjobs", "jobs"],
            "verbs": ["get", "list", "create", "patch", "delete"]},
        {"apiGroups": ["policy"], "resources": ["poddisruptionbudgets"], "verbs": all},
        {"apiGroups": ["networking.k8s.io"], "resources": ["networkpolicies"], "verbs": all},
        {"apiGroups": ["monitoring.coreos.com"], "resources": ["servicemonitors"], "verbs": all},
        {"apiGroups": ["coordination.k8s.io"], "resources": ["leases"],
            "verbs": ["get", "create", "update"]},
    ])
}

/// All objects but the definition, for a namespace and an image.
fn objects(namespace: &str, image: &str) -> Vec<Value> {
    let labels = json!({"app.kubernetes.io/name": NAME});
    let role =
        json!({"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": NAME});
    let container = json!({
        "name": "operator", "image": image, "imagePullPolicy": "IfNotPresent", "args": ["run"],
        "env": [field("POD_NAME", "metadata.name"), field("POD_NAMESPACE", "metadata.namespace")],
        "ports": [{"name": "metrics", "containerPort": 8080}],
        "livenessProbe": {"httpGet": {"path": "/health", "port": "metrics"}, "periodSeconds": 10},
        "resources": {"requests": {"cpu": "20m", "memory": "32Mi"}, "limits": {"memory": "128Mi"}},
        "securityContext": container_security(),
    });
    // The standby has to survive the leader's host. With only one usable host, both run there.
    let spread = json!([{
        "topologyKey": "kubernetes.io/hostname", "maxSkew": 1, "whenUnsatisfiable": "DoNotSchedule",
        "labelSelector": {"matchLabels": labels}, "matchLabelKeys": ["pod-template-hash"],
        "nodeTaintsPolicy": "Honor",
    }]);
    let tolerations = ["not-ready", "unreachable"].map(|taint| {
        json!({"key": format!("node.kubernetes.io/{taint}"), "operator": "Exists",
            "effect": "NoExecute", "tolerationSeconds": TOLERATION_S})
    });
    vec![
        json!({"apiVersion": "v1", "kind": "ServiceAccount",
            "metadata": {"name": NAME, "namespace": namespace, "labels": labels}}),
        json!({
            "apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRole",
            "metadata": {"name": NAME, "labels": labels}, "rules": rules(),
        }),
        json!({
            "apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRoleBinding",
            "metadata": {"name": NAME, "labels": labels}, "roleRef": role,
            "subjects": [{"kind": "ServiceAccount", "name": NAME, "namespace": namespace}],
        }),
        json!({
            "apiVersion": "apps/v1", "kind": "Deployment",
            "metadata": {"name": NAME, "namespace": namespace, "labels": labels},
            "spec": {
                "replicas": 2, "selector": {"matchLabels": labels},
                "template": {
                    "metadata": {"labels": labels},
                    "spec": {
                        "serviceAccountName": NAME,
                        "securityContext": {
                            "runAsNonRoot": true, "runAsUser": 65532,
                            "seccompProfile": {"type": "RuntimeDefault"},
                        },
                        "topologySpreadConstraints": spread, "tolerations": tolerations,
                        "containers": [container],
                    },
                },
            },
        }),
    ]
}

fn description_of(name: &str, description: &str) -> String {
    yaml(&json!({
        "apiVersion": "v2", "name": name, "type": "application", "description": description,
        "version": env!("CARGO_PKG_VERSION"), "appVersion": env!("CARGO_PKG_VERSION"),
    }))
}

/// The operator's chart: its objects, the values that these are made with, and their schema.
fn operator_chart() -> (String, String, String) {
    let mut objects = objects("{{ .Release.Namespace }}", "{{ .Values.image }}");
    let mut values = json!({"image": IMAGE});
    let mut fields = json!({"image": {"type": "string"}, "global": {"type": "object"}});
    for (name, type_, path) in CHOSEN {
        fields[name] = json!({"type": type_});
        let place = objects.last_mut().and_then(|deployment| {
            let (parent, field) = path.rsplit_once('/')?;
            let parent = deployment["spec"].pointer_mut(parent)?;
            Some(&mut parent[field])
        });
        let Some(place) = place else { continue };
        values[name] = match (place.take(), type_) {
            (Value::Null, "array") => json!([]),
            (Value::Null, "string") => json!(""),
            (Value::Null, _) => json!({}),
            (there, _) => there,
        };
        *place = json!(format!("{{{{ toJson .Values.{name} }}}}"));
    }
    // JSON is YAML, but not between quotes.
    let text = CHOSEN.iter().fold(documents(&objects), |text, (name, ..)| {
        let word = format!("{{{{ toJson .Values.{name} }}}}");
        text.replace(&format!("'{word}'"), &word)
    });
    let schema = json!({
        "$schema": "http://json-schema.org/draft-07/schema#", "type": "object",
        "properties": fields, "additionalProperties": false,
    });
    (text, yaml(&values), format!("{schema:#}\n"))
}

/// All files, by their path below `deploy/`.
pub fn files() -> Vec<(&'static str, String)> {
    let namespace =
        json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": NAMESPACE}});
    let kustomization = json!({
        "apiVersion": "kustomize.config.k8s.io/v1beta1", "kind": "Kustomization",
        "resources": ["namespace.yaml", "crd.yaml", "operator.yaml"],
    });
    let (operator, operator_values, operator_schema) = operator_chart();
    vec![
        ("kubernetes/namespace.yaml", yaml(&namespace)),
        ("kubernetes/crd.yaml", crd()),
        (
            "kubernetes/operator.yaml",
            documents(&objects(NAMESPACE, IMAGE)),
        ),
        ("kubernetes/kustomization.yaml", yaml(&kustomization)),
        (
            "helm/mydatastore-operator/Chart.yaml",
            description_of(
                "mydatastore-operator",
                "The Kubernetes operator of MyDataStore",
            ),
        ),
        ("helm/mydatastore-operator/values.yaml", operator_values),
        (
            "helm/mydatastore-operator/values.schema.json",
            operator_schema,
        ),
        ("helm/mydatastore-operator/crds/crd.yaml", crd()),
        (
            "helm/mydatastore-operator/templates/operator.yaml",
            operator,
        ),
        (
            "helm/mydatastore/Chart.yaml",
            description_of(
                "mydatastore",
                "A MyDataStore cluster, managed by the MyDataStore operator",
            ),
        ),
        (
            "helm/mydatastore/templates/NOTES.txt",
            chart::NOTES.to_owned(),
        ),
        ("helm/mydatastore/values.yaml", chart::values()),
        ("helm/mydatastore/values.schema.json", chart::schema_file()),
        (
            "helm/mydatastore/templates/mydatastore.yaml",
            chart::TEMPLATE.to_owned(),
        ),
    ]
}

/// Writes all manifests below a directory.
///
/// # Errors
/// Why a file could not be written.
pub fn write(directory: &Path) -> Result<(), Box<dyn std::error::Error>> {
    for (path, text) in files() {
        let path = directory.join(path);
        if let Some(parent) = path.parent() {
            std::fs::create_dir_all(parent)?;
        }
        std::fs::write(&path, text)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_files_in_deploy_are_what_the_binary_writes() {
        let deploy = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../deploy");
        for (path, text) in files() {
            let there = std::fs::read_to_string(deploy.join(path)).unwrap_or_default();
            assert!(
                there == text,
                "{path} differs: run `cargo run -p mds-operator -- manifests deploy`"
            );
        }
    }

    #[test]
    fn the_chart_without_the_operator_has_this_version_and_the_same_security() {
        let chart = "../../deploy/helm/mydatastore-statefulset";
        let chart = Path::new(env!("CARGO_MANIFEST_DIR")).join(chart);
        let read = |file: &str| std::fs::read_to_string(chart.join(file)).unwrap();
        let version = env!("CARGO_PKG_VERSION");
        assert_eq!(read("Chart.yaml").matches(version).count(), 2);
        assert!(read("values.yaml").starts_with(&format!("image: mydatastore:{version}\n")));
        let template = read("templates/statefulset.yaml").replace(' ', "");
        for security in [crate::children::pod_security(), container_security()] {
            for (name, value) in security.as_object().unwrap() {
                let line = format!("\n{name}:{value}\n").replace('"', "");
                assert!(template.contains(&line), "{line}");
            }
        }
    }

    #[test]
    fn the_image_in_the_manifests_is_what_is_built() {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../deploy/image/build-operator");
        let script = std::fs::read_to_string(path).unwrap();
        assert!(script.contains(&format!("tag=${{1:-{IMAGE}}}")));
    }

    /// Helm and `kubectl` take these for *yes* or *no* unless they stand in quotes.
    #[test]
    fn no_name_of_a_field_is_read_as_something_else() {
        for (path, text) in files() {
            for line in text.lines().filter(|_| path.ends_with(".yaml")) {
                let name = line.trim_start_matches([' ', '-']).split(':').next();
                let name = name.unwrap_or_default().to_lowercase();
                let is_truth = ["y", "n", "yes", "no", "on", "off"].contains(&&name[..]);
                assert!(!is_truth, "{path}: {line}");
            }
        }
    }

    #[test]
    fn the_schema_of_the_operators_chart_has_exactly_its_values() {
        let (_, values, schema) = operator_chart();
        let mut values: Value = serde_norway::from_str(&values).unwrap();
        let schema: Value = serde_json::from_str(&schema).unwrap();
        assert_eq!(values["replicas"], 2);
        values["global"] = json!({});
        let names = |it: &Value| {
            let names = it.as_object().unwrap().keys().cloned();
            names.collect::<std::collections::BTreeSet<String>>()
        };
        assert_eq!(names(&schema["properties"]), names(&values));
        assert_eq!(schema["additionalProperties"], false);
    }

    #[test]
    fn the_definition_has_scale_columns_and_rules() {
        let crd = crd();
        for part in [
            "specReplicasPath: .spec.size",
            "labelSelectorPath: .status.selector",
            "x-kubernetes-validations",
            "size must be at least replicationFactor",
            "name: Stage",
        ] {
            assert!(crd.contains(part), "{part}");
        }
    }
}
