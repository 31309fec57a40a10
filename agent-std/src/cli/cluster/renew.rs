//! `cluster renew`: replaces the certificates of all machines before they end.
//!
//! The authority keeps its name and its key. So agents with old and with new certificates accept each other, and it does
//! not matter in which order the machines get theirs.

use std::{collections::BTreeSet, fs, path::Path};

use agent_base::text::io_error_text;
use clap::ArgMatches;

use super::{
    certificates::{self, AUTHORITY, AUTHORITY_KEY, DAYS},
    folder::{self, Machine},
};
use crate::cli::{
    CommandKind, Spec,
    context::{Context, Outcome, none},
    flags,
    own_server::home::cluster_directory,
    tls,
};

pub(in crate::cli) const SPEC: Spec = Spec {
    path: "cluster renew",
    synopsis: "Renews the certificates of all machines",
    usage: "[options]",
    about: "Writes new certificates to the cluster directory that {cmd} cluster create wrote. They expire after five \
            years. Nothing else changes, and agents with old and new certificates work together.\n\n\
            $ {cmd} cluster renew",
    kind: CommandKind::Leaf {
        flags: |command| command.arg(flags::text("dir", "string", "The cluster directory. The default is cluster.")),
        run,
    },
    ours: true,
};

/// New files are made in this folder first. It only exists while the command runs.
const DRAFTS: &str = ".renewed";

fn run(context: &mut Context<'_>, matches: &ArgMatches) -> Outcome {
    none(&flags::values(matches, "args"))?;
    let given = flags::value(matches, "dir").filter(|text| !text.is_empty());
    let folder = cluster_directory(context, given.unwrap_or(folder::DEFAULT));
    let machines = folder::certified(&folder)?;
    if machines.is_empty() {
        return Err(format!(
            "{} has no machine with a certificate. Pass the directory that `{} cluster create` wrote with -dir=DIR",
            folder.display(),
            context.product.command()
        )
        .into());
    }
    let authority = tls::ca::renewed(&folder, AUTHORITY, AUTHORITY_KEY, DAYS)?;
    with_drafts(&folder, |drafts| {
        fs::write(drafts.join(AUTHORITY), &authority).map_err(|error| failed(drafts, &error))?;
        replace(drafts, &folder, &[AUTHORITY.to_owned()])
    })?;
    for (machine, datacenter) in &machines {
        renew(context, &folder, machine, datacenter, &authority)?;
        context.say(&format!("==> Renewed {}, for {}", folder.join(&machine.name).display(), machine.address));
    }
    let mut others = folder::machines(&folder);
    others.extend(folder::configs(&folder)?.into_iter().map(|config| config.name));
    others.retain(|name| machines.iter().all(|(machine, _)| machine.name != *name));
    for name in others.into_iter().collect::<BTreeSet<_>>() {
        context.complain(&format!(
            "Warning: {} is skipped, because it has no agent.hcl with a datacenter, an address and a cert_file",
            folder.join(name).display()
        ));
    }
    context.say(&format!(
        "\nCopy the files *.pem of each directory to its machine, and reload the agent there, for example with \
         `systemctl reload {}`. The order does not matter.",
        context.product.command()
    ));
    Ok(())
}

/// Replaces the certificate of a machine, its key, and its copy of the authority's certificate.
fn renew(
    context: &Context<'_>,
    folder: &Path,
    machine: &Machine,
    datacenter: &str,
    authority: &str,
) -> Result<(), String> {
    with_drafts(folder, |drafts| {
        certificates::create(context, machine, datacenter, drafts)?;
        fs::write(drafts.join(AUTHORITY), authority).map_err(|error| failed(drafts, &error))?;
        let [certificate, key] = certificates::files(machine, datacenter);
        replace(drafts, &folder.join(&machine.name), &[AUTHORITY.to_owned(), key, certificate])
    })
}

/// Replaces only the certificate of a machine, and its key.
///
/// # Errors
/// The text names the file.
pub(super) fn certificate(
    context: &Context<'_>,
    folder: &Path,
    machine: &Machine,
    datacenter: &str,
) -> Result<(), String> {
    with_drafts(folder, |drafts| {
        certificates::create(context, machine, datacenter, drafts)?;
        replace(drafts, &folder.join(&machine.name), &certificates::files(machine, datacenter))
    })
}

