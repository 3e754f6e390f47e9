/* Linux exposes in configfs which lockspaces a host has joined, and the members of each. lvmlockd
   reads both. If LOCKFS_DLM_SPACES names a local directory, the library emulates this there:

	$LOCKFS_DLM_SPACES/NAME/nodes -> MOUNT/.lockfs/held/NAME/.lock

   That listing has one entry per open handle of the lockspace, because each holds an NL lock on its
   directory. As on Linux, NAME remains until the lockspace is released, even if its process exits. */
#include "internal.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

/* describe_lockspace gets the lockspace's path in the tree. O_SYNC also makes the host catch up
   with the log, so that the persistent locks of a process that has just exited show as orphans. */
static int describe_lockspace(struct lockspace *ls, struct lockfs_info *info)
{
	memset(info, 0, sizeof *info);
	int fd = openat(ls->dir, ".lock", O_RDONLY | O_SYNC | O_CLOEXEC);
	if (fd < 0)
		return errno;
	int error = call_lock(fd, LOCKFS_IOC_INFO, info);
	close(fd);
	return error;
}

/* find_control_paths computes the paths of .lockfs/status and of the lockspace below
   .lockfs/held. */
int find_control_paths(struct lockspace *ls, char status[CONTROL_PATH_SIZE], char held[CONTROL_PATH_SIZE])
{
	struct lockfs_info info;
	char path[PATH_MAX];
	int error = describe_lockspace(ls, &info);
	if (error)
		return error;
	if (!realpath(ls->path, path))
		return errno;
	int top = (int)strlen(path) - (int)strnlen(info.path, sizeof info.path);
	if (top < 0 || strcmp(path + top, info.path))
		return EOPNOTSUPP; /* only part of the tree is mounted */
	snprintf(status, CONTROL_PATH_SIZE, "%.*s/.lockfs/status", top, path);
	snprintf(held, CONTROL_PATH_SIZE, "%.*s/.lockfs/held%s", top, path, path + top);
	return 0;
}

/* find_local_paths computes a lockspace's directory and "nodes" link below $LOCKFS_DLM_SPACES. It
   returns ENOENT if that variable is not set. */
static int find_local_paths(const char *path, char dir[PATH_MAX], char link[PATH_MAX])
{
	const char *spaces = secure_getenv("LOCKFS_DLM_SPACES"), *name = strrchr(path, '/');
	if (!spaces || !*spaces)
		return ENOENT;
	snprintf(dir, PATH_MAX, "%s%s", spaces, name);
	return snprintf(link, PATH_MAX, "%s%s/nodes", spaces, name) < PATH_MAX ? 0 : ENAMETOOLONG;
}

/* publish_members records in $LOCKFS_DLM_SPACES that this host has joined a lockspace. */
int publish_members(struct lockspace *ls)
{
	char dir[PATH_MAX], link[PATH_MAX], status[CONTROL_PATH_SIZE], held[CONTROL_PATH_SIZE];
	int error = find_local_paths(ls->path, dir, link);
	if (error)
		return error == ENOENT ? 0 : error;
	if ((error = find_control_paths(ls, status, held)))
		return error;
	strcat(held, "/.lock");
	if ((mkdir(dir, 0755) && errno != EEXIST) || (symlink(held, link) && errno != EEXIST))
		return errno;
	return 0;
}

/* withdraw_members removes the lockspace at path from $LOCKFS_DLM_SPACES. */
void withdraw_members(const char *path)
{
	char dir[PATH_MAX], link[PATH_MAX];
	if (find_local_paths(path, dir, link) == 0 && unlink(link) == 0)
		rmdir(dir);
}
