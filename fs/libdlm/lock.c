/* Requests, conversions and unlocks. */
#include "internal.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#define UNSUPPORTED LKF_NOQUEUEBAST
#define KNOWN (LKF_TIMEOUT * 2 - 1)

/* The arguments of a request or conversion. */
struct arguments {
	uint32_t mode, flags;
	struct dlm_lksb *lksb;
	const void *name;
	unsigned int length;
	void (*ast)(void *), (*bast)(void *);
	void *arg;
	uint64_t wait_ns;
	bool expired;
	bool *done; /* NULL for an asynchronous call */
};

static int check(const struct arguments *a)
{
	uint32_t flags = a->flags;
	bool converts = flags & LKF_CONVERT;
	if (!a->lksb || a->mode > LKM_EXMODE || (flags & ~KNOWN) || (flags & (LKF_CANCEL | LKF_FORCEUNLOCK)))
		return EINVAL;
	if (!converts && (a->length > DLM_RESNAME_MAXLEN || (a->length && !a->name)))
		return EINVAL;
	if ((flags & LKF_VALBLK) && !a->lksb->sb_lvbptr)
		return EINVAL;
	if ((flags & LKF_CONVDEADLK) && (!converts || (flags & LKF_NOQUEUE)))
		return EINVAL;
	if ((flags & LKF_ORPHAN) && converts)
		return EINVAL;
	return flags & UNSUPPORTED ? EOPNOTSUPP : 0;
}

/* new_lock allocates and claims a lock for a new request. On failure, it returns NULL and sets
   errno. */
static struct lock *new_lock(struct lockspace *ls, const struct arguments *a)
{
	struct lock *l = calloc(1, sizeof *l);
	if (!l)
		return NULL;
	encode_name(l->name, a->name, a->length);
	l->fd = open_resource(ls, l->name, !(a->flags & LKF_ORPHAN));
	if (l->fd >= 0 && add_lock(ls, l) == 0)
		return l;
	int error = errno;
	if (l->fd >= 0)
		close(l->fd);
	free(l);
	errno = error;
	return NULL;
}

/* give_value commits the value block or marks it invalid, as the flags specify. It must be called
   before the lock gives up PW or EX. */
static int give_value(struct lock *l, uint32_t flags, const struct dlm_lksb *lksb)
{
	if (flags & LKF_IVVALBLK)
		return invalidate_value(l);
	return (flags & LKF_VALBLK) && l->mode >= LOCKFS_PW ? write_value(l->fd, lksb->sb_lvbptr) : 0;
}

/* transfer_value reads or writes the value block if that must happen before the request is sent:
   for an NL request with LKF_VALBLK, and for a conversion that does not raise the mode. */
static int transfer_value(struct lockspace *ls, struct lock *l, const struct arguments *a, struct event *answer)
{
	uint32_t mode = a->mode + 1;
	if (l->mode <= LOCKFS_NL && mode == LOCKFS_NL && (a->flags & LKF_VALBLK))
		return read_value_unlocked(ls, l, answer);
	return mode <= l->mode ? give_value(l, a->flags, a->lksb) : 0;
}

/* begin starts a request or conversion on a claimed lock. It returns an errno, or 0 if the result
   will be delivered through the status block. */
static int begin(struct lockspace *ls, struct lock *l, const struct arguments *a)
{
	struct event *answer = calloc(1, sizeof *answer);
	if (!answer)
		return ENOMEM;
	int error = l->lost ? EIO : transfer_value(ls, l, a, answer);
	if (error) {
		free(answer);
		return error;
	}

	a->lksb->sb_lkid = l->id;
	a->lksb->sb_status = EINPROG;
	a->lksb->sb_flags = 0;
	l->ast = a->ast;
	l->bast = a->bast;
	l->arg = a->arg;
	answer->lksb = a->lksb;
	answer->done = a->done;
	answer->call = a->ast;
	answer->arg = a->arg;
	l->request.answer = answer;
	l->request.mode = a->mode + 1;
	l->request.flags = a->flags;
	l->request.wait_ns = a->wait_ns;
	l->request.expired = a->expired;

	error = send_request(ls, l);
	if (error == EAGAIN || error == EDEADLK || error == ETIMEDOUT) {
		finish(ls, l, error);
		return 0;
	}
	if (error) {
		free(answer);
		l->request.answer = NULL;
	}
	return error;
}

