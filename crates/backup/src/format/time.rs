//! Instants as people type and read them. jiff reads each part; this file lists the forms.

use jiff::civil::{Date, DateTime, Time};
use jiff::fmt::strtime::BrokenDownTime;
use jiff::fmt::temporal::DateTimeParser;
use jiff::tz::{self, TimeZone};
use jiff::{Span, SpanRelativeTo, Timestamp, Unit, ZonedDateTime};

const DATE_FORMS: [&str; 3] = ["%Y-%m-%d", "%Y/%m/%d", "%Y%m%d"];
const TIME_FORMS: [&str; 5] = ["%H:%M:%S%.f", "%H:%M", "%H%M%S", "%I:%M:%S %p", "%I:%M %p"];

const EXAMPLES: &str = "expected a time such as `2026-12-28 14:05`, `2026-12-28T13:05:09Z`, \
                        `14:05:09 +01:00`, `yesterday 23:00` or `10m ago`";

/// A Unix time in milliseconds. One beyond the calendar is its last instant.
pub fn timestamp(ms: u64) -> Timestamp {
    let time = i64::try_from(ms).ok().map(Timestamp::from_millisecond);
    time.and_then(Result::ok).unwrap_or(Timestamp::MAX)
}

/// An instant in the form that [`parse`] reads back exactly.
pub fn utc(ms: u64) -> String {
    format!("{:.3}", timestamp(ms))
}

/// Reads a time as Unix milliseconds. Without a zone it is in that of `now`.
///
/// # Errors
/// What is wrong with it.
pub fn parse(text: &str, now: &ZonedDateTime) -> Result<u64, String> {
    let mut words = text.split(|letter: char| !letter.is_alphabetic());
    if text.contains("ago") && words.any(|word| word == "M") {
        return Err("`M` may mean minutes or months: write `min`, or `30d` for a month".to_owned());
    }
    let text = without_names(&text.to_ascii_lowercase(), now.date()).ok_or(EXAMPLES)?;
    let now_ms = now.timestamp().as_millisecond();
    let ms = match (
        text.strip_suffix("ago"),
        unix_ms(text.trim_start_matches('@')),
    ) {
        _ if text == "now" => now_ms,
        (Some(age), _) => now_ms.saturating_sub(duration_ms(age).ok_or(EXAMPLES)?),
        (_, Some(ms)) => ms,
        _ => match split_zone(&text) {
            Some((rest, zone)) => on_calendar(rest, &now.with_time_zone(zone))?,
            None => on_calendar(&text, now)?,
        },
    };
    u64::try_from(ms).map_err(|_| "it is before 1970".to_owned())
}

/// Whether [`parse`] reads a time otherwise in another zone.
pub fn depends_on_zone(text: &str) -> bool {
    let noon = timestamp(1_800_014_400_000);
    let in_zone = |hours| {
        parse(
            text,
            &noon.to_zoned_datetime(tz::offset(hours).to_time_zone()),
        )
        .ok()
    };
    in_zone(0) != in_zone(1)
}

/// The fields of a text that has one of these forms.
fn fields(forms: &[&str], text: &str) -> Option<BrokenDownTime> {
    let mut forms = forms.iter();
    forms.find_map(|form| BrokenDownTime::parse(form, text).ok())
}

/// Drops a weekday, and puts a date with a month's name first, in digits. `date`, `journalctl` and
/// `systemctl status` print such times. Without a year, the month is the last one of that name.
fn without_names(text: &str, today: Date) -> Option<String> {
    let mut words = Vec::from_iter(text.split_whitespace());
    let weekday = take_word(&mut words, |word| fields(&["%a", "%A"], word)?.weekday());
    let month = take_word(&mut words, |word| fields(&["%b", "%B"], word)?.month());
    let date = if let Some(month) = month {
        let number = |word: &str| {
            word.parse::<i16>()
                .ok()
                .filter(|_| !word.starts_with(['+', '-']))
        };
        let day = take_word(&mut words, number)?;
        let last_year = today.year() - i16::from(month > today.month());
        let year = take_word(&mut words, number).unwrap_or(last_year);
        Date::new(year, month, day.try_into().ok()?).ok()?
    } else if weekday.is_some() {
        take_word(&mut words, |word| fields(&DATE_FORMS, word)?.to_date().ok())?
    } else {
        return Some(words.join(" "));
    };
    let is_consistent = weekday.is_none_or(|weekday| weekday == date.weekday());
    is_consistent.then(|| format!("{date} {}", words.join(" ")))
}

