//! `validate`: checks configuration files without starting an agent.

use agent_config::{
    Settings,
    load::{self, Sources},
};
use clap::ArgMatches;
use serde_json::json;

use super::{
    CommandKind, Spec,
    context::{Context, Failure, Outcome},
    flags,
};

pub(super) const SPEC: Spec = Spec {
    path: "validate",
    synopsis: "Validate config files/directories",
    usage: "[options] FILE_OR_DIRECTORY...",
    about: "Reads and merges config files as the agent would, and reports errors. Pass the complete set: the settings \
            must include data_dir.",
    kind: CommandKind::Leaf {
        flags: |command| {
            command.args([
                flags::text(
                    "config-format",
                    "string",
                    "Format of all config files, regardless of their extension: hcl or json.",
                ),
                flags::format(),
                flags::switch("quiet", "Print nothing if the configuration is valid."),
            ])
        },
        run,
    },
    ours: false,
};

fn run(context: &mut Context<'_>, matches: &ArgMatches) -> Outcome {
    let format = flags::value(matches, "config-format").map(str::to_owned);
    if format.as_deref().is_some_and(|format| !matches!(format, "" | "hcl" | "json")) {
        return Err("-config-format must be either 'hcl' or 'json".into());
    }
    let paths: Vec<_> = flags::values(matches, "args").into_iter().map(Into::into).collect();
    if paths.is_empty() {
        return Err("Must specify at least one config file or directory".into());
    }
    let wants_json = flags::wants_json(matches)?;
    let mut warnings = Vec::new();
    let result = validate(&Sources { paths, format, ..Sources::default() }, &mut warnings);
    if wants_json {
        let error = result.as_ref().err();
        flags::print_json(context, &json!({"Valid": error.is_none(), "Error": error, "Warnings": warnings}))?;
        return result.map_err(|_| Failure::Code(1));
    }
    for warning in &warnings {
        context.complain(warning);
    }
    result.map_err(|why| format!("Config validation failed: {why}"))?;
    if !flags::is_on(matches, "quiet") {
        context.say("Configuration is valid!");
    }
    Ok(())
}

/// Reads the files and resolves their settings. The warnings stay, even if something is wrong.
fn validate(sources: &Sources, warnings: &mut Vec<String>) -> Result<(), String> {
    let written = load::read_all(sources).and_then(load::Loaded::whole)?;
    warnings.extend(written.warnings.iter().cloned());
    warnings.extend(Settings::resolve(written, false)?.warnings);
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use crate::cli::tests::consul;

    #[test]
    fn verdicts() {
        let path = std::env::temp_dir().join(format!("lictor-validate-{}.json", std::process::id()));
        let validate = |text: &str, flags: &[&str]| {
            std::fs::write(&path, text).unwrap();
            let mut args = vec!["validate"];
            args.extend(flags);
            args.push(path.to_str().unwrap());
            consul(&args)
        };
        let good = r#"{"data_dir": "/nonexistent", "bind_addr": "127.0.0.1", "node_name": "n"}"#;
        let ran = validate(good, &[]);
        assert_eq!((ran.code, ran.out.as_str(), ran.err.as_str()), (0, "Configuration is valid!\n", ""));
        assert_eq!(validate(good, &["-quiet"]).out, "");
        let ran = validate(r#"{"bind_addr": "127.0.0.1"}"#, &[]);
        assert_eq!((ran.code, ran.err.as_str()), (1, "Config validation failed: data_dir cannot be empty\n"));
        let ran = validate(r#"{"bind_addr": "127.0.0.1"}"#, &["-format=json"]);
        let answer: serde_json::Value = serde_json::from_str(&ran.out).unwrap();
        assert_eq!((ran.code, &answer["Error"], ran.err.as_str()), (1, &json!("data_dir cannot be empty"), ""));
        assert!(validate(good, &["-format=json"]).out.contains("\"Valid\": true"));
        let ran = validate("{nope", &[]);
        assert!(ran.err.starts_with(&format!("Config validation failed: failed to parse {}: ", path.display())));
        std::fs::remove_file(&path).unwrap();
        let ran = consul(&["validate"]);
        assert_eq!((ran.code, ran.err.as_str()), (1, "Must specify at least one config file or directory\n"));
        assert_eq!(
            consul(&["validate", "-config-format=xx", "a"]).err,
            "-config-format must be either 'hcl' or 'json\n"
        );
    }
}
