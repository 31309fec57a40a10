//! Tests `cluster create` in a folder that has machines already.

use std::{
    fs::{self, File},
    time::{Duration, SystemTime},
};

use agent_base::product::Product;
use serde_json::{Value, json};
use tempfile::TempDir;

use super::folder;
use crate::cli::tests::{Ran, run_with};

struct Folder(TempDir);

impl Folder {
    fn new() -> Folder {
        Folder(tempfile::tempdir().unwrap())
    }

    /// Runs the command with the servers 10.0.0.N.
    fn run(&self, servers: &[u8], more: &[&str]) -> Ran {
        let mut flags: Vec<String> = servers.iter().map(|host| format!("-server=s{host}=10.0.0.{host}")).collect();
        flags.push(format!("-dir={}", self.0.path().display()));
        let flags: Vec<&str> = flags.iter().map(String::as_str).collect();
        run_with(Product::Lictor, &[&["cluster", "create"], &flags[..], more].concat(), &[], "")
    }

    fn create(&self, servers: &[u8], more: &[&str]) -> String {
        let ran = self.run(servers, more);
        assert_eq!(ran.code, 0, "{ran:?}");
        ran.out
    }

    fn values(&self, name: &str) -> Value {
        folder::configs(self.0.path()).unwrap().into_iter().find(|config| config.name == name).unwrap().values
    }

    fn edit(&self, name: &str, old: &str, new: &str) {
        let path = self.0.path().join(name).join("agent.hcl");
        let text = fs::read_to_string(&path).unwrap();
        assert!(text.contains(old), "{old}");
        fs::write(&path, text.replace(old, new)).unwrap();
    }
}

fn addresses(hosts: &[u8]) -> Value {
    hosts.iter().map(|host| format!("10.0.0.{host}")).collect()
}

#[test]
fn servers_begin_a_cluster_only_if_no_others_can_hold_it() {
    // The servers of each run, and `bootstrap_expect` and `retry_join` after the last one.
    for (runs, expect, join) in [
        (&[&[1][..], &[1, 2, 3]][..], 3, &[1, 2, 3][..]),
        (&[&[1, 2, 3], &[1, 2, 4]], 3, &[1, 2, 4]),
        (&[&[1, 2, 3, 4, 5], &[1, 2, 3]], 3, &[1, 2, 3]),
        (&[&[1], &[2]], 0, &[2, 1]),
        (&[&[1, 2, 3], &[1]], 0, &[1, 2, 3]),
        (&[&[1, 2, 3], &[4, 5, 6]], 0, &[4, 5, 6, 1, 2, 3]),
        (&[&[1], &[1, 2, 3], &[2, 3, 4]], 0, &[2, 3, 4, 1]),
        (&[&[1], &[1, 2, 3], &[1, 2, 4]], 0, &[1, 2, 4, 3]),
        (&[&[1, 2, 3], &[1, 2, 4], &[1, 4, 5]], 0, &[1, 4, 5, 2, 3]),
        (&[&[1, 2, 3], &[1], &[1, 2, 3]], 3, &[1, 2, 3]),
    ] {
        let (folder, last) = (Folder::new(), runs[runs.len() - 1]);
        for servers in runs {
            folder.create(servers, &["-client=web=10.0.0.9"]);
        }
        for config in folder::configs(folder.0.path()).unwrap() {
            let is_listed = last.iter().any(|host| config.name == format!("s{host}"));
            let expect = config.is_server().then_some(if is_listed { expect } else { 0 });
            assert_eq!(config.bootstrap_expect(), expect, "{runs:?} {}", config.name);
            let (mut seeds, mut wanted) = (config.retry_join(), join.to_vec());
            seeds.sort();
            wanted.sort_unstable();
            assert_eq!(json!(seeds), addresses(&wanted), "{runs:?} {}", config.name);
        }
        assert!(!folder.create(last, &["-client=web=10.0.0.9"]).contains("Updated"), "{runs:?}");
    }
}

#[test]
fn only_the_flag_declares_former_servers_gone() {
    let folder = Folder::new();
    folder.create(&[1], &[]);
    fs::remove_dir_all(folder.0.path().join("s1")).unwrap();
    assert!(folder.create(&[2], &[]).contains("may still run on 10.0.0.1"));
    for flags in [&["-bootstrap"][..], &[]] {
        folder.create(&[2], flags);
        assert_eq!(folder.values("s2")["bootstrap_expect"], 1);
        assert_eq!(folder.values("s2")["retry_join"], addresses(&[2]));
    }
}

#[test]
fn a_folder_that_an_earlier_release_has_grown_is_repaired() {
    let folder = Folder::new();
    folder.create(&[1, 2, 3], &[]);
    fs::remove_file(folder.0.path().join("dc1-servers.txt")).unwrap();
    folder.edit("s1", "bootstrap_expect = 3", "bootstrap_expect = 1 # mine");
    folder.edit("s1", ", \"10.0.0.2\", \"10.0.0.3\"]", ", \"mine.example\"]");
    let said = folder.create(&[1, 2, 3], &[]);
    assert!(said.contains("bootstrap a second one: s1\n"), "{said}");
    assert_eq!(folder.values("s1")["retry_join"], json!(["10.0.0.1", "10.0.0.2", "10.0.0.3", "mine.example"]));
    let text = fs::read_to_string(folder.0.path().join("s1/agent.hcl")).unwrap();
    assert!(text.contains("bootstrap_expect = 3 # mine"));
}

#[test]
fn a_new_machine_gets_the_settings_of_its_cluster() {
    let folder = Folder::new();
    folder.create(&[1], &["-datacenter=home", "-data-dir=/srv/lictor", "-config-dir=/opt/etc"]);
    folder.create(&[1], &["-client=web=10.0.0.9"]);
    let web = folder.values("web");
    assert_eq!([&web["datacenter"], &web["data_dir"]], ["home", "/srv/lictor"]);
    assert_eq!(web["cert_file"], "/opt/etc/home-client-consul-0.pem");
    for (flags, why) in [
        (&["-datacenter=dc1"][..], "this cluster is in the datacenter home"),
        (&["-data-dir=/other"], "only applies to new machines"),
        (&["-server=10.0.0.9"], "web is not a server"),
    ] {
        let ran = folder.run(&[1], flags);
        assert!(ran.err.contains(why), "{ran:?}");
    }
    folder.edit("web", "\"home\"", "\"dc1\"");
    assert!(folder.run(&[1], &["-client=10.0.0.9"]).err.starts_with("web is not in the datacenter home"));
    assert!(folder.create(&[1], &[]).contains("web, which is in another datacenter"));
}

#[test]
fn a_gossip_key_that_the_user_has_written_is_used() {
    let folder = Folder::new();
    folder.create(&[1, 2, 3], &[]);
    let file = folder.0.path().join("gossip-key");
    let old = fs::read_to_string(&file).unwrap();
    folder.edit("s1", old.trim(), "in config files");
    assert!(folder.run(&[1, 2, 3], &[]).err.contains("different gossip keys"));
    ["s2", "s3"].into_iter().for_each(|name| folder.edit(name, old.trim(), "in config files"));
    folder.create(&[1, 2, 3], &["-client=web=10.0.0.9"]);
    assert_eq!(folder.values("web")["encrypt"], "in config files");

    fs::write(&file, "in its own file").unwrap();
    let later = SystemTime::now() + Duration::from_secs(5);
    File::options().write(true).open(&file).unwrap().set_modified(later).unwrap();
    folder.create(&[1, 2, 3], &[]);
    assert_eq!(folder.values("s2")["encrypt"], "in its own file");
}
