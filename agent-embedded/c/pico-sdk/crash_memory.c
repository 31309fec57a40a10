/* The report of a crash. CMakeLists.txt puts it directly behind the vector table in RAM. So all builds have it at the same
 * address, and it survives an update or a rollback. */
#include "lictor.h"

lictor_crash_memory lictor_pico_crash_memory __attribute__((section(".uninitialized_data.lictor_crash")));
