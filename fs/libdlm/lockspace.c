/* Open lockspaces, and the threads that deliver their ASTs. */
#include "internal.h"

#include <errno.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/eventfd.h>
#include <unistd.h>

/* The manual pages mention this flag, but the headers do not define it. It has no effect here. */
#define DLM_LSFL_NODIR 0x00000001

static pthread_mutex_t list_mutex = PTHREAD_MUTEX_INITIALIZER; /* guards list, references, default_handle */
static struct lockspace *list, *default_handle;

/* get_lockspace validates a handle and takes a reference to its lockspace, which the caller must
   drop with put_lockspace. It returns NULL with EINVAL for an unknown handle. */
struct lockspace *get_lockspace(dlm_lshandle_t handle)
{
	pthread_mutex_lock(&list_mutex);
	struct lockspace *ls = list;
	while (ls && ls != handle)
		ls = ls->next;
	if (ls)
		ls->references++;
	pthread_mutex_unlock(&list_mutex);
	if (!ls)
		errno = EINVAL;
	return ls;
}

void put_lockspace(struct lockspace *ls)
{
	pthread_mutex_lock(&list_mutex);
	bool last = --ls->references == 0;
	pthread_mutex_unlock(&list_mutex);
	if (!last)
		return;

	for (struct event *e = ls->first, *next; e; e = next) {
		next = e->next;
		free(e);
	}
	int fds[] = {ls->guard, ls->dir, ls->epoll, ls->wake};
	for (int i = 0; i < 4; i++)
		if (fds[i] >= 0)
			close(fds[i]);
	pthread_cond_destroy(&ls->changed);
	pthread_mutex_destroy(&ls->mutex);
	free(ls->locks);
	free(ls->path);
	free(ls);
}

/* open_lockspace returns a new handle, or NULL. */
static struct lockspace *open_lockspace(const char *name, mode_t mode, uint32_t flags, bool create)
{
	struct lockspace *ls = calloc(1, sizeof *ls);
	if (!ls)
		return NULL;
	ls->references = 1;
	ls->guard = ls->dir = -1;
	ls->last = &ls->first;
	pthread_mutex_init(&ls->mutex, NULL);
	pthread_cond_init(&ls->changed, NULL);

	ls->epoll = epoll_create1(EPOLL_CLOEXEC);
	ls->wake = eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK);
	struct epoll_event e = {.events = EPOLLIN};
	if (ls->epoll < 0 || ls->wake < 0 || epoll_ctl(ls->epoll, EPOLL_CTL_ADD, ls->wake, &e) ||
		open_directory(ls, name, mode, flags, create) || (errno = publish_members(ls))) {
		int error = errno;
		put_lockspace(ls);
		errno = error;
		return NULL;
	}

	pthread_mutex_lock(&list_mutex);
	ls->next = list;
	list = ls;
	pthread_mutex_unlock(&list_mutex);
	return ls;
}

/* release_locks releases all locks in the lockspace. Waiting requests complete with ECANCEL. As on
   Linux, releasing a PW or EX lock this way invalidates its value. */
void release_locks(struct lockspace *ls, enum persistence persistence)
{
	for (uint32_t slot = 0;; slot++) {
		pthread_mutex_lock(&ls->mutex);
		while (slot < ls->size && !ls->locks[slot])
			slot++;
		uint32_t id = slot < ls->size ? ls->locks[slot]->id : 0;
		pthread_mutex_unlock(&ls->mutex);
		if (!id)
			return;

		struct lock *l = claim(ls, id, true);
		if (!l)
			continue;
		struct event *answer = l->request.answer;
		l->request.answer = NULL;
		if (persistence == END_PERSISTENT || !l->persistent)
			invalidate_value(l); /* fails if the lock is lost */
		withdraw_request(l);
		if (persistence == END_PERSISTENT)
			end_persistence(l); /* fails if the lock is lost */
		remove_lock(ls, l);
		if (answer) {
			answer->status = ECANCEL;
			post(ls, answer);
		}
	}
}

/* stop_thread stops the AST delivery thread, if any. The caller must hold the mutex, which
   stop_thread releases. */
static void stop_thread(struct lockspace *ls)
{
	bool threaded = ls->threaded;
	pthread_t thread = ls->thread;
	ls->threaded = ls->implicit_thread = false;
	pthread_cond_broadcast(&ls->changed);
	wake(ls);
	pthread_mutex_unlock(&ls->mutex);
	if (threaded && pthread_equal(thread, pthread_self()))
		pthread_detach(thread);
	else if (threaded)
		pthread_join(thread, NULL);
}

/* close_lockspace closes a lockspace handle, and drops the caller's reference to it. */
static int close_lockspace(struct lockspace *ls, enum persistence persistence)
{
	pthread_mutex_lock(&list_mutex);
	struct lockspace **place = &list;
	while (*place && *place != ls)
		place = &(*place)->next;
	bool found = *place;
	if (found) {
		*place = ls->next;
		ls->references--; /* the reference held by the handle itself */
	}
	if (default_handle == ls)
		default_handle = NULL;
	pthread_mutex_unlock(&list_mutex);
	if (!found) { /* another thread is already closing it */
		put_lockspace(ls);
		errno = EINVAL;
		return -1;
	}

	pthread_mutex_lock(&ls->mutex);
	ls->closed = true;
	stop_thread(ls);
	release_locks(ls, persistence);
	put_lockspace(ls);
	return 0;
}

dlm_lshandle_t dlm_new_lockspace(const char *name, mode_t mode, uint32_t flags)
{
	if (flags & ~(DLM_LSFL_NODIR | DLM_LSFL_TIMEWARN | DLM_LSFL_FS | DLM_LSFL_NEWEXCL)) {
		errno = EINVAL;
		return NULL;
	}
	return open_lockspace(name, mode, flags, true);
}

