//! The HTTP front-end, and what a node's configuration means to it.

use mds_http::bodies::FieldBody;
pub use mds_http::{App, Settings, bodies, limits, percent_decode, percent_encode, router, server};

use crate::config::{Effective, FIELDS};

/// What `/v1/config` tells about a node.
pub mod admin {
    pub use super::config_fields;
}

/// The fields of a configuration as documents.
pub fn config_fields(effective: &Effective) -> Vec<FieldBody> {
    let fields = FIELDS.iter().zip(&effective.origins);
    fields
        .map(|(field, origin)| FieldBody {
            name: field.name.to_owned(),
            value: field.text(&effective.config),
            default: field.default_text(),
            origin: origin.to_string(),
            unit: field.unit.to_owned(),
            meaning: field.meaning.to_owned(),
            breaks: field.breaks.to_owned(),
        })
        .collect()
}

impl From<Effective> for Settings {
    fn from(effective: Effective) -> Settings {
        let fields = config_fields(&effective);
        let protection = crate::serve::protection(&effective);
        let replicas_min = effective.redis.replicas_min;
        let config = effective.config;
        let info = config.member_info();
        let single_addr = config
            .single_addr()
            .map(|addr| match addr.starts_with(':') {
                true => {
                    let host = info.resp_addr.rsplit_once(':').unwrap_or_default().0;
                    format!("{host}{addr}")
                }
                false => addr,
            });
        Settings {
            info,
            single_addr,
            replicas_min,
            serves_tls: config.tls_clients != crate::config::TlsMode::Off,
            sentinel_name: config.sentinel_names.into_iter().next(),
            seeds: config.seeds,
            further_names: config.http_names,
            request_timeout_ms: config.request_timeout_ms,
            value_bytes_max: usize::try_from(config.value_bytes_max).unwrap_or(usize::MAX),
            requests_max: config.http_requests_max as usize,
            memory: Default::default(),
            protection,
            is_profiling_allowed: config.profiling,
            simulator: crate::serve::simulator(config.simulator),
            fields,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{NodeConfig, Origin};

    #[test]
    fn the_defaults_are_the_front_ends_own() {
        let config = NodeConfig::default();
        let settings = Settings::from(Effective {
            config: config.clone(),
            origins: vec![Origin::Default; FIELDS.len()],
            redis: Default::default(),
        });
        assert_eq!(settings.fields.len(), FIELDS.len(), "all are shown");
        let own = Settings {
            info: config.member_info(),
            fields: settings.fields.clone(),
            simulator: crate::serve::simulator(false),
            ..Settings::default()
        };
        assert_eq!(settings, own);
    }
}
