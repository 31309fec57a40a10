# Lictor for firmware in C and C++. In the CMakeLists.txt of the firmware:
#
#     set(LICTOR_PORT freertos_lwip)
#     add_subdirectory(lictor-c)
#     target_link_libraries(firmware PRIVATE lictor)
#
# The target lictor_quiet takes less flash, and only logs wrong calls and its own errors. lictor_ota adds OTA updates.
# As a project of its own, this file builds the example for Linux.
cmake_minimum_required(VERSION 3.16)

if(CMAKE_SOURCE_DIR STREQUAL CMAKE_CURRENT_SOURCE_DIR)
    project(lictor C)
elseif(NOT CMAKE_C_COMPILER_LOADED)
    # CMake would leave out the port without a word.
    message(FATAL_ERROR "The ports of Lictor are written in C: add C to the languages in project().")
endif()
if(NOT LICTOR_PORT AND CMAKE_SYSTEM_NAME STREQUAL "Linux")
    set(LICTOR_PORT posix)
endif()
if(NOT LICTOR_PORT MATCHES "^(posix|freertos_lwip|lwip_raw|none)$")
    message(FATAL_ERROR "Set LICTOR_PORT to posix, freertos_lwip or lwip_raw, or to none for a port of your own.")
endif()

if(NOT LICTOR_PROCESSOR)
    get_filename_component(compiler "${CMAKE_C_COMPILER}" NAME)
    string(TOLOWER "${compiler} ${CMAKE_C_COMPILER_TARGET} ${CMAKE_SYSTEM_PROCESSOR}" compiler)
    if(CMAKE_SYSTEM_NAME STREQUAL "Linux")
        set(LICTOR_PROCESSOR linux-${CMAKE_SYSTEM_PROCESSOR})
    elseif(compiler MATCHES "xtensa")
        message(FATAL_ERROR "Lictor has no library for Xtensa (ESP32, ESP32-S2, ESP32-S3): see reference/c-library.md.")
    elseif(compiler MATCHES "riscv")
        set(LICTOR_PROCESSOR rv32imc)
    elseif("${compiler} ${CMAKE_C_FLAGS} " MATCHES "cortex-m(3|4|7|33|35|55|85)[^0-9]")
        set(LICTOR_PROCESSOR cortex-m3)
    elseif(compiler MATCHES "arm|cortex")
        set(LICTOR_PROCESSOR cortex-m0) # it runs on every Cortex-M
    endif()
endif()
set(libraries "${CMAKE_CURRENT_SOURCE_DIR}/lib")
if(NOT EXISTS "${libraries}/${LICTOR_PROCESSOR}/liblictor.a")
    file(GLOB known RELATIVE "${libraries}" "${libraries}/*")
    message(FATAL_ERROR "Lictor has no library for the processor '${LICTOR_PROCESSOR}'. "
                        "LICTOR_PROCESSOR must name a folder in ${libraries}: ${known}")
endif()
message(STATUS "Lictor: port ${LICTOR_PORT}, library for ${LICTOR_PROCESSOR}")

# The port is compiled as a part of the firmware, because it needs the firmware's flags, lwipopts.h and FreeRTOSConfig.h.
foreach(name lictor lictor_quiet lictor_ota)
    add_library(${name} INTERFACE)
    target_include_directories(${name} INTERFACE "${CMAKE_CURRENT_SOURCE_DIR}/include")
    target_link_libraries(${name} INTERFACE "${libraries}/${LICTOR_PROCESSOR}/lib${name}.a")
    if(NOT LICTOR_PORT STREQUAL "none")
        target_sources(${name} INTERFACE "${CMAKE_CURRENT_SOURCE_DIR}/port/${LICTOR_PORT}.c")
    endif()
    if(LICTOR_PORT STREQUAL "posix")
        target_sources(${name} INTERFACE "${CMAKE_CURRENT_SOURCE_DIR}/port/sockets.c")
        target_link_libraries(${name} INTERFACE -pthread)
    elseif(LICTOR_PORT STREQUAL "freertos_lwip")
        target_sources(${name} INTERFACE "${CMAKE_CURRENT_SOURCE_DIR}/port/sockets.c")
        target_compile_definitions(${name} INTERFACE LICTOR_LWIP)
    endif()
endforeach()

if(CMAKE_SOURCE_DIR STREQUAL CMAKE_CURRENT_SOURCE_DIR)
    add_executable(thermometer example/thermometer.c)
    target_link_libraries(thermometer PRIVATE lictor)
endif()
