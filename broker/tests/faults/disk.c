/* Preloaded library that simulates disk faults. Each of these environment variables contains the path of a file. While
 * that file exists, syncs fail (FAIL_SYNC_WHILE), syncs block (HOLD_SYNC_WHILE) or reads block (HOLD_READ_WHILE). */
#define _GNU_SOURCE
#include <errno.h>
#include <linux/magic.h>
#include <stdlib.h>
#include <sys/syscall.h>
#include <sys/vfs.h>
#include <unistd.h>

static int asked_for(const char *variable)
{
	const char *sign = getenv(variable);

	return sign && access(sign, F_OK) == 0;
}

static int sync_or_fail(long call, int file)
{
	while (asked_for("HOLD_SYNC_WHILE"))
		usleep(1000);
	if (asked_for("FAIL_SYNC_WHILE")) {
		errno = EIO;
		return -1;
	}
	return syscall(call, file);
}

int fdatasync(int file)
{
	return sync_or_fail(SYS_fdatasync, file);
}

int fsync(int file)
{
	return sync_or_fail(SYS_fsync, file);
}

/* The files in /proc stay readable when a disk stalls. */
static int is_in_proc(int file)
{
	struct statfs system;

	return fstatfs(file, &system) == 0 && system.f_type == PROC_SUPER_MAGIC;
}

ssize_t pread64(int file, void *into, size_t bytes, off_t offset)
{
	while (asked_for("HOLD_READ_WHILE") && !is_in_proc(file))
		usleep(1000);
	return syscall(SYS_pread64, file, into, bytes, offset);
}
