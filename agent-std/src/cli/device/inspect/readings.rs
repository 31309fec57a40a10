//! The readings of a board or device, as `device list` and `device show` print them.

use agent_health::readings::{MAX_READINGS, Readings};
use serde::Serialize;
use serde_json::{Value, json};

use crate::cli::table::{columns, row};

/// A current reading, as the JSON of `device list` has it.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct ListedReading {
    check: String,
    name: String,
    pub value: f64,
    unit: String,
    /// The value with its unit.
    #[serde(skip)]
    pub text: String,
}

impl From<agent_health::readings::Reading<'_>> for ListedReading {
    fn from(reading: agent_health::readings::Reading<'_>) -> Self {
        let [check, name, unit] = [reading.check, reading.name, reading.unit].map(str::to_owned);
        ListedReading { check, name, value: reading.value, unit, text: reading.to_string() }
    }
}

/// The readings of a board, in both formats of `device show`.
pub(crate) struct ShownReadings {
    pub json: Value,
    /// A paragraph. It is empty if there is nothing to say.
    pub text: String,
}

impl From<Readings<'_>> for ShownReadings {
    fn from(readings: Readings<'_>) -> Self {
        let Readings { current, left_out, has_outdated } = &readings;
        let current =
            current.iter().map(|it| json!({"check": it.check, "name": it.name, "value": it.value, "unit": it.unit}));
        let json = json!({"current": Value::from_iter(current), "left_out": left_out, "has_outdated": has_outdated});

        let rows: Vec<_> = readings.titled().map(|(title, it)| row([&format!("  {title}"), &it.to_string()])).collect();
        let mut lines = Vec::from_iter((!rows.is_empty()).then(|| columns(&rows)));
        if *left_out > 0 {
            lines.push(format!(
                "  {left_out} left out: a board has at most {MAX_READINGS}, and their names must be short."
            ));
        }
        if *has_outdated {
            lines.push("  Those that may be out of date are not shown.".to_owned());
        }
        let text = if lines.is_empty() { String::new() } else { format!("Readings:\n{}", lines.join("\n")) };
        ShownReadings { json, text }
    }
}

#[cfg(test)]
mod tests {
    use agent_health::readings::Reading;

    use super::*;

    #[test]
    fn what_is_missing_is_said_and_a_board_cannot_control_the_terminal() {
        let reading = Reading { check: "air\u{1b}[2J", service: "", name: "value", value: 21.5, unit: "°C" };
        let shown = ShownReadings::from(Readings { current: vec![reading], left_out: 3, has_outdated: true });
        let expected = [
            "Readings:",
            "  air [2J  21.5 °C",
            "  3 left out: a board has at most 16, and their names must be short.",
            "  Those that may be out of date are not shown.",
        ];
        assert_eq!(shown.text, expected.join("\n"));
        assert_eq!([&shown.json["current"][0]["value"], &shown.json["left_out"]], [&json!(21.5), &json!(3)]);
        assert_eq!(ShownReadings::from(Readings::default()).text, "");
    }
}
