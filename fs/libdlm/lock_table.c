/* The table of a lockspace's locks by ID, and the claims that give one thread access to a lock. */
#include "internal.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <unistd.h>

/* add_lock adds a lock to the table and claims it. Its ID consists of the descriptor in the low 20
   bits, and a counter above that distinguishes it from earlier locks with the same descriptor. */
int add_lock(struct lockspace *ls, struct lock *l)
{
	if (l->fd > 0xfffff) {
		errno = EMFILE;
		return -1;
	}
	pthread_mutex_lock(&ls->mutex);
	if ((uint32_t)l->fd >= ls->size) {
		uint32_t size = l->fd * 2 + 64;
		struct lock **locks = realloc(ls->locks, size * sizeof *locks);
		if (!locks) {
			pthread_mutex_unlock(&ls->mutex);
			return -1;
		}
		memset(locks + ls->size, 0, (size - ls->size) * sizeof *locks);
		ls->locks = locks;
		ls->size = size;
	}

	ls->generation = ls->generation % 0x7ff + 1;
	l->id = ls->generation << 20 | l->fd;
	l->claimed = true;
	ls->locks[l->fd] = l;
	pthread_mutex_unlock(&ls->mutex);
	return 0;
}

/* remove_lock withdraws a claimed lock's request, releases the lock and frees it. A persistent lock
   becomes an orphan lock. */
void remove_lock(struct lockspace *ls, struct lock *l)
{
	withdraw_request(l);
	if (!l->persistent)
		lower_to_null(l);
	pthread_mutex_lock(&ls->mutex);
	if (l->polled)
		epoll_ctl(ls->epoll, EPOLL_CTL_DEL, l->fd, NULL);
	ls->locks[l->fd] = NULL;
	pthread_cond_broadcast(&ls->changed);
	pthread_mutex_unlock(&ls->mutex);
	close(l->fd);
	free(l->request.answer);
	free(l);
}

/* claim gives the calling thread exclusive use of a lock, until unclaim or remove_lock. It returns
   NULL if there is no such lock, or if another thread has claimed it and wait is false. */
struct lock *claim(struct lockspace *ls, uint32_t id, bool wait)
{
	struct lock *l;
	pthread_mutex_lock(&ls->mutex);
	for (;;) {
		uint32_t slot = id & 0xfffff;
		l = slot < ls->size ? ls->locks[slot] : NULL;
		if (l && l->id != id)
			l = NULL;
		if (!l || !l->claimed)
			break;
		if (!wait) {
			l = NULL;
			break;
		}
		pthread_cond_wait(&ls->changed, &ls->mutex);
	}
	if (l)
		l->claimed = true;
	pthread_mutex_unlock(&ls->mutex);
	return l;
}

/* unclaim drops a claim, and rearms polling of the descriptor if relevant notices can still arrive.
   Polling uses EPOLLONESHOT, so an event that was ignored because the lock was claimed is reported
   again after this. */
void unclaim(struct lockspace *ls, struct lock *l)
{
	pthread_mutex_lock(&ls->mutex);
	l->claimed = false;
	if (!l->lost && (l->request.waits || l->bast)) {
		struct epoll_event e = {.events = EPOLLPRI | EPOLLONESHOT, .data.u64 = l->id};
		epoll_ctl(ls->epoll, l->polled ? EPOLL_CTL_MOD : EPOLL_CTL_ADD, l->fd, &e);
		l->polled = true;
	}
	pthread_cond_broadcast(&ls->changed);
	pthread_mutex_unlock(&ls->mutex);
}
