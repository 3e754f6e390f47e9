/* Declarations shared within the library. Each file calls only the files below it in this list.

	default.c     the functions that use the default lockspace
	purge.c       dlm_ls_purge
	lock.c        dlm_ls_lock, dlm_ls_unlock and their variants
	lockspace.c   open lockspaces, dlm_dispatch, and the thread that delivers ASTs (callbacks)
	events.c      converting lockfs notices into ASTs; waiting for results
	lock_table.c  a lockspace's locks by ID, and claims on them
	requests.c    the ioctls for a lock's requests and value
	answers.c     delivering results to waiting calls, or to the AST queue
	members.c     lockspace membership, in the form that lvmlockd reads
	directory.c   lockspace directories, and name encoding
	ioctl.c       the ioctl wrapper

   Each lock is an open file descriptor. A thread must claim a lock before operating on it, which
   gives it exclusive access to all fields except those guarded by the lockspace's mutex. No thread
   holds a mutex during a call that can wait for the cluster. */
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

/* The buffer size, including the NUL, for the encoded form of a lockspace or resource name, which
   has at most 64 bytes. */
#define FILE_NAME_SIZE (3 * DLM_RESNAME_MAXLEN + 1)

/* The buffer size for a path below .lockfs. */
#define CONTROL_PATH_SIZE (PATH_MAX + sizeof "/.lockfs/status/.lock")

/* An event is an AST that is due to be called, or the result of a synchronous call. */
struct event {
	struct event *next;
	struct dlm_lksb *lksb; /* receives the next four fields; may be NULL */
	int status;
	char flags;
	bool has_value;
	char value[DLM_LVB_LEN];
	/* For a synchronous call, the flag to set, guarded by the mutex. If NULL, the call field is
	   invoked instead, unless that is NULL too. */
	bool *done;
	void (*call)(void *);
	void *arg;
	uint32_t blocking; /* for a blocking AST, the lock's ID; otherwise 0 */
	uint32_t wanted;   /* for a blocking AST, the mode of the blocked request */
};

struct lock {
	uint32_t id;
	int fd;
	char name[FILE_NAME_SIZE];
	uint32_t mode; /* held mode as in lockfs.h, or 0; written under the mutex */
	bool lost;
	bool persistent; /* becomes an orphan lock when fd is closed */
	void (*ast)(void *), (*bast)(void *);
	void *arg;

	struct { /* the request or conversion in progress */
		bool waits; /* a notice will bring the result */
		uint32_t mode, flags; /* the mode as in lockfs.h, the flags as in libdlm.h */
		uint64_t wait_ns;
		bool expired; /* the timeout is 0, so this is a try-lock */
		struct event *answer;
	} request;

	bool claimed, polled; /* guarded by the mutex; polled means that fd is in the epoll set */
};

/* Whether closing a lockspace handle releases its persistent locks or leaves them as orphans. */
enum persistence { END_PERSISTENT, LEAVE_PERSISTENT };

struct lockspace {
	char *path;
	int dir;   /* holds a shared flock(2), which is local to the host */
	int guard; /* holds an NL lock on the directory, which prevents its removal */
	int epoll; /* the descriptor that programs poll */
	int wake;  /* an eventfd(2) in the epoll set, with ID 0 */
	bool shared; /* other users may access the lockspace */

	pthread_mutex_t mutex; /* guards the fields below */
	pthread_cond_t changed;
	struct lock **locks; /* indexed by file descriptor */
	uint32_t size, generation;
	struct event *first, **last;
	bool closed;
	bool threaded, polling;
	bool implicit_thread; /* the thread was started by lock_resource, not on request */
	pthread_t thread, poller; /* the AST delivery thread; the thread that is polling */

	struct lockspace *next; /* next and references are guarded by list_mutex in lockspace.c */
	int references;
};

/* ioctl.c */
int call_lock(int fd, unsigned long command, void *argument);

/* directory.c. These return -1 and set errno on failure. */
void encode_name(char file[FILE_NAME_SIZE], const void *name, unsigned int length);
int open_directory(struct lockspace *ls, const char *name, mode_t mode, uint32_t flags, bool create);
void remove_directory(const char *path);
int open_resource(struct lockspace *ls, const char *file, bool create);

/* members.c. These return an errno, or 0 on success. */
int find_control_paths(struct lockspace *ls, char status[CONTROL_PATH_SIZE], char held[CONTROL_PATH_SIZE]);
int publish_members(struct lockspace *ls);
void withdraw_members(const char *path);

/* answers.c */
void finish(struct lockspace *ls, struct lock *l, int status);
void post(struct lockspace *ls, struct event *e);
void wake(struct lockspace *ls);
void write_lksb(const struct event *e);

/* requests.c. These return an errno, or 0 on success. */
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
