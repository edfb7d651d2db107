/* Loaded before a server's C library (LD_PRELOAD) to slow down flushes and to change the wall clock.
 *
 * QUINTET_TORTURE_PAGE names a file with three 64-bit numbers, which is mapped into memory: how many microseconds longer
 * each flush takes, how many microseconds the wall clock is ahead, and how many flushes were delayed. The first two are
 * set by bin/torture, the third is counted here. Without this file, nothing is changed.
 *
 * The monotonic clock stays correct, as it does on a real machine when the wall clock jumps. */

#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/time.h>
#include <sys/types.h>
#include <sys/uio.h>
#include <time.h>
#include <unistd.h>

#ifndef RWF_DSYNC
#define RWF_DSYNC 0x2
#endif
#define MICROSECONDS 1000000
#define STEP_US 100000

struct page {
    _Atomic uint64_t flush_delay_us;
    _Atomic int64_t clock_ahead_us;
    _Atomic uint64_t slowed;
};

static struct page *page;

__attribute__((constructor)) static void map_page(void) {
    const char *path = getenv("QUINTET_TORTURE_PAGE");
    int file = path ? open(path, O_RDWR | O_CLOEXEC) : -1;
    if (file < 0)
        return;
    void *mapped = mmap(NULL, sizeof(struct page), PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
    close(file);
    if (mapped != MAP_FAILED)
        page = mapped;
}

/* ---- flushes */

static void take_time(void) {
    if (!page || !page->flush_delay_us)
        return;
    /* Sleep in steps, so that a flush that hangs ends when the delay is taken back. */
    for (uint64_t slept_us = 0, delay_us; slept_us < (delay_us = page->flush_delay_us);) {
        uint64_t step_us = delay_us - slept_us < STEP_US ? delay_us - slept_us : STEP_US;
        struct timespec left = {0, step_us * 1000};
        while (nanosleep(&left, &left))
            ;
        slept_us += step_us;
    }
    page->slowed++;
}

int fsync(int file) {
    int (*real)(int) = (int (*)(int))dlsym(RTLD_NEXT, "fsync");
    take_time();
    return real(file);
}

int fdatasync(int file) {
    int (*real)(int) = (int (*)(int))dlsym(RTLD_NEXT, "fdatasync");
    take_time();
    return real(file);
}

static ssize_t write_vector(const char *name, int file, const struct iovec *parts, int count, off_t at, int flags) {
    ssize_t (*real)(int, const struct iovec *, int, off_t, int) =
        (ssize_t(*)(int, const struct iovec *, int, off_t, int))dlsym(RTLD_NEXT, name);
    if (flags & RWF_DSYNC)
        take_time();
    return real(file, parts, count, at, flags);
}

ssize_t pwritev2(int file, const struct iovec *parts, int count, off_t at, int flags) {
    return write_vector("pwritev2", file, parts, count, at, flags);
}

ssize_t pwritev64v2(int file, const struct iovec *parts, int count, off_t at, int flags) {
    return write_vector("pwritev64v2", file, parts, count, at, flags);
}

/* ---- the wall clock */

static int64_t ahead_us(void) { return page ? page->clock_ahead_us : 0; }

int clock_gettime(clockid_t which, struct timespec *now) {
    static int (*real)(clockid_t, struct timespec *);
    if (!real)
        real = (int (*)(clockid_t, struct timespec *))dlsym(RTLD_NEXT, "clock_gettime");
    int result = real(which, now);
    int64_t ahead = which == CLOCK_REALTIME || which == CLOCK_REALTIME_COARSE ? ahead_us() : 0;
    if (!result && ahead) {
        int64_t us = (int64_t)now->tv_sec * MICROSECONDS + now->tv_nsec / 1000 + ahead;
        now->tv_sec = us / MICROSECONDS;
        now->tv_nsec = (us % MICROSECONDS) * 1000;
    }
    return result;
}

int gettimeofday(struct timeval *restrict now, void *restrict zone) {
    struct timespec found;
    (void)zone;
    if (clock_gettime(CLOCK_REALTIME, &found))
        return -1;
    now->tv_sec = found.tv_sec;
    now->tv_usec = found.tv_nsec / 1000;
    return 0;
}

time_t time(time_t *now) {
    struct timespec found;
    if (clock_gettime(CLOCK_REALTIME, &found))
        return -1;
    if (now)
        *now = found.tv_sec;
    return found.tv_sec;
}
