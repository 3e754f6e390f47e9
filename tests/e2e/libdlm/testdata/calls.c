/* Makes each kind of call on one host and checks its answers. */
#include <dirent.h>
#include <poll.h>
#include <pthread.h>
#include <signal.h>
#include <sys/wait.h>
#include <unistd.h>

#include "check.h"

static int called;

static void count(void *arg)
{
	(void)arg;
	called++;
}

/* deliver calls the ASTs of at least so many events. */
static void deliver(dlm_lshandle_t ls, int events)
{
	struct pollfd p = {.fd = dlm_ls_get_fd(ls), .events = POLLIN};
	for (called = 0; called < events;) {
		CHECK(poll(&p, 1, -1) == 1);
		CHECK(dlm_dispatch(p.fd) == 0);
	}
	CHECK(called == events);
}

static int lock(dlm_lshandle_t ls, int mode, struct dlm_lksb *lksb, int flags, const char *name)
{
	return dlm_ls_lock_wait(ls, mode, lksb, flags, name, strlen(name), 0, NULL, NULL, NULL);
}

static void check_lockspaces(void)
{
	CHECK(!dlm_open_lockspace("absent") && errno == ENOENT);
	dlm_lshandle_t ls = dlm_new_lockspace("own", 0660, DLM_LSFL_NEWEXCL);
	CHECK(ls);
	CHECK(!dlm_new_lockspace("own", 0660, DLM_LSFL_NEWEXCL) && errno == EEXIST);
	dlm_lshandle_t second = dlm_open_lockspace("own");
	CHECK(second && dlm_close_lockspace(second) == 0);
	CHECK(dlm_close_lockspace(second) == -1 && errno == EINVAL);
	struct dlm_lksb a = {0};
	CHECK(lock(ls, LKM_CRMODE, &a, 0, "a") == 0);
	CHECK(dlm_release_lockspace("other", ls, 1) == -1 && errno == EINVAL);
	CHECK(dlm_release_lockspace("own", ls, 0) == -1 && errno == EBUSY);
	CHECK(dlm_release_lockspace("own", ls, 1) == 0);
	CHECK(!dlm_open_lockspace("own") && errno == ENOENT);
}

static void check_names(dlm_lshandle_t ls)
{
	static const struct { const char *name; unsigned int length; const char *file; } names[] = {
		{"VG vg0-root", 11, "VG vg0-root"}, {"a/b\0c", 5, "a%2Fb%00c"}, {"a/b\0", 4, "a%2Fb%00"}, {"100%", 4, "100%25"},
		{"x@ex", 4, "x%40ex"}, {".lock", 5, "%2Elock"}, {"a.b", 3, "a.b"}, {"\xff\n~", 3, "%FF%0A~"}, {"", 0, "%"},
		{"0123456789012345678901234567890123456789012345678901234567890123", 64,
			"0123456789012345678901234567890123456789012345678901234567890123"},
	};
	const int n = sizeof names / sizeof *names;
	struct dlm_lksb lksb[n];
	memset(lksb, 0, sizeof lksb);
	char path[4096];
	for (int i = 0; i < n; i++) {
		CHECK(dlm_ls_lock_wait(ls, LKM_EXMODE, &lksb[i], LKF_NOQUEUE, names[i].name, names[i].length, 0, NULL, NULL, NULL) == 0);
		snprintf(path, sizeof path, "%s/calls/%s", getenv("LOCKFS_MOUNT"), names[i].file);
		CHECK(access(path, F_OK) == 0);
	}
	char longest[65] = "";
	CHECK(dlm_ls_lock_wait(ls, LKM_EXMODE, &lksb[0], 0, longest, 65, 0, NULL, NULL, NULL) == -1 && errno == EINVAL);
	for (int i = 0; i < n; i++)
		CHECK(dlm_ls_unlock_wait(ls, lksb[i].sb_lkid, 0, &lksb[i]) == 0);
	CHECK(access(path, F_OK) == -1); /* a resource ends with its last lock */
}

