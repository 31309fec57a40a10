//! Identifies the code that long tests run on.

use std::process::Command;

use super::{
    product::{self, NoDigest},
    record,
};
use crate::shell::{self, root};

/// Follows the commit of a checkout with other changes.
pub const DIRTY: &str = "-dirty";

/// The code in this clone.
#[derive(Clone, Debug)]
pub struct Checkout {
    /// Lictor's version.
    pub version: &'static str,
    /// The commit that is checked out. It ends with [`DIRTY`] if anything but the record differs from it.
    pub commit: String,
    /// The digest of its product code.
    pub product: Result<String, NoDigest>,
}

impl Checkout {
    /// Asks git for the present state.
    pub fn read() -> Checkout {
        Checkout { version: env!("CARGO_PKG_VERSION"), commit: commit(), product: product::digest(&root()) }
    }

    /// The code that a test has run on, if `self` was checked out before it, and `after` is now. Tests build firmware and
    /// packages while they run, so a change of product code in between leaves open what they have tested.
    pub fn until(&self, after: &Checkout) -> Checkout {
        let product = if after.product == self.product { self.product.clone() } else { Err(NoDigest::Uncommitted) };
        Checkout { product, ..self.clone() }
    }

    /// Whether a pass on it counts for the tests in [`product::TESTS`].
    pub fn is_committed(&self) -> bool {
        self.product.is_ok() && !self.commit.ends_with(DIRTY)
    }
}

fn commit() -> String {
    let git = |args: &[&str]| shell::output(Command::new("git").args(args).current_dir(root()));
    let Some(commit) = git(&["rev-parse", "--short=8", "HEAD"]) else { return "unknown".to_owned() };
    match git(&["status", "--porcelain", "--", ".", &format!(":!{}", record::FILE)]).as_deref() {
        Some("") => commit,
        _ => format!("{commit}{DIRTY}"),
    }
}
