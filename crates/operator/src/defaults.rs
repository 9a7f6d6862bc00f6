//! What fields mean that a resource leaves out.
//!
//! An upgrade of the operator must not restart a pod or close a port. So a default that has changed
//! applies only to objects that were created with it, which carry the annotation [`MARK`]. Objects
//! without it keep their earlier default until the resource sets the field.
//!
//! | | Default | Earlier default |
//! |---|---|---|
//! | `singleRedis.enabled` | true | false |
//! | `pods.stopDelaySeconds` | 5 | 0 |
//! | `service.http` | only with the type ClusterIP | true |

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::Service as KubeService;
use kube::ResourceExt;
use serde_json::json;

use crate::crd::{MyDataStoreSpec, Service, ServiceType};
use crate::settings;

/// The annotation, and its value, of an object to which the current defaults apply.
pub const MARK: (&str, &str) = ("mydatastore.dev/defaults", "2");

/// The port on which applications expect Redis.
const SINGLE_PORT: u16 = 6379;

/// Time for kube-proxy on every host to notice that a pod has left the Service, seconds.
const STOP_DELAY_S: u32 = 5;

/// Which objects of a cluster have the earlier defaults.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Inherited {
    /// The StatefulSet has them.
    pub pods: bool,
    /// The Service has them, for as long as it keeps this type.
    pub service: Option<ServiceType>,
}

impl Inherited {
    /// Reads the marks of the objects that exist.
    pub fn of(set: Option<&StatefulSet>, service: Option<&KubeService>) -> Inherited {
        let service = service.filter(|it| !it.annotations().contains_key(MARK.0));
        let type_ = service.and_then(|it| it.spec.as_ref()?.type_.as_ref());
        Inherited {
            pods: set.is_some_and(|it| !it.annotations().contains_key(MARK.0)),
            service: type_.and_then(|type_| serde_json::from_value(json!(type_)).ok()),
        }
    }

    /// The single-Redis port, if it is open.
    ///
    /// # Errors
    /// The port is taken, or `singleRedis` contradicts `config.single_listen`.
    pub fn single_port(self, spec: &MyDataStoreSpec) -> Result<Option<u16>, String> {
        let asked = spec.single_redis;
        if let Some(listen) = spec.config.get("single_listen") {
            let port = settings::port(listen);
            let agrees = asked.enabled != Some(false) && asked.port.or(port) == port;
            return agrees.then_some(port).ok_or_else(|| {
                format!("singleRedis contradicts config.single_listen (`{listen}`): remove one")
            });
        }
        if !asked.enabled.unwrap_or(asked.port.is_some() || !self.pods) {
            return Ok(None);
        }
        let port = asked.port.unwrap_or(SINGLE_PORT);
        match settings::is_free(port) {
            true => Ok(Some(port)),
            false => Err(format!(
                "singleRedis.port is {port}: it must be {}",
                settings::free_ports()
            )),
        }
    }

    /// How long a deleted pod keeps serving before its node is told to stop, seconds.
    pub fn stop_delay_s(self, spec: &MyDataStoreSpec) -> u32 {
        let default = if self.pods { 0 } else { STOP_DELAY_S };
        spec.pods.stop_delay_seconds.unwrap_or(default)
    }

    /// Whether the Service has the HTTP port only because it always had it.
    pub fn keeps_http(self, service: &Service) -> bool {
        service.http.is_none() && service.is_external() && self.service == service.type_
    }

    /// Whether the Service has the HTTP port.
    pub fn has_http(self, service: &Service) -> bool {
        service.http.unwrap_or(!service.is_external()) || self.keeps_http(service)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    #[test]
    fn the_single_port_follows_the_field_the_setting_and_the_age_of_the_cluster() {
        let port = |field: &Value, listen: Option<&str>, pods: bool| {
            let config = listen.map_or(json!({}), |listen| json!({"single_listen": listen}));
            let spec = json!({"image": "mds", "singleRedis": field, "config": config});
            let service = None;
            Inherited { pods, service }.single_port(&serde_json::from_value(spec).unwrap())
        };
        let listen = Some("0.0.0.0:7001");
        for (field, listen, new, inherited) in [
            (json!({}), None, Some(6379), None),
            (json!({"enabled": true}), None, Some(6379), Some(6379)),
            (json!({"port": 6380}), None, Some(6380), Some(6380)),
            (json!({"enabled": false, "port": 6380}), None, None, None),
            (json!({}), listen, Some(7001), Some(7001)),
            (json!({"port": 7001}), listen, Some(7001), Some(7001)),
        ] {
            assert_eq!(port(&field, listen, false), Ok(new), "{field}");
            assert_eq!(port(&field, listen, true), Ok(inherited), "{field}");
        }
        for (field, listen, why) in [
            (json!({"enabled": false}), listen, "contradicts"),
            (json!({"port": 6379}), listen, "contradicts"),
            (json!({"port": 8101}), None, "other than 7101, 8101, 9101"),
        ] {
            let refusal = port(&field, listen, false).unwrap_err();
            assert!(refusal.contains(why), "{refusal}");
        }
    }
}
