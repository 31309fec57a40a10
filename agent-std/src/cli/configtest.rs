//! `configtest`: checks single configuration files. Older tutorials and systemd units use it, but Consul 1.8.7 no
//! longer has it. Unlike `validate`, it does not need a complete configuration.

use agent_config::{
    Settings,
    load::{self, Sources},
};
use clap::ArgMatches;

use super::{
    CommandKind, Spec,
    context::{Context, Outcome},
    flags,
};

pub(super) const SPEC: Spec = Spec {
    path: "configtest",
    synopsis: "Checks partial config files, for old start scripts",
    usage: "[options]",
    about: "Checks config files by themselves, as old start scripts do. Prints nothing if they are valid. For a \
            complete configuration use validate.\n\n$ {cmd} configtest -config-dir=/etc/consul.d",
    kind: CommandKind::Leaf {
        flags: |command| {
            command.args([
                flags::list("config-dir", "value", "Directory of files to check. May be given several times."),
                flags::list("config-file", "value", "File to check. May be given several times."),
            ])
        },
        run,
    },
    ours: true,
};

fn run(_: &mut Context<'_>, matches: &ArgMatches) -> Outcome {
    flags::no_arguments(matches)?;
    let paths: Vec<_> = ["config-file", "config-dir"]
        .into_iter()
        .flat_map(|name| flags::values(matches, name))
        .map(std::path::PathBuf::from)
        .collect();
    if paths.is_empty() {
        return Err("Must specify config using -config-file or -config-dir".into());
    }
    let failed = |why: String| format!("Config validation failed: {why}");
    let written = load::read_all(&Sources { paths, ..Sources::default() });
    let mut written = written.and_then(load::Loaded::whole).map_err(failed)?;
    // The flags of the agent usually contain these settings.
    if written.keys.data_dir.is_none() {
        written.keys.data_dir = Some(std::env::temp_dir());
    }
    if written.keys.bind_addr.is_none() && written.keys.advertise_addr.is_none() {
        written.keys.bind_addr = Some("127.0.0.1".to_owned());
    }
    Settings::resolve(written, false).map_err(failed)?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use crate::cli::tests::consul;

    #[test]
    fn files_are_checked_by_themselves() {
        let folder = tempfile::tempdir().unwrap();
        let flag = format!("-config-dir={}", folder.path().display());
        std::fs::write(folder.path().join("web.json"), r#"{"service": {"name": "web", "port": 80}}"#).unwrap();
        let ran = consul(&["configtest", &flag]);
        assert_eq!((ran.code, ran.out.as_str(), ran.err.as_str()), (0, "", ""));
        std::fs::write(folder.path().join("x.json"), r#"{"service": {"name": "db", "prot": 80}}"#).unwrap();
        let ran = consul(&["configtest", &flag]);
        assert!(
            ran.code == 1 && ran.err.contains("x.json: service \"db\": invalid config key service.prot"),
            "{ran:?}"
        );
        std::fs::write(folder.path().join("x.json"), r#"{"server": "yes"}"#).unwrap();
        let ran = consul(&["configtest", &flag]);
        assert!(ran.code == 1 && ran.err.contains("'server' expected type 'bool'"), "{ran:?}");
        let ran = consul(&["configtest"]);
        assert_eq!((ran.code, ran.err.as_str()), (1, "Must specify config using -config-file or -config-dir\n"));
    }
}
