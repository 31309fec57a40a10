//! The builds that the component's `updates.cmake` stops. `tests/c/esp_idf/build.cmake` stands in for ESP-IDF's build.

use std::process::Command;

use agent_tests::{
    Result,
    c_device::source,
    cli::{has, output},
    peers::root,
    skip,
};

use super::PRODUCT;

/// The page's project, with the defaults of ESP-IDF.
const GOOD: [&str; 6] = [
    "NAME=thermo",
    "SUBTYPES=ota_0;ota_1;ota",
    "CONFIG_BOOTLOADER_APP_ROLLBACK_ENABLE=y",
    "CONFIG_BOOTLOADER_WDT_ENABLE=y",
    "CONFIG_ESP_INT_WDT=y",
    "CONFIG_ESP_SYSTEM_PANIC_PRINT_REBOOT=y",
];

/// Returns what the build decides if `changes` override [`GOOD`].
fn configure(changes: &[&str]) -> Result<String> {
    if Command::new("cmake").arg("--version").output().is_err() {
        skip::test("cmake is not installed");
    }
    let mut cmake = Command::new("cmake");
    cmake.arg(format!("-DCOMPONENT_DIR={}", root().join("agent-embedded/c/esp-idf/lictor").display()));
    cmake.args(GOOD.iter().chain(changes).map(|definition| format!("-D{definition}")));
    output(cmake.arg("-P").arg(source("esp_idf/build.cmake")))
}

#[test]
fn the_product_has_the_name_of_the_project_or_of_the_option() -> Result<()> {
    assert_eq!(configure(&[])?, format!("-- defines LICTOR_ESP_PRODUCT=\"{PRODUCT}\"\n"));
    let renamed = configure(&["NAME=a.name.that.is.too.long", "CONFIG_LICTOR_PRODUCT=Twelve_chars"])?;
    assert_eq!(renamed, "-- defines LICTOR_ESP_PRODUCT=\"Twelve_chars-esp32c3\"\n");
    for name in ["NAME=thirteenchars", "NAME=a.b", "CONFIG_LICTOR_PRODUCT=a b"] {
        has(&configure(&[name])?, "Set CONFIG_LICTOR_PRODUCT to at most 12 letters")?;
    }
    Ok(())
}

#[test]
fn a_build_that_cannot_roll_back_stops_with_advice() -> Result<()> {
    for (change, advice, needs_cable) in [
        ("CONFIG_BOOTLOADER_APP_ROLLBACK_ENABLE=", "Set CONFIG_BOOTLOADER_APP_ROLLBACK_ENABLE=y", true),
        ("CONFIG_BOOTLOADER_WDT_ENABLE=", "Set CONFIG_BOOTLOADER_WDT_ENABLE=y", true),
        ("CONFIG_BOOTLOADER_SKIP_VALIDATE_IN_DEEP_SLEEP=y", "SKIP_VALIDATE_IN_DEEP_SLEEP off", true),
        ("SUBTYPES=ota_1;ota", "lacks ota_0", true),
        ("SUBTYPES=ota_0;ota", "lacks ota_1", true),
        ("SUBTYPES=ota_0;ota_1", "lacks otadata", true),
        ("CONFIG_BOOTLOADER_APP_ROLLBACK_CONFIRM_ON_STARTUP=y", "CONFIRM_BY_APP=y", false),
        ("CONFIG_ESP_SYSTEM_PANIC_PRINT_REBOOT=", "Set CONFIG_ESP_SYSTEM_PANIC_PRINT_REBOOT=y", false),
        ("CONFIG_ESP_INT_WDT=", "Set CONFIG_ESP_INT_WDT=y", false),
    ] {
        let decided = configure(&[change])?;
        has(&decided, advice)?;
        assert_eq!(decided.matches("stops:").count(), 1, "{decided}");
        assert_eq!(decided.contains("need the cable once"), needs_cable, "{decided}");
    }
    Ok(())
}
