//! The cursors of `HSCAN`, `SSCAN` and `ZSCAN`.
//!
//! A scan's position is the first 32 bits of a name's hash. A cursor has one of two forms:
//!
//! | Form | Value | Issued |
//! |---|---|---|
//! | Short | `2 * position + 1`, which fits the 14 digits that Lua prints | From feature level 15 |
//! | Long | The first 52 bits of a hash | Below that level |
//!
//! **Invariants**
//!
//! 1. A long cursor keeps its position at every level, so a scan continues across an upgrade. The
//!    exception is an odd one that an older release has issued in the first 2^-19 of a collection.
//! 2. A node that has yet to learn of level 15 reads a short cursor as an earlier position. The
//!    scan then repeats elements, and misses none.

use mds_types::FeatureLevel;

/// The bits of a hash that make a position.
pub(crate) const POSITION_BITS: u32 = 32;

/// The bits that a long cursor has after its position.
const LONG_SHIFT: u32 = 52 - POSITION_BITS;

/// The cursor for a position. Both are zero at the end of a scan.
pub(crate) fn encode(position: u64, level: FeatureLevel) -> u64 {
    if position > 0 && level >= FeatureLevel::SCRIPT_SCANS {
        2 * position + 1
    } else {
        position << LONG_SHIFT
    }
}

/// The position of a cursor. Every number has one.
pub(crate) fn decode(cursor: u64, level: FeatureLevel) -> u64 {
    let is_short = cursor % 2 == 1 && cursor / 2 < 1 << POSITION_BITS;
    if is_short && level >= FeatureLevel::SCRIPT_SCANS {
        cursor / 2
    } else {
        cursor >> LONG_SHIFT
    }
}

#[cfg(test)]
mod tests {
    use mds_types::random::SplitMix64;

    use super::*;

    const OLD: FeatureLevel = FeatureLevel(14);
    const NEW: FeatureLevel = FeatureLevel::SCRIPT_SCANS;

    #[test]
    fn cursors_fit_lua_and_never_skip_across_an_upgrade() {
        let mut random = SplitMix64::new(1);
        let hashes = (0..1_000).map(|_| random.draw());
        for hash in hashes.chain([0, 1 << 32, u64::MAX]) {
            let position = hash >> 32;
            let short = encode(position, NEW);
            let long = encode(position, OLD);
            let of_release = hash >> 12;
            assert!(short.to_string().len() <= 10);
            assert_eq!(decode(short, NEW), position);
            assert!(decode(short, OLD) <= position);
            assert_eq!(long << 12, position << 32, "as an older release reads it");
            for level in [OLD, NEW] {
                assert_eq!(decode(long, level), position);
                assert_eq!(decode(of_release, level), position);
            }
        }
    }
}
