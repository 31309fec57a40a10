//! The `lictor` binary: everything is in the library, where tests reach it.
#[cfg(all(target_env = "musl", target_pointer_width = "64", feature = "server"))]
mod allocator;
#[cfg(all(target_env = "musl", target_arch = "x86_64"))]
mod memcpy;

fn main() -> std::process::ExitCode {
    agent_std::cli::main()
}
