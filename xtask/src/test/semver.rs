//! Checks with cargo-semver-checks that both libraries still offer everything that the last release did.

use super::{
    build::FEATURES,
    lints::{install, quietly},
};
use crate::shell::{Result, cargo};

/// The tag or commit of the last release.
const RELEASE: &str = "9bd9f86d";

/// Compares `agent-core` and `agent-embedded` with the last release. Anything may be added.
///
/// # Errors
/// When a public item, field, variant or feature was removed or changed, or if the clone lacks that commit.
pub fn check() -> Result<()> {
    install("semver-checks")?;
    let embedded = FEATURES[1].replace("agent-embedded/", "");
    // The features of `agent-embedded` that need a chip cannot be documented on a host.
    for (package, features) in
        [("agent-core", &["--all-features"][..]), ("agent-embedded", &["--default-features", "--features", &embedded])]
    {
        let mut check =
            cargo(&["semver-checks", "--baseline-rev", RELEASE, "--release-type", "minor", "--package", package]);
        quietly(&format!("{package} offers what the last release did"), check.args(features))?;
    }
    Ok(())
}
