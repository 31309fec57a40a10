# cmake -P link_twice.cmake -- COMMAND: runs the linker's COMMAND for both slots, because code only runs at the address for which it
# was linked. So both files have the same objects and options.
set(command "")
math(EXPR last "${CMAKE_ARGC} - 1")
foreach(index RANGE 4 ${last})
    list(APPEND command "${CMAKE_ARGV${index}}")
endforeach()

list(FIND command "-o" flag)
math(EXPR place "${flag} + 1")
list(GET command ${place} first)
list(REMOVE_AT command ${flag} ${place})
string(REGEX REPLACE "\\.elf$" "" stem "${first}")

# By this symbol, `lictor device update` notices files from two builds. It is not in the flash.
string(RANDOM LENGTH 8 ALPHABET 0123456789abcdef id)

function(link file address)
    execute_process(COMMAND ${command} -o "${file}" "-Wl,--section-start=.text=${address},--defsym=lictor_pico_link=0x${id}"
                    RESULT_VARIABLE result)
    if(NOT result EQUAL 0)
        message(FATAL_ERROR "${file} cannot be linked.")
    endif()
endfunction()

# The build system only knows the first file, and its map, so that comes last.
link("${stem}.second.elf" 0x100ff000)
link("${first}" 0x10004000)
