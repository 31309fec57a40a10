# Stands in for ESP-IDF's build around the component's updates.cmake, and prints what that decides. Run it with `cmake -P`, and
# define COMPONENT_DIR, NAME for the project, SUBTYPES for its partitions, and the options of sdkconfig.
cmake_minimum_required(VERSION 3.16)
set(IDF_TARGET esp32c3)
set(COMPONENT_LIB component)

function(idf_build_get_property result property)
    set(${result} "${NAME}" PARENT_SCOPE)
endfunction()

function(partition_table_get_partition_info result query field)
    string(REGEX MATCH "[^ ]+$" subtype "${query}")
    if(subtype IN_LIST SUBTYPES)
        set(${result} 0x2000 PARENT_SCOPE)
    else()
        set(${result} "" PARENT_SCOPE)
    endif()
endfunction()

function(fail_at_build_time target)
    string(JOIN " " lines ${ARGN})
    message(STATUS "stops: ${lines}")
endfunction()

function(add_dependencies)
endfunction()

function(target_compile_definitions target scope definition)
    message(STATUS "defines ${definition}")
endfunction()

include("${COMPONENT_DIR}/updates.cmake")
