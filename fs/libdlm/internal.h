/* What the parts of the library share. A file calls only the files below it in this list.

	default.c     the calls without a lockspace
	purge.c       dlm_ls_purge
	lock.c        dlm_ls_lock, dlm_ls_unlock and their variants
	lockspace.c   open lockspaces, dlm_dispatch, and the thread that delivers ASTs
	events.c      notices of lockfs become ASTs; the waits
	lock_table.c  the locks of a lockspace by their IDs, and claims
	requests.c    a lock's requests and values
	answers.c     answers go to calls that wait, or into the queue of ASTs
	members.c     the members of lockspaces, as lvmlockd reads them
	directory.c   the directories of lockspaces, and names
	ioctl.c       one ioctl

   Each lock is an open descriptor of a file. A thread that makes calls for a lock claims it first;
   then all fields are the thread's own, but for those that the lockspace's mutex guards. No thread
   holds a mutex during calls that can wait for the cluster. */
#ifndef INTERNAL_H
#define INTERNAL_H

#include <limits.h>
#include <pthread.h>
#include <stdbool.h>
#include <stdint.h>
#include <sys/types.h>

#include "../ioc/lockfs.h"

#pragma GCC visibility push(default)
#include <libdlm.h>
#pragma GCC visibility pop

/* The size of a file name, with its end, for the 64 bytes that names of lockspaces and resources
   can have. */
#define FILE_NAME_SIZE (3 * DLM_RESNAME_MAXLEN + 1)

/* The size of a path below .lockfs. */
#define CONTROL_PATH_SIZE (PATH_MAX + sizeof "/.lockfs/status/.lock")

/* An event is an AST that is to be called, or the answer to a call that waits. */
struct event {
	struct event *next;
	struct dlm_lksb *lksb; /* gets the four below; NULL: none does */
	int status;
	char flags;
	bool has_value;
	char value[DLM_LVB_LEN];
	bool *done; /* of a call that waits, guarded by the mutex; NULL: call gets called, unless it is NULL */
	void (*call)(void *);
	void *arg;
	uint32_t blocking; /* a blocking AST: the lock, else 0 */
	uint32_t wanted;   /* and the mode that others want */
};

struct lock {
	uint32_t id;
	int fd;
	char name[FILE_NAME_SIZE];
	uint32_t mode; /* held, as in lockfs.h; 0: none. Changes under the mutex */
	bool lost;
	bool persistent; /* it stays as an orphan lock when fd is closed */
	void (*ast)(void *), (*bast)(void *);
	void *arg;

	struct { /* the request or conversion in progress */
		bool waits; /* a notice will come */
		uint32_t mode, flags; /* the mode as in lockfs.h, the flags as in libdlm.h */
		uint64_t wait_ns;
		bool expired; /* its time-out is 0, so it is a try */
		struct event *answer;
	} request;

	bool claimed, polled; /* guarded by the mutex; polled: the descriptor is in the lockspace's epoll set */
};

/* What the end of a handle does to its persistent locks. */
enum persistence { END_PERSISTENT, LEAVE_PERSISTENT };

struct lockspace {
	char *path;
	int dir;   /* has a shared flock(2), which is local to the host */
	int guard; /* a lock in mode NL on the directory, so that it is not removed */
	int epoll; /* the descriptor that programs poll */
	int wake;  /* an eventfd(2) in it, id 0 */
	bool shared; /* with other users */

	pthread_mutex_t mutex; /* guards the fields below */
	pthread_cond_t changed;
	struct lock **locks; /* by descriptor */
	uint32_t size, generation;
	struct event *first, **last;
	bool closed;
	bool threaded, polling;
	bool implicit_thread; /* lock_resource has started the thread; the program has not asked for it */
	pthread_t thread, poller; /* the thread that delivers ASTs; the one that polls now */

	struct lockspace *next; /* these two are guarded by lockspace.c */
	int references;
};

/* ioctl.c */
int call_lock(int fd, unsigned long command, void *argument);

/* directory.c; an error is -1 with errno. */
void encode_name(char file[FILE_NAME_SIZE], const void *name, unsigned int length);
int open_directory(struct lockspace *ls, const char *name, mode_t mode, uint32_t flags, bool create);
void remove_directory(const char *path);
int open_resource(struct lockspace *ls, const char *file, bool create);

/* members.c; an int is an errno or 0. */
int find_control_paths(struct lockspace *ls, char status[CONTROL_PATH_SIZE], char held[CONTROL_PATH_SIZE]);
int publish_members(struct lockspace *ls);
void withdraw_members(const char *path);

/* answers.c */
void finish(struct lockspace *ls, struct lock *l, int status);
void post(struct lockspace *ls, struct event *e);
void wake(struct lockspace *ls);
void write_lksb(const struct event *e);

/* requests.c; they return an errno or 0. */
int reopen(struct lockspace *ls, struct lock *l);
int send_request(struct lockspace *ls, struct lock *l);
void grant(struct lockspace *ls, struct lock *l, uint32_t mode);
int read_value(int fd, struct event *answer);
int read_value_unlocked(struct lockspace *ls, struct lock *l, struct event *answer);
int write_value(int fd, const char value[DLM_LVB_LEN]);
int invalidate_value(struct lock *l);
int end_persistence(struct lock *l);
void withdraw_request(struct lock *l);
void lower_to_null(struct lock *l);

/* lock_table.c */
int add_lock(struct lockspace *ls, struct lock *l);
void remove_lock(struct lockspace *ls, struct lock *l);
struct lock *claim(struct lockspace *ls, uint32_t id, bool wait);
void unclaim(struct lockspace *ls, struct lock *l);

/* events.c */
void settle(struct lockspace *ls, struct lock *l);
int dispatch(struct lockspace *ls, int timeout);
void await(struct lockspace *ls, bool *done);

/* lockspace.c */
struct lockspace *get_lockspace(dlm_lshandle_t handle);
void put_lockspace(struct lockspace *ls);
void release_locks(struct lockspace *ls, enum persistence persistence);
int start_implicit_thread(dlm_lshandle_t handle);
dlm_lshandle_t default_lockspace_if_open(void);
dlm_lshandle_t default_lockspace(void);

#endif