/// Removes the first word that `read` accepts.
fn take_word<T>(words: &mut Vec<&str>, read: impl Fn(&str) -> Option<T>) -> Option<T> {
    let mut numbered = words.iter().enumerate();
    let (index, value) =
        numbered.find_map(|(index, word)| Some((index, read(word.trim_end_matches(','))?)))?;
    words.remove(index);
    Some(value)
}

/// Unix time in seconds or milliseconds. A fraction of a millisecond is dropped.
fn unix_ms(text: &str) -> Option<i64> {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    if !fraction.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let thousandths = format!("{fraction:0<3.3}").parse::<i64>().ok()?;
    match whole.parse::<i64>().ok()? {
        seconds @ 1_000_000_000..10_000_000_000 => Some(seconds * 1_000 + thousandths),
        ms @ 1_000_000_000_000..10_000_000_000_000 => Some(ms),
        _ => None,
    }
}

/// Such as `10m`, `1h 30m` or `1.5 days`. jiff takes neither a fraction of a day nor units in any
/// order, so it reads each unit by itself.
fn duration_ms(text: &str) -> Option<i64> {
    let text = text.replace(' ', "");
    let mut rest = &text[..];
    let mut seconds = None;
    while !rest.is_empty() {
        let (number, tail) = rest.split_at(rest.find(char::is_alphabetic)?);
        let (unit, tail) = tail.split_at(tail.find(char::is_numeric).unwrap_or(tail.len()));
        let number = number.parse::<f64>().ok().filter(|number| *number >= 0.0)?;
        *seconds.get_or_insert(0.0) += number * seconds_in(unit)?;
        rest = tail;
    }
    seconds.map(|seconds| (seconds * 1_000.0) as i64)
}

/// The length of a unit, from a second to a week.
fn seconds_in(unit: &str) -> Option<f64> {
    let one = format!("1{unit}").parse::<Span>().ok()?;
    let seconds = one.total((Unit::Second, SpanRelativeTo::days_are_24_hours()));
    seconds.ok().filter(|seconds| *seconds >= 1.0)
}

fn split_zone(text: &str) -> Option<(&str, TimeZone)> {
    let mut names = ["z", "utc", "gmt"].iter();
    if let Some(rest) = names.find_map(|name| text.strip_suffix(name)) {
        return Some((rest, TimeZone::UTC));
    }
    let sign = text
        .rfind(['+', '-'])
        .filter(|at| text[..*at].contains(':'))?;
    let (rest, offset) = text.split_at(sign);
    let zone = DateTimeParser::new().parse_time_zone(offset.replace(' ', ""));
    Some((rest, zone.ok()?))
}

fn on_calendar(text: &str, now: &ZonedDateTime) -> Result<i64, String> {
    let local = date_and_time(text.trim(), now.date()).ok_or(EXAMPLES)?;
    let instant = now.time_zone().to_ambiguous_timestamp(local);
    if instant.is_ambiguous() {
        let why = "daylight saving time skips or repeats it: add a zone, such as +01:00";
        return Err(why.to_owned());
    }
    let instant = instant.unambiguous().map_err(|_| EXAMPLES)?;
    Ok(instant.as_millisecond())
}

