/* The ioctls that request, convert and release a lock, and access its value. */
#include "internal.h"

#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <string.h>
#include <sys/epoll.h>
#include <unistd.h>

/* request_flags translates the libdlm flags of a lock's request to lockfs flags. */
static uint32_t request_flags(const struct lock *l)
{
	static const struct { uint32_t dlm, lockfs; } pairs[] = {
		{LKF_NOQUEUE, LOCKFS_NOQUEUE}, {LKF_QUECVT, LOCKFS_QUECVT}, {LKF_EXPEDITE, LOCKFS_EXPEDITE},
		{LKF_HEADQUE, LOCKFS_HEADQUE}, {LKF_NOORDER, LOCKFS_HEADQUE}, {LKF_ALTPR, LOCKFS_ALTPR}, {LKF_ALTCW, LOCKFS_ALTCW},
		{LKF_NODLCKWT, LOCKFS_NODLCKWT}, {LKF_NODLCKBLK, LOCKFS_NODLCKBLK}, {LKF_PERSISTENT, LOCKFS_PERSISTENT},
		{LKF_ORPHAN, LOCKFS_ADOPT},
	};
	uint32_t flags = l->bast ? 0 : LOCKFS_NOBAST;
	for (size_t i = 0; i < sizeof pairs / sizeof *pairs; i++)
		if (l->request.flags & pairs[i].dlm)
			flags |= pairs[i].lockfs;
	if (l->mode == 0)
		/* As on Linux, only conversions can deadlock, because a new request need not block any
		   thread. */
		flags |= LOCKFS_NODLCKWT;
	if (l->request.expired)
		flags |= LOCKFS_NOQUEUE;
	if (!(flags & (LOCKFS_NOQUEUE | LOCKFS_ADOPT)))
		flags |= LOCKFS_ASYNC;
	return flags;
}

/* take_out_of_order implements LKF_NOORDER for a new request, by taking NL and then trying to
   convert it, since waiting requests do not delay a conversion. It returns false if the flag does
   not apply or the lock is busy, leaving the descriptor without a lock. */
static bool take_out_of_order(struct lock *l, struct lockfs_request *r)
{
	struct lockfs_token none = {0};
	struct lockfs_request null = {.mode = LOCKFS_NL, .flags = LOCKFS_NOBAST}, wanted = *r;
	if (l->mode || r->mode == LOCKFS_NL || (l->request.flags & (LKF_NOORDER | LKF_ORPHAN | LKF_QUECVT)) != LKF_NOORDER)
		return false;
	if (call_lock(l->fd, LOCKFS_IOC_REQUEST, &null))
		return false;
	wanted.flags = (wanted.flags & ~LOCKFS_ASYNC) | LOCKFS_NOQUEUE;
	wanted.wait_ns = 0;
	if (call_lock(l->fd, LOCKFS_IOC_CONVERT, &wanted)) {
		call_lock(l->fd, LOCKFS_IOC_RELEASE, &none); /* if this fails, the lock is lost and the request fails too */
		return false;
	}
	*r = wanted;
	return true;
}

/* call_request makes the ioctl for a request or conversion. */
static int call_request(struct lock *l, struct lockfs_request *r)
{
	unsigned long command = l->mode ? LOCKFS_IOC_CONVERT : LOCKFS_IOC_REQUEST;
	uint32_t flags = request_flags(l) | LOCKFS_IVCLOSE;
	if (!l->request.answer->done)
		flags |= LOCKFS_NODLCKTIME; /* the program keeps running and may release other locks */
	*r = (struct lockfs_request){.mode = l->request.mode, .flags = flags, .wait_ns = l->request.wait_ns};
	if (take_out_of_order(l, r))
		return 0;
	int error = call_lock(l->fd, command, r);
	return error == EAGAIN && l->request.expired ? ETIMEDOUT : error;
}

/* grant records that a claimed lock has been granted in mode, and completes its request. With
   LKF_VALBLK, it also reads the value block for a new lock, and for a conversion that does not
   lower the mode, except PW to PW and EX to EX. */
void grant(struct lockspace *ls, struct lock *l, uint32_t mode)
{
	struct event *answer = l->request.answer;
	uint32_t old = l->mode;
	pthread_mutex_lock(&ls->mutex);
	l->mode = mode;
	pthread_mutex_unlock(&ls->mutex);
	if (mode != l->request.mode)
		answer->flags |= DLM_SBF_ALTMODE;

	int error = 0;
	if (l->request.flags & LKF_PERSISTENT)
		l->persistent = true;
	else
		error = end_persistence(l); /* as on Linux, the last conversion's flags apply */
	if (!error && (l->request.flags & LKF_VALBLK) && mode > LOCKFS_NL && mode >= old && old < LOCKFS_EX && !(old == LOCKFS_PW && mode == old))
		error = read_value(l->fd, answer);
	finish(ls, l, error);
}

/* reopen recreates a resource's file and reuses the lock's descriptor number for it. That is needed
   if the ephemeral file was deleted with its last lock before this request was granted. */
