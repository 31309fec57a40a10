//! Host names that a test sets while agents run (package `agent-names`).

use std::{net::IpAddr, process::Command};

use crate::{Result, preload::Preload};

/// One name and its address. Clones share them.
#[derive(Clone, Debug)]
pub struct Name {
    name: &'static str,
    preload: Preload,
}

impl Name {
    /// Makes `name` resolve to `address` in the processes that [`Name::apply`] prepares.
    ///
    /// # Errors
    ///
    /// When the library for these processes cannot be built.
    pub fn new(name: &'static str, address: IpAddr) -> Result<Self> {
        let name = Name { name, preload: Preload::new("agent-names", "libagent_names.so", "LICTOR_TEST_NAMES")? };
        name.set(address)?;
        Ok(name)
    }

    /// Changes the address.
    ///
    /// # Errors
    ///
    /// The system's error.
    pub fn set(&self, address: IpAddr) -> Result<()> {
        Ok(std::fs::write(self.preload.file().path(), format!("{} {address}\n", self.name))?)
    }

    /// Sets the environment of a process so that it knows this name.
    pub fn apply(&self, command: &mut Command) {
        self.preload.apply(command);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_finds_the_address_that_the_name_has_now() {
        let name = Name::new("servers.test", [127, 0, 0, 9].into()).unwrap();
        let found = || {
            let mut look = Command::new("getent");
            name.apply(&mut look);
            String::from_utf8(look.args(["ahosts", "servers.test"]).output().unwrap().stdout).unwrap()
        };
        assert!(found().starts_with("127.0.0.9 "), "{}", found());
        name.set([127, 0, 0, 10].into()).unwrap();
        assert!(found().starts_with("127.0.0.10 "), "{}", found());
    }
}
