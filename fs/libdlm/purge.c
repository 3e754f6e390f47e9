/* dlm_ls_purge releases orphan locks by removing their files below .lockfs/held. The helper
   functions return an errno, or 0 on success. */
#include "internal.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

/* The fields that purging needs from a file in .lockfs that describes a lock or this host. */
struct facts {
	char host[1024];
	int pid, orphan;
};

static int read_facts(int dir, const char *name, struct facts *facts)
{
	memset(facts, 0, sizeof *facts);
	int fd = openat(dir, name, O_RDONLY | O_CLOEXEC);
	if (fd < 0)
		return errno;
	FILE *file = fdopen(fd, "r");
	if (!file) {
		close(fd);
		return ENOMEM;
	}
	char *line = NULL;
	size_t size = 0;
	while (getline(&line, &size, file) > 0) {
		sscanf(line, "host=%1023[^\n]", facts->host);
		sscanf(line, "pid=%d", &facts->pid);
		sscanf(line, "orphan=%d", &facts->orphan);
	}
	int error = ferror(file) ? errno : 0;
	free(line);
	fclose(file);
	return error;
}

typedef int purge_function(int dir, const char *name, const struct facts *wanted);

/* purge_entries calls purge for each entry of a directory. It iterates backwards, because removing
   a lock renumbers the later locks of the same process. It ignores entries that have disappeared in
   the meantime. */
static int purge_entries(int parent, const char *name, const struct facts *wanted, purge_function *purge)
{
	int dir = openat(parent, name, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
	if (dir < 0)
		return errno;
	struct dirent **entries = NULL;
	int count = scandirat(dir, ".", &entries, NULL, NULL), first = count < 0 ? errno : 0;
	while (count-- > 0) {
		int error = entries[count]->d_name[0] == '.' ? 0 : purge(dir, entries[count]->d_name, wanted);
		if (!first && error != ENOENT && error != ESTALE)
			first = error;
		free(entries[count]);
	}
	free(entries);
	close(dir);
	return first;
}

static int purge_lock(int dir, const char *name, const struct facts *wanted)
{
	struct facts lock;
	int error = read_facts(dir, name, &lock);
	if (error || !lock.orphan || strcmp(lock.host, wanted->host) || (wanted->pid && lock.pid != wanted->pid))
		return error == EISDIR ? 0 : error; /* a subdirectory is not a resource */
	return unlinkat(dir, name, 0) ? errno : 0;
}

static int purge_resource(int dir, const char *name, const struct facts *wanted)
{
	return purge_entries(dir, name, wanted, purge_lock);
}

/* purge_orphans releases the orphan locks that a process on this host has left in a lockspace. A
   pid of 0 matches all processes on the host. */
static int purge_orphans(struct lockspace *ls, int pid)
{
	char status[CONTROL_PATH_SIZE], held[CONTROL_PATH_SIZE];
	struct facts wanted;
	int error = find_control_paths(ls, status, held);
	if (error)
		return error;
	if ((error = read_facts(AT_FDCWD, status, &wanted)))
		return error == ENOENT ? EOPNOTSUPP : error;
	wanted.pid = pid;
	return purge_entries(AT_FDCWD, held, &wanted, purge_resource);
}

/* is_this_node reports whether a node ID refers to this host: it must be 0 or $LOCKFS_NODEID.
   lockfs hosts have no numeric IDs, and a wrong guess would release the wrong locks. */
static bool is_this_node(int nodeid)
{
	const char *own = secure_getenv("LOCKFS_NODEID");
	char given[16];
	snprintf(given, sizeof given, "%d", nodeid);
	return nodeid == 0 || (own && strcmp(own, given) == 0);
}

int dlm_ls_purge(dlm_lshandle_t handle, int nodeid, int pid)
{
	struct lockspace *ls = get_lockspace(handle);
	if (!ls)
		return -1;
	int error = pid < 0 || !is_this_node(nodeid) ? EINVAL : purge_orphans(ls, pid);
	if (!error && pid == getpid())
		release_locks(ls, END_PERSISTENT);
	put_lockspace(ls);
	errno = error;
	return error ? -1 : 0;
}
