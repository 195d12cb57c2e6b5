/* An LD_PRELOAD library that delays fsync and fdatasync.
 *
 * While the file named by FLUSH_DELAY_FILE exists, each flush first waits for the number of milliseconds in it. A waiting
 * flush reads the file again and again, so a shorter delay releases it. Each delayed flush appends one byte to the
 * file named by FLUSH_COUNT_FILE. */

#define _GNU_SOURCE
#include <fcntl.h>
#include <stdlib.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

enum { POLL_US = 5000 };

static int open_named_by(const char *variable, int flags) {
    const char *path = getenv(variable);
    return path ? open(path, flags | O_CLOEXEC, 0600) : -1;
}

static long long delay_ms(void) {
    char text[32] = {0};
    int file = open_named_by("FLUSH_DELAY_FILE", O_RDONLY);
    if (file < 0) return 0;
    ssize_t length = read(file, text, sizeof text - 1);
    close(file);
    return length > 0 ? atoll(text) : 0;
}

static void count(void) {
    int file = open_named_by("FLUSH_COUNT_FILE", O_WRONLY | O_CREAT | O_APPEND);
    if (file < 0 || write(file, ".", 1) != 1) abort();
    close(file);
}

static long long now_ms(void) {
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return now.tv_sec * 1000LL + now.tv_nsec / 1000000;
}

static int flush(long call, int file) {
    if (delay_ms() > 0) {
        long long began = now_ms();
        count();
        while (now_ms() - began < delay_ms()) usleep(POLL_US);
    }
    return (int)syscall(call, file);
}

int fsync(int file) { return flush(SYS_fsync, file); }

int fdatasync(int file) { return flush(SYS_fdatasync, file); }
