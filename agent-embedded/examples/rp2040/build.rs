//! Links the firmware for both slots. The first program also has the boot loader.

fn main() {
    agent_rp2040_build::link_slots(env!("CARGO_PKG_NAME"), concat!(env!("CARGO_PKG_NAME"), "-second"));
}
