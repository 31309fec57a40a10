//! Home Assistant's functions for times, with Python's `datetime` and `timedelta`. Local time is that of this machine.

use std::{cmp::Ordering, fmt, sync::Arc};

use jiff::{
    SignedDuration, Timestamp, ZonedDateTime,
    civil::Time,
    fmt::{strtime, temporal::Pieces},
    tz::TimeZone,
};
use minijinja::{
    ErrorKind, State, Value,
    value::{DynObject, Object, ObjectRepr},
};

use super::{
    Error, GLOBAL_AND_FILTER, NOW, Outcome, Table,
    Usage::{Filter, Global, Test},
    bind, defined, invalid,
    numbers::{number, to_float},
    or_default,
};

const DAY: i64 = 24 * 3600;
/// The longest format of a time, in bytes. Each of its fields can be padded to 255 characters.
const MAX_FORMAT: usize = 256;

pub(super) const FUNCTIONS: Table = &[
    ("now", &[Global], |state, _| now(state, TimeZone::system()).map(Value::from)),
    ("utcnow", &[Global], |state, _| now(state, TimeZone::UTC).map(Value::from)),
    ("today_at", GLOBAL_AND_FILTER, today_at),
    ("timedelta", &[Global], timedelta),
    ("as_timedelta", GLOBAL_AND_FILTER, |_, args| {
        let text = defined(args.first().cloned())?;
        let delta = to_float(&text)
            .map_or_else(|| text.as_str()?.parse().ok(), |it| SignedDuration::try_from_secs_f64(it).ok());
        Ok(delta.map_or(().into(), |delta| Delta(delta).into()))
    }),
    ("as_datetime", GLOBAL_AND_FILTER, as_datetime),
    ("as_timestamp", GLOBAL_AND_FILTER, |_, args| {
        let [value, default] = bind(args, ["value", "default"])?;
        let value = defined(value)?;
        or_default(Moment::of(&value).map(|moment| moment.seconds()), default, &value, "a time")
    }),
    ("as_local", GLOBAL_AND_FILTER, |_, args| {
        let moment = args.first().and_then(Value::downcast_object_ref::<Moment>);
        Ok(moment.ok_or_else(|| invalid("as_local needs a datetime"))?.in_zone(TimeZone::system()).into())
    }),
    ("strptime", &[Global], strptime),
    ("timestamp_utc", &[Filter], |_, args| timestamp_iso(args, TimeZone::UTC)),
    ("timestamp_local", &[Filter], |_, args| timestamp_iso(args, TimeZone::system())),
    ("timestamp_custom", &[Filter], timestamp_custom),
    ("datetime", &[Test], |_, args| Ok(args.first().and_then(Value::downcast_object_ref::<Moment>).is_some().into())),
];

/// Adds a duration to a time or to another duration.
pub(super) fn add(left: &Value, right: &Value) -> Option<Value> {
    match (duration(left), duration(right)) {
        (Some(a), Some(b)) => a.checked_add(b).map(|sum| Delta(sum).into()),
        (None, Some(delta)) => left.downcast_object_ref::<Moment>()?.after(delta).map(Value::from),
        (Some(delta), None) => right.downcast_object_ref::<Moment>()?.after(delta).map(Value::from),
        (None, None) => None,
    }
}

/// Subtracts a duration from a time or a duration, or a time from a time.
pub(super) fn subtract(left: &Value, right: &Value) -> Option<Value> {
    match duration(right) {
        Some(delta) => add(left, &Delta(delta.checked_neg()?).into()),
        None => left.downcast_object_ref::<Moment>()?.since(right.downcast_object_ref()?).map(|it| Delta(it).into()),
    }
}

/// Orders two times or two durations.
pub(super) fn compare(left: &Value, right: &Value) -> Option<Ordering> {
    match (duration(left), duration(right)) {
        (Some(a), Some(b)) => Some(a.cmp(&b)),
        _ => left.downcast_object_ref::<Moment>()?.order(right.downcast_object_ref()?),
    }
}

/// Python's `datetime`.
#[derive(Clone, Debug)]
struct Moment {
    time: ZonedDateTime,
    /// It was written without a time zone. It then counts as local time, and cannot be compared with others.
    is_naive: bool,
}

impl Moment {
    fn at(seconds: f64, zone: TimeZone) -> Option<Self> {
        let instant = Timestamp::from_duration(SignedDuration::try_from_secs_f64(seconds).ok()?).ok()?;
        Some(Moment { time: instant.to_zoned_datetime(zone), is_naive: false })
    }

