//! The Helm chart of a database: a release of it is a resource, and its values are what that has in
//! its `spec`. They are checked by the schema of the resource, before anything is sent.

use kube::CustomResourceExt;
use serde_json::{Map, Value, json};

use crate::crd::MyDataStore;

pub(crate) const TEMPLATE: &str = "\
{{- $spec := omit .Values \"global\" \"config\" }}
{{- /* The resource takes settings as strings. */}}
{{- $config := dict }}
{{- range $name, $value := .Values.config }}
{{- $_ := set $config $name (ternary $value (toJson $value) (kindIs \"string\" $value)) }}
{{- $_ := set $spec \"config\" $config }}
{{- end -}}
apiVersion: mydatastore.dev/v1alpha1
kind: MyDataStore
metadata:
  name: {{ .Release.Name }}
  namespace: {{ .Release.Namespace }}
spec: {{ toJson $spec }}
";

/// What Helm prints after an installation.
pub(crate) const NOTES: &str = r#"{{- $name := .Release.Name }}
{{- $namespace := .Release.Namespace }}
{{- $generates := ne (toString .Values.generatePassword) "false" }}
{{- range .Values.users }}
{{- if eq .name "default" }}{{ $generates = false }}{{ end }}
{{- end -}}
Wait for the cluster:

  kubectl -n {{ $namespace }} wait mds/{{ $name }} --for=condition=Ready --timeout=10m
{{- if $generates }}

A new cluster has a generated password for the user `default`. To read it:

  kubectl -n {{ $namespace }} get secret {{ $name }}-default-password \
    -o jsonpath='{.data.password}' | base64 -d
{{- end }}
"#;

/// What the values begin with.
const IMAGE: &str = concat!(
    "\
# The values are the spec of a MyDataStore resource: see `kubectl explain mydatastore.spec`.
image: mydatastore:",
    env!("CARGO_PKG_VERSION"),
    "\n"
);

/// The schema of the values: that of the resource's `spec`, with Helm's own field.
fn schema() -> Value {
    let definition = json!(MyDataStore::crd());
    let schema = &definition["spec"]["versions"][0]["schema"]["openAPIV3Schema"];
    let mut schema = as_helm_knows_it(&schema["properties"]["spec"]);
    schema["$schema"] = json!("http://json-schema.org/draft-07/schema#");
    schema["properties"]["global"] = json!({"type": "object"});
    let setting = json!({"type": ["string", "integer", "boolean"]});
    schema["properties"]["config"]["additionalProperties"] = setting;
    schema
}

/// A schema without what only Kubernetes understands, and without room for misspelt fields.
fn as_helm_knows_it(schema: &Value) -> Value {
    let mut known = Map::new();
    for (word, value) in schema.as_object().into_iter().flatten() {
        let value = match word.as_str() {
            "nullable" => continue,
            word if word.starts_with("x-kubernetes") => continue,
            "items" | "additionalProperties" if value.is_object() => as_helm_knows_it(value),
            "properties" => {
                let fields = value.as_object().into_iter().flatten();
                let fields = fields.map(|(name, field)| (name.clone(), as_helm_knows_it(field)));
                fields.collect()
            }
            _ => value.clone(),
        };
        known.insert(word.clone(), value);
    }
    if known.contains_key("properties") {
        known.insert("additionalProperties".to_owned(), json!(false));
    }
    if schema["nullable"] == true && schema["type"].is_string() {
        known.insert("type".to_owned(), json!([schema["type"], "null"]));
    }
    known.into()
}

pub(crate) fn schema_file() -> String {
    serde_json::to_string_pretty(&schema()).unwrap_or_default() + "\n"
}

/// The values, with a word on each.
pub(crate) fn values() -> String {
    let mut text = IMAGE.to_owned();
    let schema = schema();
    let fields = schema["properties"].as_object().into_iter().flatten();
    // The one is there, the others are an older name and Helm's own.
    for (name, field) in fields.filter(|(name, _)| !["image", "n", "global"].contains(&&name[..])) {
        text.push('\n');
        for line in field["description"].as_str().unwrap_or_default().lines() {
            text += &format!("# {line}\n");
        }
        text += &match &field["default"] {
            Value::Null => format!("# {name}:\n"),
            default => format!("# {name}: {default}\n"),
        };
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_knows_each_field_and_refuses_others() {
        let schema = schema();
        let fields = schema["properties"].as_object().unwrap();
        assert!(fields.len() > 20 && fields.contains_key("replicationFactor"));
        assert_eq!(schema["additionalProperties"], false);
        let pods = &schema["properties"]["pods"];
        assert_eq!(pods["additionalProperties"], false);
        assert!(!schema.to_string().contains("x-kubernetes"));
        let values = values();
        for name in fields
            .keys()
            .filter(|name| !["n", "global"].contains(&&name[..]))
        {
            assert!(values.contains(&format!("{name}:")), "{name}");
        }
    }
}
