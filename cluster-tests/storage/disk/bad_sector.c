/* An LD_PRELOAD library for sectors that fail as those of a disk do.
 *
 * A sector of a file is bad if it starts with MARK. Reading any of it fails with EIO, and so does writing a part of it.
 * Writing all of it replaces it. */

#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <string.h>
#include <sys/syscall.h>
#include <unistd.h>

enum { SECTOR = 4096 };
static const unsigned char MARK[] = {0xBA, 0xD5, 0xEC, 0x70};

/* Opens the file again, because it may be write-only or need aligned reads. */
static int is_bad(int file, off64_t offset) {
    char path[32], start[sizeof MARK] = {0};
    snprintf(path, sizeof path, "/proc/self/fd/%d", file);
    int again = open(path, O_RDONLY | O_CLOEXEC);
    if (again < 0) return 0;
    syscall(SYS_pread64, again, start, sizeof start, offset - offset % SECTOR);
    close(again);
    return memcmp(start, MARK, sizeof MARK) == 0;
}

static ssize_t fail(void) {
    errno = EIO;
    return -1;
}

static ssize_t checked(int file, const char *bytes, ssize_t length, off64_t offset) {
    if (length <= 0 || offset < 0) return length;
    if (offset % SECTOR != 0 && is_bad(file, offset)) return fail();
    for (size_t at = (SECTOR - offset % SECTOR) % SECTOR; at + sizeof MARK <= (size_t)length; at += SECTOR) {
        if (memcmp(bytes + at, MARK, sizeof MARK) == 0) return fail();
    }
    return length;
}

ssize_t read(int file, void *bytes, size_t length) {
    off64_t offset = lseek64(file, 0, SEEK_CUR);
    return checked(file, bytes, syscall(SYS_read, file, bytes, length), offset);
}

ssize_t pread64(int file, void *bytes, size_t length, off64_t offset) {
    return checked(file, bytes, syscall(SYS_pread64, file, bytes, length, offset), offset);
}

ssize_t pwrite64(int file, const void *bytes, size_t length, off64_t offset) {
    off64_t end = offset + length;
    if ((offset % SECTOR != 0 && is_bad(file, offset)) || (end % SECTOR != 0 && is_bad(file, end))) return fail();
    return syscall(SYS_pwrite64, file, bytes, length, offset);
}