static int request(dlm_lshandle_t handle, const struct arguments *a)
{
	int error = check(a);
	if (error) {
		errno = error;
		return -1;
	}
	struct lockspace *ls = get_lockspace(handle);
	if (!ls)
		return -1;

	struct lock *l;
	if (!(a->flags & LKF_CONVERT)) {
		l = new_lock(ls, a);
		error = l ? 0 : errno;
	} else {
		l = claim(ls, a->lksb->sb_lkid, true);
		error = !l ? ENOENT : l->request.waits ? EBUSY : 0;
	}

	if (!error)
		error = begin(ls, l, a);
	if (l)
		settle(ls, l);
	if (!error && a->done)
		await(ls, a->done);
	put_lockspace(ls);

	if (!error && a->done)
		error = a->lksb->sb_status;
	if (error && (a->flags & LKF_ORPHAN))
		a->lksb->sb_lkid = 0; /* programs try to unlock anything that has an ID */
	errno = error;
	return error ? -1 : 0;
}

typedef void ast_function(void *);

/* real_function returns f, or NULL if f is the address 1, which lvmlockd passes for ASTs that it
   does not expect to be called. */
static ast_function *real_function(ast_function *f)
{
	return (uintptr_t)f == 1 ? NULL : f;
}

int dlm_ls_lockx(dlm_lshandle_t ls, uint32_t mode, struct dlm_lksb *lksb, uint32_t flags, const void *name, unsigned int namelen,
	uint32_t parent, void (*ast)(void *), void *arg, void (*bast)(void *), uint64_t *xid, uint64_t *timeout)
{
	(void)parent, (void)xid;
	struct arguments a = {.mode = mode, .flags = flags & ~LKF_WAIT, .lksb = lksb, .name = name, .length = namelen,
		.ast = ast, .bast = bast, .arg = arg};
	bool done = false;
	if (flags & LKF_WAIT)
		a.done = &done;
	if (flags & LKF_ORPHAN) { /* as on Linux: synchronous, and no completion AST follows */
		a.done = &done;
		a.ast = real_function(ast);
		a.bast = real_function(bast);
	}
	if ((flags & LKF_TIMEOUT) && timeout) {
		const uint64_t centisecond = 10000000, most = INT64_MAX / centisecond;
		a.wait_ns = (*timeout < most ? *timeout : most) * centisecond;
		a.expired = *timeout == 0 && !(flags & (LKF_NOQUEUE | LKF_EXPEDITE | LKF_ORPHAN));
	}
	return request(ls, &a);
}

int dlm_ls_lock(dlm_lshandle_t ls, uint32_t mode, struct dlm_lksb *lksb, uint32_t flags, const void *name, unsigned int namelen,
	uint32_t parent, void (*ast)(void *), void *arg, void (*bast)(void *), void *range)
{
	(void)range;
	return dlm_ls_lockx(ls, mode, lksb, flags, name, namelen, parent, ast, arg, bast, NULL, NULL);
}

int dlm_ls_lock_wait(dlm_lshandle_t ls, uint32_t mode, struct dlm_lksb *lksb, uint32_t flags, const void *name, unsigned int namelen,
	uint32_t parent, void *arg, void (*bast)(void *), void *range)
{
	return dlm_ls_lock(ls, mode, lksb, flags | LKF_WAIT, name, namelen, parent, NULL, arg, bast, range);
}

/* cancel withdraws a waiting request and completes it with status. It returns false if the request
   had already completed. The completion AST receives arg, unless that is NULL. The request's own
   status block is updated when the AST is delivered; if lksb is a different block, it is updated
   immediately. */