static void check_requests(dlm_lshandle_t ls)
{
	struct dlm_lksb a = {0}, b = {0}, c = {0};
	CHECK(lock(ls, LKM_PRMODE, &a, 0, "r") == 0);
	CHECK(lock(ls, LKM_EXMODE, &b, LKF_NOQUEUE, "r") == -1 && errno == EAGAIN && b.sb_status == EAGAIN);
	CHECK(lock(ls, LKM_EXMODE, &b, LKF_NOQUEUEBAST, "r") == -1 && errno == EOPNOTSUPP);
	CHECK(lock(ls, LKM_EXMODE, &b, LKF_VALBLK, "r") == -1 && errno == EINVAL);
	CHECK(lock(ls, 6, &b, 0, "r") == -1 && errno == EINVAL);
	b.sb_lkid = 4711;
	CHECK(lock(ls, LKM_EXMODE, &b, LKF_CONVERT, "r") == -1 && errno == ENOENT);
	CHECK(dlm_ls_unlock(ls, 4711, 0, &b, NULL) == -1 && errno == ENOENT);
	CHECK(lock(ls, LKM_CWMODE, &b, LKF_ALTPR, "r") == 0 && b.sb_flags == DLM_SBF_ALTMODE);
	CHECK(dlm_ls_unlock_wait(ls, b.sb_lkid, 0, &b) == 0);

	uint64_t timeout = 5; /* centiseconds */
	CHECK(dlm_ls_lockx(ls, LKM_EXMODE, &b, LKF_TIMEOUT, "r", 1, 0, count, NULL, NULL, NULL, &timeout) == 0);
	CHECK(b.sb_status == EINPROG);
	deliver(ls, 1);
	CHECK(b.sb_status == ETIMEDOUT);

	/* A request that waits can be neither converted nor unlocked, but cancelled. */
	CHECK(dlm_ls_lock(ls, LKM_EXMODE, &b, 0, "r", 1, 0, count, NULL, NULL, NULL) == 0);
	CHECK(lock(ls, LKM_NLMODE, &b, LKF_CONVERT, "r") == -1 && errno == EBUSY);
	CHECK(dlm_ls_unlock(ls, b.sb_lkid, 0, &b, NULL) == -1 && errno == EBUSY);
	CHECK(dlm_ls_unlock(ls, b.sb_lkid, LKF_CANCEL, &b, NULL) == 0);
	deliver(ls, 1);
	CHECK(b.sb_status == ECANCEL);
	CHECK(dlm_ls_lock(ls, LKM_EXMODE, &b, 0, "r", 1, 0, count, NULL, NULL, NULL) == 0);
	CHECK(dlm_ls_unlock(ls, b.sb_lkid, LKF_FORCEUNLOCK, &b, NULL) == 0);
	deliver(ls, 1);
	CHECK(b.sb_status == EUNLOCK);

	/* A conversion that is cancelled leaves the lock as it was; two that wait for each other
	   deadlock. */
	CHECK(lock(ls, LKM_PRMODE, &b, 0, "r") == 0);
	CHECK(dlm_ls_lock(ls, LKM_EXMODE, &b, LKF_CONVERT, NULL, 0, 0, count, NULL, NULL, NULL) == 0);
	CHECK(dlm_ls_unlock_wait(ls, b.sb_lkid, LKF_CANCEL, &c) == 0 && c.sb_status == ECANCEL);
	deliver(ls, 1);
	CHECK(dlm_ls_lock(ls, LKM_EXMODE, &b, LKF_CONVERT, NULL, 0, 0, count, NULL, NULL, NULL) == 0);
	CHECK(lock(ls, LKM_EXMODE, &a, LKF_CONVERT, "r") == -1 && errno == EDEADLK);
	CHECK(dlm_ls_lock(ls, LKM_EXMODE, &a, LKF_CONVERT | LKF_CONVDEADLK, NULL, 0, 0, count, NULL, NULL, NULL) == 0);
	deliver(ls, 1); /* a is demoted, so b is granted */
	CHECK(b.sb_status == 0 && a.sb_status == EINPROG);
	CHECK(dlm_ls_unlock(ls, b.sb_lkid, 0, &b, NULL) == 0);
	deliver(ls, 2);
	CHECK(b.sb_status == EUNLOCK && a.sb_status == 0 && a.sb_flags == DLM_SBF_DEMOTED);
	CHECK(dlm_ls_unlock_wait(ls, a.sb_lkid, 0, &a) == 0 && a.sb_status == EUNLOCK);
}

