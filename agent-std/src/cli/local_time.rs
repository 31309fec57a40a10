//! Times as users type and read them: in the machine's time zone. Each time that a command prints can be typed.

use jiff::{
    Span, Timestamp, ZonedDateTime,
    civil::{Date, DateTime, Time, Weekday},
    fmt::temporal::DateTimeParser,
    tz::TimeZone,
};

/// Whether a duration or a weekday lies before or after the present.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Direction {
    Past,
    Future,
}

/// Why a text is not read as a time.
#[derive(Debug, PartialEq, Eq)]
enum Refusal {
    NoTime,
    MinutesOrMonths,
    WrongWeekday,
    /// It names a zone that is not known.
    UnknownZone,
    /// It names no zone, and the machine's is not known.
    NoLocalZone,
}

/// The parts of `[weekday] [day] [clock] [zone]`.
struct Parts<'a> {
    weekday: Option<Weekday>,
    day: Option<Day>,
    clock: Option<Time>,
    zone: Option<&'a str>,
}

enum Day {
    Date(Date),
    /// This many days after today.
    Relative(i8),
}

/// Formats Unix milliseconds, such as `Mon 2027-01-04 08:00:00 CET`.
pub fn show(unix_millis: u64) -> String {
    let time = i64::try_from(unix_millis).ok().and_then(|millis| Timestamp::from_millisecond(millis).ok());
    show_in(time.unwrap_or(Timestamp::MAX), TimeZone::system())
}

/// Reads the value of a flag, and returns Unix milliseconds.
///
/// # Errors
/// It has none of the forms that the text lists, is ambiguous, or is in a time zone that is not known.
pub fn parse(flag: &str, text: &str, direction: Direction) -> Result<u64, String> {
    let variable = std::env::var_os("TZ");
    // A machine without any setting runs in UTC.
    let local = TimeZone::try_system().ok().or(variable.is_none().then_some(TimeZone::UTC));
    let other_forms = "Write a duration, or a time with UTC or an offset (\"2027-01-04 8:00 +09:00\")";
    let why = match parse_at(text.trim(), Timestamp::now(), local.as_ref(), direction) {
        Ok(time) => return Ok(time.as_millisecond().max(0).unsigned_abs()),
        Err(Refusal::NoTime) => "is no time. Write a duration (90m, 12h, 7d), a day (monday, tomorrow, 2027-01-04), a \
                                 time (18:00), or both (\"monday 8:00\")"
            .to_owned(),
        Err(Refusal::MinutesOrMonths) => "is ambiguous. Write m for minutes, or months".to_owned(),
        Err(Refusal::WrongWeekday) => "has a weekday that does not fit its date".to_owned(),
        Err(Refusal::UnknownZone) => format!("ends with a word that is no time zone of this machine. {other_forms}"),
        Err(Refusal::NoLocalZone) => format!(
            "is a local time, but this machine does not know the time zone TZ={:?}. {other_forms}, or install tzdata",
            variable.unwrap_or_default().to_string_lossy()
        ),
    };
    Err(format!("-{flag}={text:?} {why}"))
}

fn show_in(time: Timestamp, zone: TimeZone) -> String {
    time.to_zoned_datetime(zone).strftime("%a %F %T %Z").to_string()
}

fn parse_at(text: &str, now: Timestamp, local: Option<&TimeZone>, direction: Direction) -> Result<Timestamp, Refusal> {
    let lower = text.to_lowercase();
    let length = lower.strip_suffix(" ago").filter(|_| direction == Direction::Past).unwrap_or(&lower);
    if let Ok(duration) = humantime::parse_duration(length) {
        if text.split(|letter: char| !letter.is_alphabetic()).any(|unit| unit == "M") {
            return Err(Refusal::MinutesOrMonths);
        }
        let time = if direction == Direction::Past { now.checked_sub(duration) } else { now.checked_add(duration) };
        return time.map_err(|_| Refusal::NoTime);
    }
    if let Ok(time) = text.parse::<Timestamp>() {
        return Ok(time);
    }
    // A civil time would drop a zone in brackets.
    if text.contains('[') {
        return text.parse::<ZonedDateTime>().map(|time| time.timestamp()).map_err(|_| Refusal::UnknownZone);
    }
    let parts = Parts::read(text).ok_or(Refusal::NoTime)?;
    let Some(name) = parts.zone else {
        let zone = local.ok_or(Refusal::NoLocalZone)?;
        return zone.to_timestamp(parts.civil(now, zone, direction)?).map_err(|_| Refusal::NoTime);
    };
    // An abbreviation of the local zone comes first. It also tells the two passes of a repeated hour apart.
    if let Some(zone) = local {
        let both = || Ok(zone.to_ambiguous_timestamp(parts.civil(now, zone, direction)?));
        let mut times = [both()?.earlier(), both()?.later()].into_iter().flatten();
        if let Some(time) = times.find(|time| zone.to_offset_info(*time).abbreviation().eq_ignore_ascii_case(name)) {
            return Ok(time);
        }
    }
    let zone = named_zone(name).ok_or(Refusal::UnknownZone)?;
    zone.to_timestamp(parts.civil(now, &zone, direction)?).map_err(|_| Refusal::NoTime)
}

