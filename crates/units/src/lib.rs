//! Sizes and durations with units, as settings and options take them and as messages show them.
//!
//! A number without a unit has the unit that its setting or option is named for.

use bytesize::ByteSize;

const DURATION_UNITS: [(&[&str], u64); 5] = [
    (&["ms", "msec"], 1),
    (&["s", "sec", "second", "seconds"], 1_000),
    (&["m", "min", "minute", "minutes"], 60_000),
    (&["h", "hour", "hours"], 3_600_000),
    (&["d", "day", "days"], 86_400_000),
];

/// A size such as `4096`, `500MB` (powers of 1000) or `1.5GiB` (powers of 1024), in bytes.
pub fn bytes(text: &str) -> Result<u64, String> {
    let exact = text.trim().parse().ok();
    // A size beyond 64 bits saturates.
    let with_unit = || Some(text.trim().parse::<ByteSize>().ok()?.as_u64());
    exact
        .or_else(|| with_unit().filter(|bytes| *bytes < u64::MAX))
        .ok_or_else(|| format!("`{text}` is not a size such as 4096, 500MB or 1.5GiB"))
}

/// A duration such as `250`, `1.5s` or `1h30m`, in milliseconds.
pub fn milliseconds(text: &str) -> Result<u64, String> {
    let exact = text.trim().parse().ok();
    exact
        .or_else(|| with_units(text))
        .ok_or_else(|| wrong(text))
}

/// A duration such as `2.5` or `10m`, in seconds.
pub fn seconds(text: &str) -> Result<f64, String> {
    let exact = text.trim().parse().ok();
    exact
        .or_else(|| Some(with_units(text)? as f64 / 1_000.0))
        .ok_or_else(|| wrong(text))
}

/// A duration such as `30` or `2m`, in whole seconds.
pub fn whole_seconds(text: &str) -> Result<u64, String> {
    let whole = || Some(with_units(text).filter(|ms| ms.is_multiple_of(1_000))? / 1_000);
    let seconds = text.trim().parse().ok().or_else(whole);
    seconds.ok_or_else(|| format!("`{text}` is not a whole number of seconds, such as 30 or 2m"))
}

/// The timeout of a request, in milliseconds.
pub fn timeout_ms(text: &str) -> Result<u32, String> {
    within(milliseconds, 0, u32::MAX.into())(text)
}

/// A parser of an option that also checks the range.
pub fn within<T: TryFrom<u64>>(
    parse: fn(&str) -> Result<u64, String>,
    least: u64,
    most: u64,
) -> impl Fn(&str) -> Result<T, String> + Clone {
    move |text| {
        let number = Some(parse(text)?).filter(|number| (least..=most).contains(number));
        let number = number.and_then(|number| T::try_from(number).ok());
        number.ok_or_else(|| format!("it must be between {least} and {most}"))
    }
}

fn wrong(text: &str) -> String {
    format!("`{text}` is not a duration such as 500ms, 30s, 15m, 2h or 7d")
}

/// A duration in which every number has a unit, in milliseconds. None if that is not a whole
/// number.
pub fn with_units(text: &str) -> Option<u64> {
    let text = text.to_ascii_lowercase();
    let is_numeric = |letter: char| letter.is_ascii_digit() || letter == '.';
    let (mut rest, mut total) = (text.trim(), None);
    while !rest.is_empty() {
        let (number, tail) = rest.split_at(rest.find(|letter| !is_numeric(letter))?);
        let (unit, tail) = tail.split_at(tail.find(is_numeric).unwrap_or(tail.len()));
        let mut units = DURATION_UNITS.iter();
        let (_, unit_ms) = units.find(|(names, _)| names.contains(&unit.trim()))?;
        let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
        let digits: u64 = [whole, fraction].concat().parse().ok()?;
        let divisor = 10u64.checked_pow(fraction.len().try_into().ok()?)?;
        let scaled = digits.checked_mul(*unit_ms)?;
        let ms = scaled.is_multiple_of(divisor).then_some(scaled / divisor)?;
        (rest, total) = (tail, Some(ms.checked_add(total.unwrap_or(0))?));
    }
    total
}

/// A size for a message, rounded down, such as `1.5 GiB`.
pub fn size_text(bytes: u64) -> String {
    let units = [("GiB", 1u64 << 30), ("MiB", 1 << 20), ("KiB", 1 << 10)];
    match units.iter().find(|(_, size)| bytes >= *size) {
        Some((unit, size)) => {
            let tenths = u128::from(bytes) * 10 / u128::from(*size);
            format!("{}.{} {unit}", tenths / 10, tenths % 10)
        }
        None => format!("{bytes} B"),
    }
}

/// A duration for a message, rounded down, such as `90 s` or `3 h`.
pub fn duration_text(ms: u64) -> String {
    match ms / 1_000 {
        seconds @ 0..120 => format!("{seconds} s"),
        seconds @ 120..7_200 => format!("{} min", seconds / 60),
        seconds => format!("{} h", seconds / 3_600),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_exact_or_refused() {
        for (text, ms) in [
            ("250", 250),
            ("250ms", 250),
            ("1.5 S", 1_500),
            ("1h30m", 5_400_000),
            ("2 days", 172_800_000),
        ] {
            assert_eq!(milliseconds(text), Ok(ms), "{text}");
        }
        for text in [
            "", "s", "1.5", "0.5ms", "-1s", "1m30", "1,5s", "1.2.3s", "9e99d", "5é",
        ] {
            assert!(milliseconds(text).is_err(), "{text}");
        }
        assert_eq!((seconds("2.5"), seconds("500ms")), (Ok(2.5), Ok(0.5)));
        assert_eq!(whole_seconds("2m"), Ok(120));
        assert!(whole_seconds("500ms").is_err());
    }

    #[test]
    fn messages_round_down_to_a_readable_unit() {
        let sizes = [0, 1_023, 1_536, 3 << 30].map(size_text);
        assert_eq!(sizes, ["0 B", "1023 B", "1.5 KiB", "3.0 GiB"]);
        assert!(size_text(u64::MAX).ends_with("GiB"));
        let durations = [1_999, 150_000, 7_200_000].map(duration_text);
        assert_eq!(durations, ["1 s", "2 min", "2 h"]);
    }

    #[test]
    fn sizes_are_decimal_or_binary_as_their_unit_says() {
        assert_eq!(bytes("18446744073709551615"), Ok(u64::MAX));
        assert_eq!(bytes("512mb"), Ok(512_000_000));
        assert_eq!(bytes("512Mi"), Ok(512 << 20));
        assert_eq!(bytes("1.5 GiB"), Ok(3 << 29));
        for text in ["", "MB", "-1", "1,5GB", "5s", "99999999999PB"] {
            assert!(bytes(text).is_err(), "{text}");
        }
    }
}
