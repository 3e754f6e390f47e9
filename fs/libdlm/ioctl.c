/* The wrapper for all of the library's ioctls. */
#include "internal.h"

#include <errno.h>
#include <sys/ioctl.h>

/* call_lock makes an ioctl, retrying after EINTR. It returns an errno, or 0 on success. */
int call_lock(int fd, unsigned long command, void *argument)
{
	int result;
	do
		result = ioctl(fd, command, argument);
	while (result < 0 && errno == EINTR);
	return result < 0 ? errno : 0;
}