dlm_lshandle_t dlm_create_lockspace(const char *name, mode_t mode)
{
	return open_lockspace(name, mode, 0, true);
}

dlm_lshandle_t dlm_open_lockspace(const char *name)
{
	return open_lockspace(name, 0, 0, false);
}

int dlm_close_lockspace(dlm_lshandle_t handle)
{
	struct lockspace *ls = get_lockspace(handle);
	return ls ? close_lockspace(ls, LEAVE_PERSISTENT) : -1;
}

/* has_locks reports whether this process has locks in a lockspace. */
static bool has_locks(struct lockspace *ls)
{
	bool has = false;
	pthread_mutex_lock(&ls->mutex);
	for (uint32_t slot = 0; slot < ls->size; slot++)
		has = has || ls->locks[slot];
	pthread_mutex_unlock(&ls->mutex);
	return has;
}

int dlm_release_lockspace(const char *name, dlm_lshandle_t handle, int force)
{
	struct lockspace *ls = get_lockspace(handle);
	if (!ls)
		return -1;
	char file[FILE_NAME_SIZE] = "";
	if (name && strnlen(name, DLM_LOCKSPACE_LEN + 1) <= DLM_LOCKSPACE_LEN)
		encode_name(file, name, strlen(name));
	int error = strcmp(strrchr(ls->path, '/') + 1, file) ? EINVAL : !force && has_locks(ls) ? EBUSY : 0;
	char *path = error ? NULL : strdup(ls->path);
	if (!path) {
		put_lockspace(ls);
		errno = error ? error : ENOMEM;
		return -1;
	}

	int result = close_lockspace(ls, END_PERSISTENT);
	if (result == 0) {
		withdraw_members(path);
		remove_directory(path);
	}
	free(path);
	return result;
}

int dlm_ls_get_fd(dlm_lshandle_t handle)
{
	struct lockspace *ls = get_lockspace(handle);
	if (!ls)
		return -1;
	int fd = ls->epoll;
	pthread_mutex_lock(&ls->mutex);
	if (ls->implicit_thread) /* from now on, the program delivers ASTs itself */
		stop_thread(ls);
	else
		pthread_mutex_unlock(&ls->mutex);
	put_lockspace(ls);
	return fd;
}

int dlm_dispatch(int fd)
{
	pthread_mutex_lock(&list_mutex);
	struct lockspace *ls = list;
	while (ls && ls->epoll != fd)
		ls = ls->next;
	if (ls)
		ls->references++;
	pthread_mutex_unlock(&list_mutex);
	if (!ls) {
		errno = EBADF;
		return -1;
	}
	int result = dispatch(ls, 0), error = errno;
	put_lockspace(ls);
	errno = error;
	return result;
}

static void *deliver(void *argument)
{
	struct lockspace *ls = argument;
	pthread_mutex_lock(&ls->mutex);
	while (!ls->closed && ls->threaded && pthread_equal(ls->thread, pthread_self())) {
		if (ls->polling) { /* a synchronous call that started polling before this thread existed */
			pthread_cond_wait(&ls->changed, &ls->mutex);
			continue;
		}
		pthread_mutex_unlock(&ls->mutex);
		dispatch(ls, -1);
		pthread_mutex_lock(&ls->mutex);
	}
	pthread_mutex_unlock(&ls->mutex);
	put_lockspace(ls);
	return NULL;
}

/* start_thread starts the AST delivery thread. If lock_resource has already started one implicitly,
   the program's first explicit request takes it over, and only later ones fail with EEXIST. */
static int start_thread(dlm_lshandle_t handle, bool implicit)
{
	struct lockspace *ls = get_lockspace(handle); /* the new thread drops this reference */
	if (!ls)
		return -1;

	sigset_t all, before;
	sigfillset(&all);
	pthread_sigmask(SIG_SETMASK, &all, &before); /* signals are for the program's own threads */
	pthread_mutex_lock(&ls->mutex);
	int error = 0;
	bool runs = ls->threaded;
	if (!runs) {
		error = pthread_create(&ls->thread, NULL, deliver, ls);
		ls->threaded = !error;
		ls->implicit_thread = !error && implicit;
		wake(ls);
	} else if (!implicit) {
		error = ls->implicit_thread ? 0 : EEXIST;
		ls->implicit_thread = false;
	}
	pthread_mutex_unlock(&ls->mutex);
	pthread_sigmask(SIG_SETMASK, &before, NULL);

	if (runs || error)
		put_lockspace(ls);
	errno = error;
	return error ? -1 : 0;
}

int dlm_ls_pthread_init(dlm_lshandle_t handle)
{
	return start_thread(handle, false);
}

int start_implicit_thread(dlm_lshandle_t handle)
{
	return start_thread(handle, true);
}

/* default_lockspace_if_open returns the lockspace "default", or NULL if no call has opened it. */
dlm_lshandle_t default_lockspace_if_open(void)
{
	pthread_mutex_lock(&list_mutex);
	struct lockspace *ls = default_handle;
	pthread_mutex_unlock(&list_mutex);
	return ls;
}

/* default_lockspace returns the lockspace "default", opening it if necessary, or NULL on
   failure. */
dlm_lshandle_t default_lockspace(void)
{
	struct lockspace *ls = default_lockspace_if_open();
	if (ls)
		return ls;
	ls = open_lockspace("default", 0600, 0, true);
	if (!ls)
		return NULL;
	pthread_mutex_lock(&list_mutex);
	struct lockspace *first = default_handle;
	if (!first)
		default_handle = ls;
	pthread_mutex_unlock(&list_mutex);
	if (!first)
		return ls;
	dlm_close_lockspace(ls); /* another thread won the race */
	return first;
}
