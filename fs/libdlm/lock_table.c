/* The locks of a lockspace by their IDs, and the claims of threads on them. */
#include "internal.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <unistd.h>

/* add_lock gives a claimed lock its ID: the descriptor, and above it a number that tells it from
   earlier locks. */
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

/* remove_lock releases a claimed lock, and withdraws its request. A persistent lock stays as an
   orphan lock. */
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

/* claim returns a lock for calls by this thread alone, or NULL if there is no such lock, or another
   thread has it and wait is false. */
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

/* unclaim ends a claim. If more notices can come that matter, the descriptor is polled from then
   on. Each event of a descriptor comes once (EPOLLONESHOT); one that meets a claimed lock comes
   again here. */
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
