//! Volumes that grow.
//!
//! Kubernetes does not let a StatefulSet's claims be changed. So what it makes new volumes from
//! stays as it was, and each volume that is smaller than the resource asks for is grown by itself,
//! also a new one. Whether that can be is for the storage class to say.

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, PersistentVolumeClaimSpec};

use crate::crd::Storage;

/// What a quantity of Kubernetes may end with, and what that stands for.
const UNITS: [(&str, u128); 13] = [
    ("Ki", 1 << 10),
    ("Mi", 1 << 20),
    ("Gi", 1 << 30),
    ("Ti", 1 << 40),
    ("Pi", 1 << 50),
    ("Ei", 1 << 60),
    ("k", 1_000),
    ("M", 1_000_000),
    ("G", 1_000_000_000),
    ("T", 1_000_000_000_000),
    ("P", 1_000_000_000_000_000),
    ("E", 1_000_000_000_000_000_000),
    ("", 1),
];

/// A size in bytes, such as `10Gi` or `1.5T`. None if it is none.
pub(crate) fn bytes(size: &str) -> Option<u128> {
    let is_unit = |(unit, _): &&(&str, u128)| size.ends_with(unit);
    let (unit, factor) = UNITS.iter().find(is_unit)?;
    let number = size.strip_suffix(unit)?;
    let (whole, part) = number.split_once('.').unwrap_or((number, ""));
    let is_number = |digits: &str| digits.bytes().all(|digit| digit.is_ascii_digit());
    if whole.is_empty() || whole.len() + part.len() > 18 || !is_number(whole) || !is_number(part) {
        return None;
    }
    let digits: u128 = format!("{whole}{part}").parse().ok()?;
    Some((digits * factor).div_ceil(10_u128.pow(part.len() as u32)))
}

fn request(claim: Option<&PersistentVolumeClaimSpec>) -> Option<String> {
    let requests = claim?.resources.as_ref()?.requests.as_ref()?;
    Some(requests.get("storage")?.0.clone())
}

/// What a StatefulSet makes volumes of: that cannot be changed any more.
pub(crate) fn first_size(set: &StatefulSet) -> Option<String> {
    let claims = set.spec.as_ref()?.volume_claim_templates.as_ref()?;
    request(claims.first()?.spec.as_ref())
}

/// Whether a volume has to grow to be as the resource asks.
///
/// # Errors
/// It would have to shrink, or the size is none.
pub(crate) fn has_to_grow(
    volume: &PersistentVolumeClaim,
    storage: &Storage,
) -> Result<bool, String> {
    let wanted = bytes(&storage.size).ok_or_else(|| {
        format!(
            "storage.size is `{}`: it must be a quantity such as 10Gi",
            storage.size
        )
    })?;
    let Some(size) = request(volume.spec.as_ref()) else {
        return Ok(false);
    };
    match bytes(&size).map(|size| size.cmp(&wanted)) {
        Some(std::cmp::Ordering::Greater) => Err(format!(
            "storage.size is {}, but the existing volumes of {size} cannot shrink",
            storage.size
        )),
        Some(std::cmp::Ordering::Less) => Ok(true),
        _ => Ok(false),
    }
}

#[cfg(test)]
mod tests {
    use super::bytes;

    #[test]
    fn sizes_are_read_as_kubernetes_does() {
        for (size, expected) in [
            ("10Gi", Some(10 << 30)),
            ("1.5Ki", Some(1536)),
            ("1.5k", Some(1500)),
            ("100", Some(100)),
            ("0.1", Some(1)),
            ("Gi", None),
            ("10 Gi", None),
            ("-1Gi", None),
            ("10GB", None),
            ("99999999999999999999", None),
        ] {
            assert_eq!(bytes(size), expected, "{size}");
        }
    }
}
