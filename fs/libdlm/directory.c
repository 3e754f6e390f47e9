/* Lockspaces are directories of a lockfs mount, and resources are files in them. */
#include "internal.h"

#include <errno.h>
#include <fcntl.h>
#include <mntent.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <sys/xattr.h>
#include <unistd.h>

#define EPHEMERAL "user.lockfs.ephemeral"

/* encode_name converts a lockspace or resource name, which may contain any bytes, to a file name.
   README.md describes the encoding, which must never change. */
void encode_name(char file[FILE_NAME_SIZE], const void *name, unsigned int length)
{
	const unsigned char *c = name;
	if (length == 0)
		*file++ = '%';
	for (unsigned int i = 0; i < length; i++) {
		if (c[i] < ' ' || c[i] > '~' || strchr("/%@", c[i]) || (c[i] == '.' && i == 0))
			file += sprintf(file, "%%%02X", c[i]);
		else
			*file++ = c[i];
	}
	*file = 0;
}

/* is_in_lock_view reports whether a directory belongs to a lockfs mount with the lock view. */
static bool is_in_lock_view(const char *dir)
{
	char path[4096];
	if (snprintf(path, sizeof path, "%s/.lock", dir) >= (int)sizeof path)
		return false;
	int fd = open(path, O_RDONLY | O_CLOEXEC | O_NONBLOCK);
	if (fd < 0)
		return false;
	struct lockfs_info info;
	memset(&info, 0, sizeof info);
	bool is = call_lock(fd, LOCKFS_IOC_INFO, &info) == 0 && info.view == LOCKFS_VIEW_LOCK;
	close(fd);
	return is;
}

/* find_parent returns the directory that contains the lockspaces: $LOCKFS_MOUNT, or else the only
   mount with the lock view. The caller frees it. If there is none, it returns NULL with ENODEV. */
static char *find_parent(void)
{
	const char *given = secure_getenv("LOCKFS_MOUNT");
	char *found = NULL;
	if (given && *given) {
		if (is_in_lock_view(given))
			return strdup(given);
		errno = ENODEV;
		return NULL;
	}

	FILE *mounts = setmntent("/proc/self/mounts", "re");
	if (!mounts)
		return NULL;
	struct mntent entry;
	char line[8192];
	int count = 0;
	while (getmntent_r(mounts, &entry, line, sizeof line)) {
		if (strcmp(entry.mnt_type, "fuse.lockfs") || !is_in_lock_view(entry.mnt_dir))
			continue;
		count++;
		free(found);
		found = strdup(entry.mnt_dir);
	}
	endmntent(mounts);

	if (count == 1)
		return found;
	free(found);
	errno = ENODEV;
	return NULL;
}

/* set_up makes a new lockspace directory ephemeral, so that a resource is deleted with its last
   lock. It also gives the group and others either full access or none, just as Linux's lockspace
   device is usable only with both read and write permission. */
static int set_up(int dir)
{
	struct stat st;
	if (fsetxattr(dir, EPHEMERAL, "1", 1, 0) || fstat(dir, &st))
		return -1;
	mode_t mode = 0700;
	if ((st.st_mode & 0070) == 0070)
		mode |= 0070;
	if ((st.st_mode & 0007) == 0007)
		mode |= 0007;
	return mode == (st.st_mode & 0777) ? 0 : fchmod(dir, mode);
}

/* open_descriptors opens the lockspace's directory and locks it. If exclusive is set, it fails with
   EEXIST if another process on this host has the lockspace open. */
static int open_descriptors(struct lockspace *ls, bool exclusive)
{
	char alias[strlen(ls->path) + 4];
	sprintf(alias, "%s@nl", ls->path);
	ls->guard = open(alias, O_RDONLY | O_CLOEXEC);
	if (ls->guard < 0)
		return -1;
	ls->dir = open(ls->path, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
	if (ls->dir < 0)
		return -1;
	if (exclusive && flock(ls->dir, LOCK_EX | LOCK_NB)) {
		if (errno == EWOULDBLOCK)
			errno = EEXIST;
		return -1;
	}
	return flock(ls->dir, LOCK_SH);
}

int open_directory(struct lockspace *ls, const char *name, mode_t mode, uint32_t flags, bool create)
{
	size_t length = name ? strnlen(name, DLM_LOCKSPACE_LEN + 1) : 0;
	if (length == 0 || length > DLM_LOCKSPACE_LEN) {
		errno = EINVAL;
		return -1;
	}

	char file[FILE_NAME_SIZE];
	encode_name(file, name, length);
	char *parent = find_parent();
	if (!parent)
		return -1;
	int written = asprintf(&ls->path, "%s/%s", parent, file);
	free(parent);
	if (written < 0) {
		ls->path = NULL;
		return -1;
	}

	mode = 0700 | ((mode & 0060) == 0060 ? 0070 : 0) | ((mode & 0006) == 0006 ? 0007 : 0);
	for (;;) {
		bool made = create && mkdir(ls->path, mode) == 0;
		if (create && !made && errno != EEXIST)
			return -1;
		if (open_descriptors(ls, flags & DLM_LSFL_NEWEXCL) == 0) {
			struct stat st;
			if ((made && set_up(ls->dir)) || fstat(ls->dir, &st))
				return -1;
			ls->shared = st.st_mode & 0077;
			return 0;
		}
		if (!create || (errno != ENOENT && errno != ESTALE))
			return -1;
		if (ls->guard >= 0) /* another host removed the directory; retry */
			close(ls->guard);
		ls->guard = -1;
	}
}

/* remove_directory removes a lockspace's directory if it is unused. A directory that was created by
   hand, and so is not ephemeral, is kept. */
void remove_directory(const char *path)
{
	char ephemeral;
	if (getxattr(path, EPHEMERAL, &ephemeral, 1) == 1 && ephemeral == '1')
		rmdir(path);
}

/* open_resource opens a resource's file without locking it. */
int open_resource(struct lockspace *ls, const char *file, bool create)
{
	int fd;
	do
		fd = openat(ls->dir, file, O_RDONLY | (create ? O_CREAT : 0) | O_CLOEXEC, 0666);
	while (fd < 0 && (errno == EINTR || errno == ESTALE));
	struct stat st;
	if (fd >= 0 && ls->shared && fstat(fd, &st) == 0 && st.st_uid == geteuid() && (st.st_mode & 0666) != 0666)
		fchmod(fd, 0666); /* the directory's mode controls who can lock */
	return fd;
}
