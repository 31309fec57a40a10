//! The results of `lictor.h`.

use core::ffi::c_int;

use agent_core::agent::CommandError;

use crate::logging;

pub type Result<T> = core::result::Result<T, Error>;

/// The negative results.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Error {
    Again = -1,
    Invalid = -2,
    Full = -3,
    Unknown = -4,
    Stopped = -5,
    System = -6,
    Refused = -7,
}

impl Error {
    /// Logs the reason for this error.
    pub fn log(self, reason: &[&str]) -> Self {
        logging::error(reason);
        self
    }

    /// Logs why the agent has refused a command about the service, check or key `name`.
    pub fn of_command(name: &str, why: CommandError) -> Self {
        match why {
            CommandError::Full(table) => {
                Error::Full.log(&[name, ": no room left in ", table, "; see services and checks in lictor_config"])
            }
            CommandError::Invalid(why) => Error::Invalid.log(&[name, ": ", why]),
            CommandError::Unknown => Error::Unknown.log(&[name, ": no such service, or no such check of that kind"]),
            CommandError::Leaving => Error::Stopped.log(&["the agent is leaving"]),
        }
    }
}

/// The number for C.
pub fn code(result: Result<()>) -> c_int {
    result.map_or_else(|error| error as c_int, |()| 0)
}
