//! Parses HCL 1, the language of Consul's configuration files, into JSON values. No crate does this: the existing ones
//! read HCL 2, which refuses quoted names and evaluates `${…}`.
//!
//! ```text
//! object: { name [name…] ( "=" value | "{" object "}" ) [","] }     name: word or "text"
//! value:  true, false, number, "text", <<END text END, "[" value "," … "]", "{" object "}"
//! ```
//!
//! Several names in a row stand for nested objects. If a name occurs again in the same object, lists and objects are
//! joined into one list, and any other value replaces the earlier one. A mixture of the two is an error.
//!
//! A configuration file that begins with a brace is JSON, but these rules apply to it, too. As in Consul, commas may be
//! missing in it, and a comma may follow the last item.

use std::borrow::Cow;

use serde_json::{Map, Value};

/// Limit of nested objects and lists: far more than in any real file, and far less than a thread's stack can hold.
const MAX_DEPTH: u32 = 64;

/// Reads a whole text: HCL, or strict JSON when it begins with a brace.
///
/// # Errors
/// The message says what is wrong, at which line and character.
pub fn parse(text: &str) -> Result<Value, String> {
    let text = text.strip_prefix('\u{feff}').unwrap_or(text);
    if text.trim_start().starts_with('{') {
        return serde_json::from_str(text).map_err(|error| crate::go_json::sentence(text.as_bytes(), &error));
    }
    parse_file(text)
}

/// Reads a configuration file. Unlike [`parse`], this also applies the rules of HCL to JSON.
///
/// # Errors
/// As for [`parse`].
pub fn parse_file(text: &str) -> Result<Value, String> {
    // Like Consul, convert the line ends of Windows everywhere, even within strings and heredocs.
    let text = if text.contains("\r\n") { Cow::Owned(text.replace("\r\n", "\n")) } else { Cow::Borrowed(text) };
    let text = text.strip_prefix('\u{feff}').unwrap_or(&text);
    let is_json = text.trim_start().starts_with('{');
    let mut reader = Reader { text, at: 0, is_json, is_cut_off: false };
    let object = if is_json { reader.json() } else { reader.object(None, MAX_DEPTH) };
    object.map(Value::Object).map_err(|why| {
        let before = text.get(..reader.at).unwrap_or(text);
        let line = before.rsplit('\n').next().unwrap_or_default();
        // Consul counts the end of the file as one more character.
        let end = usize::from(!is_json && reader.is_cut_off);
        format!("At {}:{}: {why}", before.matches('\n').count() + 1, line.chars().count() + 1 + end)
    })
}

/// The parsed value, or what is wrong at the position of the reader.
type Parsed<T> = Result<T, String>;

struct Reader<'a> {
    text: &'a str,
    at: usize,
    is_json: bool,
    /// The text has ended inside a block.
    is_cut_off: bool,
}

