//! Tests of reading and merging files. Most of the expected messages are those of Consul 1.8.7.

use proptest::prelude::*;
use serde_json::json;

use super::*;
use crate::secret::Secret;

/// A directory that is removed when the test is over.
struct Directory(PathBuf);

impl Directory {
    fn new(name: &str, files: &[(&str, &str)]) -> Self {
        let path = std::env::temp_dir().join(format!("lictor-load-{}-{name}", std::process::id()));
        fs::create_dir_all(&path).unwrap();
        for (name, text) in files {
            fs::write(path.join(name), text).unwrap();
        }
        Directory(path)
    }

    fn load(&self, flags: FlagValues) -> Result<Loaded, String> {
        load(&Sources { paths: vec![self.0.clone()], format: None, flags })
    }
}

/// Reads and merges all sources. Invalid definitions of services and checks are errors.
fn load(sources: &Sources) -> Result<Loaded, String> {
    read_all(sources)?.whole()
}

impl Drop for Directory {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}

#[test]
fn files_are_merged_by_name_and_flags_go_around_them() {
    let directory = Directory::new(
        "merge",
        &[
            ("b.json", r#"{"datacenter": "b", "start_join": ["fb"], "node_meta": {"y": "b"}}"#),
            (
                "a.json",
                r#"{"datacenter": "a", "start_join": ["fa"], "node_meta": {"x": "a", "y": "a"}, "domain": "d"}"#,
            ),
            ("c.txt", "not read"),
        ],
    );
    let given = FlagValues {
        lists: json!({"start_join": ["flag"]}),
        scalars: json!({"domain": "flag"}),
        hcl: vec!["server = true".into()],
    };
    let loaded = directory.load(given).unwrap();
    assert_eq!(loaded.keys.datacenter, "b");
    let start_join: Vec<&str> = loaded.keys.start_join.iter().map(Secret::expose).collect();
    assert_eq!(start_join, ["flag", "fa", "fb"]);
    assert_eq!((loaded.keys.domain.as_str(), loaded.keys.server), ("flag", Some(true)));
    assert_eq!(loaded.keys.node_meta, [("x", "a"), ("y", "b")].map(|(k, v)| (k.to_owned(), v.to_owned())).into());
    assert!(loaded.warnings[0].starts_with("skipping file ") && loaded.warnings.len() == 1);
}

#[test]
fn each_file_has_a_service_of_its_own() {
    let redis = r#"{"service": {"name": "redis", "port": 1}, "check": {"name": "a", "ttl": "1s"}}"#;
    let web = r#"{"services": [{"name": "other"}], "service": {"name": "web"}}"#;
    let directory = Directory::new("services", &[("redis.json", redis), ("web.json", web)]);
    let given = FlagValues { hcl: vec![r#"service { name = "hcl" }"#.into()], ..Default::default() };
    let keys = directory.load(given).unwrap().keys;
    let names: Vec<_> = keys.services.into_iter().map(|service| service.resolve().unwrap()).collect();
    let names: Vec<_> = names.iter().map(|service| (service.name.as_str(), service.port)).collect();
    assert_eq!(names, [("redis", 1), ("other", 0), ("web", 0), ("hcl", 0)]);
    assert_eq!(keys.checks.len(), 1);
}

#[test]
fn errors_name_the_file() {
    let directory = Directory::new("errors", &[("a.json", "{nope")]);
    let text = directory.load(FlagValues::default()).unwrap_err();
    assert!(
        text.starts_with("failed to parse ")
            && text.ends_with(
                "a.json: invalid character 'n' looking for beginning of object key string at line 1 column 2"
            ),
        "{text}"
    );
    let hcl = Directory::new("hcl", &[("a.hcl", "a = \n =")]);
    assert!(hcl.load(FlagValues::default()).unwrap_err().contains("a.hcl: At 2:2: "));
    let sources = Sources { paths: vec!["/nope".into()], ..Sources::default() };
    assert_eq!(load(&sources).unwrap_err(), "config: Open failed on /nope. open /nope: no such file or directory");
}

#[test]
fn a_wrong_definition_is_left_out_and_named() {
    let directory = Directory::new(
        "wrong",
        &[
            ("a.json", r#"{"services": [{"name": "good", "port": 1}, {"name": "bad", "port": "1"}, null]}"#),
            ("b.hcl", "check {\n name = \"old\"\n script = \"x\"\n}\ncheck {\n name = \"new\"\n ttl = \"1s\"\n}"),
            ("c.json", r#"{"SERVICE": {"name": "good", "weights": {"warning": 2}, "check": {"ttl": "x"}}}"#),
        ],
    );
    let sources = Sources { paths: vec![directory.0.clone()], ..Sources::default() };
    let written = read_all(&sources).unwrap();
    let at = |file: &str| directory.0.join(file).display().to_string();
    let wanted = [
        format!(
            "{}: services[1] \"bad\": 'services[1].port' expected type 'int', got unconvertible type 'string'",
            at("a.json")
        ),
        format!("{}: services[2]: Missing service name", at("a.json")),
        format!("{}: check[0] \"old\": invalid config key check[0].script", at("b.hcl")),
        format!("{}: SERVICE \"good\": ttl: invalid duration: \"x\": time: invalid duration \"x\"", at("c.json")),
    ];
    assert_eq!(written.definitions.refused, wanted);
    assert_eq!((written.keys.services.len(), written.keys.checks.len()), (1, 1));
    assert_eq!(written.definitions.file_of_service("good"), Some(at("a.json").as_str()));
    assert!(written.whole().unwrap_err().starts_with("4 errors occurred:\n\t* "));
    assert!(load(&sources).is_err());

    let unknown = Directory::new("unknown", &[("a.json", r#"{"bogus": 1, "service": {"name": "a", "foo": 1}}"#)]);
    let why = unknown.load(FlagValues::default()).unwrap_err();
    assert!(why.contains("invalid config key bogus") && why.contains("invalid config key service.foo"), "{why}");
}

/// In a registration over HTTP, the single check comes before the list.
#[test]
fn the_single_check_of_a_service_follows_its_list() {
    let text = r#"{"service": {"name": "a", "check": {"ttl": "1s", "name": "one"}, "checks": [{"ttl": "1s", "name": "two"}]}}"#;
    let directory = Directory::new("order", &[("a.json", text)]);
    let mut settings = directory.load(FlagValues::default()).unwrap();
    let service = settings.keys.services.remove(0).resolve().unwrap();
    let names: Vec<_> = service.checks.iter().map(|check| (&*check.id, &*check.name)).collect();
    assert_eq!(names, [("service:a:1", "two"), ("service:a:2", "one")]);
}

#[test]
fn long_causes_are_truncated() {
    let meta = format!(r#"{{"service": {{"name": "a", "meta": {{"k": "{}"}}}}}}"#, "ä".repeat(9000));
    let directory = Directory::new("long", &[("a.json", &meta)]);
    let written = read_all(&Sources { paths: vec![directory.0.clone()], ..Sources::default() }).unwrap();
    let [why] = &written.definitions.refused[..] else { panic!("{:?}", written.definitions) };
    assert!(why.contains("Invalid Service Meta") && why.contains("ä…") && why.len() < 1000, "{why}");
}

#[test]
fn definitions_that_are_taken_with_a_warning() {
    let mesh = r#"{"name": "p", "kind": "ingress-gateway"}"#;
    let twice = r#"{"name": "web", "check": {"http": "http://u:word@x:y/", "interval": "1s"}}"#;
    let text = format!(r#"{{"services": [{mesh}, {{"name": "web"}}, {twice}]}}"#);
    let directory = Directory::new("warned", &[("a.json", &text)]);
    let loaded = directory.load(FlagValues::default()).unwrap();
    let has = |wanted: &[&str]| {
        let found = loaded.warnings.iter().any(|warning| wanted.iter().all(|part| warning.contains(part)));
        assert!(found, "{wanted:?}: {:?}", loaded.warnings);
    };
    has(&["services[0] \"p\"", "needs Envoy"]);
    has(&["a.json: services[2] \"web\"", "its id \"web\" is taken in", "the last definition counts"]);
    has(&["services[2] \"web\"", "\"service:web\" stays critical", "invalid port"]);
    assert!(loaded.warnings.len() == 3 && !format!("{:?}", loaded.warnings).contains("word"));
}

#[test]
fn files_may_be_empty_and_come_from_windows() {
    for (format, text) in [(Format::Json, "{\"domain\": \"ä\"}\r\n"), (Format::Hcl, "domain = \"ä\"\r\n")] {
        for empty in ["", " \r\n\t\n", "\u{feff}"] {
            assert_eq!(parse(empty.as_bytes(), format), Ok(json!({})));
        }
        let utf16: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for bytes in [&[b"\xef\xbb\xbf", text.as_bytes()].concat(), &[b"\xff\xfe", &utf16[..]].concat()] {
            assert_eq!(parse(bytes, format), Ok(json!({"domain": "ä"})));
        }
        assert!(parse(b"\n\xe4", format).unwrap_err().starts_with("line 2 has the byte 0xE4"));
    }
}

/// Consul reads such files, and replaces the letters without a word.
#[test]
fn json_may_contain_latin_1() {
    let directory = Directory::new("latin-1", &[("b.json", r#"{"node_meta": {"path": "\udcf6"}}"#)]);
    let text = b"{\"node_meta\": {\n\"place\": \"K\xf6ln\"}}";
    fs::write(directory.0.join("a.json"), text).unwrap();
    let loaded = directory.load(FlagValues::default()).unwrap();
    assert_eq!(
        loaded.keys.node_meta,
        [("path", "\u{fffd}"), ("place", "K\u{fffd}ln")].map(|(k, v)| (k.into(), v.into())).into()
    );
    let [warning] = &loaded.warnings[..] else { panic!("{:?}", loaded.warnings) };
    assert!(warning.contains("a.json: line 2 has the byte 0xF6, which is not UTF-8"), "{warning}");
}

#[test]
fn broken_json_is_named_with_its_line() {
    for (text, why) in [
        ("{\n\"a\": 1,\n}", "string at line 3 column 1: there is a comma too many before it"),
        ("{\n// a\n}", "string at line 2 column 1: JSON has no comments"),
        ("{\"a\": 1", "unexpected end of JSON input at line 1 column 7"),
        ("[{\"name\": \"web\"}]", "the file is a list: put settings, or services and their list, into { … }"),
    ] {
        let said = parse(text.as_bytes(), Format::Json).unwrap_err();
        assert!(said.ends_with(why), "{said}");
    }
}

#[test]
fn problems_read_like_consuls() {
    assert_eq!(
        parse(br#"{"bogus": 1}"#, Format::Json).unwrap_err(),
        "1 error occurred:\n\t* invalid config key bogus\n\n"
    );
    assert_eq!(parse(br#"{"server": "yes"}"#, Format::Json).unwrap_err(), {
        "1 error(s) decoding:\n\n* 'server' expected type 'bool', got unconvertible type 'string'"
    });
    assert_eq!(parse(br#"{"partition": "a"}"#, Format::Json).unwrap_err(), {
        "1 error occurred:\n\t* config key partition is not implemented yet by lictor\n\n"
    });
}

/// Consul 1.8.7 accepts this too.
#[test]
fn blocks_of_hcl_are_lists_where_lists_belong() {
    let text = r#"
        ports { dns = 0 }
        node_meta { rack = "r1" }
        retry_join = ["a"]
        service { name = "a" port = 80 check { ttl = "5s" } }
        services { name = "b" checks { ttl = "1s" } }
        services { name = "c" }
        config_entries { bootstrap { kind = "proxy-defaults" } }
    "#;
    let value = parse(text.as_bytes(), Format::Hcl).unwrap();
    assert_eq!(value["services"], json!([{"name": "b", "checks": [{"ttl": "1s"}]}, {"name": "c"}]));
    assert_eq!(value["config_entries"], json!({"bootstrap": [{"kind": "proxy-defaults"}]}));
    let keys = Loaded::from_json(value).unwrap().keys;
    assert_eq!((keys.ports.dns, keys.node_meta["rack"].as_str()), (0, "r1"));
}

#[test]
fn a_format_can_be_forced() {
    let directory = Directory::new("forced", &[("conf", r#"{"domain": "x"}"#)]);
    let load = |format: &str| {
        load(&Sources { paths: vec![directory.0.join("conf")], format: Some(format.into()), ..Sources::default() })
    };
    assert_eq!(load("json").unwrap().keys.domain, "x");
    assert_eq!(load("xml").unwrap_err(), "config: -config-format must be either 'hcl' or 'json'");
}

fn json() -> impl Strategy<Value = Value> {
    let names = || proptest::sample::select(schema::FILE).prop_map(|key| key.name.to_owned());
    let leaf = prop_oneof![
        any::<bool>().prop_map(Value::from),
        any::<i64>().prop_map(Value::from),
        "[a-z0-9.:-]{0,8}".prop_map(Value::from),
        Just(Value::Null),
    ];
    leaf.prop_recursive(3, 24, 4, move |inner| {
        prop_oneof![
            proptest::collection::vec(inner.clone(), 0..4).prop_map(Value::from),
            proptest::collection::vec((prop_oneof![names(), "[a-z_]{1,6}".boxed()], inner), 0..4)
                .prop_map(|pairs| Value::Object(pairs.into_iter().collect())),
        ]
    })
}

proptest! {
    /// Every value that passes the schema also fits the typed structs, and resolving it never panics.
    #[test]
    fn the_schema_and_the_structs_agree(value in json()) {
        if let Ok(value) = parse(value.to_string().as_bytes(), Format::Json) {
            let loaded = Loaded::from_json(value).expect("a map");
            let problems = format!("{:?}", loaded.problems);
            prop_assert!(!problems.contains("invalid type"), "{problems}");
            let _ = crate::Settings::resolve(loaded, false);
        }
    }

    #[test]
    fn any_bytes_are_survived(text in proptest::collection::vec(any::<u8>(), 0..64)) {
        let _ = (parse(&text, Format::Json), parse(&text, Format::Hcl));
    }
}

#[test]
fn a_machine_folder_inside_the_config_directory_is_named() {
    let directory = Directory::new("misplaced", &[]);
    let warnings = || read_all(&Sources { paths: vec![directory.0.clone()], ..Sources::default() }).unwrap().warnings;
    fs::create_dir(directory.0.join("server-1")).unwrap();
    fs::write(directory.0.join("server-1/agent.hcl"), "").unwrap();
    assert!(warnings().concat().contains("agent.hcl is not read"));
    fs::write(directory.0.join("agent.hcl"), "").unwrap();
    assert!(warnings().is_empty());
}
