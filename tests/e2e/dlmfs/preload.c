//go:build ignore

/*
 * preload.c fakes the two checks that libo2dlm makes for the kernel module: the mount's magic
 * number (statfs), and the feature list of ocfs2_dlmfs.ko (a file in sysfs). All other calls reach
 * the mount.
 */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <stdio.h>
#include <string.h>
#include <sys/vfs.h>

#define DLMFS_MAGIC 0x76a9f425 /* fs/ocfs2/dlmfs/dlmfs.c: DLMFS_MAGIC */
#define FUSE_MAGIC 0x65735546

int fstatfs(int fd, struct statfs *buf)
{
	static int (*next)(int, struct statfs *);
	if (!next)
		next = dlsym(RTLD_NEXT, "fstatfs");
	int err = next(fd, buf);
	if (!err && buf->f_type == FUSE_MAGIC)
		buf->f_type = DLMFS_MAGIC;
	return err;
}

FILE *fopen(const char *path, const char *mode)
{
	static FILE *(*next)(const char *, const char *);
	static char features[] = "bast stackglue\n";
	if (!next)
		next = dlsym(RTLD_NEXT, "fopen");
	if (strstr(path, "dlmfs"))
		return fmemopen(features, sizeof(features) - 1, "r");
	return next(path, mode);
}
