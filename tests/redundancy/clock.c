// Preloaded library that moves the clocks of quorate and curl. The file OFFSETS holds two 64-bit numbers
// of seconds, for the wall clock and the monotonic clock, and a change reaches all processes at once.
// Absolute deadlines are converted back, because the kernel keeps the real time.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <limits.h>
#include <linux/futex.h>
#include <pthread.h>
#include <stdarg.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <sys/time.h>
#include <time.h>
#include <unistd.h>

// Resolved at the first use, which may precede the constructor.
#define REAL(name) ({ static typeof(name) *real; real ? real : (real = dlsym(RTLD_NEXT, #name)); })

static const volatile int64_t *offsets;

__attribute__((constructor)) static void start(void) {
    char path[PATH_MAX] = "";
    if (readlink("/proc/self/exe", path, sizeof path - 1) < 0) return;
    if (strcmp(basename(path), "quorate") && strcmp(basename(path), "curl")) return;
    int file = open(OFFSETS, O_RDONLY);
    void *mapped = mmap(NULL, 2 * sizeof *offsets, PROT_READ, MAP_SHARED, file, 0);
    if (mapped == MAP_FAILED) abort();
    close(file);
    offsets = mapped;
}

static int64_t offset(clockid_t clock) {
    if (!offsets) return 0;
    if (clock == CLOCK_REALTIME || clock == CLOCK_REALTIME_COARSE) return offsets[0];
    return clock == CLOCK_MONOTONIC || clock == CLOCK_MONOTONIC_COARSE ? offsets[1] : 0;
}

static struct timespec for_kernel(clockid_t clock, const struct timespec *deadline) {
    time_t seconds = deadline->tv_sec - offset(clock);
    return (struct timespec){seconds < 0 ? 0 : seconds, deadline->tv_nsec};
}

int clock_gettime(clockid_t clock, struct timespec *now) {
    int result = REAL(clock_gettime)(clock, now);
    if (!result) now->tv_sec += offset(clock);
    return result;
}

int gettimeofday(struct timeval *now, void *zone) {
    int result = REAL(gettimeofday)(now, zone);
    if (!result && offsets) now->tv_sec += offset(CLOCK_REALTIME);
    return result;
}

time_t time(time_t *out) {
    time_t now = REAL(time)(NULL) + offset(CLOCK_REALTIME);
    if (out) *out = now;
    return now;
}

int pthread_cond_clockwait(pthread_cond_t *cond, pthread_mutex_t *mutex, clockid_t clock,
                           const struct timespec *deadline) {
    struct timespec until = for_kernel(clock, deadline);
    return REAL(pthread_cond_clockwait)(cond, mutex, clock, &until);
}

// A condition variable does not reveal its clock, but no machine has been up for 30 years.
int pthread_cond_timedwait(pthread_cond_t *cond, pthread_mutex_t *mutex, const struct timespec *deadline) {
    clockid_t clock = deadline->tv_sec > 1000000000 ? CLOCK_REALTIME : CLOCK_MONOTONIC;
    return pthread_cond_clockwait(cond, mutex, clock, deadline);
}

// Rust's standard library waits this way.
long syscall(long number, ...) {
    long args[6];
    va_list list;
    va_start(list, number);
    for (int i = 0; i < 6; i++) args[i] = va_arg(list, long);
    va_end(list);
    struct timespec until;
    if (number == SYS_futex && ((int)args[1] & FUTEX_CMD_MASK) == FUTEX_WAIT_BITSET && args[3]) {
        until = for_kernel(args[1] & FUTEX_CLOCK_REALTIME ? CLOCK_REALTIME : CLOCK_MONOTONIC, (void *)args[3]);
        args[3] = (long)&until;
    }
    return REAL(syscall)(number, args[0], args[1], args[2], args[3], args[4], args[5]);
}
