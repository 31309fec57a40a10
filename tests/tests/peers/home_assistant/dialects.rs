//! The ways in which an availability topic says "available" and "not available".

use serde_json::{Value, json};

/// Stands for the time of day in a message, in seconds since 1970.
pub const NOW: &str = "<now>";

pub struct Dialect {
    pub template: Option<String>,
    /// `payload_available` and `payload_not_available`, unless they have their defaults.
    pub payloads: Option<[Value; 2]>,
    /// The messages for available and for not available.
    pub messages: [&'static str; 2],
}

/// Messages that a topic does not expect. Some make its template fail, and some still mean something.
pub const ODD: [&str; 14] = [
    "",
    "garbage",
    "online",
    "offline",
    "Offline",
    " offline",
    "{}",
    "null",
    "12",
    "[1]",
    r#"{"state":null}"#,
    r#"{"state":"ONLINE","n":"7"}"#,
    r#"{"n":null}"#,
    r#"{"n":2.5,"state":false}"#,
];

const STATES: [&str; 2] = [r#"{"state":"online"}"#, r#"{"state":"offline"}"#];
const NUMBERS: [&str; 2] = [r#"{"n":9}"#, r#"{"n":-1}"#];
const TIMES: [&str; 2] = [NOW, "0"];
const DATES: [&str; 2] = ["2199-03-04T05:06:07+02:00", "2001-03-04 05:06:07Z"];

/// Conditions for "available", with messages for which they hold and do not.
const CONDITIONS: &[(&str, [&str; 2])] = &[
    ("value_json.mqtt.connected", [r#"{"mqtt":{"connected":true}}"#, r#"{"mqtt":{"connected":false}}"#]),
    ("value_json.n > 5", NUMBERS),
    ("value_json.n < 0", [NUMBERS[1], NUMBERS[0]]),
    ("value_json.n - 1 >= 2 + 0.5", NUMBERS),
    ("value_json.n | int > 5", NUMBERS),
    ("value_json.n | int(0) > 5", NUMBERS),
    ("value_json.n | float(default=0) > 2", NUMBERS),
    ("value_json.n is defined and value_json.n is not none", [NUMBERS[0], "{}"]),
    ("value_json.n | is_defined | abs > 5", NUMBERS),
    ("value_json.n is number and value_json.n % 3 == 0", NUMBERS),
    ("value_json.get('n', 0) > 0", NUMBERS),
    ("'n' in value_json.keys()", [NUMBERS[0], STATES[0]]),
    ("value_json.values() | list | contains(9)", NUMBERS),
    ("value_json.list.0 == 1", [r#"{"list":[1,0]}"#, r#"{"list":[0,1]}"#]),
    ("max(value_json) > 5 and min(3, 4) == 3", ["[1,9]", "[1,2]"]),
    ("(value_json | to_json) == '{\"n\":9}'", NUMBERS),
    ("(value | from_json).n == 9", NUMBERS),
    ("is_number(value) and float(value) > 1", ["3.3", "nan"]),
    ("value is is_number", ["1e3", "many"]),
    ("int(value, 0) > 0", ["4.7", "none"]),
    ("value | int(base=16) | bitwise_and(4)", ["0x1c", "0b"]),
    ("value | round(1) == 2.7", ["2.675", "2.75"]),
    ("value | round == 2", ["2.5", "3.5"]),
    ("value | round(0, 'floor', 0) == 2", ["2.9", "x"]),
    ("value | multiply(2) | add(1) > 9", ["5", "4"]),
    ("value | sqrt | clamp(0, 5) + log(value, 10) > 4", ["100", "4"]),
    ("value_json | average > 2", ["[1,9]", "[1,2]"]),
    ("value | bool(false)", ["ON", "disable"]),
    ("value | regex_match('ok|ready')", ["ready now", "not ready"]),
    ("value is match('^UP\\\\d', ignorecase=True)", ["up7", "upx"]),
    ("value is search('up$')", ["link up", "up?"]),
    ("value | regex_findall_index('v=(\\\\d+)') | int > 3", ["a v=12", "v=1"]),
    ("value | regex_findall('o') | length == 2", ["good", "bad"]),
    ("value.lower().startswith(('con', 'ready'))", ["Connected", "lost"]),
    ("value.split(',')[0].strip() in ['1', 'up']", [" up ,x", "0,1"]),
    ("value | slugify == 'all_good'", ["All good!", "Not good"]),
    ("now() - (value | int(0) | as_datetime) < timedelta(days=1)", TIMES),
    ("(utcnow() - as_datetime(value)).total_seconds() < 86400", TIMES),
    ("as_datetime(value) + as_timedelta('PT24H') + as_timedelta('00:10:00') > now()", TIMES),
    ("as_timestamp(now()) - value | float(0) < 86400", TIMES),
    ("as_datetime(value) + timedelta(hours=30) > now()", DATES),
    ("as_timestamp(value, 0) > now().timestamp()", DATES),
    ("(as_datetime(value) | as_local).year > 2100", DATES),
    ("strptime(value, '%d.%m.%Y %H:%M%z') > today_at('03:00')", ["04.03.2199 05:06+0200", "04.03.2001 05:06+01:00"]),
    ("value | int | timestamp_custom('%Y', false) != '1970'", TIMES),
    ("value | int | timestamp_utc != '1970-01-01T00:00:00+00:00'", TIMES),
];

/// Whole templates that return `online` or `offline`.
const TEMPLATES: &[(&str, [&str; 2])] = &[
    ("{{ value_json.state }}", STATES),
    ("{{value_json['state']|lower}}", STATES),
    ("{{ value_json.state | default('offline') }}", [STATES[0], "{}"]),
    ("{{ value_json.state }}", ["online", "offline"]),
    (" {{ value }} ", [" online\n", "offline "]),
    ("{{ iif(value_json.n, 'online', 'offline', 'offline') }}", [NUMBERS[0], r#"{"n":null}"#]),
    ("{{ value | regex_replace('^is (\\\\w+)$', '\\\\1line') }}", ["is on", "is off"]),
    ("{{ {'1': 'online', '0': 'offline'}.get(value) }}", ["1", "0"]),
    ("{% set n = value_json.n %}\n{% if n > 0 %}\n online\n{% elif n <= 0 %}offline{% endif %}", NUMBERS),
    ("{% for key, n in value_json.items() %}{{ 'on' if n == 9 else 'off' }}line{% break %}{% endfor %}", NUMBERS),
    ("{{ '{}line'.format(value) }}", ["on", "off"]),
];

pub fn all() -> Vec<Dialect> {
    let plain = |payloads, messages| Dialect { template: None, payloads, messages };
    let mut all = vec![
        plain(None, ["online", "offline"]),
        plain(Some([json!("Online"), json!("Offline")]), ["Online", "Offline"]),
        plain(Some([json!(1), json!(0)]), ["1", "0"]),
        plain(Some([json!(true), json!(false)]), ["True", "False"]),
        plain(Some([json!(1.5), json!("")]), ["1.5", ""]),
        Dialect {
            template: Some("{{ value_json.state }}".to_owned()),
            payloads: Some([json!(true), json!(false)]),
            messages: [r#"{"state":true}"#, r#"{"state":false}"#],
        },
    ];
    let conditions =
        CONDITIONS.iter().map(|(test, messages)| (format!("{{{{ 'online' if {test} else 'offline' }}}}"), messages));
    let templates = conditions.chain(TEMPLATES.iter().map(|(template, messages)| (template.to_string(), messages)));
    all.extend(templates.map(|(template, messages)| Dialect {
        template: Some(template),
        payloads: None,
        messages: *messages,
    }));
    all
}