/// Reads `UTC`, an offset, or a name such as `Asia/Tokyo`. Abbreviations such as `CST` mean several zones.
fn named_zone(name: &str) -> Option<TimeZone> {
    if ["utc", "gmt", "z"].iter().any(|utc| utc.eq_ignore_ascii_case(name)) {
        return Some(TimeZone::UTC);
    }
    let is_clear = name.starts_with(['+', '-']) || name.contains('/');
    DateTimeParser::new().parse_time_zone(name).ok().filter(|_| is_clear)
}

impl<'a> Parts<'a> {
    fn read(text: &'a str) -> Option<Self> {
        let mut words = text.split([' ', ',']).filter(|word| !word.is_empty()).peekable();
        let weekday = words.peek().and_then(|word| weekday(word));
        words.next_if(|_| weekday.is_some());
        let day = words.peek().and_then(|word| day(word));
        // A date may have its time attached, as in `2027-01-04T08:00`.
        let attached = words.next_if(|_| day.is_some()).filter(|word| word.contains(['T', 't']));
        let mut clock = attached.and_then(|word| word.parse::<DateTime>().ok()).map(|civil| civil.time());
        if clock.is_none()
            && let Some(word) = words.next()
        {
            let half = words.next_if(|word| ["am", "pm"].iter().any(|half| half.eq_ignore_ascii_case(word)));
            clock = Some(time_of_day(&format!("{word}{}", half.unwrap_or_default()))?);
        }
        let zone = words.next();
        let is_empty = weekday.is_none() && day.is_none() && clock.is_none();
        (!is_empty && words.next().is_none()).then_some(Parts { weekday, day, clock, zone })
    }

    /// Without a date, it is the nearest such time in `direction`, which may be today.
    fn civil(&self, now: Timestamp, zone: &TimeZone, direction: Direction) -> Result<DateTime, Refusal> {
        let now = zone.to_datetime(now);
        let clock = self.clock.unwrap_or_default();
        let after = |days: i8| Some(now.date().checked_add(Span::new().days(days)).ok()?.to_datetime(clock));
        let has_weekday = |time: &DateTime| self.weekday.is_none_or(|weekday| time.date().weekday() == weekday);
        let time = match self.day {
            Some(Day::Date(date)) => Some(date.to_datetime(clock)),
            Some(Day::Relative(days)) => after(days),
            None if direction == Direction::Future => (0..=7).filter_map(after).find(|it| *it > now && has_weekday(it)),
            None => (-7..=0).rev().filter_map(after).find(|it| *it <= now && has_weekday(it)),
        };
        Some(time.ok_or(Refusal::NoTime)?).filter(has_weekday).ok_or(Refusal::WrongWeekday)
    }
}

fn weekday(word: &str) -> Option<Weekday> {
    const NAMES: [&str; 7] = ["monday", "tuesday", "wednesday", "thursday", "friday", "saturday", "sunday"];
    let word = word.to_lowercase();
    let offset = (0..).zip(NAMES).find(|(_, name)| word.len() >= 3 && name.starts_with(&word))?.0;
    Weekday::from_monday_zero_offset(offset).ok()
}

fn day(word: &str) -> Option<Day> {
    match &*word.to_lowercase() {
        "yesterday" => Some(Day::Relative(-1)),
        "today" => Some(Day::Relative(0)),
        "tomorrow" => Some(Day::Relative(1)),
        // A date would drop the offset of a time that is attached to it.
        _ if word.parse::<Timestamp>().is_ok() => None,
        _ => word.parse().ok().map(Day::Date),
    }
}

fn time_of_day(word: &str) -> Option<Time> {
    ["%H:%M", "%H:%M:%S", "%I%p", "%I:%M%p"].into_iter().find_map(|format| Time::strptime(format, word).ok())
}

#[cfg(test)]
mod tests {
    use super::{Direction::*, *};

    fn berlin() -> TimeZone {
        TimeZone::posix("CET-1CEST,M3.5.0,M10.5.0/3").unwrap()
    }

