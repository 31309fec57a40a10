# The trial on an emulated board, built from the archive as users' firmware is. BOARD is mps2 or virt, LICTOR the
# unpacked archive, and SOURCES the folder of sources.sh. ERRNO is LWIP_ERRNO_STDINCLUDE or LWIP_PROVIDE_ERRNO.
# FLAGS has more options for the compiler.
cmake_minimum_required(VERSION 3.16)
set(CMAKE_SYSTEM_NAME Generic)
set(CMAKE_TRY_COMPILE_TARGET_TYPE STATIC_LIBRARY)
set(CMAKE_C_FLAGS "-std=c11 -Os -Wall -Wextra -ffunction-sections -fdata-sections -D${ERRNO} ${FLAGS}")
set(lwip ${SOURCES}/lwip/src)
set(kernel ${SOURCES}/freertos/FreeRTOS-Kernel)
file(GLOB system ${lwip}/core/*.c ${lwip}/core/ipv4/*.c ${lwip}/netif/ethernet.c)

if(BOARD STREQUAL "mps2")
    set(CMAKE_C_COMPILER arm-none-eabi-gcc)
    string(APPEND CMAKE_C_FLAGS " -mcpu=cortex-m4 -mfloat-abi=hard -mfpu=fpv4-sp-d16 --specs=nano.specs -DNO_SYS=0")
    set(places flash_start=0,--defsym=ram_start=0x20000000)
    set(LICTOR_PORT freertos_lwip)
    file(GLOB more ${lwip}/api/*.c ${kernel}/tasks.c ${kernel}/queue.c ${kernel}/list.c
         ${kernel}/portable/MemMang/heap_4.c ${kernel}/portable/GCC/ARM_CM4F/port.c board/sys_arch.c)
else()
    set(CMAKE_C_COMPILER riscv64-unknown-elf-gcc)
    string(APPEND CMAKE_C_FLAGS " -march=rv32imc -mabi=ilp32 --specs=picolibc.specs -DPICOLIBC_INTEGER_PRINTF_SCANF -DNO_SYS=1")
    set(places flash_start=0x80000000,--defsym=ram_start=0x80100000)
    set(LICTOR_PORT lwip_raw)
endif()

project(trial C)
add_subdirectory(${LICTOR} lictor)
add_library(system OBJECT ${system} ${more})
target_include_directories(system PUBLIC . board ${lwip}/include ${kernel}/include ${kernel}/portable/GCC/ARM_CM4F)

foreach(library lictor lictor_quiet)
    add_executable(${library}.elf trial.c board/board.c board/${BOARD}.c)
    target_compile_definitions(${library}.elf PRIVATE BOARD_NAME="${BOARD}")
    target_compile_options(${library}.elf PRIVATE -Werror)
    target_link_libraries(${library}.elf PRIVATE system ${library})
    target_link_options(${library}.elf PRIVATE -nostartfiles -Wl,--gc-sections -Wl,--defsym=${places}
                        -T${CMAKE_CURRENT_SOURCE_DIR}/board/board.ld)
endforeach()
