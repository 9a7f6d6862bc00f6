//! Scores and other floating-point numbers as text.

use std::io::Write;

/// Whole numbers up to this one are written with all their digits.
const WHOLE_MAX: f64 = 4_611_686_018_427_387_904.0;

/// Reads a number as Redis reads scores: decimal or infinite, to its last byte.
pub fn parse_double(text: &[u8]) -> Option<f64> {
    let text = str::from_utf8(text).ok()?;
    let number: f64 = text.parse().ok()?;
    let is_named = text.contains(['i', 'I', 'n', 'N']);
    (!number.is_nan() && (number.is_finite() || is_named)).then_some(number)
}

/// The shortest text that is read as this very number, in the form of Redis 7.2.
pub fn double_text(number: f64) -> String {
    with_double_text(number, str::to_owned)
}

/// Calls `take` with the [`double_text`] of a number. Most numbers need no allocation.
#[inline]
pub(crate) fn with_double_text<T>(number: f64, take: impl FnOnce(&str) -> T) -> T {
    let whole = number as i64;
    if whole != 0 && number.abs() <= WHOLE_MAX && whole as f64 == number {
        return take(itoa::Buffer::new().format(whole));
    }
    // In this range Redis writes a fraction without an exponent, as Rust does.
    let mut buffer = [0; 32];
    let mut rest = &mut buffer[..];
    if (1e-3..1e3).contains(&number.abs()) && write!(rest, "{number}").is_ok() {
        let unused = rest.len();
        return take(str::from_utf8(&buffer[..buffer.len() - unused]).unwrap_or_default());
    }
    take(&unusual_text(number))
}

/// The text of a number that is no usual integer.
fn unusual_text(number: f64) -> String {
    if number.is_nan() {
        return "nan".to_owned();
    }
    if number.is_infinite() {
        return if number > 0.0 { "inf" } else { "-inf" }.to_owned();
    }
    if number == 0.0 {
        return if number.is_sign_negative() { "-0" } else { "0" }.to_owned();
    }
    let scientific = format!("{:e}", number.abs());
    let (mantissa, exponent) = scientific.split_once('e').unwrap_or((&scientific, "0"));
    let digits = mantissa.replace('.', "");
    let exponent: i32 = exponent.parse().unwrap_or(0);
    let count = digits.len() as i32;
    // The number is `digits` times ten to the power of this.
    let power = exponent + 1 - count;
    let sign = if number < 0.0 { "-" } else { "" };
    if power >= 0 && exponent < count + 7 {
        let zeroes = "0".repeat(power as usize);
        return format!("{sign}{digits}{zeroes}");
    }
    if power < 0 && (power > -7 || exponent.abs() < 4) {
        return match usize::try_from(count + power) {
            Ok(whole @ 1..) => format!("{sign}{}.{}", &digits[..whole], &digits[whole..]),
            _ => {
                let zeroes = "0".repeat((-power - count) as usize);
                format!("{sign}0.{zeroes}{digits}")
            }
        };
    }
    let point = if count > 1 { "." } else { "" };
    let of_exponent = if exponent < 0 { '-' } else { '+' };
    let (first, rest) = digits.split_at(1);
    let exponent = exponent.unsigned_abs();
    format!("{sign}{first}{point}{rest}e{of_exponent}{exponent}")
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn numbers_are_written_as_redis_does() {
        for (number, text) in [
            (0.0, "0"),
            (-0.0, "-0"),
            (3.0, "3"),
            (-1.5, "-1.5"),
            (1.1, "1.1"),
            (0.1 + 0.2, "0.30000000000000004"),
            (1e18, "1000000000000000000"),
            (1e20, "1e+20"),
            (1.5e-9, "1.5e-9"),
            (0.000_1, "0.0001"),
            (f64::INFINITY, "inf"),
            (f64::NEG_INFINITY, "-inf"),
        ] {
            assert_eq!(double_text(number), text);
        }
        for text in ["", " 1", "1 ", "nan", "1e999", "x", "1.2.3"] {
            assert_eq!(parse_double(text.as_bytes()), None, "{text}");
        }
        assert_eq!(parse_double(b"+INF"), Some(f64::INFINITY));
    }

    proptest! {
        #[test]
        fn what_is_written_is_read_again(bits: u64) {
            let number = f64::from_bits(bits);
            prop_assume!(!number.is_nan());
            prop_assert_eq!(parse_double(double_text(number).as_bytes()), Some(number));
        }
    }
}
