/* The functions that use the lockspace named "default", and the version functions. */
#include "internal.h"

#include <errno.h>
#include <string.h>

int dlm_lock(uint32_t mode, struct dlm_lksb *lksb, uint32_t flags, const void *name, unsigned int namelen, uint32_t parent,
	void (*ast)(void *), void *arg, void (*bast)(void *), void *range)
{
	dlm_lshandle_t ls = default_lockspace();
	return ls ? dlm_ls_lock(ls, mode, lksb, flags, name, namelen, parent, ast, arg, bast, range) : -1;
}

int dlm_lock_wait(uint32_t mode, struct dlm_lksb *lksb, uint32_t flags, const void *name, unsigned int namelen, uint32_t parent,
	void *arg, void (*bast)(void *), void *range)
{
	dlm_lshandle_t ls = default_lockspace();
	return ls ? dlm_ls_lock_wait(ls, mode, lksb, flags, name, namelen, parent, arg, bast, range) : -1;
}

int dlm_unlock(uint32_t lkid, uint32_t flags, struct dlm_lksb *lksb, void *arg)
{
	dlm_lshandle_t ls = default_lockspace_if_open();
	errno = ENOENT;
	return ls ? dlm_ls_unlock(ls, lkid, flags, lksb, arg) : -1;
}

int dlm_unlock_wait(uint32_t lkid, uint32_t flags, struct dlm_lksb *lksb)
{
	return dlm_unlock(lkid, flags | LKF_WAIT, lksb, NULL);
}

/* lock_resource starts an AST delivery thread implicitly. That thread exits if the program calls
   dlm_get_fd, and the first dlm_pthread_init succeeds even while it is running. */
int lock_resource(const char *resource, int mode, int flags, int *lockid)
{
	if (!lockid) {
		errno = EINVAL;
		return -1;
	}
	if (!default_lockspace_if_open()) {
		dlm_lshandle_t ls = default_lockspace();
		if (!ls || start_implicit_thread(ls))
			return -1;
	}
	struct dlm_lksb lksb = {.sb_lkid = flags & LKF_CONVERT ? *lockid : 0};
	if (dlm_lock_wait(mode, &lksb, flags, resource, strlen(resource), 0, NULL, NULL, NULL))
		return -1;
	*lockid = lksb.sb_lkid;
	return 0;
}

int unlock_resource(int lockid)
{
	struct dlm_lksb lksb = {0};
	return dlm_unlock_wait(lockid, 0, &lksb);
}

int dlm_get_fd(void)
{
	dlm_lshandle_t ls = default_lockspace();
	return ls ? dlm_ls_get_fd(ls) : -1;
}

int dlm_pthread_init(void)
{
	dlm_lshandle_t ls = default_lockspace();
	return ls ? dlm_ls_pthread_init(ls) : -1;
}

int dlm_pthread_cleanup(void)
{
	dlm_lshandle_t ls = default_lockspace_if_open();
	return ls ? dlm_close_lockspace(ls) : 0;
}

/* Report the version of Linux's interface, because programs check it to work around old bugs. */
void dlm_library_version(uint32_t *major, uint32_t *minor, uint32_t *patch)
{
	*major = 6;
	*minor = 0;
	*patch = 2;
}

int dlm_kernel_version(uint32_t *major, uint32_t *minor, uint32_t *patch)
{
	dlm_library_version(major, minor, patch);
	return 0;
}
