//! Volumes that grow.
//!
//! Kubernetes does not let a StatefulSet's claims be changed. So what it makes new volumes from
//! stays as it was, and each volume that is smaller than the resource asks for is grown by itself,
//! also a new one. Whether that can be is for the storage class to say.

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, PersistentVolumeClaimSpec};

use crate::crd::Storage;

/// The suffixes of quantities, with the power of 1024 and the power of 10 that they stand for.
#[rustfmt::skip]
const UNITS: [(&str, u32, i32); 16] = [
    ("Ki", 1, 0), ("Mi", 2, 0), ("Gi", 3, 0), ("Ti", 4, 0), ("Pi", 5, 0), ("Ei", 6, 0),
    ("n", 0, -9), ("u", 0, -6), ("m", 0, -3), ("", 0, 0),
    ("k", 0, 3), ("M", 0, 6), ("G", 0, 9), ("T", 0, 12), ("P", 0, 15), ("E", 0, 18),
];

/// A quantity in bytes, rounded up. None if it is none. The API server rewrites what it is given:
/// `1.1Gi` becomes `1181116006400m`, and `1e10` becomes `10e9`.
pub(crate) fn bytes(size: &str) -> Option<u128> {
    let size = size.strip_prefix('+').unwrap_or(size);
    let suffix = size.trim_start_matches(|letter: char| letter.is_ascii_digit() || letter == '.');
    let number = size.strip_suffix(suffix)?;
    let (binary, decimal) = match UNITS.iter().find(|(unit, ..)| *unit == suffix) {
        Some(&(_, binary, decimal)) => (binary, decimal),
        None => (0, suffix.strip_prefix(['e', 'E'])?.parse().ok()?),
    };
    let (whole, part) = number.split_once('.').unwrap_or((number, ""));
    let digits: u128 = format!("{whole}{part}").parse().ok()?;
    let scaled = digits.checked_mul(1024_u128.pow(binary))?;
    let decimal = decimal.checked_sub(part.len().try_into().ok()?)?;
    let power = 10_u128.checked_pow(decimal.unsigned_abs())?;
    let bytes = match decimal < 0 {
        true => scaled.div_ceil(power),
        false => scaled.checked_mul(power)?,
    };
    i64::try_from(bytes).is_ok().then_some(bytes)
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
        Some(std::cmp::Ordering::Equal) => Ok(false),
        None => Err(format!(
            "cannot read the size `{size}` of an existing volume"
        )),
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
            ("1.1Gi", Some(1_181_116_007)),
            ("1181116006400m", Some(1_181_116_007)),
            ("10e9", Some(10_000_000_000)),
            ("1.5E3", Some(1500)),
            ("15e-1", Some(2)),
            ("2E", Some(2_000_000_000_000_000_000)),
            ("+.5Ki", Some(512)),
            ("1e99", None),
            ("1.2.3", None),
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
