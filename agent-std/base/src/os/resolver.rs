//! Where a system describes how to resolve names.

use std::path::PathBuf;

/// Whether the C library's resolver is unfit. That of musl asks all servers at once, and fails if one address family does.
pub const NEEDS_BUILTIN_RESOLVER: bool = cfg!(target_env = "musl");

/// The file with the name servers. Windows has none.
pub const RESOLV_CONF: Option<&str> = if cfg!(unix) { Some("/etc/resolv.conf") } else { None };

/// The path of the file with fixed addresses.
pub fn hosts_file() -> PathBuf {
    if cfg!(unix) {
        return "/etc/hosts".into();
    }
    let root = std::env::var_os("SystemRoot").unwrap_or_else(|| r"C:\Windows".into());
    PathBuf::from(root).join(r"System32\drivers\etc\hosts")
}
