//! What the store's totals and its index of deadlines need to know about Redis values.
//!
//! The results are stored. A change of these rules needs a new format of the store's checkpoint.

use bytes::Bytes;
use mds_commands::{FieldTimes, OrphanList, TreeName, bytes_in_pages, is_page, key_expiry};
use mds_storage::store::Facts;
use mds_types::database::client_name;
use mds_types::{Body, Collection};

/// The [`Describe`](mds_storage::store::Describe) of a node's store.
pub fn describe(key: &[u8], body: &Body, expires_at_ms: Option<u64>) -> Facts {
    match body {
        Body::Value(_) => Facts {
            deadline_ms: expires_at_ms,
            has_ttl: expires_at_ms.is_some(),
            ..Facts::default()
        },
        Body::Tombstone | Body::Collection(Collection::Page, _) => {
            of_page(key, body).unwrap_or_default()
        }
        Body::Collection(..) => {
            let first_field_ms = FieldTimes::of(body).map(|times| times.first_ms);
            Facts {
                deadline_ms: first_field_ms.into_iter().chain(expires_at_ms).min(),
                bytes_in_pages: bytes_in_pages(body) as u64,
                has_ttl: key_expiry(body, expires_at_ms).is_some(),
                unowned_trees: -(TreeName::count_in(body) as i64),
            }
        }
    }
}

/// A list of orphans is due at once. So is the tombstone of an owner page, because the deletion of
/// its tree may have been interrupted.
fn of_page(key: &[u8], body: &Body) -> Option<Facts> {
    let name = client_name(key);
    let name = is_page(name).then(|| Bytes::copy_from_slice(name))?;
    let (_, is_owner) = TreeName::of_page(&name)?;
    let is_deleted = *body == Body::Tombstone;
    let is_due = if is_deleted {
        is_owner
    } else {
        OrphanList::of_page(&name).is_some()
    };
    Some(Facts {
        deadline_ms: is_due.then_some(0),
        unowned_trees: i64::from(is_owner && !is_deleted),
        ..Facts::default()
    })
}