static bool cancel(struct lockspace *ls, struct lock *l, int status, struct dlm_lksb *lksb, void *arg)
{
	struct lockfs_token remaining = {0};
	bool withdrawn = l->request.waits && call_lock(l->fd, LOCKFS_IOC_CANCEL, &remaining) == 0;
	if (withdrawn) {
		struct event *answer = l->request.answer;
		if (arg)
			answer->arg = arg;
		if (lksb && lksb != answer->lksb) {
			lksb->sb_lkid = l->id;
			lksb->sb_flags = 0;
			lksb->sb_status = status;
		}
		finish(ls, l, status);
	}
	settle(ls, l);
	return withdrawn;
}

/* release unlocks a claimed lock. done is NULL for an asynchronous call. */
static int release(struct lockspace *ls, struct lock *l, uint32_t flags, struct dlm_lksb *lksb, void *arg, bool *done)
{
	int error = l->request.waits && !(flags & LKF_FORCEUNLOCK) ? EBUSY : 0;
	if (!error && (flags & LKF_VALBLK) && (!lksb || !lksb->sb_lvbptr))
		error = EINVAL;
	if (!error)
		error = give_value(l, flags, lksb);
	struct event *e = error ? NULL : calloc(1, sizeof *e);
	if (!e) {
		settle(ls, l);
		return error ? error : ENOMEM;
	}

	if (lksb)
		lksb->sb_status = EINPROG;
	e->lksb = lksb;
	withdraw_request(l);
	e->status = end_persistence(l) ? EIO : EUNLOCK;
	e->done = done;
	e->call = l->ast;
	e->arg = arg ? arg : l->arg;

	struct event *answer = l->request.answer; /* set if a request is still waiting */
	l->request.answer = NULL;
	remove_lock(ls, l);
	if (answer && answer->done) {
		answer->status = EUNLOCK;
		post(ls, answer);
	} else {
		free(answer);
	}
	post(ls, e);
	return 0;
}

int dlm_ls_unlock(dlm_lshandle_t handle, uint32_t id, uint32_t flags, struct dlm_lksb *lksb, void *arg)
{
	bool answered = false, *done = flags & LKF_WAIT ? &answered : NULL;
	if (flags & ~(LKF_WAIT | LKF_CANCEL | LKF_FORCEUNLOCK | LKF_VALBLK | LKF_IVVALBLK)) {
		errno = flags & UNSUPPORTED ? EOPNOTSUPP : EINVAL;
		return -1;
	}
	struct lockspace *ls = get_lockspace(handle);
	if (!ls)
		return -1;

	struct lock *l = claim(ls, id, true);
	int error = 0;
	if (!l) {
		error = ENOENT;
	} else if (flags & LKF_CANCEL) {
		bool withdrawn = cancel(ls, l, ECANCEL, lksb, arg);
		if (lksb && done)
			lksb->sb_status = withdrawn ? ECANCEL : 0;
	} else {
		error = release(ls, l, flags, lksb, arg, done);
		if (!error && done)
			await(ls, done);
		if (!error && done && lksb && lksb->sb_status != EUNLOCK)
			error = lksb->sb_status;
	}
	put_lockspace(ls);
	errno = error;
	return error ? -1 : 0;
}

int dlm_ls_unlock_wait(dlm_lshandle_t ls, uint32_t lkid, uint32_t flags, struct dlm_lksb *lksb)
{
	return dlm_ls_unlock(ls, lkid, flags | LKF_WAIT, lksb, NULL);
}

int dlm_ls_deadlock_cancel(dlm_lshandle_t handle, uint32_t lkid, uint32_t flags)
{
	(void)flags;
	struct lockspace *ls = get_lockspace(handle);
	if (!ls)
		return -1;
	struct lock *l = claim(ls, lkid, true);
	if (l)
		cancel(ls, l, EDEADLK, NULL, NULL);
	put_lockspace(ls);
	errno = ENOENT;
	return l ? 0 : -1;
}
