//! Numbers as text, as C's `%g` writes them.

/// A number with so many digits at most.
pub(crate) fn text_of(number: f64, digits: usize) -> String {
    if number.is_nan() {
        return if number.is_sign_negative() {
            "-nan"
        } else {
            "nan"
        }
        .to_owned();
    }
    if number.is_infinite() {
        return if number < 0.0 { "-inf" } else { "inf" }.to_owned();
    }
    // The exponent is that of the rounded number.
    let scientific = format!("{number:.*e}", digits - 1);
    let (mantissa, exponent) = scientific.split_once('e').unwrap_or((&scientific, "0"));
    let exponent: i32 = exponent.parse().unwrap_or(0);
    let digits = i32::try_from(digits).unwrap_or(i32::MAX);
    if (-4..digits).contains(&exponent) {
        let decimals = usize::try_from(digits - 1 - exponent).unwrap_or(0);
        return without_zeroes(&format!("{number:.decimals$}")).to_owned();
    }
    let sign = if exponent < 0 { '-' } else { '+' };
    let exponent = exponent.unsigned_abs();
    format!("{}e{sign}{exponent:02}", without_zeroes(mantissa))
}

fn without_zeroes(text: &str) -> &str {
    match text.contains('.') {
        true => text.trim_end_matches('0').trim_end_matches('.'),
        false => text,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_written_as_in_c() {
        for (number, short, long) in [
            (0.0, "0", "0"),
            (3.0, "3", "3"),
            (-0.5, "-0.5", "-0.5"),
            (0.1, "0.1", "0.10000000000000001"),
            (1e20, "1e+20", "1e+20"),
            (
                123_456_789_012_345_678.0,
                "1.2345678901235e+17",
                "1.2345678901234568e+17",
            ),
            (99_999_999_999_999.9, "1e+14", "99999999999999.906"),
            (0.000_01, "1e-05", "1.0000000000000001e-05"),
            (100.0, "100", "100"),
            (f64::NEG_INFINITY, "-inf", "-inf"),
        ] {
            assert_eq!(
                (text_of(number, 14).as_str(), text_of(number, 17).as_str()),
                (short, long)
            );
        }
    }
}
