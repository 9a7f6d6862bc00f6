//! Certificates for clusters whose resource names no Secret that has some.
//!
//! Each has an authority of its own, which holds for ten years, and one certificate for all nodes,
//! which holds for a year and is made anew in time. All is in one Secret. Pods get of it what a
//! node needs, and not the authority's key, which makes nodes.

use std::collections::BTreeMap;
use std::time::Duration;

use kube::ResourceExt;
use mds_tls::authority::{Authority, Term};
use mds_tls::{NODE_NAME, seal};

use crate::crd::MyDataStore;

const DAY: Duration = Duration::from_secs(24 * 60 * 60);
const AUTHORITY_HOLDS: Duration = DAY.saturating_mul(3_650);
const NODE_HOLDS: Duration = DAY.saturating_mul(365);
/// How old a node's certificate gets.
pub(crate) const NODE_RENEWED: Duration = DAY.saturating_mul(240);

/// Entries of a Secret.
pub(crate) type Entries = BTreeMap<&'static str, String>;

/// Everything that a new cluster needs. `now` counts from 1970.
///
/// # Errors
/// If there is no randomness.
pub(crate) fn authority(now: Duration) -> Result<Entries, String> {
    let term = Term {
        from: now,
        holds: AUTHORITY_HOLDS,
    };
    let (_, own) = Authority::new(term).map_err(|error| error.to_string())?;
    let mut gossip = [0; 32];
    let random = mds_tls::provider().secure_random;
    random
        .fill(&mut gossip)
        .map_err(|_| "the system's random number generator failed")?;
    Ok(Entries::from([
        ("ca.crt", own.certificate),
        ("ca.key", own.key),
        ("gossip.key", seal::key_line(gossip)),
    ]))
}

/// A certificate for the nodes of a cluster, by the certificate and key of its authority.
///
/// # Errors
/// If that is none.
pub(crate) fn node(
    (authority, authority_key): (&str, &str),
    store: &MyDataStore,
    now: Duration,
) -> Result<Entries, String> {
    let (name, namespace) = (store.name_any(), store.namespace().unwrap_or_default());
    let service = format!("{name}.{namespace}.svc");
    let nodes = format!("*.{name}-peers.{namespace}.svc");
    let names = vec![
        "localhost".to_owned(),
        name.clone(),
        format!("{name}.{namespace}"),
        format!("{service}.cluster.local"),
        format!("{nodes}.cluster.local"),
        service,
        nodes,
    ];
    let term = Term {
        from: now,
        holds: NODE_HOLDS,
    };
    let signed = Authority::open(authority, authority_key)
        .and_then(|authority| authority.node(NODE_NAME, names, term))
        .map_err(|error| error.to_string())?;
    let entries = [("tls.crt", signed.certificate), ("tls.key", signed.key)];
    Ok(entries.into())
}