int reopen(struct lockspace *ls, struct lock *l)
{
	int fd = open_resource(ls, l->name, true);
	if (fd < 0)
		return errno;
	pthread_mutex_lock(&ls->mutex);
	if (l->polled)
		epoll_ctl(ls->epoll, EPOLL_CTL_DEL, l->fd, NULL);
	l->polled = false;
	pthread_mutex_unlock(&ls->mutex);
	int result = dup3(fd, l->fd, O_CLOEXEC);
	int error = errno;
	close(fd);
	return result < 0 ? error : 0;
}

/* send_request requests or converts a claimed lock. A try-lock or an adoption completes
   immediately; for any other request, the result arrives as a notice. */
int send_request(struct lockspace *ls, struct lock *l)
{
	for (;;) {
		struct lockfs_request r;
		int error = call_request(l, &r);
		if (error == 0) {
			l->request.waits = r.flags & LOCKFS_ASYNC;
			if (!l->request.waits)
				grant(ls, l, r.mode);
			return 0;
		}
		if (error != ESTALE || l->mode)
			return error;
		if (l->request.flags & LKF_ORPHAN)
			return ENOENT;
		if ((error = reopen(ls, l)))
			return error;
	}
}

/* read_value reads the value block into a request's result. */
int read_value(int fd, struct event *answer)
{
	struct lockfs_value v;
	memset(&v, 0, sizeof v);
	int error = call_lock(fd, LOCKFS_IOC_VALUE_GET, &v);
	if (error)
		return error;
	memset(answer->value, 0, DLM_LVB_LEN);
	memcpy(answer->value, v.data, v.length < DLM_LVB_LEN ? v.length : DLM_LVB_LEN);
	answer->has_value = true;
	if (!v.valid)
		answer->flags |= DLM_SBF_VALNOTVALID;
	return 0;
}

/* read_value_unlocked is like read_value for an NL lock, which does not permit reading. It uses a
   separate descriptor, opened with O_SYNC to get the latest value. */
int read_value_unlocked(struct lockspace *ls, struct lock *l, struct event *answer)
{
	int fd;
	do
		fd = openat(ls->dir, l->name, O_RDONLY | O_SYNC | O_CLOEXEC);
	while (fd < 0 && errno == EINTR);
	int error = fd < 0 ? errno : read_value(fd, answer);
	if (fd >= 0)
		close(fd);
	if (error != ENOENT && error != ESTALE)
		return error;
	answer->has_value = true; /* the resource was deleted, and a new one's value is all zeros */
	return 0;
}

/* invalidate_value marks the value block invalid if the lock is PW or EX. */
int invalidate_value(struct lock *l)
{
	struct lockfs_token held = {0};
	return l->mode < LOCKFS_PW ? 0 : call_lock(l->fd, LOCKFS_IOC_INVALID, &held);
}

int write_value(int fd, const char value[DLM_LVB_LEN])
{
	struct lockfs_value v;
	memset(&v, 0, sizeof v);
	v.size = v.length = DLM_LVB_LEN;
	memcpy(v.data, value, DLM_LVB_LEN);
	return call_lock(fd, LOCKFS_IOC_VALUE_SET, &v);
}

/* end_persistence turns a persistent lock into an ordinary one, which is released on close. */
int end_persistence(struct lock *l)
{
	struct lockfs_token held = {0};
	int error = l->persistent ? call_lock(l->fd, LOCKFS_IOC_END_PERSISTENCE, &held) : 0;
	if (!error)
		l->persistent = false;
	return error;
}

/* skip_to_answer waits for the notice with the result of a lock's request, and discards all notices
   up to and including it. */
static void skip_to_answer(struct lock *l)
{
	for (;;) {
		struct lockfs_notice n;
		memset(&n, 0, sizeof n);
		int error = call_lock(l->fd, LOCKFS_IOC_NOTICE, &n);
		if (error == EAGAIN) {
			struct pollfd p = {.fd = l->fd, .events = POLLPRI};
			if (poll(&p, 1, -1) > 0 && p.revents != POLLPRI)
				return;
		} else if (error || n.kind == LOCKFS_GRANTED || n.kind == LOCKFS_CONVERTED || n.kind == LOCKFS_FAILED || n.kind == LOCKFS_LOST) {
			return;
		}
	}
}

/* withdraw_request withdraws the request of a lock that is about to be removed. If the request has
   already been granted, the grant is undone, so that it neither leaves an orphan lock that the
   program never knew about, nor invalidates the value on close. */
void withdraw_request(struct lock *l)
{
	struct lockfs_token held = {0};
	bool late = l->request.waits && call_lock(l->fd, LOCKFS_IOC_CANCEL, &held) != 0;
	l->request.waits = false;
	if (late && (l->persistent || (l->request.flags & LKF_PERSISTENT)))
		skip_to_answer(l);
	if (!late || l->persistent)
		return;
	struct lockfs_request lowered = {.mode = LOCKFS_NL, .flags = LOCKFS_NOBAST};
	call_lock(l->fd, LOCKFS_IOC_END_PERSISTENCE, &held);
	call_lock(l->fd, LOCKFS_IOC_CONVERT, &lowered);
}

/* lower_to_null converts a lock to NL, so that it blocks nobody even if a child process has
   inherited the descriptor. */
void lower_to_null(struct lock *l)
{
	struct lockfs_request r = {.mode = LOCKFS_NL, .flags = LOCKFS_NOBAST};
	if (l->mode > LOCKFS_NL)
		call_lock(l->fd, LOCKFS_IOC_CONVERT, &r);
}
