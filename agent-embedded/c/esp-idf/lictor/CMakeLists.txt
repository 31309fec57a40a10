# Lictor as a component of ESP-IDF. Copy this folder of the archive into the project's folder `components`.
if(NOT CMAKE_BUILD_EARLY_EXPANSION AND NOT IDF_TARGET MATCHES "^esp32c[36]$")
    message(FATAL_ERROR "Lictor works on the ESP32-C3 and C6, and not on the ${IDF_TARGET}. Run `idf.py set-target esp32c3`.")
endif()

set(sources identify.c lictor_esp.c logging.c port/sockets.c storage.c system.c vitals.c)
if(CONFIG_LICTOR_CRASHES)
    list(APPEND sources crash.c)
endif()
if(CONFIG_LICTOR_WIFI)
    list(APPEND sources wifi.c)
endif()
if(CONFIG_LICTOR_UPDATES)
    list(APPEND sources slots.c trial.c updates.c)
endif()
idf_component_register(SRCS ${sources} INCLUDE_DIRS include
                       PRIV_REQUIRES app_update esp_app_format esp_driver_gpio esp_event esp_netif esp_partition esp_timer
                                     esp_wifi lwip nvs_flash)
target_compile_definitions(${COMPONENT_LIB} PRIVATE LICTOR_LWIP)
if(CONFIG_LICTOR_CRASHES)
    # The second option links the wrapper in any order of the libraries.
    target_link_libraries(${COMPONENT_LIB} INTERFACE "-Wl,--wrap=esp_panic_handler" "-u __wrap_esp_panic_handler")
endif()
if(CONFIG_LICTOR_UPDATES)
    include("${COMPONENT_DIR}/updates.cmake")
    # A trial must also end in a release that calls nothing of this component.
    target_link_libraries(${COMPONENT_LIB} INTERFACE "-u lictor_esp_limit_trial")
endif()

# lwIP must know all members at once. It has room for 10 neighbours, and ESP-IDF has no setting for that.
math(EXPR neighbours "${CONFIG_LICTOR_MEMBERS} + 4")
idf_component_get_property(lwip lwip COMPONENT_LIB)
target_compile_definitions(${lwip} PUBLIC ARP_TABLE_SIZE=${neighbours})

set(library "${COMPONENT_DIR}/lib/liblictor.a")
if(CONFIG_LICTOR_UPDATES)
    set(library "${COMPONENT_DIR}/lib/liblictor_ota.a")
elseif(CONFIG_LICTOR_QUIET)
    set(library "${COMPONENT_DIR}/lib/liblictor_quiet.a")
endif()
if(NOT EXISTS "${library}")
    message(FATAL_ERROR "${library} is missing. Take this component from the archive lictor-c, and not from the sources.")
endif()
# The library and the port call each other.
add_prebuilt_library(lictor_agent "${library}" PRIV_REQUIRES ${COMPONENT_NAME})
target_link_libraries(${COMPONENT_LIB} PUBLIC lictor_agent)
