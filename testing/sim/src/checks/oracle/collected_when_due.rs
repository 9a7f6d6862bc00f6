//! **A dead record is collected only where its epoch is settled, and only when it is not above the
//! floor of the first epoch that is not.**
//!
//! Settled: no replica can bring back what it hides. Not above that floor: whatever may still come
//! in is newer, so none of it depends on losing to it.
//!
//! And the other way round: **a tombstone that may go is gone within a bound**, whatever way it
//! came. Not that a scrub would not find it some day.

use mds_types::{Epoch, Hlc, Record};

use super::Broken;

const INVARIANT: &str = "a collected record is verified and below the epoch floor";

/// The sentence about what stays.
pub(crate) const IN_TIME: &str = "a collectable tombstone is collected in time";

/// A replica has collected a record. `settled`: its watermark there; `floor`: that of the epoch
/// behind it.
pub(super) fn check(node: usize, record: &Record, settled: Epoch, floor: Hlc) -> Option<Broken> {
    (!is_due(record, settled, floor)).then(|| {
        let (key, version, epoch) = (&record.key, record.version, record.epoch);
        let detail = format!(
            "node {} has collected {key:?} at {version} of epoch {epoch}; it has verified epoch \
             {settled}, and the next floor is {}",
            node + 1,
            floor.0
        );
        (INVARIANT, detail)
    })
}

/// Whether a dead record may go.
pub(super) fn is_due(record: &Record, settled: Epoch, floor: Hlc) -> bool {
    record.epoch <= settled && record.version.hlc <= floor
}

#[cfg(test)]
mod tests {
    use super::super::tests_support::record;
    use super::*;

    #[test]
    fn what_goes_too_early_is_seen() {
        let dead = record(1, 5);
        let is_broken = |settled, floor| check(0, &dead, Epoch(settled), Hlc(floor)).is_some();
        assert!(!is_broken(1, 5));
        assert!(is_broken(0, 5), "its epoch is not settled");
        assert!(is_broken(1, 4), "something older may come still");
    }
}
