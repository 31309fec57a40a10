//! The server that `setup` has made on this machine: its files, its secrets and its process. Other commands use this, too.

pub(crate) mod address;
pub(crate) mod control;
pub(crate) mod first_token;
pub(crate) mod home;
pub(crate) mod install;
pub(crate) mod saved_files;
pub(crate) mod secrets;
pub(crate) mod server;
