//! The numbers of `INCRBYFLOAT`.
//!
//! Redis adds them as C's `long double` and writes them with `%.17Lf`. On x86-64 that is a number
//! with 64 significant bits, which Rust does not have, and 64-bit floats would not do: three times
//! `0.1` must be `0.3`. So the little that is needed is done here in whole numbers, and rounded in
//! each step as the processor and the C library do it. Every node gets the same digits, on ARM too,
//! where Redis has yet another `long double`.

use std::fmt;

use num_bigint::BigUint;

/// A text that is longer is no number (Redis' `MAX_LONG_DOUBLE_CHARS`).
const TEXT_BYTES_MAX: usize = 5 * 1_024 - 1;
/// `2^EXPONENT_MAX` is the greatest power of two that is a number.
const EXPONENT_MAX: i32 = 16_383;
/// Half of the least number above zero: what is below it would be zero.
const EXPONENT_MIN: i32 = -16_446;
/// Powers of ten beyond are far out of range, whatever stands before them.
const DECIMAL_EXPONENT_MAX: i32 = 12_000;
const FRACTION_DIGITS: usize = 17;
/// Ten to the power of that.
const FRACTION_UNITS: u128 = 100_000_000_000_000_000;

/// The number `mantissa * 2^exponent`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LongDouble {
    is_negative: bool,
    /// Its highest bit is one, if it is not zero.
    mantissa: u64,
    /// `i32::MAX`: the number is infinite.
    exponent: i32,
}

impl LongDouble {
    /// Reads what C's `strtold` reads to its end: decimal, hexadecimal, or infinite. What is too
    /// great or too small is no number.
    pub fn parse(text: &[u8]) -> Option<LongDouble> {
        if text.len() > TEXT_BYTES_MAX {
            return None;
        }
        let (is_negative, text) = match text {
            [b'-', rest @ ..] => (true, rest),
            [b'+', rest @ ..] => (false, rest),
            _ => (false, text),
        };
        let is_infinite =
            text.eq_ignore_ascii_case(b"inf") || text.eq_ignore_ascii_case(b"infinity");
        let number = if is_infinite {
            LongDouble {
                is_negative,
                mantissa: 1 << 63,
                exponent: i32::MAX,
            }
        } else if let [b'0', b'x' | b'X', digits @ ..] = text {
            let (digits, exponent) = Digits::parse(digits, 16, b'p')?;
            let exponent = exponent.checked_sub(4 * digits.fraction)?;
            LongDouble::ratio(digits.number, 1_u8.into(), exponent)?
        } else {
            let (mut digits, exponent) = Digits::parse(text, 10, b'e')?;
            let exponent = exponent.checked_sub(digits.fraction)?;
            let mut divisor = BigUint::from(1_u8);
            let power = match exponent {
                _ if digits.number == BigUint::ZERO => None,
                0.. => Some(&mut digits.number),
                _ => Some(&mut divisor),
            };
            if let Some(power) = power {
                if exponent.abs() > DECIMAL_EXPONENT_MAX {
                    return None;
                }
                *power *= BigUint::from(10_u8).pow(exponent.unsigned_abs());
            }
            LongDouble::ratio(digits.number, divisor, 0)?
        };
        Some(LongDouble {
            is_negative,
            ..number
        })
    }

    /// The number nearest to `dividend / divisor * 2^exponent`; of two, the even one.
    fn ratio(mut dividend: BigUint, mut divisor: BigUint, exponent: i32) -> Option<LongDouble> {
        if dividend == BigUint::ZERO {
            return Some(LongDouble::of(false, 0, 0));
        }
        // Brings the quotient to between one and two.
        let mut shift =
            i32::try_from(dividend.bits()).ok()? - i32::try_from(divisor.bits()).ok()?;
        match shift {
            0.. => divisor <<= shift,
            _ => dividend <<= -shift,
        }
        if dividend < divisor {
            dividend <<= 1;
            shift -= 1;
        }
        dividend <<= 64;
        let quotient = u128::try_from(&dividend / &divisor).ok()?;
        let is_inexact = u128::from(dividend % divisor != BigUint::ZERO);
        let top = exponent.checked_add(shift)?;
        (EXPONENT_MIN..=EXPONENT_MAX).contains(&top).then_some(())?;
        let number = LongDouble::of(false, quotient << 1 | is_inexact, top - 65);
        number.is_finite().then_some(number)
    }

    /// The number nearest to `mantissa * 2^exponent`; of two, the even one.
    fn of(is_negative: bool, mantissa: u128, exponent: i32) -> LongDouble {
        let spare = mantissa.leading_zeros() as i32;
        if mantissa == 0 {
            return LongDouble {
                is_negative,
                mantissa: 0,
                exponent: 0,
            };
        }
        let mantissa = mantissa << spare;
        let (mut top, rest) = ((mantissa >> 64) as u64, mantissa as u64);
        let mut exponent = exponent + 64 - spare;
        if rest > 1 << 63 || rest == 1 << 63 && top & 1 == 1 {
            top = top.wrapping_add(1);
            if top == 0 {
                (top, exponent) = (1 << 63, exponent + 1);
            }
        }
        LongDouble {
            is_negative,
            mantissa: top,
            exponent,
        }
    }