    /// Returns the time that a value is, or that it writes in the format of ISO 8601.
    fn of(value: &Value) -> Option<Self> {
        let Some(text) = value.as_str() else { return value.downcast_object_ref().cloned() };
        let pieces = Pieces::parse(text).ok()?;
        let offset = pieces.to_numeric_offset();
        let zone = offset.map_or_else(TimeZone::system, TimeZone::fixed);
        let time = pieces.date().to_datetime(pieces.time().unwrap_or_default()).to_zoned_datetime(zone).ok()?;
        Some(Moment { time, is_naive: offset.is_none() })
    }

    fn seconds(&self) -> f64 {
        self.time.timestamp().as_duration().as_secs_f64()
    }

    fn in_zone(&self, zone: TimeZone) -> Self {
        Moment { time: self.time.with_time_zone(zone), is_naive: false }
    }

    fn after(&self, delta: SignedDuration) -> Option<Self> {
        Some(Moment { time: self.time.checked_add(delta).ok()?, is_naive: self.is_naive })
    }

    fn since(&self, earlier: &Moment) -> Option<SignedDuration> {
        (self.is_naive == earlier.is_naive).then(|| self.time.duration_since(&earlier.time))
    }

    fn order(&self, other: &Moment) -> Option<Ordering> {
        self.since(other).map(|delta| delta.cmp(&SignedDuration::ZERO))
    }

    fn format(&self, format: &str) -> Result<String, Error> {
        if format.len() > MAX_FORMAT {
            return Err(invalid("the format of the time is too long"));
        }
        strtime::format(format, &self.time).map_err(invalid)
    }

    fn iso(&self, separator: char) -> Result<String, Error> {
        let fraction = if self.time.subsec_nanosecond() < 1000 { "" } else { "%.6f" };
        let zone = if self.is_naive { "" } else { "%:z" };
        self.format(&format!("%Y-%m-%d{separator}%H:%M:%S{fraction}{zone}"))
    }
}

impl From<Moment> for Value {
    fn from(moment: Moment) -> Self {
        Value::from_object(moment)
    }
}

impl Object for Moment {
    fn repr(self: &Arc<Self>) -> ObjectRepr {
        ObjectRepr::Plain
    }

    fn get_value(self: &Arc<Self>, key: &Value) -> Option<Value> {
        let time = &self.time;
        Some(match key.as_str()? {
            "year" => time.year().into(),
            "month" => time.month().into(),
            "day" => time.day().into(),
            "hour" => time.hour().into(),
            "minute" => time.minute().into(),
            "second" => time.second().into(),
            "microsecond" => (time.subsec_nanosecond() / 1000).into(),
            _ => return None,
        })
    }

    fn call_method(self: &Arc<Self>, _: &mut State<'_, '_>, method: &str, args: &[Value]) -> Outcome {
        match (method, args) {
            ("timestamp", []) => Ok(self.seconds().into()),
            ("isoformat", []) => self.iso('T').map(Value::from),
            ("strftime", [format]) => self.format(&format.to_string()).map(Value::from),
            ("astimezone", []) => Ok(self.in_zone(TimeZone::system()).into()),
            ("weekday", []) => Ok(self.time.weekday().to_monday_zero_offset().into()),
            ("isoweekday", []) => Ok(self.time.weekday().to_monday_one_offset().into()),
            _ => Err(ErrorKind::UnknownMethod.into()),
        }
    }

    fn custom_cmp(self: &Arc<Self>, other: &DynObject) -> Option<Ordering> {
        self.order(other.downcast_ref()?)
    }

    fn render(self: &Arc<Self>, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.iso(' ').unwrap_or_default())
    }
}

/// Python's `timedelta`.
#[derive(Debug)]
struct Delta(SignedDuration);

impl Delta {
    /// Returns whole days, and the seconds of the rest, which are never negative.
    fn parts(&self) -> (i64, i64) {
        let seconds = self.0.as_secs_f64().floor() as i64;
        (seconds.div_euclid(DAY), seconds.rem_euclid(DAY))
    }
}

impl From<Delta> for Value {
    fn from(delta: Delta) -> Self {
        Value::from_object(delta)
    }
}

impl Object for Delta {
    fn repr(self: &Arc<Self>) -> ObjectRepr {
        ObjectRepr::Plain
    }

    fn get_value(self: &Arc<Self>, key: &Value) -> Option<Value> {
        let (days, seconds) = self.parts();
        match key.as_str()? {
            "days" => Some(days.into()),
            "seconds" => Some(seconds.into()),
            _ => None,
        }
    }

    fn is_true(self: &Arc<Self>) -> bool {
        !self.0.is_zero()
    }

    fn call_method(self: &Arc<Self>, _: &mut State<'_, '_>, method: &str, args: &[Value]) -> Outcome {
        match (method, args) {
            ("total_seconds", []) => Ok(self.0.as_secs_f64().into()),
            _ => Err(ErrorKind::UnknownMethod.into()),
        }
    }

