//! Numbers as Redis parses and formats them.

mod double;
mod long_double;

pub(crate) use double::with_double_text;
pub use double::{double_text, parse_double};
pub use long_double::LongDouble;

/// Parses an integer in canonical form: no plus sign, spaces or leading zeros.
pub fn integer(text: &[u8]) -> Option<i64> {
    let (is_negative, digits) = match text {
        [b'0'] => return Some(0),
        [b'-', digits @ ..] => (true, digits),
        digits => (false, digits),
    };
    let [b'1'..=b'9', ..] = digits else {
        return None;
    };
    // Accumulates downwards, because `i64::MIN` has no positive counterpart.
    let negated = digits.iter().try_fold(0_i64, |number, digit| {
        let digit = digit.is_ascii_digit().then(|| i64::from(digit - b'0'))?;
        number.checked_mul(10)?.checked_sub(digit)
    })?;
    match is_negative {
        true => Some(negated),
        false => negated.checked_neg(),
    }
}
