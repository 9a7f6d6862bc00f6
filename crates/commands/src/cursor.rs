//! The cursors of `HSCAN`, `SSCAN` and `ZSCAN`.
//!
//! A scan's position is the first 32 bits of a name's hash. Its cursor is `2 * position + 1`, which
//! fits the 14 digits that Lua prints.

/// The bits of a hash that make a position.
pub(crate) const POSITION_BITS: u32 = 32;

/// The cursor for a position. Both are zero at the end of a scan.
pub(crate) fn encode(position: u64) -> u64 {
    if position > 0 { 2 * position + 1 } else { 0 }
}

/// The position of a cursor. A number that is no cursor begins the scan again, so that it misses
/// no element.
pub(crate) fn decode(cursor: u64) -> u64 {
    let is_issued = cursor % 2 == 1 && cursor / 2 < 1 << POSITION_BITS;
    if is_issued { cursor / 2 } else { 0 }
}

#[cfg(test)]
mod tests {
    use mds_types::random::SplitMix64;

    use super::*;

    #[test]
    fn cursors_fit_lua_and_other_numbers_skip_nothing() {
        let mut random = SplitMix64::new(1);
        let hashes = (0..1_000).map(|_| random.draw());
        for hash in hashes.chain([0, 1 << 32, u64::MAX]) {
            let position = hash >> 32;
            let cursor = encode(position);
            assert!(cursor.to_string().len() <= 10);
            assert_eq!(decode(cursor), position);
            assert_eq!(decode(position << 20), 0);
        }
    }
}
