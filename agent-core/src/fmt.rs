//! Macros for log lines. Depending on the features, lines go to the `log` facade, to defmt, to both or nowhere.
//! Arguments must be strings or numbers, which both can format.

/// Whether log lines go anywhere. If not, callers skip work that only a log line needs.
pub(crate) const LOGS: bool = cfg!(any(feature = "log", feature = "defmt"));

/// Logs a failure that nothing but the log can show. The smallest firmware has no other lines.
macro_rules! error {
    ($text:literal $(, $arg:expr)* $(,)?) => {{
        #[cfg(feature = "log")]
        ::log::error!($text $(, $arg)*);
        #[cfg(feature = "defmt")]
        ::defmt::error!($text $(, $arg)*);
        #[cfg(not(any(feature = "log", feature = "defmt")))]
        if false {
            let _ = ($(&$arg,)*); // checks the arguments, but does not evaluate them
        }
    }};
}

/// Logs a problem that an operator should look at.
macro_rules! warn {
    ($text:literal $(, $arg:expr)* $(,)?) => {{
        #[cfg(feature = "log")]
        ::log::warn!($text $(, $arg)*);
        #[cfg(feature = "defmt")]
        ::defmt::warn!($text $(, $arg)*);
        #[cfg(not(any(feature = "log", feature = "defmt")))]
        if false {
            let _ = ($(&$arg,)*); // checks the arguments, but does not evaluate them
        }
    }};
}

/// Logs a normal event.
macro_rules! info {
    ($text:literal $(, $arg:expr)* $(,)?) => {{
        #[cfg(feature = "log")]
        ::log::info!($text $(, $arg)*);
        #[cfg(feature = "defmt")]
        ::defmt::info!($text $(, $arg)*);
        #[cfg(not(any(feature = "log", feature = "defmt")))]
        if false {
            let _ = ($(&$arg,)*); // checks the arguments, but does not evaluate them
        }
    }};
}
