//! Tests of `device provision` that need no cluster. `tests/tests/servers/acls.rs` has those with one.

use agent_base::product::Product;

use crate::cli::tests::run_with;

const KEY: &str = "pUqJrVyVRj5jsiYEkM/tFQYfWyJIv4s3XkvDwy7Cu5s=";

#[test]
fn the_image_is_private_and_can_be_shown() {
    use std::os::unix::fs::PermissionsExt;

    let folder = tempfile::tempdir().unwrap();
    let path = |name: &str| folder.path().join(name).display().to_string();
    std::fs::write(path("key"), KEY).unwrap();
    let args =
        ["device", "provision", &format!("-out={}", path("image")), &format!("-encrypt-file={}", path("key")), "-"];
    let ran = run_with(Product::Lictor, &args, &[], r#"{"name": "north"}"#);
    assert_eq!((ran.code, ran.err.as_str()), (0, ""), "{ran:?}");
    assert_eq!(std::fs::metadata(path("image")).unwrap().permissions().mode() & 0o777, 0o600);
    let ran = run_with(Product::Lictor, &["device", "show", &path("image")], &[], "");
    assert!(ran.out.contains("north") && !ran.out.contains("pUqJ"), "{ran:?}");
}

#[test]
fn a_device_that_sleeps_has_a_key_of_its_own() {
    use agent_embedded::{provision::Settings, sleeping::Device};

    let folder = tempfile::tempdir().unwrap();
    let path = |name: &str| folder.path().join(name).display().to_string();
    std::fs::write(path("door.key"), [9; 32]).unwrap();
    std::fs::write(path("doors.csv"), format!("name,key\nback-door,{KEY}\n")).unwrap();
    let (one, all, table) = (
        format!("-out={}", path("door.img")),
        format!("-out={}", path("doors")),
        format!("-each={}", path("doors.csv")),
    );
    let key = format!("-key-file={}", path("door.key"));
    for args in [&["device", "provision", &one, &key, "-"][..], &["device", "provision", &all, &table]] {
        let ran = run_with(Product::Lictor, args, &[], r#"{"name": "door"}"#);
        assert_eq!((ran.code, ran.err.as_str()), (0, ""), "{ran:?}");
    }
    for (image, name, first) in [("door.img", "door", 9), ("doors/back-door.img", "back-door", 0xa5)] {
        let page = std::fs::read(path(image)).unwrap();
        let device = Device::from_settings(&Settings::decode(&page).ok().unwrap()).unwrap();
        assert_eq!((device.name, device.key[0]), (name, first));
    }
    let ran = run_with(Product::Lictor, &["device", "provision", &one, &key, "-encrypt-file=x", "-"], &[], "{}");
    assert!(ran.err.starts_with("-key-file is for sleeping devices"), "{ran:?}");
}

#[test]
fn a_second_network_comes_from_the_table_or_flags_and_is_never_dropped() {
    use agent_embedded::provision::{MoreSettings, Wifi, format_of};

    let folder = tempfile::tempdir().unwrap();
    let path = |name: &str| folder.path().join(name).display().to_string();
    let provision =
        |flags: &[&str], input| run_with(Product::Lictor, &[&["device", "provision"], flags].concat(), &[], input);
    std::fs::write(
        path("boards.csv"),
        "name,wifi,Second Wi-Fi,second_wifi_password\na,barn,shed,seven goats\nb,barn,,\n",
    )
    .unwrap();
    std::fs::write(path("board.json"), r#"{"name": "c", "wifi": "barn", "second_wifi": "shed"}"#).unwrap();
    std::fs::write(path("door.key"), [9; 32]).unwrap();
    let (each, all, one) =
        (format!("-each={}", path("boards.csv")), format!("-out={}", path("")), format!("-out={}", path("c.img")));
    let (file, key, password) =
        (path("board.json"), format!("-key-file={}", path("door.key")), "-second-wifi-password-file=-");

    for flags in [&[&*each, &all][..], &[&one, password, &file]] {
        let ran = provision(flags, "seven goats\n");
        assert_eq!((ran.code, ran.err.as_str()), (0, ""), "{ran:?}");
    }
    let [a, b, c] = ["a.img", "b.img", "c.img"].map(|name| std::fs::read(path(name)).unwrap());
    for image in [a, c] {
        assert_eq!(MoreSettings::decode(&image).unwrap().second_wifi, Wifi { name: "shed", password: "seven goats" });
    }
    assert_eq!(format_of(&b), Some(5));

    for (flags, input, cause) in [
        (&[&*one, &file][..], "", "pass the password of the second"),
        (&[&one, password, &file], "goats", "second_wifi: the password"),
        (&[&one, password, "-wifi-password-file=-", &file], "seven goats", "only one of the files"),
        (&[&one, password, &key, &file], "seven goats", "a sleeping device has only one"),
        (&[&each, &all, "-second-wifi=stable"], "", "-second-wifi contradicts the column second_wifi"),
        (&[&each, &all, password], "eight goats", "contradicts the column second_wifi_password"),
    ] {
        let ran = provision(flags, input);
        assert!(ran.code == 1 && ran.err.contains(cause) && !ran.err.contains("goats"), "{ran:?}");
    }
}

#[test]
fn node_metadata_comes_from_the_file_the_table_and_flags() {
    let folder = tempfile::tempdir().unwrap();
    let path = |name: &str| folder.path().join(name).display().to_string();
    std::fs::write(path("boards.csv"), "name,Meta.room,node_meta:floor\nnorth,Küche,\nsouth,,2\n").unwrap();
    let (each, out) = (format!("-each={}", path("boards.csv")), format!("-out={}", path("images")));
    let common = r#"{"meta": {"floor": 1, "site": "old"}, "services": [{"name": "door", "port": 80}]}"#;
    let provision = |flag| run_with(Product::Lictor, &["device", "provision", &each, &out, flag, "-"], &[], common);
    let ran = provision("-node-meta=site:farm:2");
    assert_eq!((ran.code, ran.err.lines().count()), (0, 2), "{ran:?}");
    assert!(ran.err.contains("line 2 binds no token to a site"), "{ran:?}");
    for (image, meta) in [
        ("images/north.img", serde_json::json!({"floor": "1", "room": "Küche", "site": "farm:2"})),
        ("images/south.img", serde_json::json!({"floor": "2", "site": "farm:2"})),
    ] {
        let shown = run_with(Product::Lictor, &["device", "show", "-format=json", &path(image)], &[], "");
        let shown: serde_json::Value = serde_json::from_str(&shown.out).unwrap();
        assert_eq!((&shown["node_meta"], &shown["services"][0]["name"]), (&meta, &"door".into()));
    }
    assert!(provision("-node-meta=attic").err.contains("write key:value"));
    assert!(provision("-node-meta=release:7").err.contains("line 2: node_meta: the key \"release\" is reserved"));
}

#[test]
fn each_board_of_a_table_gets_an_image() {
    let folder = tempfile::tempdir().unwrap();
    let path = |name: &str| folder.path().join(name).display().to_string();
    std::fs::write(
        path("boards.csv"),
        "Name;Token;Room\r\nnorth;8c9f7b3e-0000-4000-8000-000000000007;attic\r\nsouth;;\r\n",
    )
    .unwrap();
    let (each, out) = (format!("-each={}", path("boards.csv")), format!("-out={}", path("images")));
    let ran = run_with(Product::Lictor, &["device", "provision", &each, &out, "-"], &[], r#"{"wifi": "barn"}"#);
    let warning = "Warning: these columns are ignored: Room. For node metadata, name a column like meta.room\n";
    assert_eq!((ran.code, ran.err.as_str()), (0, warning), "{ran:?}");
    let shown = run_with(Product::Lictor, &["device", "show", &path("images/north.img")], &[], "");
    assert!(shown.out.contains("north") && shown.out.contains("barn"), "{shown:?}");

    std::fs::write(path("boards.csv"), "name,node_id\neast,\nwest,7\n").unwrap();
    let ran = run_with(Product::Lictor, &["device", "provision", &each, &out], &[], "");
    assert!(ran.code == 1 && ran.err.contains("line 3: ") && ran.err.contains("UUID"), "{ran:?}");
    assert!(!std::path::Path::new(&path("images/east.img")).exists(), "all boards are checked first");
}

#[test]
fn usage() {
    let lictor = |args: &[&str], input| run_with(Product::Lictor, args, &[], input);
    assert_eq!(lictor(&["device", "provision"], "").code, 1);
    assert!(lictor(&["device", "provision", "-"], "{}").err.starts_with("One of -out and -port"));
    let ran = lictor(&["device", "provision", "-out=x", "-token-file=-", "-"], "{}");
    assert_eq!(ran.err, "Standard input can be only one of the files\n");
}

/// Runs the command with a file that has this content. `FILE` and `OUT` in `flags` stand for paths. Returns the exit
/// code, the messages, and whether something was written.
fn provision(flags: &[&str], content: &str) -> (u8, String, bool) {
    let folder = tempfile::tempdir().unwrap();
    let (file, out) = (folder.path().join("file"), folder.path().join("out"));
    std::fs::write(&file, content).unwrap();
    let fill = |flag: &&str| flag.replace("FILE", file.to_str().unwrap()).replace("OUT", out.to_str().unwrap());
    let flags: Vec<String> = ["device", "provision", "-out=OUT"].iter().chain(flags).map(fill).collect();
    let ran = run_with(Product::Lictor, &flags.iter().map(String::as_str).collect::<Vec<_>>(), &[], "{}");
    (ran.code, ran.err, out.exists())
}

#[test]
fn an_image_that_cannot_work_is_not_written() {
    let other = "AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8=";
    let table = |row: &str| format!("name,key\r\ndoor-1,{KEY}\r\n{row}\r\n");
    assert_eq!(provision(&["-each=FILE"], &table(&format!("door-2,{other}"))), (0, String::new(), true));
    for (flags, content, why) in [
        (&["-token-file=FILE", "-"][..], "AccessorID: 1\nSecretID: hens\n".to_owned(), "only the value of SecretID"),
        (&["-token-file=FILE", "-"], "\n".to_owned(), "it is empty"),
        (&["-encrypt-file=FILE", "-"], String::new(), "it is empty"),
        (&["-encrypt-file=FILE", "-token-file=FILE", "-"], KEY.to_owned(), "it has the gossip key"),
        (&["-key-file=FILE", "-"], KEY.to_owned(), "cannot be the name of a device"),
        (&["-each=FILE"], table("door-2,"), "line 3: there is no key"),
        (&["-each=FILE"], table(&format!("door-2,{KEY}")), "line 3: it has the same key as line 2"),
        (&["-each=FILE"], table(&format!("Door 2,{other}")), "line 3: \"Door 2\" cannot be the name"),
        (&["-each=FILE"], table("door-2,AAECAwQFBgcICQoLDA0ODw=="), "line 3: it is not a device key"),
        (&["-each=FILE"], table("door-2,AAECAwQFBgcICQoLDA0ODxAREhMUFRYX"), "line 3: it is not a device key"),
    ] {
        let (code, messages, is_written) = provision(flags, &content);
        assert!(code == 1 && messages.contains(why) && !is_written, "{content}: {messages}");
        assert!(!messages.contains("hens") && !messages.contains(KEY), "{messages}");
    }
}

#[test]
fn doubtful_settings_cause_a_warning() {
    for (flags, content, why) in [
        (&["-token-file=FILE", "-"][..], "hens", "is not a UUID"),
        (&["FILE"], r#"{"name": "Door 1"}"#, "will not be discoverable"),
        (&["FILE"], r#"{"services": [{"name": "my door"}]}"#, "DNS cannot find the service"),
        (&["FILE"], r#"{"network": {"address": "10.0.0.7/24", "gateway": "10.0.1.1"}}"#, "outside the board's subnet"),
        (&["-each=FILE"], "name,wifi\nnorth,barn \n", "line 2: blanks around"),
    ] {
        let (code, messages, is_written) = provision(flags, content);
        assert!(code == 0 && messages.contains(why) && is_written, "{content}: {messages}");
    }
}

#[test]
fn a_flag_without_effect_is_refused() {
    for (flags, why) in [
        (&["-service=thermo", "-encrypt-file=FILE", "-"][..], "-service needs -cluster"),
        (&["-token=hens", "-cluster=", "-"], "-token needs -cluster"),
        (&["-replace", "-"], "You have no cluster yet"),
        (&["-cluster=OUT", "-encrypt-file=FILE", "oven"], "remove -encrypt-file"),
        (&["-cluster=OUT", "-replace", "-keep-token", "oven"], "choose one"),
        (&["-cluster=OUT", "-service=thermo:80", "oven"], "the name of one service"),
        (&["-cluster=OUT", "oven"], "there is no such directory"),
        (&["-each=FILE", "-advertise=127.0.0.2:8301"], "advertise is a column"),
    ] {
        let (code, messages, is_written) = provision(flags, "");
        assert!(code == 1 && messages.contains(why) && !is_written, "{flags:?}: {messages}");
    }
}
