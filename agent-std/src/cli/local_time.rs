//! Times as users type and read them: in the machine's time zone.

use jiff::{
    Timestamp, ZonedDateTime,
    civil::{Date, DateTime, Time, Weekday},
    tz::TimeZone,
};

/// Whether a duration or a weekday lies before or after the present.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Direction {
    Past,
    Future,
}

/// Formats Unix milliseconds, such as `Mon 2027-01-04 08:00:00 CET`.
pub fn show(unix_millis: u64) -> String {
    let time = i64::try_from(unix_millis).ok().and_then(|millis| Timestamp::from_millisecond(millis).ok());
    time.unwrap_or(Timestamp::MAX).to_zoned_datetime(TimeZone::system()).strftime("%a %F %T %Z").to_string()
}

/// Reads the value of a flag, and returns Unix milliseconds.
///
/// # Errors
/// It has none of the forms that the text lists.
pub fn parse(flag: &str, text: &str, direction: Direction) -> Result<u64, String> {
    let time =
        parse_at(text.trim(), &ZonedDateTime::now(), direction).map(|it| it.as_millisecond().max(0).unsigned_abs());
    time.ok_or_else(|| {
        format!(
            "-{flag}={text:?} is no time. Write a duration (90m, 12h, 7d), a day (monday, tomorrow, 2027-01-04), a time \
             (18:00), or both (\"monday 8:00\")"
        )
    })
}

fn parse_at(text: &str, now: &ZonedDateTime, direction: Direction) -> Option<Timestamp> {
    let step: i8 = if direction == Direction::Past { -1 } else { 1 };
    if let Ok(duration) = humantime::parse_duration(text) {
        let now = now.timestamp();
        return if step < 0 { now.checked_sub(duration) } else { now.checked_add(duration) }.ok();
    }
    if let Ok(time) = text.parse::<Timestamp>() {
        return Some(time);
    }
    let clock = |text: &str| Time::strptime("%H:%M", text).or_else(|_| Time::strptime("%H:%M:%S", text)).ok();
    let (today, lower) = (now.date(), text.to_lowercase());
    let civil: DateTime = match (clock(text), lower.split_once([' ', ','])) {
        (Some(time), _) if (time > now.time()) == (step > 0) => today.to_datetime(time),
        (Some(time), _) => today.checked_add(jiff::Span::new().days(step)).ok()?.to_datetime(time),
        (None, Some((name, time))) => day(name, today, step)?.to_datetime(clock(time.trim())?),
        (None, None) => text.parse().ok().or_else(|| Some(day(&lower, today, step)?.into()))?,
    };
    Some(civil.to_zoned_datetime(now.time_zone().clone()).ok()?.timestamp())
}

/// Reads a date, or the name of the next or the last such day.
fn day(name: &str, today: Date, step: i8) -> Option<Date> {
    const WEEKDAYS: [&str; 7] = ["monday", "tuesday", "wednesday", "thursday", "friday", "saturday", "sunday"];
    match (name, WEEKDAYS.iter().position(|day| name.len() >= 3 && day.starts_with(name))) {
        (_, Some(at)) => today.nth_weekday(step.into(), Weekday::from_monday_zero_offset(at as i8).ok()?).ok(),
        ("yesterday", _) => today.yesterday().ok(),
        ("today", _) => Some(today),
        ("tomorrow", _) => today.tomorrow().ok(),
        _ => name.parse().ok(),
    }
}

#[cfg(test)]
mod tests {
    use super::{Direction::*, *};

    #[test]
    fn times_are_read_as_people_write_them() {
        // A Monday, one hour east of UTC.
        let now = "2026-12-28T11:00:00Z"
            .parse::<Timestamp>()
            .unwrap()
            .to_zoned_datetime(TimeZone::fixed(jiff::tz::offset(1)));
        for (text, direction, time) in [
            ("90m", Future, "2026-12-28T12:30:00Z"),
            ("7d", Past, "2026-12-21T11:00:00Z"),
            ("Monday", Future, "2027-01-03T23:00:00Z"),
            ("fri 8:00", Past, "2026-12-25T07:00:00Z"),
            ("tomorrow 08:30", Future, "2026-12-29T07:30:00Z"),
            ("18:00", Future, "2026-12-28T17:00:00Z"),
            ("8:00", Future, "2026-12-29T07:00:00Z"),
            ("18:00", Past, "2026-12-27T17:00:00Z"),
            ("2027-01-04", Future, "2027-01-03T23:00:00Z"),
            ("2027-01-04 8:00", Future, "2027-01-04T07:00:00Z"),
            ("2027-01-04T08:00", Future, "2027-01-04T07:00:00Z"),
            ("2027-01-04T08:00:00Z", Future, "2027-01-04T08:00:00Z"),
        ] {
            assert_eq!(parse_at(text, &now, direction).map(|it| it.to_string()).as_deref(), Some(time), "{text}");
        }
        for text in ["", "7", "-2h", "soon", "mo", "monday noon", "25:00", "2027-02-30", "99999999999d"] {
            assert_eq!(parse_at(text, &now, Future), None, "{text}");
        }
    }
}