    /// Whether it is a number, and not infinite.
    pub fn is_finite(self) -> bool {
        self.exponent <= EXPONENT_MAX - 63
    }

    /// The largest finite number.
    pub(crate) const MAX: LongDouble = LongDouble {
        is_negative: false,
        mantissa: u64::MAX,
        exponent: EXPONENT_MAX - 63,
    };

    /// The same number with the other sign.
    pub(crate) const fn negated(self) -> LongDouble {
        LongDouble {
            is_negative: !self.is_negative,
            ..self
        }
    }

    /// Compares numerically, so that both zeros are equal.
    pub(crate) fn is_less(self, other: LongDouble) -> bool {
        let rank = |it: LongDouble| {
            let exponent = i128::from(it.exponent) - i128::from(i32::MIN);
            let size = (exponent << 64 | i128::from(it.mantissa)) * i128::from(it.mantissa != 0);
            if it.is_negative { -size } else { size }
        };
        rank(self) < rank(other)
    }

    /// `None`: the sum is no number, or infinite.
    pub fn sum(self, other: LongDouble) -> Option<LongDouble> {
        let (great, small) = match (self.mantissa, other.mantissa) {
            (0, _) => (other, self),
            (_, 0) => (self, other),
            _ if (self.exponent, self.mantissa) < (other.exponent, other.mantissa) => (other, self),
            _ => (self, other),
        };
        if !great.is_finite() {
            return None;
        }
        let aligned = u128::from(great.mantissa) << 63;
        let shift = great.exponent.abs_diff(small.exponent);
        let exact = u128::from(small.mantissa) << 63;
        let shifted = exact.checked_shr(shift).unwrap_or(0);
        // What was shifted out only has to keep the sum from looking exact.
        let is_inexact = shifted.checked_shl(shift).unwrap_or(0) != exact;
        let shifted = shifted | u128::from(is_inexact);
        let sum = if great.is_negative == small.is_negative {
            aligned + shifted
        } else {
            aligned - shifted
        };
        let sum = LongDouble::of(great.is_negative, sum, great.exponent - 63);
        sum.is_finite().then_some(sum)
    }
}

/// With up to 17 digits behind the point, and without zeroes at the end.
impl fmt::Display for LongDouble {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = if self.exponent >= 0 {
            (BigUint::from(self.mantissa) << self.exponent).to_string()
        } else {
            let units = u128::from(self.mantissa) * FRACTION_UNITS;
            let shift = self.exponent.unsigned_abs();
            let mut rounded = units.checked_shr(shift).unwrap_or(0);
            if shift < u128::BITS {
                let (rest, half) = (units - (rounded << shift), 1 << (shift - 1));
                rounded += u128::from(rest > half || rest == half && rounded & 1 == 1);
            }
            let (whole, fraction) = (rounded / FRACTION_UNITS, rounded % FRACTION_UNITS);
            let text = format!("{whole}.{fraction:0FRACTION_DIGITS$}");
            text.trim_end_matches('0').trim_end_matches('.').to_owned()
        };
        let sign = if self.is_negative && text != "0" {
            "-"
        } else {
            ""
        };
        write!(formatter, "{sign}{text}")
    }
}

/// The digits of a number, without its point.
struct Digits {
    number: BigUint,
    /// How many of them were behind the point.
    fraction: i32,
}

impl Digits {
    /// Reads digits and an exponent. Every byte has to belong to them.
    fn parse(text: &[u8], base: u32, exponent_mark: u8) -> Option<(Digits, i32)> {
        let is_mark = |byte: &u8| byte.eq_ignore_ascii_case(&exponent_mark);
        let (digits, exponent) = match text.iter().position(is_mark) {
            Some(at) => (&text[..at], exponent(&text[at + 1..])?),
            None => (text, 0),
        };
        let point = digits.iter().position(|byte| *byte == b'.');
        let fraction = point.map_or(0, |at| digits.len() - at - 1);
        if digits.len() == usize::from(point.is_some()) {
            return None;
        }
        let mut number = BigUint::ZERO;
        for (at, digit) in digits.iter().enumerate() {
            if Some(at) != point {
                number = number * base + char::from(*digit).to_digit(base)?;
            }
        }
        let fraction = i32::try_from(fraction).ok()?;
        Some((Digits { number, fraction }, exponent))
    }
}

/// An exponent as far as it matters: one of millions is as good as any greater one.
fn exponent(text: &[u8]) -> Option<i32> {
    let (is_negative, digits) = match text {
        [b'-', rest @ ..] => (true, rest),
        [b'+', rest @ ..] => (false, rest),
        _ => (false, text),
    };
    if digits.is_empty() {
        return None;
    }
    let exponent = digits.iter().try_fold(0_i32, |number, digit| {
        let digit = char::from(*digit).to_digit(10)?;
        Some((number * 10 + digit as i32).min(10_000_000))
    })?;
    Some(if is_negative { -exponent } else { exponent })
}
