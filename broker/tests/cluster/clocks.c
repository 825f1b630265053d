/* Preloaded library that shifts clocks. The file in the environment variable CLOCK_SHIFTS contains three 64-bit numbers:
 * the milliseconds that are added to the monotonic clock, the boot clock and the system clock. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <linux/futex.h>
#include <stdarg.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <time.h>

static volatile int64_t *shifts;
static int (*real_clock_gettime)(clockid_t, struct timespec *);
static long (*real_syscall)(long, ...);

__attribute__((constructor)) static void start(void)
{
	int file = open(getenv("CLOCK_SHIFTS"), O_RDONLY | O_CLOEXEC);

	shifts = mmap(NULL, 3 * sizeof(int64_t), PROT_READ, MAP_SHARED, file, 0);
	real_clock_gettime = dlsym(RTLD_NEXT, "clock_gettime");
	real_syscall = dlsym(RTLD_NEXT, "syscall");
}

static void shift(struct timespec *time, int64_t ms)
{
	int64_t ns = time->tv_sec * 1000000000LL + time->tv_nsec + ms * 1000000;

	time->tv_sec = ns / 1000000000;
	time->tv_nsec = ns % 1000000000;
}

int clock_gettime(clockid_t clock, struct timespec *time)
{
	if (!real_syscall)
		start();
	int result = real_clock_gettime(clock, time);

	if (clock == CLOCK_MONOTONIC)
		shift(time, shifts[0]);
	else if (clock == CLOCK_BOOTTIME)
		shift(time, shifts[1]);
	else if (clock == CLOCK_REALTIME)
		shift(time, shifts[2]);
	return result;
}

/* Threads wait for futexes until a time of the monotonic clock, which the kernel needs without the shift. */
long syscall(long number, ...)
{
	struct timespec deadline;
	long argument[6];
	va_list list;

	if (!real_syscall)
		start();
	va_start(list, number);
	for (int i = 0; i < 6; i++)
		argument[i] = va_arg(list, long);
	va_end(list);
	if (number == SYS_futex && (int)argument[1] == FUTEX_WAIT_BITSET_PRIVATE && argument[3]) {
		deadline = *(struct timespec *)argument[3];
		shift(&deadline, -shifts[0]);
		argument[3] = (long)&deadline;
	}
	return real_syscall(number, argument[0], argument[1], argument[2], argument[3], argument[4], argument[5]);
}
