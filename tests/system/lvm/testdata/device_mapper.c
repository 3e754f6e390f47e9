/* Stands in for the kernel's device-mapper, preloaded into lvmlockd, which asks it for the active
   volumes when it adopts locks. The file /run/active has the UUID of the one volume that is
   active. */
#define _GNU_SOURCE
#include <fcntl.h>
#include <linux/dm-ioctl.h>
#include <linux/ioctl.h>
#include <stdarg.h>
#include <stdio.h>
#include <string.h>
#include <sys/syscall.h>
#include <unistd.h>

int open64(const char *path, int flags, ...)
{
	va_list rest;
	va_start(rest, flags);
	int mode = flags & O_CREAT ? va_arg(rest, int) : 0;
	va_end(rest);
	return syscall(SYS_openat, AT_FDCWD, strcmp(path, "/dev/mapper/control") ? path : "/dev/null", flags, mode);
}

int open(const char *path, int flags, ...) __attribute__((alias("open64")));

int ioctl(int fd, unsigned long command, struct dm_ioctl *d)
{
	if (_IOC_TYPE(command) != DM_IOCTL)
		return syscall(SYS_ioctl, fd, command, d);
	d->version[0] = DM_VERSION_MAJOR;
	d->version[1] = 40; /* its lists have no UUIDs */
	FILE *active = fopen("/run/active", "r");
	if (!active)
		return 0;
	if (_IOC_NR(command) == DM_LIST_DEVICES_CMD) {
		struct dm_name_list *list = (void *)((char *)d + d->data_start);
		list->dev = 1;
		list->next = 0;
		strcpy(list->name, "vg-a");
	} else if (_IOC_NR(command) == DM_DEV_STATUS_CMD && fscanf(active, "%128s", d->uuid) != 1) {
		d->uuid[0] = 0;
	}
	return fclose(active);
}