fn date_and_time(text: &str, today: Date) -> Option<DateTime> {
    let dated = |form: &&str| {
        let (fields, length) = BrokenDownTime::parse_prefix(form, text).ok()?;
        Some((fields.to_date().ok()?, text.get(length..)?))
    };
    let (date, rest) = match (text.strip_prefix("yesterday"), text.strip_prefix("today")) {
        (Some(rest), _) => (today.yesterday().ok()?, rest),
        (_, Some(rest)) => (today, rest),
        _ => DATE_FORMS
            .iter()
            .find_map(dated)
            .or(text.contains(':').then_some((today, text)))?,
    };
    let rest = rest.trim_start_matches([' ', 't', '_']).replace(',', ".");
    let time = match &rest[..] {
        "" => Time::midnight(),
        rest => fields(&TIME_FORMS, rest)?.to_time().ok()?,
    };
    Some(date.to_datetime(time))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_read_as_people_type_them() {
        let now = "2026-12-28T15:00:00[+01:00]"
            .parse::<ZonedDateTime>()
            .unwrap();
        for (texts, expected) in [
            ("now|0s ago", "28T14:00:00.000"),
            (
                "90m ago|1h 30m ago|30m 1h ago|1.5 Hours ago|0.0625d ago|13:30|today 1:30 PM",
                "28T12:30:00.000",
            ),
            (
                "2026-12-28 14:05|2026/12/28 14:05:00|13:05 UTC|08:05-05",
                "28T13:05:00.000",
            ),
            (
                "20261228T130500Z|1798463100|@1798463100000",
                "28T13:05:00.000",
            ),
            (
                "2026-12-28T13:05:09.250Z|2026-12-28 18:35:09,25 +0530",
                "28T13:05:09.250",
            ),
            (
                "Mon Dec 28 13:05:09 UTC 2026|Dec 28 14:05:09|Mon 2026-12-28 13:05:09 UTC",
                "28T13:05:09.000",
            ),
            (
                "Mon Dec  7 01:05:09 PM UTC 2026|Mon, 07 Dec 2026 15:05:09 +0200",
                "07T13:05:09.000",
            ),
            ("1798463109.25|1798463109.2509", "28T13:05:09.250"),
            ("2026-12-28|today|yesterday 23:00z", "27T23:00:00.000"),
        ] {
            for text in texts.split('|') {
                assert_eq!(
                    parse(text, &now).map(utc),
                    Ok(format!("2026-12-{expected}Z")),
                    "{text}"
                );
            }
        }
        for text in
            "|ago|10m|10 ago|5ms ago|1M ago|14:05 CET|25:00|12/11/2026|é:+é|9999w ago|z".split('|')
        {
            assert!(parse(text, &now).is_err(), "{text}");
        }
        for text in "monday 14:05|Tue 2026-12-28 14:05|Feb 30 14:05|Dec 14:05".split('|') {
            assert!(parse(text, &now).is_err(), "{text}");
        }
        let in_january = &now + Span::new().days(7);
        assert_eq!(parse("Dec 28 15:00", &in_january), parse("now", &now));
        let texts = ["12:00", "2026-07-01", "12:00Z", "10m ago", "1798463100"];
        assert_eq!(
            texts.map(depends_on_zone),
            [true, true, false, false, false]
        );
    }

    #[test]
    fn a_time_that_daylight_saving_time_skips_or_repeats_needs_its_offset() {
        let zone = TimeZone::posix("CET-1CEST,M3.5.0,M10.5.0/3").unwrap();
        let now = timestamp(1_800_000_000_000).to_zoned_datetime(zone);
        for text in ["2026-03-29 02:30", "2026-10-25 02:30"] {
            assert!(parse(text, &now).unwrap_err().starts_with("daylight"));
            assert!(parse(&format!("{text} +01:00"), &now).is_ok());
        }
        let in_summer = parse("2026-07-01 14:00", &now).map(utc);
        assert_eq!(in_summer.unwrap(), "2026-07-01T12:00:00.000Z");
    }
}
