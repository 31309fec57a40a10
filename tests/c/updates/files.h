/* The files of a board on Linux. */
#include <stdio.h>
#include <unistd.h>

static inline int exists(const char *path) { return access(path, F_OK) == 0; }

/* Returns 0 if the file cannot be read. */
static inline size_t read_file(const char *path, void *bytes, size_t size) {
    FILE *file = fopen(path, "rb");
    if (!file) return 0;
    size = fread(bytes, 1, size, file);
    fclose(file);
    return size;
}

/* A killed process leaves either the old or the new bytes. Returns whether the new ones are there. */
static inline int replace_file(const char *path, const void *bytes, size_t size) {
    FILE *file = fopen("draft", "wb");
    return file && fwrite(bytes, 1, size, file) == size && fclose(file) == 0 && rename("draft", path) == 0;
}
