//! `device provision -each`: a table with one board on each line, as spreadsheets save it.

mod rows;

use std::collections::{BTreeMap, HashMap};

use agent_config::load::encoding;
use rows::{Cell, Row};
use serde_json::{Map, Value, json};

/// Maximum length of a table in bytes: some 10,000 boards.
pub const MOST: u64 = 1 << 20;

/// What word processors put in the place of typed quotes.
const CURLY_QUOTES: [char; 3] = ['“', '”', '„'];

/// What a column sets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Column<'a> {
    /// A field of the settings with a text.
    Text(&'static str),
    /// A part of `network`.
    Network(&'static str),
    /// The node metadata with this key.
    Meta(&'a str),
    /// `seeds`, separated by spaces.
    Seeds,
    /// The ACL token.
    Token,
    /// The password of the first Wi-Fi network (0), or of the second one (1).
    WifiPassword(usize),
    /// The key of a device that sleeps.
    Key,
    /// The site to which the token is bound.
    Site,
    /// `remote`, as yes or no.
    Remote,
}

/// Names of columns, without spaces, hyphens and underscores, and in small letters.
const COLUMNS: [(&str, Column<'_>); 21] = [
    ("name", Column::Text("name")),
    ("nodename", Column::Text("name")),
    ("nodeid", Column::Text("node_id")),
    ("datacenter", Column::Text("datacenter")),
    ("advertise", Column::Text("advertise")),
    ("wifi", Column::Text("wifi")),
    ("secondwifi", Column::Text("second_wifi")),
    ("address", Column::Network("address")),
    ("ip", Column::Network("address")),
    ("ipaddress", Column::Network("address")),
    ("gateway", Column::Network("gateway")),
    ("dns", Column::Network("dns")),
    ("seeds", Column::Seeds),
    ("token", Column::Token),
    ("acltoken", Column::Token),
    ("wifipassword", Column::WifiPassword(0)),
    ("secondwifipassword", Column::WifiPassword(1)),
    ("key", Column::Key),
    ("site", Column::Site),
    ("remote", Column::Remote),
    ("heartbeat", Column::Text("heartbeat")),
];

/// What people and spreadsheets write for yes, in small letters. Spreadsheets save a boolean in the user's language.
const YES: [&str; 13] =
    ["yes", "y", "true", "1", "x", "remote", "ja", "wahr", "waar", "oui", "vrai", "verdadero", "vero"];
/// The same for no.
const NO: [&str; 12] = ["no", "n", "false", "0", "-", "gossip", "nein", "falsch", "onwaar", "non", "faux", "falso"];

/// One board.
#[derive(Debug, PartialEq, Eq)]
pub struct Board {
    /// Its line in the table, for messages.
    pub line: usize,
    pub name: String,
    /// Its settings as JSON: those for all boards, with what its line says.
    pub settings: String,
    /// Its own cells, by the names of their settings, such as `wifi` or `node_meta.room`.
    pub cells: BTreeMap<String, String>,
    /// `None`: the one for all boards.
    pub token: Option<String>,
    pub wifi_passwords: [Option<String>; 2],
    /// Only devices that sleep have one.
    pub key: Option<String>,
    /// Its cell in the column `site`, which may have any text.
    pub site: Option<String>,
}

/// The boards of a table, and the names of columns that mean nothing here.
#[derive(Debug, PartialEq, Eq)]
pub struct Table {
    pub boards: Vec<Board>,
    pub ignored: Vec<String>,
    /// Whether there is a column for the keys of sleeping devices.
    pub has_keys: bool,
    /// The lines in which blanks were removed from an unquoted Wi-Fi name or password.
    pub trimmed: Vec<usize>,
}

/// Reads a table. `common` are the settings for all boards. An empty cell leaves them as they are.
///
/// # Errors
/// Names the line and what is wrong with it.
pub fn read(bytes: &[u8], common: &Map<String, Value>) -> Result<Table, String> {
    let rows = rows::split(&encoding::decode(bytes)?)?;
    let (header, rows) = rows.split_first().ok_or("the table is empty, so it has no board")?;
    let names: Vec<&str> = header.cells.iter().map(|cell| cell.text.trim()).collect();
    let columns = columns(&names).map_err(|error| format!("line {}: {error}", header.line))?;
    let ignored = names.iter().zip(&columns).filter(|(name, column)| column.is_none() && !name.is_empty());
    let ignored = ignored.map(|(name, _)| (*name).to_owned()).collect();
    let (mut boards, mut trimmed) = (Vec::new(), Vec::new());
    for &Row { line, ref cells } in rows {
        let (record, is_trimmed) = values(cells, &columns).map_err(|error| format!("line {line}, {error}"))?;
        trimmed.extend(is_trimmed.then_some(line));
        let board = board(&record, &columns, common.clone()).map_err(|error| format!("line {line}: {error}"))?;
        if record == names {
            return Err(format!("line {line}: it repeats the names of the columns. Remove it"));
        }
        if board.name.starts_with('#') || cells.len() == 1 && !cells[0].is_quoted && board.name.contains([',', ';']) {
            return Err(format!("line {line}: it is a comment, or has another separator than the first row"));
        }
        boards.push(Board { line, ..board });
    }
    if boards.is_empty() {
        return Err("the table has no board below the names of its columns".to_owned());
    }
    different(&boards)?;
    Ok(Table { boards, ignored, has_keys: columns.contains(&Some(Column::Key)), trimmed })
}

/// Returns the cells without the blanks around them. These may belong to a Wi-Fi name or password, so they stay there if the
/// cell is quoted. Also returns whether such a cell has lost blanks.
fn values<'a>(cells: &'a [Cell], columns: &[Option<Column<'_>>]) -> Result<(Vec<&'a str>, bool), String> {
    let (mut values, mut is_trimmed) = (Vec::new(), false);
    for (number, Cell { text, is_quoted }) in cells.iter().enumerate() {
        let refuse = |why: &str| Err(format!("column {}: {why}", number + 1));
        let column = columns.get(number).copied().flatten();
        let is_wifi = matches!(column, Some(Column::Text("wifi" | "second_wifi") | Column::WifiPassword(_)));
        let value = if is_wifi && *is_quoted { text } else { text.trim() };
        if !matches!(column, None | Some(Column::Meta(_) | Column::Site)) && value.contains(char::is_control) {
            return refuse("the cell has a line break or another control character");
        }
        if is_wifi && !is_quoted && value.starts_with(CURLY_QUOTES) && value.ends_with(CURLY_QUOTES) {
            return refuse("the cell is in curly quotes. Replace them with \", or put \" around them to keep them");
        }
        is_trimmed |= is_wifi && !value.is_empty() && value != text;
        values.push(value);
    }
    Ok((values, is_trimmed))
}

/// What each column sets.
fn columns<'a>(names: &[&'a str]) -> Result<Vec<Option<Column<'a>>>, String> {
    let plain = |name: &str| name.to_lowercase().replace([' ', '-', '_'], "");
    let find = |name: &str| COLUMNS.iter().find(|known| known.0 == plain(name)).map(|known| known.1);
    let columns: Vec<_> = (names.iter())
        .map(|name| match name.split_once(['.', ':']) {
            Some((field, key)) if ["meta", "nodemeta"].contains(&plain(field).as_str()) => {
                Some(Column::Meta(key.trim()))
            }
            _ => find(name),
        })
        .collect();
    let mut seen = HashMap::new();
    for (name, column) in names.iter().zip(&columns) {
        if let Some(other) = column.and_then(|column| seen.insert(column, name)) {
            return Err(format!("the columns {other:?} and {name:?} mean the same"));
        }
    }
    if !seen.contains_key(&Column::Text("name")) {
        // The row is not shown, because it may be that of a board, with its secrets.
        return Err(
            "the first row must name the columns, and one of them \"name\". Separate them with commas, semicolons \
                    or tabs, and remove any title above them"
                .to_owned(),
        );
    }
    Ok(columns)
}

