//! The keys of the workloads that have checks of their own, outside the history.

use mds_types::Record;
use mds_types::database::client_key;

/// The names of the counters begin so: all are in one slot.
pub(crate) const COUNTER_PREFIX: &str = "{counter}-";

/// The names of the lists begin so: both are in one slot.
pub(crate) const LIST_PREFIX: &str = "{list}-";

/// The keys of the weak writers begin so.
pub(crate) const WEAK_PREFIX: &str = "weak-";

/// The keys of the writes that are left on a single replica begin so.
pub(crate) const STRAY_PREFIX: &str = "stray-";

pub(crate) fn is_counter(key: &[u8]) -> bool {
    key.starts_with(COUNTER_PREFIX.as_bytes())
}

pub(crate) fn is_list(key: &[u8]) -> bool {
    key.starts_with(LIST_PREFIX.as_bytes())
}

pub(crate) fn is_weak(key: &[u8]) -> bool {
    key.starts_with(WEAK_PREFIX.as_bytes())
}

/// Whether a record is a stray write. Each has its key as its value.
pub(crate) fn is_stray(record: &Record) -> bool {
    client_key(&record.key).starts_with(STRAY_PREFIX.as_bytes())
        && record.value() == Some(&record.key)
}
