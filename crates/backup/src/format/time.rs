//! Instants as people type and read them.

use chrono::{
    DateTime, Datelike, Days, FixedOffset, Month, NaiveDate, NaiveDateTime, NaiveTime, TimeZone,
    Weekday,
};

const EXAMPLES: &str = "expected a time such as `2026-12-28 14:05`, `2026-12-28T13:05:09Z`, \
                        `14:05:09 +01:00`, `yesterday 23:00` or `10m ago`";

/// An instant in the form that [`parse`] reads back exactly.
pub fn utc(ms: u64) -> String {
    let time = DateTime::from_timestamp_millis(ms as i64).unwrap_or_default();
    time.format("%Y-%m-%dT%H:%M:%S%.3fZ").to_string()
}

/// Reads a time as Unix milliseconds. Without a zone it is in that of `now`.
///
/// # Errors
/// What is wrong with it.
pub fn parse<Zone: TimeZone>(text: &str, now: &DateTime<Zone>) -> Result<u64, String> {
    let mut words = text.split(|letter: char| !letter.is_alphabetic());
    if text.contains("ago") && words.any(|word| word == "M") {
        return Err("`M` may mean minutes or months: write `min`, or `30d` for a month".to_owned());
    }
    let text = without_names(&text.to_ascii_lowercase(), now.date_naive()).ok_or(EXAMPLES)?;
    let now_ms = now.timestamp_millis();
    let ms = match (
        text.strip_suffix("ago"),
        unix_ms(text.trim_start_matches('@')),
    ) {
        _ if text == "now" => now_ms,
        (Some(age), _) => now_ms.saturating_sub(duration_ms(age).ok_or(EXAMPLES)?),
        (_, Some(ms)) => ms,
        _ => match split_zone(&text) {
            Some((rest, zone)) => on_calendar(rest, &now.with_timezone(&zone))?,
            None => on_calendar(&text, now)?,
        },
    };
    u64::try_from(ms).map_err(|_| "it is before 1970".to_owned())
}

/// Whether [`parse`] reads a time otherwise in another zone.
pub fn depends_on_zone(text: &str) -> bool {
    let in_zone = |hours: i32| {
        let zone = FixedOffset::east_opt(hours * 3_600)?;
        let noon = DateTime::from_timestamp(1_800_014_400, 0)?;
        parse(text, &noon.with_timezone(&zone)).ok()
    };
    in_zone(0) != in_zone(1)
}

/// Drops a weekday, and puts a date with a month's name first, in digits. `date`, `journalctl` and
/// `systemctl status` print such times. Without a year, the month is the last one of that name.
fn without_names(text: &str, today: NaiveDate) -> Option<String> {
    let mut words = Vec::from_iter(text.split_whitespace());
    let weekday = take_word(&mut words, |word| word.parse::<Weekday>().ok());
    let date = if let Some(month) = take_word(&mut words, |word| word.parse::<Month>().ok()) {
        let month = month.number_from_month();
        let number = |word: &str| word.parse::<u16>().ok().filter(|_| !word.starts_with('+'));
        let day = take_word(&mut words, number)?;
        let last_year = today.year() - i32::from(month > today.month());
        let year = take_word(&mut words, number).map_or(last_year, i32::from);
        NaiveDate::from_ymd_opt(year, month, day.into())?
    } else if weekday.is_some() {
        take_word(&mut words, |word| word.parse::<NaiveDate>().ok())?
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

/// Such as `10m`, `1h 30m` or `2 days`.
fn duration_ms(text: &str) -> Option<i64> {
    let text = text.replace(' ', "");
    let (mut rest, mut seconds) = (&text[..], None);
    while !rest.is_empty() {
        let (number, tail) = rest.split_at(rest.find(char::is_alphabetic)?);
        let (unit, tail) = tail.split_at(tail.find(char::is_numeric).unwrap_or(tail.len()));
        let unit = match unit {
            "s" | "sec" | "secs" | "second" | "seconds" => 1.0,
            "m" | "min" | "mins" | "minute" | "minutes" => 60.0,
            "h" | "hr" | "hrs" | "hour" | "hours" => 3_600.0,
            "d" | "day" | "days" => 86_400.0,
            "w" | "week" | "weeks" => 604_800.0,
            _ => return None,
        };
        *seconds.get_or_insert(0.0) += unit * number.parse::<f64>().ok().filter(|it| *it >= 0.0)?;
        rest = tail;
    }
    seconds.map(|it| (it * 1_000.0) as i64)
}

fn split_zone(text: &str) -> Option<(&str, FixedOffset)> {
    if let Some(rest) = ["z", "utc", "gmt"]
        .iter()
        .find_map(|it| text.strip_suffix(it))
    {
        return Some((rest, FixedOffset::east_opt(0)?));
    }
    let sign = text
        .rfind(['+', '-'])
        .filter(|at| text[..*at].contains(':'))?;
    let (rest, offset) = text.split_at(sign);
    let offset = match offset.len() {
        3 => format!("{offset}00"),
        5 | 6 => offset.to_owned(),
        _ => return None,
    };
    Some((rest, offset.parse().ok()?))
}

fn on_calendar<Zone: TimeZone>(text: &str, now: &DateTime<Zone>) -> Result<i64, String> {
    let local = date_and_time(text.trim(), now.date_naive()).ok_or(EXAMPLES)?;
    let why = "daylight saving time skips or repeats it: add a zone, such as +01:00";
    let instant = now.timezone().from_local_datetime(&local).single();
    Ok(instant.ok_or(why)?.timestamp_millis())
}

fn date_and_time(text: &str, today: NaiveDate) -> Option<NaiveDateTime> {
    let forms = ["%Y-%m-%d", "%Y/%m/%d", "%Y%m%d"];
    let dated = || {
        forms
            .iter()
            .find_map(|it| NaiveDate::parse_and_remainder(text, it).ok())
    };
    let (date, rest) = match (text.strip_prefix("yesterday"), text.strip_prefix("today")) {
        (Some(rest), _) => (today.checked_sub_days(Days::new(1))?, rest),
        (_, Some(rest)) => (today, rest),
        _ => dated().or(text.contains(':').then_some((today, text)))?,
    };
    let rest = rest.trim_start_matches([' ', 't', '_']).replace(',', ".");
    let forms = ["%H:%M:%S%.f", "%H:%M", "%H%M%S", "%I:%M:%S %p", "%I:%M %p"];
    let time = forms
        .iter()
        .find_map(|it| NaiveTime::parse_from_str(&rest, it).ok());
    Some(date.and_time(time.or(rest.is_empty().then_some(NaiveTime::MIN))?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_read_as_people_type_them() {
        let now = DateTime::parse_from_rfc3339("2026-12-28T15:00:00+01:00").unwrap();
        for (texts, expected) in [
            ("now|0s ago", "28T14:00:00.000"),
            (
                "90m ago|1h 30m ago|1.5 Hours ago|13:30|today 1:30 PM",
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
        let in_january = now + Days::new(7);
        assert_eq!(parse("Dec 28 15:00", &in_january), parse("now", &now));
        let texts = ["12:00", "2026-07-01", "12:00Z", "10m ago", "1798463100"];
        assert_eq!(
            texts.map(depends_on_zone),
            [true, true, false, false, false]
        );
    }
}
