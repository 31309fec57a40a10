# For CONFIG_LICTOR_UPDATES: names the product, and stops a build whose boards could not roll back.

# Stops the build, but not the configuration, which `idf.py menuconfig` needs for the fix.
function(lictor_stop name problem advice)
    fail_at_build_time(lictor_${name} "CONFIG_LICTOR_UPDATES: ${problem}" "${advice}" ${ARGN})
    # `idf.py flash` does not build the target `all`.
    add_dependencies(${COMPONENT_LIB} lictor_${name})
endfunction()

function(lictor_name_product)
    set(name "${CONFIG_LICTOR_PRODUCT}")
    if(name STREQUAL "")
        idf_build_get_property(name PROJECT_NAME)
    endif()
    set(product "${name}-${IDF_TARGET}")
    string(LENGTH "${product}" length)
    if(length GREATER 20 OR NOT product MATCHES "^[A-Za-z0-9_-]+$")
        string(LENGTH "-${IDF_TARGET}" taken)
        math(EXPR most "20 - ${taken}")
        lictor_stop(product "${product} cannot be the name of a product."
                    "Set CONFIG_LICTOR_PRODUCT to at most ${most} letters, digits, hyphens and underscores.")
    else()
        target_compile_definitions(${COMPONENT_LIB} PRIVATE LICTOR_ESP_PRODUCT="${product}")
    endif()
endfunction()

function(lictor_check_boot_loader)
    set(cable "Boards need the cable once, for `idf.py flash`: an update does not replace the boot loader.")
    # ESP-IDF 6.2 has renamed the option.
    if(NOT CONFIG_BOOTLOADER_APP_ROLLBACK_ENABLE AND NOT CONFIG_BOOTLOADER_APP_ROLLBACK)
        lictor_stop(rollback "the boot loader cannot roll back."
                    "Set CONFIG_BOOTLOADER_APP_ROLLBACK_ENABLE=y with `idf.py menuconfig`." "${cable}")
    endif()
    if(NOT CONFIG_BOOTLOADER_WDT_ENABLE)
        lictor_stop(boot_watchdog "a release that hangs before app_main would not roll back."
                    "Set CONFIG_BOOTLOADER_WDT_ENABLE=y with `idf.py menuconfig`." "${cable}")
    endif()
    if(CONFIG_BOOTLOADER_SKIP_VALIDATE_IN_DEEP_SLEEP)
        lictor_stop(deep_sleep "a release that enters deep sleep would stay on trial for ever."
                    "Switch CONFIG_BOOTLOADER_SKIP_VALIDATE_IN_DEEP_SLEEP off with `idf.py menuconfig`." "${cable}")
    endif()
endfunction()

function(lictor_check_application)
    if(CONFIG_BOOTLOADER_APP_ROLLBACK_CONFIRM_ON_STARTUP)
        lictor_stop(confirmation "ESP-IDF would confirm each release before its trial."
                    "Set CONFIG_BOOTLOADER_APP_ROLLBACK_CONFIRM_BY_APP=y with `idf.py menuconfig`.")
    endif()
    if(NOT CONFIG_ESP_SYSTEM_PANIC_PRINT_REBOOT AND NOT CONFIG_ESP_SYSTEM_PANIC_SILENT_REBOOT)
        lictor_stop(panic "a release that crashes would halt, and not roll back."
                    "Set CONFIG_ESP_SYSTEM_PANIC_PRINT_REBOOT=y with `idf.py menuconfig`.")
    endif()
    if(NOT CONFIG_ESP_INT_WDT)
        lictor_stop(interrupt_watchdog "a release that hangs with interrupts off would not roll back."
                    "Set CONFIG_ESP_INT_WDT=y with `idf.py menuconfig`.")
    endif()
endfunction()

function(lictor_check_partition name type subtype)
    partition_table_get_partition_info(size "--partition-type ${type} --partition-subtype ${subtype}" "size")
    if(NOT size)
        lictor_stop(${name} "the partition table lacks ${name}."
                    "Set CONFIG_PARTITION_TABLE_CUSTOM=y, and put ota_0, ota_1 and otadata into partitions.csv, as esp-idf.md shows."
                    "Boards need the cable once, for `idf.py flash`: an update does not replace the partition table.")
    endif()
endfunction()

lictor_name_product()
lictor_check_boot_loader()
lictor_check_application()
lictor_check_partition(ota_0 app ota_0)
lictor_check_partition(ota_1 app ota_1)
lictor_check_partition(otadata data ota)
