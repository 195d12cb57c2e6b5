/* Runs a program whose fsync and fdatasync calls take longer, as on a network volume.
 *
 *     slow-flush MILLISECONDS COUNTS_FILE PROGRAM [ARGUMENT...]
 *
 * A seccomp filter stops each call until a supervisor process lets it continue. LD_PRELOAD would
 * miss Go programs, which do not call libc. The program keeps this process ID. COUNTS_FILE has two
 * 64-bit sums, which several programs may share: the delayed calls, and their delays in ns. */
#define _GNU_SOURCE
#include <fcntl.h>
#include <linux/filter.h>
#include <linux/seccomp.h>
#include <poll.h>
#include <stdatomic.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/ioctl.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

/* Further calls wait in the kernel. */
enum { WAITING_MAX = 4096 };
static const int64_t SECOND_NS = 1000000000;

struct counts {
    _Atomic uint64_t calls, delay_ns;
};

static long checked(long result, const char *what) {
    if (result == -1) {
        perror(what);
        exit(1);
    }
    return result;
}

static int64_t now_ns(void) {
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return now.tv_sec * SECOND_NS + now.tv_nsec;
}

/* Returns the descriptor that receives the stopped calls. */
static int install_filter(void) {
    struct sock_filter rules[] = {
        BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(struct seccomp_data, nr)),
        BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, SYS_fsync, 2, 0),
        BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, SYS_fdatasync, 1, 0),
        BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ALLOW),
        BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_USER_NOTIF),
    };
    struct sock_fprog filter = {sizeof rules / sizeof *rules, rules};
    /* Without the second flag, each signal would start the delay again. */
    unsigned flags = SECCOMP_FILTER_FLAG_NEW_LISTENER | SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV;
    checked(prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0), "slow-flush: prctl");
    return checked(syscall(SYS_seccomp, SECCOMP_SET_MODE_FILTER, flags, &filter),
                   "slow-flush: cannot install the seccomp filter, which needs Linux 5.19");
}

/* Delays the calls until the program ends. Concurrent calls wait concurrently. */
static void supervise(int listener, int program, int64_t delay_ns, struct counts *counts) {
    static struct call {
        uint64_t id;
        int64_t since_ns;
    } waiting[WAITING_MAX];
    size_t head = 0, tail = 0;
    for (;;) {
        struct call *oldest = head == tail ? NULL : &waiting[head % WAITING_MAX];
        int64_t left_ns = oldest ? oldest->since_ns + delay_ns - now_ns() : 0;
        if (oldest && left_ns <= 0) {
            struct seccomp_notif_resp response = {.id = oldest->id, .flags = SECCOMP_USER_NOTIF_FLAG_CONTINUE};
            counts->delay_ns += delay_ns - left_ns;
            counts->calls += 1;
            /* This fails only if the caller was killed. */
            ioctl(listener, SECCOMP_IOCTL_NOTIF_SEND, &response);
            head++;
            continue;
        }
        struct timespec left = {left_ns / SECOND_NS, left_ns % SECOND_NS};
        struct pollfd events[] = {{program, POLLIN, 0}, {listener, tail - head < WAITING_MAX ? POLLIN : 0, 0}};
        checked(ppoll(events, 2, oldest ? &left : NULL, NULL), "slow-flush: ppoll");
        if (events[0].revents) return;
        struct seccomp_notif request = {0};
        if ((events[1].revents & POLLIN) && ioctl(listener, SECCOMP_IOCTL_NOTIF_RECV, &request) == 0)
            waiting[tail++ % WAITING_MAX] = (struct call){request.id, now_ns()};
    }
}

int main(int argc, char **argv) {
    if (argc < 4) {
        fputs("usage: slow-flush MILLISECONDS COUNTS_FILE PROGRAM [ARGUMENT...]\n", stderr);
        return 2;
    }
    int64_t delay_ns = atoll(argv[1]) * 1000000;
    int file = checked(open(argv[2], O_RDWR | O_CREAT | O_CLOEXEC, 0600), argv[2]);
    checked(ftruncate(file, sizeof(struct counts)), argv[2]);
    struct counts *counts = mmap(NULL, sizeof *counts, PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
    checked((long)counts, argv[2]);
    int program = checked(syscall(SYS_pidfd_open, getpid(), 0), "slow-flush: pidfd_open");
    int listener = install_filter();
    if (checked(fork(), "slow-flush: fork") == 0) {
        supervise(listener, program, delay_ns, counts);
        return 0;
    }
    close(listener);

    /* A flush of an invalid descriptor takes no time of its own. */
    int64_t began_ns = now_ns();
    syscall(SYS_fsync, -1);
    syscall(SYS_fdatasync, -1);
    if (now_ns() - began_ns < 2 * delay_ns) {
        fputs("slow-flush: the filter does not delay flushes\n", stderr);
        return 1;
    }
    return checked(execvp(argv[3], argv + 3), argv[3]);
}
