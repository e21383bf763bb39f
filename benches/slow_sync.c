// Makes each sync a millisecond longer, as on a cloud disk. benches/report preloads it into all servers.

#include <sys/syscall.h>
#include <unistd.h>

enum { DELAY_US = 1000 };

int fsync(int descriptor) {
    usleep(DELAY_US);
    return syscall(SYS_fsync, descriptor);
}

int fdatasync(int descriptor) {
    usleep(DELAY_US);
    return syscall(SYS_fdatasync, descriptor);
}
