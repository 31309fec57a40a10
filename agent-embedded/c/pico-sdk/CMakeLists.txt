# Lictor as a library of the Pico SDK. After pico_sdk_init():
#
#     add_subdirectory(lictor-c/pico-sdk lictor)
#     target_link_libraries(firmware PRIVATE lictor_pico_w)
#
# lictor_pico_w uses the Wi-Fi chip of a Pico W, and lictor_pico_w5500 a W5500. With lictor_pico, the project has the driver.
# lictor_pico_updates(firmware) adds OTA updates.
if(NOT TARGET pico_stdlib)
    message(FATAL_ERROR "Call pico_sdk_init() before you add Lictor.")
elseif(NOT PICO_PLATFORM STREQUAL "rp2040")
    message(FATAL_ERROR "Lictor's library for the Pico SDK works on the RP2040, and not on the ${PICO_PLATFORM}.")
elseif(NOT TARGET pico_lwip)
    message(FATAL_ERROR "Lictor needs lwIP: run `git submodule update --init` in the Pico SDK, or set PICO_LWIP_PATH.")
endif()

set(LICTOR_PORT lwip_raw)
set(LICTOR_PROCESSOR cortex-m0)
set(here "${CMAKE_CURRENT_SOURCE_DIR}")
add_subdirectory("${here}/.." library)
include("${here}/updates/updates.cmake")
option(LICTOR_QUIET "Save 16 KB of flash, and do not log why a join or registration fails" OFF)
option(LICTOR_CRASHES "Record faults, panics and hangs for `lictor device crashes`" ON)

add_library(lictor_pico INTERFACE)
target_sources(lictor_pico INTERFACE "${here}/identify.c" "${here}/lictor_pico.c" "${here}/logging.c" "${here}/storage.c"
               "${here}/system.c" "${here}/vitals.c")
# The project's own folders come first, so its lwipopts.h replaces ours.
target_include_directories(lictor_pico INTERFACE "${here}/include" "${here}/lwip")
set(without_updates $<IF:$<BOOL:${LICTOR_QUIET}>,lictor_quiet,lictor>)
target_link_libraries(lictor_pico INTERFACE $<IF:$<BOOL:$<TARGET_PROPERTY:LICTOR_UPDATES>>,lictor_ota,${without_updates}> hardware_flash
                      hardware_watchdog pico_flash pico_lwip pico_lwip_nosys pico_rand pico_stdlib pico_unique_id)

if(LICTOR_CRASHES)
    target_sources(lictor_pico INTERFACE "${here}/crash.c" "${here}/hang.c")
    target_compile_definitions(lictor_pico INTERFACE LICTOR_PICO_CRASHES=1)
    target_link_libraries(lictor_pico INTERFACE hardware_exception "${here}/text.ld")
    target_link_options(lictor_pico INTERFACE "LINKER:--wrap=exception_set_exclusive_handler,--wrap=watchdog_update")

    # Options precede the project's objects in the linker's command, so this variable is the first one in its section.
    add_library(lictor_pico_crash_memory OBJECT "${here}/crash_memory.c")
    target_include_directories(lictor_pico_crash_memory PRIVATE "${here}/../include")
    target_compile_options(lictor_pico_crash_memory PRIVATE -fno-lto)
    add_dependencies(lictor_pico lictor_pico_crash_memory)
    target_link_options(lictor_pico INTERFACE $<TARGET_OBJECTS:lictor_pico_crash_memory>)
endif()

add_library(lictor_pico_w5500 INTERFACE)
target_sources(lictor_pico_w5500 INTERFACE "${here}/w5500.c")
target_link_libraries(lictor_pico_w5500 INTERFACE lictor_pico hardware_spi)

# Without the driver, wifi.c stops the build with the reason.
add_library(lictor_pico_w INTERFACE)
target_sources(lictor_pico_w INTERFACE "${here}/wifi.c")
target_link_libraries(lictor_pico_w INTERFACE lictor_pico $<TARGET_NAME_IF_EXISTS:pico_cyw43_arch_lwip_poll>)