/* check_killed_holder has a process that is killed while it may change the value. */
static void check_killed_holder(dlm_lshandle_t ls)
{
	char value[DLM_LVB_LEN] = "before";
	struct dlm_lksb lksb = {.sb_lvbptr = value};
	CHECK(lock(ls, LKM_EXMODE, &lksb, 0, "v") == 0);
	CHECK(lock(ls, LKM_NLMODE, &lksb, LKF_CONVERT | LKF_VALBLK, "v") == 0);
	pid_t child = fork();
	if (child == 0) {
		dlm_lshandle_t own = dlm_open_lockspace("calls");
		struct dlm_lksb mine = {0};
		CHECK(own && lock(own, LKM_EXMODE, &mine, 0, "v") == 0);
		raise(SIGKILL);
	}
	int status;
	CHECK(waitpid(child, &status, 0) == child && WIFSIGNALED(status));
	memset(value, 0, sizeof value);
	CHECK(lock(ls, LKM_PRMODE, &lksb, LKF_CONVERT | LKF_VALBLK, "v") == 0);
	CHECK(lksb.sb_flags == DLM_SBF_VALNOTVALID && strcmp(value, "before") == 0);

	/* The next value is valid, until a holder says otherwise. */
	CHECK(lock(ls, LKM_EXMODE, &lksb, LKF_CONVERT, "v") == 0);
	CHECK(lock(ls, LKM_PRMODE, &lksb, LKF_CONVERT | LKF_VALBLK, "v") == 0);
	struct dlm_lksb other = {.sb_lvbptr = value};
	CHECK(lock(ls, LKM_PRMODE, &other, LKF_VALBLK, "v") == 0 && other.sb_flags == 0);
	CHECK(dlm_ls_unlock_wait(ls, lksb.sb_lkid, 0, &lksb) == 0);
	CHECK(lock(ls, LKM_EXMODE, &other, LKF_CONVERT, "v") == 0);
	CHECK(lock(ls, LKM_NLMODE, &other, LKF_CONVERT | LKF_IVVALBLK, "v") == 0);
	CHECK(lock(ls, LKM_PRMODE, &other, LKF_CONVERT | LKF_VALBLK, "v") == 0 && other.sb_flags == DLM_SBF_VALNOTVALID);
	CHECK(dlm_ls_unlock_wait(ls, other.sb_lkid, 0, &other) == 0);
}

static void *count_under_lock(void *total)
{
	for (int i = 0; i < 50; i++) {
		int id;
		CHECK(lock_resource("threads", LKM_EXMODE, 0, &id) == 0);
		++*(int *)total;
		CHECK(unlock_resource(id) == 0);
	}
	return NULL;
}

static void write_byte(void *fd)
{
	CHECK(write(*(int *)fd, "", 1) == 1);
}

/* check_implicit_thread checks that lock_resource starts the thread for ASTs, and that a program
   can still ask for one, or deliver ASTs itself. */
static void check_implicit_thread(void)
{
	CHECK(dlm_pthread_cleanup() == 0);
	CHECK(unlock_resource(1) == -1 && errno == ENOENT);
	CHECK(!dlm_open_lockspace("default") && errno == ENOENT);

	int id, ends[2];
	char byte;
	struct dlm_lksb lksb = {0};
	CHECK(pipe(ends) == 0 && lock_resource("first", LKM_EXMODE, 0, &id) == 0);
	CHECK(dlm_lock(LKM_EXMODE, &lksb, 0, "second", 6, 0, write_byte, &ends[1], NULL, NULL) == 0);
	CHECK(read(ends[0], &byte, 1) == 1 && lksb.sb_status == 0);
	CHECK(dlm_pthread_init() == 0);
	CHECK(dlm_pthread_init() == -1 && errno == EEXIST);
	CHECK(dlm_pthread_cleanup() == 0);

	CHECK(lock_resource("first", LKM_EXMODE, 0, &id) == 0);
	struct pollfd p = {.fd = dlm_get_fd(), .events = POLLIN};
	CHECK(dlm_lock(LKM_EXMODE, &lksb, 0, "second", 6, 0, count, NULL, NULL, NULL) == 0);
	for (called = 0; !called;)
		CHECK(poll(&p, 1, -1) == 1 && dlm_dispatch(p.fd) == 0);
	CHECK(dlm_pthread_cleanup() == 0);
}

/* check_default uses the lockspace "default" from many threads. */
static void check_default(void)
{
	CHECK(dlm_pthread_init() == 0);
	CHECK(dlm_pthread_init() == -1 && errno == EEXIST);
	int total = 0;
	pthread_t threads[4];
	for (int i = 0; i < 4; i++)
		CHECK(pthread_create(&threads[i], NULL, count_under_lock, &total) == 0);
	for (int i = 0; i < 4; i++)
		pthread_join(threads[i], NULL);
	CHECK(total == 200);
	CHECK(dlm_pthread_cleanup() == 0);
}

int main(void)
{
	check_lockspaces();
	dlm_lshandle_t ls = dlm_create_lockspace("calls", 0600);
	CHECK(ls);
	check_names(ls);
	check_requests(ls);
	check_killed_holder(ls);
	CHECK(dlm_release_lockspace("calls", ls, 0) == 0);
	check_implicit_thread();
	check_default();
	return 0;
}
