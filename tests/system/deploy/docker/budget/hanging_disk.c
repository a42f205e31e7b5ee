/* A preloaded library: fdatasync hangs while the file in the variable HANG_FILE exists. */
#include <stdlib.h>
#include <sys/syscall.h>
#include <unistd.h>

int fdatasync(int file) {
    const char *path = getenv("HANG_FILE");
    while (path && access(path, F_OK) == 0) {
        usleep(50000);
    }
    return (int)syscall(SYS_fdatasync, file);
}
