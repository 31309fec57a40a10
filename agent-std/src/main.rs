//! The `lictor` binary: everything is in the library, where tests reach it.
#[cfg(all(target_env = "musl", target_pointer_width = "64", feature = "server"))]
mod allocator;
#[cfg(all(target_env = "musl", target_arch = "x86_64"))]
mod memcpy;

fn main() -> std::process::ExitCode {
    agent_std::cli::main()
}

/// Replaces the only function of libm.so that the program needs, for a statistic of tokio's scheduler. The library
/// would take half a MiB of every agent's memory.
#[unsafe(no_mangle)]
extern "C" fn pow(base: f64, exponent: f64) -> f64 {
    libm::pow(base, exponent)
}
