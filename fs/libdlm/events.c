/* Converts lockfs notices into ASTs (callbacks).

	lock's descriptor ── POLLPRI ──► epoll set ──► dispatch ──► settle: takes the notices ──► post ──┬─► a queue, whose ASTs dispatch calls
	                                                                                                 └─► a call that waits

   Only one thread polls at a time: the library's delivery thread if there is one, and otherwise a
   thread that calls dlm_dispatch or is blocked in a synchronous call. */
#include "internal.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <unistd.h>

/* refuse handles the failure of a claimed lock's request. It retries if the file was deleted, or
   after demoting the lock for LKF_CONVDEADLK. Otherwise it completes the request with the error. */
static void refuse(struct lockspace *ls, struct lock *l, int error)
{
	if (error == ESTALE && l->mode == 0) {
		error = reopen(ls, l);
		if (!error)
			error = send_request(ls, l);
	} else if (error == EDEADLK && l->mode > LOCKFS_NL && (l->request.flags & LKF_CONVDEADLK)) {
		lower_to_null(l);
		pthread_mutex_lock(&ls->mutex);
		l->mode = LOCKFS_NL;
		pthread_mutex_unlock(&ls->mutex);
		l->request.answer->flags |= DLM_SBF_DEMOTED;
		error = send_request(ls, l);
	}
	if (error)
		finish(ls, l, error);
}

/* call_back queues a lock's blocking AST, if it has one. */
static void call_back(struct lockspace *ls, struct lock *l, uint32_t wanted)
{
	struct event *e = l->bast ? calloc(1, sizeof *e) : NULL;
	if (!e)
		return;
	e->call = l->bast;
	e->arg = l->arg;
	e->blocking = l->id;
	e->wanted = wanted;
	post(ls, e);
}

/* lose records that the lock has been lost. libdlm has no message for that, so the program gets a
   blocking AST, which asks it to give up the lock. */
static void lose(struct lockspace *ls, struct lock *l)
{
	l->lost = true;
	if (l->request.waits)
		finish(ls, l, EIO);
	call_back(ls, l, LOCKFS_EX);
}

/* settle processes the pending notices of a claimed lock and then drops the claim. If the lock is
   neither granted nor waiting, it is removed. */
void settle(struct lockspace *ls, struct lock *l)
{
	uint32_t left = 1;
	while (left && !l->lost && (l->request.waits || l->bast)) {
		struct lockfs_notice n;
		memset(&n, 0, sizeof n);
		int error = call_lock(l->fd, LOCKFS_IOC_NOTICE, &n);
		if (error == EAGAIN)
			break;
		left = n.left;
		if (error || n.kind == LOCKFS_LOST)
			lose(ls, l);
		else if (n.kind == LOCKFS_BLOCKING)
			call_back(ls, l, n.wanted);
		else if ((n.kind == LOCKFS_GRANTED || n.kind == LOCKFS_CONVERTED) && l->request.waits)
			grant(ls, l, n.mode);
		else if (n.kind == LOCKFS_FAILED && l->request.waits)
			refuse(ls, l, n.error);
	}

	if (l->mode || l->request.waits)
		unclaim(ls, l);
	else
		remove_lock(ls, l);
}

/* still_blocks reports whether the lock with this ID exists and conflicts with the wanted mode. The
   caller must hold the mutex. */
static bool still_blocks(struct lockspace *ls, uint32_t id, uint32_t wanted)
{
	static const uint8_t excluded[] = { /* for each held mode, the set of conflicting modes */
		[LOCKFS_CR] = 1 << LOCKFS_EX,
		[LOCKFS_CW] = 1 << LOCKFS_PR | 1 << LOCKFS_PW | 1 << LOCKFS_EX,
		[LOCKFS_PR] = 1 << LOCKFS_CW | 1 << LOCKFS_PW | 1 << LOCKFS_EX,
		[LOCKFS_PW] = 1 << LOCKFS_CW | 1 << LOCKFS_PR | 1 << LOCKFS_PW | 1 << LOCKFS_EX,
		[LOCKFS_EX] = 0x7e & ~(1 << LOCKFS_NL),
	};
	struct lock *l = (id & 0xfffff) < ls->size ? ls->locks[id & 0xfffff] : NULL;
	return l && l->id == id && (excluded[l->mode] >> wanted & 1);
}

/* call_asts calls the queued ASTs. It skips the blocking AST of a lock that no longer blocks the
   request. */
static void call_asts(struct lockspace *ls)
{
	for (;;) {
		pthread_mutex_lock(&ls->mutex);
		struct event *e = ls->closed ? NULL : ls->first;
		if (e && !(ls->first = e->next))
			ls->last = &ls->first;
		bool calls = e && (!e->blocking || still_blocks(ls, e->blocking, e->wanted));
		pthread_mutex_unlock(&ls->mutex);
		if (!e)
			return;
		write_lksb(e);
		if (calls && e->call)
			e->call(e->arg);
		free(e);
	}
}

/* may_poll reports whether the calling thread may poll now. The caller must hold the mutex. */
static bool may_poll(struct lockspace *ls)
{
	pthread_t self = pthread_self();
	if (ls->polling)
		return pthread_equal(ls->poller, self); /* a synchronous call from within an AST */
	return !ls->threaded || pthread_equal(ls->thread, self);
}

/* dispatch waits up to timeout ms for events, and calls their ASTs. It returns immediately if
   another thread is responsible for polling. */
int dispatch(struct lockspace *ls, int timeout)
{
	pthread_mutex_lock(&ls->mutex);
	if (!may_poll(ls) || ls->closed) {
		pthread_mutex_unlock(&ls->mutex);
		return 0;
	}
	bool nested = ls->polling;
	ls->polling = true;
	ls->poller = pthread_self();
	pthread_mutex_unlock(&ls->mutex);

	struct epoll_event ready[32];
	int count = epoll_wait(ls->epoll, ready, 32, timeout);
	int error = count < 0 && errno != EINTR ? errno : 0;
	for (int i = 0; i < count; i++) {
		uint64_t woken;
		struct lock *l = NULL;
		if (ready[i].data.u64 != 0)
			l = claim(ls, ready[i].data.u64, false);
		else if (read(ls->wake, &woken, sizeof woken) < 0)
			continue;
		if (l)
			settle(ls, l);
	}
	call_asts(ls);

	pthread_mutex_lock(&ls->mutex);
	ls->polling = nested;
	pthread_cond_broadcast(&ls->changed);
	pthread_mutex_unlock(&ls->mutex);
	errno = error;
	return error ? -1 : 0;
}

/* await blocks until *done is set, polling for events itself if no other thread does. */
void await(struct lockspace *ls, bool *done)
{
	pthread_mutex_lock(&ls->mutex);
	while (!*done) {
		if (ls->closed || !may_poll(ls)) {
			pthread_cond_wait(&ls->changed, &ls->mutex);
			continue;
		}
		pthread_mutex_unlock(&ls->mutex);
		dispatch(ls, -1);
		pthread_mutex_lock(&ls->mutex);
	}
	pthread_mutex_unlock(&ls->mutex);
}