/// Moves files from one folder to another.
fn replace(from: &Path, to: &Path, files: &[String]) -> Result<(), String> {
    let moved = files.iter().try_for_each(|file| fs::rename(from.join(file), to.join(file)));
    moved.map_err(|error| failed(to, &error))
}

/// Calls `work` with a new folder in that of the cluster, and removes it afterwards.
fn with_drafts(folder: &Path, work: impl FnOnce(&Path) -> Result<(), String>) -> Result<(), String> {
    let drafts = folder.join(DRAFTS);
    // It is left over if the last command was interrupted.
    let _ = fs::remove_dir_all(&drafts);
    fs::create_dir(&drafts).map_err(|error| failed(&drafts, &error))?;
    let done = work(&drafts);
    let _ = fs::remove_dir_all(&drafts);
    done
}

fn failed(path: &Path, error: &std::io::Error) -> String {
    format!("Error writing {}: {}", path.display(), io_error_text(error))
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use std::collections::BTreeMap;

    use agent_base::product::Product;
    use agent_rpc::tls::check_new;
    use rustls_pki_types::{CertificateDer, pem::PemObject as _};

    use super::*;
    use crate::cli::tests::run_with;

    /// The files of a folder, by their paths.
    fn files(folder: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
        let mut found = BTreeMap::new();
        for entry in fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()) {
            match entry.is_dir() {
                true => found.extend(files(&entry)),
                false => drop(found.insert(entry.clone(), fs::read(&entry).unwrap())),
            }
        }
        found
    }

    #[test]
    fn old_and_new_certificates_are_accepted_by_all() {
        let temporary = tempfile::tempdir().unwrap();
        let folder = temporary.path().join("c");
        let dir = format!("-dir={}", folder.display());
        let run = |args: &[&str]| run_with(Product::Lictor, &[&["cluster"], args, &[&dir]].concat(), &[], "");
        assert_eq!(run(&["create", "-server=10.0.0.1", "-client=10.0.0.2"]).code, 0);
        let old = files(&folder);
        let ran = run(&["renew"]);
        assert_eq!((ran.code, ran.err.as_str()), (0, ""));
        assert!(ran.out.contains("client-1, for 10.0.0.2\n"), "{}", ran.out);
        let new = files(&folder);
        assert_eq!(old.keys().collect::<Vec<_>>(), new.keys().collect::<Vec<_>>());
        for (path, text) in &old {
            let is_renewed = path.extension().is_some_and(|extension| extension == "pem");
            let keeps = !is_renewed || *path == folder.join(AUTHORITY_KEY);
            assert_eq!(new[path] == *text, keeps, "{}", path.display());
        }
        let read = |from: &BTreeMap<PathBuf, Vec<u8>>, file: &str| {
            CertificateDer::from_pem_slice(&from[&folder.join(file)]).unwrap()
        };
        for machine in ["server-1/dc1-server-consul-0.pem", "client-1/dc1-client-consul-0.pem"] {
            for (certificate, authority) in [(&old, &new), (&new, &old), (&new, &new)] {
                let authority = read(authority, AUTHORITY);
                assert_eq!(check_new(&read(certificate, machine), &authority), Ok(()), "{machine}");
            }
        }
    }

    #[test]
    fn no_machine_is_skipped_silently() {
        let folder = tempfile::tempdir().unwrap();
        let dir = format!("-dir={}", folder.path().display());
        let run = |args: &[&str]| run_with(Product::Lictor, &[&["cluster"], args, &[&dir]].concat(), &[], "");
        assert_eq!(run(&["create", "-server=10.0.0.1", "-client=10.0.0.2", "-client=10.0.0.3"]).code, 0);
        for (name, old, new) in [("client-1", "10.0.0.2", "{{ GetPrivateIP }}"), ("client-2", "cert_file", "# ")] {
            let path = folder.path().join(name).join("agent.hcl");
            fs::write(&path, fs::read_to_string(&path).unwrap().replace(old, new)).unwrap();
        }
        let ran = run(&["renew"]);
        assert!(ran.out.contains("client-1, for 10.0.0.2\n"), "{ran:?}");
        assert!(ran.err.contains("client-2 is skipped"), "{ran:?}");
    }

    #[test]
    fn a_folder_without_certificates_is_refused() {
        let folder = tempfile::tempdir().unwrap();
        let dir = format!("-dir={}", folder.path().display());
        let ran = run_with(Product::Lictor, &["cluster", "renew", &dir], &[], "");
        assert!(ran.code == 1 && ran.err.contains("has no machine with a certificate"), "{ran:?}");
    }
}