    /// Reads `text` on a Monday, at noon in Berlin.
    fn read(text: &str, local: Option<&TimeZone>, direction: Direction) -> Result<String, Refusal> {
        parse_at(text, "2026-12-28T11:00:00Z".parse().unwrap(), local, direction).map(|time| time.to_string())
    }

    #[test]
    fn times_are_read_as_people_write_them() {
        for (text, direction, time) in [
            ("90m", Future, "2026-12-28T12:30:00Z"),
            ("2 h 59 min", Future, "2026-12-28T13:59:00Z"),
            ("24H", Future, "2026-12-29T11:00:00Z"),
            ("7d", Past, "2026-12-21T11:00:00Z"),
            ("2 days ago", Past, "2026-12-26T11:00:00Z"),
            ("Monday", Future, "2027-01-03T23:00:00Z"),
            ("monday", Past, "2026-12-27T23:00:00Z"),
            ("monday 18:00", Future, "2026-12-28T17:00:00Z"),
            ("monday, 8:00", Future, "2027-01-04T07:00:00Z"),
            ("monday 8:00", Past, "2026-12-28T07:00:00Z"),
            ("monday 18:00", Past, "2026-12-21T17:00:00Z"),
            ("fri 8:00", Past, "2026-12-25T07:00:00Z"),
            ("tomorrow 08:30", Future, "2026-12-29T07:30:00Z"),
            ("today", Past, "2026-12-27T23:00:00Z"),
            ("18:00", Future, "2026-12-28T17:00:00Z"),
            ("6pm", Future, "2026-12-28T17:00:00Z"),
            ("6:30 PM", Future, "2026-12-28T17:30:00Z"),
            ("12am", Future, "2026-12-28T23:00:00Z"),
            ("8:00", Future, "2026-12-29T07:00:00Z"),
            ("18:00", Past, "2026-12-27T17:00:00Z"),
            ("11:30 UTC", Future, "2026-12-28T11:30:00Z"),
            ("2027-01-04", Future, "2027-01-03T23:00:00Z"),
            ("2027-01-04 8:00", Future, "2027-01-04T07:00:00Z"),
            ("2027-01-04T08:00", Future, "2027-01-04T07:00:00Z"),
            ("2027-01-04T08:00:00Z", Future, "2027-01-04T08:00:00Z"),
            ("2027-01-04 08:00 UTC", Future, "2027-01-04T08:00:00Z"),
            ("2027-01-04 8:00 +09:00", Future, "2027-01-03T23:00:00Z"),
            ("2027-01-04T08:00[UTC]", Future, "2027-01-04T08:00:00Z"),
        ] {
            assert_eq!(read(text, Some(&berlin()), direction).as_deref(), Ok(time), "{text}");
        }
    }

    #[test]
    fn what_could_be_misread_is_refused() {
        let refusal = |text| read(text, Some(&berlin()), Future).unwrap_err();
        for text in ["", "7", "-2h", "soon", "mo", "monday noon", "25:00", "2027-02-30", "99999999999d", "2h ago"] {
            assert_eq!(refusal(text), Refusal::NoTime, "{text}");
        }
        for text in ["10M", "2h10M", "10 M"] {
            assert_eq!(refusal(text), Refusal::MinutesOrMonths, "{text}");
        }
        for text in ["8:00 CST", "8:00 CEST", "8:00 Mars/Olympus", "2027-01-04T08:00[Mars/Olympus]", "8:00 tomorrow"] {
            assert_eq!(refusal(text), Refusal::UnknownZone, "{text}");
        }
        assert_eq!(refusal("Tue 2027-01-04 08:00:00 CET"), Refusal::WrongWeekday);
    }

    #[test]
    fn without_a_known_zone_only_local_times_are_refused() {
        for text in ["18:00", "monday", "2027-01-04"] {
            assert_eq!(read(text, None, Future), Err(Refusal::NoLocalZone), "{text}");
        }
        for text in ["7h", "18:00 UTC", "2026-12-28T19:00+01:00"] {
            assert_eq!(read(text, None, Future).as_deref(), Ok("2026-12-28T18:00:00Z"), "{text}");
        }
    }

    #[test]
    fn printed_times_can_be_typed() {
        let offset = TimeZone::posix("<+0545>-5:45").unwrap();
        // The last two are both 02:30 in Berlin.
        for time in ["2027-01-04T07:00:00Z", "2027-10-31T00:30:00Z", "2027-10-31T01:30:00Z"] {
            for zone in [berlin(), offset.clone(), TimeZone::UTC] {
                let text = show_in(time.parse().unwrap(), zone.clone());
                assert_eq!(read(&text, Some(&zone), Future).as_deref(), Ok(time), "{text}");
            }
        }
    }
}