impl<'a> Reader<'a> {
    fn rest(&self) -> &'a str {
        self.text.get(self.at..).unwrap_or_default()
    }

    /// Skips blanks and comments. Returns the next character without consuming it.
    fn peek(&mut self) -> Parsed<Option<char>> {
        loop {
            let rest = self.rest();
            let trimmed = rest.trim_start();
            self.at += rest.len() - trimmed.len();
            if self.is_json && trimmed.starts_with(['#', '/']) {
                return Err("JSON has no comments: remove this one, or write the file in HCL".into());
            } else if trimmed.starts_with('#') || trimmed.starts_with("//") {
                self.at += trimmed.find('\n').unwrap_or(trimmed.len());
            } else if let Some(text) = trimmed.strip_prefix("/*") {
                // Look for the end only after the first two characters, because `/*/` is not a complete comment.
                self.at += text.find("*/").ok_or("comment not terminated")? + 4;
            } else {
                return Ok(trimmed.chars().next());
            }
        }
    }

    /// Consumes the next character if it is `wanted`, and returns whether it was.
    fn takes(&mut self, wanted: char) -> Parsed<bool> {
        let is_next = self.peek()? == Some(wanted);
        self.at += if is_next { wanted.len_utf8() } else { 0 };
        Ok(is_next)
    }

    /// Consumes the longest run of characters that `belongs` accepts.
    fn word(&mut self, belongs: impl Fn(char) -> bool) -> &'a str {
        let rest = self.rest();
        let word = &rest[..rest.find(|c| !belongs(c)).unwrap_or(rest.len())];
        self.at += word.len();
        word
    }

    /// Whether the next word is true or false.
    fn is_bool(&self) -> bool {
        let rest = self.rest();
        let word = &rest[..rest.find(|c: char| !is_letter(c) && !c.is_ascii_digit()).unwrap_or(rest.len())];
        ["true", "false"].contains(&word)
    }

    /// Reads a whole file in JSON, which is one object.
    fn json(&mut self) -> Parsed<Map<String, Value>> {
        self.takes('{')?;
        let object = self.object(Some('}'), MAX_DEPTH)?;
        match self.peek()? {
            None => Ok(object),
            Some(c) => Err(format!("expected the end of the file, got {c:?}")),
        }
    }

    /// Reads an object up to `end`, or up to the end of the file if `end` is `None`.
    fn object(&mut self, end: Option<char>, depth: u32) -> Parsed<Map<String, Value>> {
        let mut object = Map::new();
        loop {
            let next = self.peek()?;
            if next == end {
                self.at += end.map_or(0, char::len_utf8);
                return Ok(object);
            }
            if next.is_none() {
                self.is_cut_off = true;
                return Err("object expected closing RBRACE got: EOF".into());
            }
            let begin = self.at;
            let mut names = vec![self.name()?];
            let mut value = loop {
                match self.peek()? {
                    Some(':') if self.is_json => {
                        self.at += 1;
                        break self.value(depth)?;
                    }
                    _ if self.is_json => return Err("expected a colon".into()),
                    // A line without `=`, and its next line.
                    Some('=') if names.len() > 1 => return Err("nested object expected: LBRACE got: ASSIGN".into()),
                    Some('=') => {
                        self.at += 1;
                        break self.value(depth)?;
                    }
                    Some('t' | 'f') if self.is_bool() => {
                        return Err("expected: IDENT | STRING | ASSIGN | LBRACE got: BOOL".into());
                    }
                    Some('{') => break self.value(depth)?,
                    Some(c) if c == '"' || is_letter(c) => names.push(self.name()?),
                    _ => return Err("expected start of object ('{') or assignment ('=')".into()),
                }
            };
            if names.len() > MAX_DEPTH as usize {
                return Err("too many names in a row".into());
            }
            for name in names.drain(1..).rev() {
                value = Value::Object(Map::from_iter([(name, value)]));
            }
            if let Err(why) = add(&mut object, names.remove(0), value) {
                self.at = begin;
                return Err(why);
            }
            self.takes(',')?;
        }
    }

    fn name(&mut self) -> Parsed<String> {
        match self.peek()? {
            Some('"') => self.string(),
            Some(c) if self.is_json => Err(format!("expected a name in quotes, got {c:?}")),
            Some(c) if is_letter(c) => Ok(self.word(|c| is_letter(c) || c.is_numeric() || "-.".contains(c)).into()),
            Some(c) => Err(format!("expected a name, got {c:?}")),
            None => Err("expected a name, got the end".into()),
        }
    }

    fn value(&mut self, depth: u32) -> Parsed<Value> {
        let below = depth.checked_sub(1).ok_or("nested too deep")?;
        match self.peek()? {
            Some('"') => Ok(self.string()?.into()),
            Some('{') => {
                self.at += 1;
                Ok(Value::Object(self.object(Some('}'), below)?))
            }
            Some('[') => {
                self.at += 1;
                let mut items = Vec::new();
                while !self.takes(']')? {
                    // Surplus commas have no meaning.
                    if self.takes(',')? {
                        continue;
                    }
                    items.push(self.value(below)?);
                    if !self.takes(',')? && self.peek()? != Some(']') {
                        return Err("error parsing list, expected comma or list end".into());
                    }
                }
                Ok(items.into())
            }
            Some('<') if !self.is_json => Ok(self.heredoc()?.into()),
            Some(c) if c == '-' || c.is_ascii_digit() => self.number(),
            _ => {
                let begin = self.at;
                match self.word(|c| is_letter(c) || c.is_numeric()) {
                    "true" => Ok(true.into()),
                    "false" => Ok(false.into()),
                    "null" if self.is_json => Ok(Value::Null),
                    _ => {
                        self.at = begin;
                        let found = self.rest().split_whitespace().next().unwrap_or_default();
                        Err(format!("expected a value, got {}", quoted(found)))
                    }
                }
            }
        }
    }

    fn number(&mut self) -> Parsed<Value> {
        let begin = self.at;
        let word = self.word(|c| c.is_ascii_alphanumeric() || "+-.".contains(c));
        let (sign, digits) = word.strip_prefix('-').map_or((1, word), |digits| (-1, digits));
        let hexadecimal = digits.strip_prefix("0x").or_else(|| digits.strip_prefix("0X"));
        let whole = match hexadecimal {
            Some(digits) => i64::from_str_radix(digits, 16).ok().and_then(|number| number.checked_mul(sign)),
            None if digits.len() > 1 && digits.bytes().all(|byte| byte.is_ascii_digit()) && digits.starts_with('0') => {
                i64::from_str_radix(digits, 8).ok().and_then(|number| number.checked_mul(sign))
            }
            None => word.parse().ok(),
        };
        let number = whole.map(Value::from).or_else(|| {
            let float = word.parse::<f64>().ok().filter(|_| digits.starts_with(|c: char| c.is_ascii_digit()))?;
            serde_json::Number::from_f64(float).map(Value::Number)
        });
        number.ok_or_else(|| {
            self.at = begin;
            // Take the whole word up to the next space. If it is long, it may be a key, and then no part of it is
            // shown.
            let found = self.rest().split_whitespace().next().unwrap_or_default();
            format!("{} is no number", quoted(found))
        })
    }

    /// Reads a quoted string. Quotes within `${…}` do not end it, and the text in there is not changed, because other
    /// programs interpret it.
    fn string(&mut self) -> Parsed<String> {
        if self.is_json {
            return self.json_string();
        }
        let (begin, mut text, mut braces) = (self.at, String::new(), 0_usize);
        self.at += 1;
        let unended = |reader: &mut Self| {
            reader.at = begin;
            "literal not terminated".to_owned()
        };
        loop {
            let rest = self.rest();
            let Some(c) = rest.chars().next().filter(|c| *c != '\n' || braces > 0) else { return Err(unended(self)) };
            self.at += c.len_utf8();
            match c {
                '$' if braces == 0 && rest.starts_with("${") => {
                    self.at += 1;
                    braces = 1;
                    text.push_str("${");
                }
                '"' if braces == 0 => return Ok(text),
                '\\' if braces == 0 => text.push(self.escape()?),
                c => {
                    braces = match c {
                        '{' if braces > 0 => braces + 1,
                        '}' => braces.saturating_sub(1),
                        _ => braces,
                    };
                    text.push(c);
                }
            }
        }
    }

    fn json_string(&mut self) -> Parsed<String> {
        let (rest, mut escaped) = (self.rest(), false);
        let end = rest.bytes().skip(1).position(|byte| {
            let ends = byte == b'"' && !escaped;
            escaped = byte == b'\\' && !escaped;
            ends
        });
        let text = &rest[..end.ok_or("literal not terminated")? + 2];
        let value = serde_json::from_str(text).map_err(|error| error.to_string())?;
        self.at += text.len();
        Ok(value)
    }

    /// Reads the rest of an escape sequence, after the backslash.
    fn escape(&mut self) -> Parsed<char> {
        let rest = self.rest();
        let c = rest.chars().next().ok_or("literal not terminated")?;
        let code = |skip: usize, digits: usize, radix: u32| {
            let digits = rest.get(skip..skip + digits)?;
            char::from_u32(u32::from_str_radix(digits, radix).ok()?)
        };
        let (found, len) = match c {
            'n' => (Some('\n'), 1),
            't' => (Some('\t'), 1),
            'r' => (Some('\r'), 1),
            'a' => (Some('\u{7}'), 1),
            'b' => (Some('\u{8}'), 1),
            'f' => (Some('\u{c}'), 1),
            'v' => (Some('\u{b}'), 1),
            '"' | '\\' => (Some(c), 1),
            'x' => (code(1, 2, 16), 3),
            'u' => (code(1, 4, 16), 5),
            'U' => (code(1, 8, 16), 9),
            '0'..='7' => (code(0, 3, 8), 3),
            _ => (None, 0),
        };
        let found = found.ok_or("illegal char escape")?;
        self.at += len;
        Ok(found)
    }

    /// Reads a heredoc: `<<END`, lines, `END`. With `<<-`, the indentation of the last line is removed from the other
    /// lines if all of them have it.
    fn heredoc(&mut self) -> Parsed<String> {
        let begin = self.at;
        let (first, rest) = self.rest().split_once('\n').ok_or("heredoc not terminated")?;
        let end = first.strip_prefix("<<").ok_or("expected a value, got \"<\"")?.trim_end();
        let (is_indented, end) = end.strip_prefix('-').map_or((false, end), |end| (true, end));
        if end.is_empty() {
            return Err("heredoc without a word that ends it".into());
        }
        self.at += first.len() + 1;
        let mut lines = Vec::new();
        for line in rest.split_inclusive('\n') {
            self.at += line.len();
            if line.trim() == end {
                // The line break after the last line is not part of the heredoc.
                self.at -= line.len() - line.trim_end().len();
                let indent = if is_indented { &line[..line.len() - line.trim_start().len()] } else { "" };
                let all = lines.iter().all(|line: &&str| line.starts_with(indent));
                return Ok(lines.into_iter().map(|line| if all { &line[indent.len()..] } else { line }).collect());
            }
            lines.push(line);
        }
        self.at = begin;
        Err("heredoc not terminated".into())
    }
}

