/* The calls without a lockspace, for the one named "default", and versions. */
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

/* The thread that lock_resource starts ends when the program calls dlm_get_fd. The first
   dlm_pthread_init succeeds even while that thread runs. */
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

/* The version is that of the interface, which programs compare to know of old faults. */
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