    fn custom_cmp(self: &Arc<Self>, other: &DynObject) -> Option<Ordering> {
        Some(self.0.cmp(&other.downcast_ref::<Delta>()?.0))
    }

    fn render(self: &Arc<Self>, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (days, seconds) = self.parts();
        if days != 0 {
            write!(f, "{days} day{}, ", if days.abs() == 1 { "" } else { "s" })?;
        }
        write!(f, "{}:{:02}:{:02}", seconds / 3600, seconds / 60 % 60, seconds % 60)
    }
}

fn duration(value: &Value) -> Option<SignedDuration> {
    value.downcast_object_ref::<Delta>().map(|delta| delta.0)
}

fn now(state: &State<'_, '_>, zone: TimeZone) -> Result<Moment, Error> {
    let seconds = state.lookup(NOW).as_ref().and_then(number);
    seconds.and_then(|seconds| Moment::at(seconds, zone)).ok_or_else(|| invalid("the clock is out of range"))
}

fn today_at(state: &State<'_, '_>, args: &[Value]) -> Outcome {
    let [time] = bind(args, ["time_str"])?;
    let time = time.map_or(Ok(Time::midnight()), |time| time.to_string().parse()).map_err(invalid)?;
    let today = now(state, TimeZone::system())?.time;
    Ok(Moment { time: today.with().time(time).build().map_err(invalid)?, is_naive: false }.into())
}

fn timedelta(_: &State<'_, '_>, args: &[Value]) -> Outcome {
    let amounts = bind(args, ["days", "seconds", "microseconds", "milliseconds", "minutes", "hours", "weeks"])?;
    let units = [86_400.0, 1.0, 1e-6, 1e-3, 60.0, 3600.0, 604_800.0];
    let given = amounts.iter().zip(units).filter_map(|(amount, unit)| Some((amount.as_ref()?, unit)));
    let seconds: Option<f64> = given.map(|(amount, unit)| Some(number(amount)? * unit)).sum();
    let seconds = seconds.ok_or_else(|| invalid("timedelta needs numbers"))?;
    Ok(Delta(SignedDuration::try_from_secs_f64(seconds).map_err(invalid)?).into())
}

fn as_datetime(_: &State<'_, '_>, args: &[Value]) -> Outcome {
    let [value, default] = bind(args, ["value", "default"])?;
    let value = defined(value)?;
    let moment = to_float(&value).and_then(|seconds| Moment::at(seconds, TimeZone::UTC)).or_else(|| Moment::of(&value));
    let default = default.or_else(|| value.as_str().map(|_| ().into()));
    or_default(moment, default, &value, "a time")
}

fn strptime(_: &State<'_, '_>, args: &[Value]) -> Outcome {
    let [text, format, default] = bind(args, ["string", "fmt", "default"])?;
    let (text, format) = (defined(text)?, defined(format)?);
    // Python's `%z` also takes a colon, and `Z`.
    let formats = ["%z", "%:z"].map(|zone| format.to_string().replace("%z", zone));
    let parse = |format: &String| {
        let text = text.as_str()?;
        let with_offset = text.strip_suffix('Z').filter(|_| format.ends_with("%z")).map(|rest| format!("{rest}+0000"));
        let fields = strtime::parse(format, with_offset.as_deref().unwrap_or(text)).ok()?;
        let zone = fields.offset().map_or_else(TimeZone::system, TimeZone::fixed);
        let time = fields.to_datetime().ok()?.to_zoned_datetime(zone).ok()?;
        Some(Moment { time, is_naive: fields.offset().is_none() })
    };
    or_default(formats.iter().find_map(parse), default, &text, "a time in this format")
}

fn timestamp_iso(args: &[Value], zone: TimeZone) -> Outcome {
    let [value, default] = bind(args, ["value", "default"])?;
    let value = defined(value)?;
    let text = number(&value).and_then(|seconds| Moment::at(seconds, zone)?.iso('T').ok());
    or_default(text, default, &value, "a timestamp")
}

fn timestamp_custom(_: &State<'_, '_>, args: &[Value]) -> Outcome {
    let [value, format, is_local, default] = bind(args, ["value", "date_format", "local", "default"])?;
    let value = defined(value)?;
    let zone = if is_local.is_none_or(|flag| flag.is_true()) { TimeZone::system() } else { TimeZone::UTC };
    let format = format.map_or("%Y-%m-%d %H:%M:%S".to_owned(), |format| format.to_string());
    let text = number(&value).and_then(|seconds| Moment::at(seconds, zone)?.format(&format).ok());
    or_default(text, default, &value, "a timestamp")
}