/// Quotes a word for an error message. A long one may be a key or a token whose quotes are missing, and messages reach
/// the log.
fn quoted(word: &str) -> String {
    const LONGEST: usize = 8;
    if word.len() > LONGEST { "a long word without quotes".into() } else { format!("{word:?}") }
}

fn is_letter(c: char) -> bool {
    c.is_alphabetic() || c == '_'
}

fn add(object: &mut Map<String, Value>, name: String, value: Value) -> Parsed<()> {
    let is_one = |value: &Value| !matches!(value, Value::Array(_) | Value::Object(_));
    let Some(known) = object.get_mut(&name) else {
        object.insert(name, value);
        return Ok(());
    };
    if is_one(known) && is_one(&value) {
        *known = value;
        return Ok(());
    }
    if is_one(known) || is_one(&value) {
        return Err(format!("{name:?} is given twice, as one value and as a list or block: give it once"));
    }
    if known.is_object() {
        *known = Value::Array(vec![known.take()]);
    }
    if let Value::Array(known) = known {
        match value {
            Value::Array(more) => known.extend(more),
            one => known.push(one),
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::json;

    use super::*;

    /// The expected value is what `consul config write` 1.8.7 stores for the same text.
    #[test]
    fn as_consul_reads_it() {
        let text = r#"# comment
Kind = "proxy-defaults" // another
name = "global" /* and
one more */
Config {
  a { b = 1 }
  a { b = 2 }
  c = { d = "x" }
  l = [1, 2.5, "a", { e = 1 }, [1],]
  hex = 0x10
  octal = 010
  neg = -3
  exp = 1e3
  t = true
  "quoted key" = "q\n\"\\ \u00e9 ${var.x("y")} "
  doc = <<EOF
line1
  line2
EOF
  ind = <<-EOT
    a
      b
    EOT
  lab "x" "y" { z = 1 }
  dup = 1, dup = 2 f = "same line"
  joined = [1] joined = [[2],, "a"] joined { o = 1 }
  mixed { o = 1 } mixed = [{ o = 2 }, { o = 3 }]
}
"#;
        let config = json!({
            "a": [{"b": 1}, {"b": 2}], "c": {"d": "x"}, "l": [1, 2.5, "a", {"e": 1}, [1]], "hex": 16, "octal": 8,
            "neg": -3, "exp": 1000.0, "t": true, "quoted key": "q\n\"\\ é ${var.x(\"y\")} ", "doc": "line1\n  line2\n",
            "ind": "a\n  b\n", "lab": {"x": {"y": {"z": 1}}}, "dup": 2, "f": "same line",
            "joined": [1, [2], "a", {"o": 1}], "mixed": [{"o": 1}, {"o": 2}, {"o": 3}],
        });
        assert_eq!(parse(text), Ok(json!({"Kind": "proxy-defaults", "name": "global", "Config": config})));
        assert_eq!(parse(" {\"a\": 1}"), Ok(json!({"a": 1})));
        for empty in ["", " \r\n\t", "\u{feff}", "# nothing"] {
            assert_eq!(parse(empty), Ok(json!({})));
        }
    }

    #[test]
    fn line_ends_of_windows_are_line_ends() {
        let text = "a = <<EOF\r\none\r\ntwo\r\nEOF\r\nb = <<-E\r\n  x\r\n  E\r\n# c\r\nc = \"${x\r\n}\"\r\n";
        assert_eq!(parse(text), Ok(json!({"a": "one\ntwo\n", "b": "x\n", "c": "${x\n}"})));
        assert_eq!(parse(text), parse(&text.replace("\r\n", "\n")));
    }

    /// Consul 1.8.7 reads these files in the same way.
    #[test]
    fn json_in_an_hcl_file_follows_the_rules_of_hcl() {
        let text = r#"{"a": ["x",], "a": ["y"], "b": {"c": -1.5} "d": [{"e": "\u00e4${x \"}\/"}], "d": {"f": true},}"#;
        assert_eq!(
            parse_file(text),
            Ok(json!({"a": ["x", "y"], "b": {"c": -1.5}, "d": [{"e": "ä${x \"}/"}, {"f": true}]}))
        );
        for (text, why) in [
            ("{\n  // why\n}", "At 2:3: JSON has no comments: remove this one, or write the file in HCL"),
            ("{ports {}}", "At 1:2: expected a name in quotes, got 'p'"),
            (r#"{"a" = 1}"#, "At 1:6: expected a colon"),
            (r#"{"a": 1"#, "At 1:8: object expected closing RBRACE got: EOF"),
            (r#"{"a": 1} x"#, "At 1:10: expected the end of the file, got 'x'"),
        ] {
            assert_eq!(parse_file(text), Err(why.to_owned()), "{text}");
        }
    }

    #[test]
    fn errors_say_where() {
        for (text, why) in [
            ("Kind = \"a", "At 1:8: literal not terminated"),
            ("a = 1\nb = [1", "At 2:7: error parsing list, expected comma or list end"),
            ("server true\nport = 1", "At 1:8: expected: IDENT | STRING | ASSIGN | LBRACE got: BOOL"),
            ("a b\nc = 1", "At 2:3: nested object expected: LBRACE got: ASSIGN"),
            ("Kind \"a\"", "At 1:9: expected start of object ('{') or assignment ('=')"),
            ("a { b = 1", "At 1:11: object expected closing RBRACE got: EOF"),
            ("a = 1 }", "At 1:7: expected a name, got '}'"),
            ("a = <<E\nx", "At 1:5: heredoc not terminated"),
            ("a = 1x", "At 1:5: \"1x\" is no number"),
            ("a = \"\\q\"", "At 1:7: illegal char escape"),
            ("/* a", "At 1:1: comment not terminated"),
            ("/*/ a = 1", "At 1:1: comment not terminated"),
            ("a = 1\n a = [2]", "At 2:2: \"a\" is given twice, as one value and as a list or block: give it once"),
            ("a { b = 1 }\na = 5", "At 2:1: \"a\" is given twice, as one value and as a list or block: give it once"),
        ] {
            assert_eq!(parse(text), Err(why.to_owned()), "{text}");
        }
        assert!(parse("a = foo").unwrap_err().contains("got \"foo\""));
        for (text, why) in [
            ("encrypt = pUqJrVyVRj5jsiYEkM/tFQ==", "At 1:11: expected a value, got a long word without quotes"),
            ("encrypt = 9UqJ/VyVRj5jsiYEkM/tFQ==", "At 1:11: a long word without quotes is no number"),
            ("agent = 4be56c77-82ef-4d7b-a5a1-6a3e5b1f4f0d", "At 1:9: a long word without quotes is no number"),
        ] {
            assert_eq!(parse(text), Err(why.to_owned()), "{text}");
        }
        assert!(parse(&"a {".repeat(100)).unwrap_err().ends_with("nested too deep"));
        assert!(parse(&format!("a = {}", "[".repeat(100_000))).unwrap_err().ends_with("nested too deep"));
    }

    proptest! {
        #[test]
        fn any_text_is_survived(text in r#"([a-c"=\{\}\[\],\n <$\\#/*0-9.é-]|<<-?E\n){0,40}"#) {
            let _ = parse(&text);
        }
    }
}
