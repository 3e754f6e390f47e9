/* The one way in which the library calls lockfs. */
#include "internal.h"

#include <errno.h>
#include <sys/ioctl.h>

/* call_lock makes an ioctl, and repeats it after a signal. It returns an errno or 0. */
int call_lock(int fd, unsigned long command, void *argument)
{
	int result;
	do
		result = ioctl(fd, command, argument);
	while (result < 0 && errno == EINTR);
	return result < 0 ? errno : 0;
}