/// One line of the table.
fn board(record: &[&str], columns: &[Option<Column<'_>>], mut settings: Map<String, Value>) -> Result<Board, String> {
    if let Some(cell) = record.iter().skip(columns.len()).find(|cell| !cell.is_empty()) {
        // It may be the rest of a password with a separator.
        let is_secret = |column: &Column<'_>| matches!(column, Column::Token | Column::WifiPassword(_) | Column::Key);
        let cell = if columns.iter().flatten().any(is_secret) { "a cell".to_owned() } else { format!("{cell:?}") };
        return Err(format!("{cell} has no column. Put a text with a separator between quotes"));
    }
    let (mut token, mut wifi_passwords, mut key) = (None, [None, None], None);
    let (mut site, mut cells) = (None, BTreeMap::new());
    for (&cell, column) in record.iter().zip(columns).filter(|(cell, _)| !cell.is_empty()) {
        match column {
            None => {}
            Some(Column::Text(field)) => {
                settings.insert((*field).to_owned(), json!(cell));
                cells.insert((*field).to_owned(), cell.to_owned());
            }
            Some(Column::Remote) => {
                let is_remote = is_yes(cell).ok_or_else(|| format!("remote is {cell:?}: write yes or no"))?;
                settings.insert("remote".to_owned(), json!(is_remote));
                cells.insert("remote".to_owned(), is_remote.to_string());
            }
            Some(Column::Network(part)) => set_network(&mut settings, part, cell)?,
            Some(Column::Meta(key)) => {
                let field = if settings.contains_key("meta") { "meta" } else { "node_meta" };
                // `Input::parse` refuses a value that is no object.
                if let Value::Object(meta) = settings.entry(field).or_insert_with(|| json!({})) {
                    meta.insert((*key).to_owned(), json!(cell));
                }
                cells.insert(format!("node_meta.{key}"), cell.to_owned());
            }
            Some(Column::Seeds) => {
                let seeds: Vec<_> = cell.split([' ', ',', ';']).filter(|seed| !seed.is_empty()).collect();
                settings.insert("seeds".to_owned(), json!(seeds));
            }
            Some(Column::Token) => token = Some(cell.to_owned()),
            Some(Column::WifiPassword(index)) => wifi_passwords[*index] = Some(cell.to_owned()),
            Some(Column::Key) => key = Some(cell.to_owned()),
            Some(Column::Site) => site = Some(cell.to_owned()),
        }
    }
    // A name for all boards would be no name for one of them.
    let has_name =
        |(cell, column): (&str, &Option<Column<'_>>)| *column == Some(Column::Text("name")) && !cell.is_empty();
    let name =
        settings.get("name").and_then(Value::as_str).filter(|_| record.iter().copied().zip(columns).any(has_name));
    let name = name.ok_or("there is no name")?.to_owned();
    if name.contains(['/', '\\']) || name.starts_with('.') {
        return Err(format!("{name:?} cannot be the name of a file"));
    }
    Ok(Board { line: 0, name, settings: Value::Object(settings).to_string(), cells, token, wifi_passwords, key, site })
}

fn is_yes(cell: &str) -> Option<bool> {
    let word = cell.to_lowercase();
    let is_yes = YES.contains(&word.as_str());
    (is_yes || NO.contains(&word.as_str())).then_some(is_yes)
}

/// Sets a part of `network`, which is "dhcp" or missing if only the table has addresses. An address without a prefix gets
/// that of the address for all boards.
fn set_network(settings: &mut Map<String, Value>, part: &str, cell: &str) -> Result<(), String> {
    let network = settings.entry("network").or_insert_with(|| json!({}));
    if !network.is_object() {
        *network = json!({});
    }
    let mut value = cell.to_owned();
    if part == "address" && !cell.contains('/') {
        let prefix = network["address"].as_str().and_then(|address| address.split_once('/'));
        let (_, prefix) = prefix.ok_or_else(|| format!("the address {cell} needs a prefix, as in {cell}/24"))?;
        value = format!("{cell}/{prefix}");
    }
    network[part] = json!(value);
    Ok(())
}

/// Refuses two boards with the same name, ID or address, which is what a copied line looks like.
fn different(boards: &[Board]) -> Result<(), String> {
    let mut seen = HashMap::new();
    for board in boards {
        let settings: Value = serde_json::from_str(&board.settings).map_err(|error| error.to_string())?;
        let text = |value: &Value| value.as_str().map(str::to_lowercase);
        for (what, value) in [
            ("name", text(&settings["name"])),
            ("node ID", text(&settings["node_id"])),
            ("address", text(&settings["network"]["address"])),
        ] {
            let Some(value) = value.filter(|value| !value.is_empty()) else { continue };
            // Each site has its own private addresses.
            let scope = if what == "address" { board.site.as_deref().map(str::to_lowercase) } else { None };
            if let Some(first) = seen.insert((what, scope, value.clone()), board.line) {
                return Err(format!("lines {first} and {} have the same {what}, {value}", board.line));
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn boards(text: &str, common: Value) -> Result<Table, String> {
        read(text.as_bytes(), common.as_object().unwrap())
    }

    #[test]
    fn a_table_is_read_as_spreadsheets_save_it() {
        let plain = "name,address,token\nnorth,10.0.0.7/24,abc\nsouth,10.0.0.8/24,\n";
        let wanted = boards(plain, json!({ "wifi": "barn" })).unwrap();
        assert_eq!((wanted.boards.len(), wanted.boards[0].token.as_deref()), (2, Some("abc")));
        assert_eq!((wanted.boards[1].line, &wanted.boards[1].token), (3, &None));
        let settings: Value = serde_json::from_str(&wanted.boards[0].settings).unwrap();
        assert_eq!(settings, json!({ "name": "north", "network": { "address": "10.0.0.7/24" }, "wifi": "barn" }));
        for text in [
            "\u{feff}Name;IP Address;ACL_Token\r\nnorth;10.0.0.7/24;abc\r\nsouth;10.0.0.8/24;\r\n",
            " NAME \tIp\tToken\nnorth \t 10.0.0.7/24\tabc\nsouth\t10.0.0.8/24\t\n",
            "\"name\",\"address\",\"token\"\n\"north\",\"10.0.0.7/24\",\"abc\"\n\"south\",\"10.0.0.8/24\",\"\"",
        ] {
            assert_eq!(boards(text, json!({ "wifi": "barn" })).unwrap(), wanted, "{text}");
        }
        let utf16: Vec<u8> = plain.replace(',', "\t").encode_utf16().flat_map(u16::to_le_bytes).collect();
        let common = json!({ "wifi": "barn" });
        assert_eq!(read(&[b"\xff\xfe", &utf16[..]].concat(), common.as_object().unwrap()).unwrap(), wanted);
    }

    #[test]
    fn lines_count_as_in_the_file_and_empty_ones_are_left_out() {
        let table = boards("sep=;\r\nname;room\r\n;;\r\n\r\nnorth;attic;\r\n", json!({})).unwrap();
        assert_eq!((table.boards.len(), table.boards[0].line), (1, 5));
        assert_eq!(table.ignored, ["room"]);
    }

    #[test]
    fn blanks_of_wifi_cells_stay_between_quotes() {
        let text = "name,wifi,wifi_password\n\" a \",\"sky \",\" open \"\"sesame\"\n\nb, sky ,twelve hens\nc,sky, \n";
        let table = boards(text, json!({})).unwrap();
        let [a, b, c] = &table.boards[..] else { panic!("{table:?}") };
        assert_eq!((a.name.as_str(), a.wifi_passwords[0].as_deref()), ("a", Some(" open \"sesame")));
        assert!(a.settings.contains("\"sky \"") && b.settings.contains("\"sky\""), "{table:?}");
        assert_eq!((&c.wifi_passwords[0], &table.trimmed[..]), (&None, &[4][..]));
        let error = boards("name,wifi_password\na,open,sesame\n", json!({})).unwrap_err();
        assert!(error.contains("no column") && !error.contains("sesame"), "{error}");
    }

    #[test]
    fn rows_that_are_no_boards_are_refused() {
        for row in ["name,meta.room", "south;attic", "#south,attic"] {
            let error = boards(&format!("name,meta.room\nnorth,hall\n{row}\n"), json!({})).unwrap_err();
            assert!(error.starts_with("line 3: "), "{error}");
        }
    }

    #[test]
    fn blanks_around_quotes_belong_to_no_cell() {
        let text = "name, \"wifi\", wifi_password, notes\nnorth, \"Home Net\" ,\t\"correct, horse\", 19\" rack\n";
        let table = boards(text, json!({})).unwrap();
        assert_eq!(table.boards[0].settings, json!({ "name": "north", "wifi": "Home Net" }).to_string());
        assert_eq!((table.boards[0].wifi_passwords[0].as_deref(), table.trimmed.len()), (Some("correct, horse"), 0));
    }

    #[test]
    fn a_line_adds_to_the_settings_for_all_boards() {
        let common = json!({ "network": { "address": "10.0.0.0/16", "gateway": "10.0.0.1" }, "seeds": ["10.0.0.2"] });
        let table = boards("name,ip,seeds\nnorth,10.0.3.7,\nsouth,10.0.3.8,a b\n", common).unwrap();
        let settings = |board: usize| serde_json::from_str::<Value>(&table.boards[board].settings).unwrap();
        assert_eq!(settings(0)["network"], json!({ "address": "10.0.3.7/16", "gateway": "10.0.0.1" }));
        assert_eq!((&settings(0)["seeds"], &settings(1)["seeds"]), (&json!(["10.0.0.2"]), &json!(["a", "b"])));
    }

    #[test]
    fn what_is_wrong_is_named_with_its_line() {
        for (text, wanted) in [
            ("", "no board"),
            ("name\n", "no board"),
            ("north,10.0.0.7/24\nsouth,10.0.0.8/24\n", "must name the columns"),
            ("name,node-name\na,b\n", "mean the same"),
            ("name,ip\nnorth,10.0.0.7\n", "line 2: the address 10.0.0.7 needs a prefix"),
            ("name,ip\nnorth,10.0.0.7/24\n,10.0.0.8/24\n", "line 3: there is no name"),
            ("name,ip\nnorth,10.0.0.7/24\nNorth,10.0.0.8/24\n", "lines 2 and 3 have the same name, north"),
            ("name,ip\nnorth,10.0.0.7/24\nsouth,10.0.0.7/24\n", "the same address"),
            ("name,seeds\nnorth,a,b\n", "line 2: \"b\" has no column"),
            ("name,notes\nnorth,\"sesame\nsouth,hall\n", "line 2, column 2: a quote is never closed"),
            ("name,notes\nnorth,\"sesame\nsouth,\"hall\"\n", "line 2, column 2: a quote is not closed at the end"),
            ("name,wifi\nnorth,\"open \"sesame\"\"\n", "line 2, column 2: a quote is not closed at the end"),
            ("name,notes\nnorth,hall\nsouth,\"\nwest,\"\n", "line 3: a quote only closes in line 4"),
            ("name,wifi_password\nnorth, “sesame”\n", "line 2, column 2: the cell is in curly quotes"),
            ("name,wifi_password\nnorth,\"sesame\n\"\n", "line 2, column 2: the cell has a line break"),
            ("\nnorth,sesame\n", "line 2: the first row must name the columns"),
            ("name,remote\nnorth,WAHR\nsouth,maybe\n", "line 3: remote is \"maybe\": write yes or no"),
            ("name\n../north\n", "cannot be the name of a file"),
        ] {
            let error = boards(text, json!({})).unwrap_err();
            assert!(error.contains(wanted) && !error.contains("sesame"), "{text}: {error}");
        }
        let error = read(b"name\nK\xfcche\n", &Map::new()).unwrap_err();
        assert!(error.contains("line 2") && error.contains("save it as UTF-8"), "{error}");
    }
}
