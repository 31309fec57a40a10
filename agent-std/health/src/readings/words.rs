//! Finds the numbers in the output of a check. If a word might mean another number, it is no reading.

/// The name of the number with which an output begins.
pub(super) const UNNAMED: &str = "value";

/// Units that may follow a number without a space. `k`, `M`, `s`, `m`, `h` and `d` are missing, because firmware chooses
/// those by the size of the value: after `uptime=40m` comes `uptime=1h`.
const UNITS: [&str; 37] = [
    "%", "%RH", "µg/m³", "m/s", "km/h", "l/min", "°", "°C", "°F", "C", "F", "V", "mV", "A", "mA", "W", "kW", "Wh",
    "kWh", "Hz", "dB", "dBm", "Pa", "hPa", "kPa", "bar", "mbar", "lx", "ppm", "ppb", "rpm", "mm", "cm", "g", "kg", "B",
    "ms",
];
/// Maximum length in bytes of another unit, as in `12 µg/m³`.
const MAX_UNIT: usize = 12;
/// Names of values that only look like numbers: version 1.10 is not 1.1.
const NO_NUMBERS: [&str; 3] = ["firmware", "model", "version"];
/// Maximum length of a number in bytes. Longer ones are IDs.
const MAX_NUMBER: usize = 24;

/// A number in an output.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Number<'a> {
    pub name: &'a str,
    pub value: f64,
    /// Empty if the output has none.
    pub unit: &'a str,
}

/// Returns the numbers of an output in their order. A name may occur several times.
pub(super) fn numbers(output: &str) -> Vec<Number<'_>> {
    let mut found = Vec::from_iter(leading(output));
    let mut words = output.split_whitespace().map(without_punctuation).peekable();
    while let Some(word) = words.next() {
        let next_unit = words.peek().copied().filter(|next| UNITS.contains(next));
        let mut pairs = pairs(word).into_iter().peekable();
        while let Some((name, text)) = pairs.next() {
            let Some((value, mut unit)) = quantity(text) else { continue };
            if unit.is_empty() && pairs.peek().is_none() {
                unit = next_unit.unwrap_or_default();
            }
            if !NO_NUMBERS.contains(&name) {
                found.push(Number { name, value, unit });
            }
        }
    }
    found
}

/// Returns the number with which an output begins.
fn leading(output: &str) -> Option<Number<'_>> {
    let mut words = output.split_whitespace().map(without_punctuation);
    let (value, mut unit) = quantity(words.next()?)?;
    if unit.is_empty()
        && let Some(second) = words.next()
    {
        let is_other_unit = words.next().is_none() && second.len() <= MAX_UNIT && !second.contains('=');
        if is_other_unit || UNITS.contains(&second) {
            unit = second;
        }
    }
    Some(Number { name: UNNAMED, value, unit })
}

/// Removes the brackets around a word, and the end of a sentence after it.
fn without_punctuation(word: &str) -> &str {
    word.trim_start_matches(['(', '[', '{']).trim_end_matches([')', ']', '}', ',', ';', '.', '!'])
}

/// Returns the names and values in a word such as `a=1` or `a=1,b=2`. It has none unless it consists of such pairs, so
/// neither `t=21,5` nor a URL has any.
fn pairs(word: &str) -> Vec<(&str, &str)> {
    let pairs = word.split([',', ';']).map(|part| part.split_once('='));
    let valid = pairs.map(|pair| pair.filter(|(name, value)| is_name(name) && !value.contains('=')));
    valid.collect::<Option<_>>().unwrap_or_default()
}

fn is_name(text: &str) -> bool {
    text.starts_with(|first: char| first.is_alphabetic() || first == '_')
        && text.chars().all(|letter| letter.is_alphanumeric() || ['_', '-', '.'].contains(&letter))
}

/// Reads a decimal number, and the unit that follows it directly.
fn quantity(text: &str) -> Option<(f64, &str)> {
    let end = text.rfind(|letter: char| letter.is_ascii_digit())? + 1;
    let (number, unit) = text.split_at(end);
    // C and Python write an exponent with its sign. Without one, as in `12e4`, the word is rather a hexadecimal ID.
    let is_hexadecimal = number.split_once(['e', 'E']).is_some_and(|(_, exponent)| !exponent.starts_with(['+', '-']));
    if is_hexadecimal || number.len() > MAX_NUMBER || !(unit.is_empty() || UNITS.contains(&unit)) {
        return None;
    }
    let value: f64 = number.parse().ok()?;
    if value == 0.0 {
        // This drops the sign of `-0.0`.
        return Some((0.0, unit));
    }
    // Plots store an `f32`. Its range also limits the digits of a metric, which has no exponent.
    (value as f32).is_normal().then_some((value, unit))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(output: &str) -> String {
        let shown = numbers(output).into_iter().map(|Number { name, value, unit }| format!("{name}={value}{unit}"));
        shown.collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn numbers_are_found_as_people_write_them() {
        for (output, expected) in [
            ("battery=83% celsius=21.5°C", "battery=83% celsius=21.5°C"),
            ("a=1, b=-2; c=+3.", "a=1 b=-2 c=3"),
            ("mode=auto,a=1,b=2 V", "a=1 b=2V"),
            ("too hot (t=45.2 °C)\nfan.rpm=900 now", "t=45.2°C fan.rpm=900"),
            ("small=1e-03 large=1.5E+06 zero=-0.0 half=.5", "small=0.001 large=1500000 zero=0 half=0.5"),
            ("température=20", "température=20"),
            ("reset=panic udp.rs:212 uptime=3h writes=2 rssi=-61 sent=500k", "writes=2 rssi=-61"),
            ("HTTP GET http://a/?b=1&c=2: 200 OK Output: level=7", "level=7"),
        ] {
            assert_eq!(found(output), expected, "{output}");
        }
    }

    #[test]
    fn an_output_may_begin_with_a_number() {
        for (output, expected) in [
            ("21.5 °C", "value=21.5°C"),
            ("-3", "value=-3"),
            ("83%", "value=83%"),
            ("12 µg/m³", "value=12µg/m³"),
            ("45.2 °C, which is too hot", "value=45.2°C"),
            ("3 doors are open", "value=3"),
            ("21.5 humidity=40", "value=21.5 humidity=40"),
        ] {
            assert_eq!(found(output), expected, "{output}");
        }
    }

    #[test]
    fn a_word_that_may_mean_another_number_is_no_reading() {
        for output in [
            "",
            "uptime=3h uptime=40m sent=500k free=41kB took=1.2s",
            "t=NaN t=nan t=inf t=-inf t=infinity t=1e+39 t=1e-99 t= t=- =5 5=5",
            "t=21,5 n=1,000 range=1-5 ratio=1/2 a=b=1",
            "21,5 °C",
            "ip=10.0.0.7 peer=10.0.0.7:80 ip=::1 mac=00:11:22:33:44:55 addr=0x3c id=12e4 id=12ab",
            "iccid=8949020000123456789012345",
            "lictor=0.4.0 firmware=1.10 version=2 model=2040",
            "at=2027-01-15 at=08:00 at=2027-01-15T08:00:00Z",
            "2027-01-15 was fine",
            "10.0.0.7 answers",
            "2nd floor is on",
            "no reading for more than 60 s",
            "Timed out (30s) running check",
            "TCP connect 10.0.0.7:80: Success",
            "Get \"http://a/?b=1\": connection refused",
            "HTTP GET http://a/b;c=1,d=2: 200 OK Output: <td width=100>",
            "url=http://a/?b=1,c=2",
        ] {
            assert_eq!(found(output), "", "{output}");
        }
    }
}
