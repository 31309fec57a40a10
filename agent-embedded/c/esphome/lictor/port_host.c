/* The port for Linux. On an ESP32, the component for ESP-IDF has the port. */
#ifdef USE_HOST
#include <posix.c>
#include <sockets.c>
#endif
