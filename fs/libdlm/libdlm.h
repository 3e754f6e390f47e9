/* The functions of libdlm.so.3, with the same names, values and layouts as Linux's library, so a
   program compiled with either header runs with either library. README.md in this directory
   describes the differences. */
#ifndef LOCKFS_LIBDLM_H
#define LOCKFS_LIBDLM_H

#include <stdint.h>
#include <sys/types.h>

#ifdef __cplusplus
extern "C" {
#endif

#define DLM_LVB_LEN 32
#define DLM_LOCKSPACE_LEN 64
#define DLM_RESNAME_MAXLEN 64

struct dlm_lksb {
	int sb_status;    /* EINPROG, then 0 if granted, or an errno, EUNLOCK or ECANCEL */
	uint32_t sb_lkid; /* the lock ID; an input for conversions */
	char sb_flags;    /* DLM_SBF_... */
	char *sb_lvbptr;  /* DLM_LVB_LEN bytes, with LKF_VALBLK */
};

#define DLM_SBF_DEMOTED 0x01
#define DLM_SBF_VALNOTVALID 0x02
#define DLM_SBF_ALTMODE 0x04

/* Lock modes. */
#define LKM_NLMODE 0
#define LKM_CRMODE 1
#define LKM_CWMODE 2
#define LKM_PRMODE 3
#define LKM_PWMODE 4
#define LKM_EXMODE 5

/* Flags of a request, a conversion or an unlock. */
#define LKF_NOQUEUE 0x00000001
/* If a cancel uses a different status block than its request, both blocks get ECANCEL. */
#define LKF_CANCEL 0x00000002
/* As on Linux, a conversion that is blocked by another lock of its own process can wait forever. */
#define LKF_CONVERT 0x00000004
#define LKF_VALBLK 0x00000008
#define LKF_QUECVT 0x00000010
#define LKF_IVVALBLK 0x00000020
#define LKF_CONVDEADLK 0x00000040
/* Unlocking a persistent lock that has already been lost completes with EIO, and the lock may
   remain as an orphan lock. */
#define LKF_PERSISTENT 0x00000080
#define LKF_NODLCKWT 0x00000100
#define LKF_NODLCKBLK 0x00000200
#define LKF_EXPEDITE 0x00000400
#define LKF_NOQUEUEBAST 0x00000800
#define LKF_HEADQUE 0x00001000
#define LKF_NOORDER 0x00002000
#define LKF_ORPHAN 0x00004000
#define LKF_ALTPR 0x00008000
#define LKF_ALTCW 0x00010000
#define LKF_FORCEUNLOCK 0x00020000
/* With a timeout of 0, a request for a busy lock fails with ETIMEDOUT and causes no blocking
   AST. */
#define LKF_TIMEOUT 0x00040000
#define LKF_WAIT 0x80000000

/* Values of sb_status in addition to errnos. */
#define ECANCEL 0x10001
#define EUNLOCK 0x10002
#define EINPROG 0x10003

/* Flags of dlm_new_lockspace. */
#define DLM_LSFL_TIMEWARN 0x00000002
#define DLM_LSFL_FS 0x00000004
#define DLM_LSFL_NEWEXCL 0x00000008

typedef void *dlm_lshandle_t;

/* Lockspaces. */
dlm_lshandle_t dlm_create_lockspace(const char *name, mode_t mode);
dlm_lshandle_t dlm_new_lockspace(const char *name, mode_t mode, uint32_t flags);
dlm_lshandle_t dlm_open_lockspace(const char *name);
int dlm_close_lockspace(dlm_lshandle_t ls);
int dlm_release_lockspace(const char *name, dlm_lshandle_t ls, int force);

/* AST (callback) delivery, either by the program polling a descriptor, or by a library thread. */
int dlm_get_fd(void);
int dlm_ls_get_fd(dlm_lshandle_t ls);
int dlm_dispatch(int fd);
int dlm_pthread_init(void);
int dlm_ls_pthread_init(dlm_lshandle_t ls);
int dlm_pthread_cleanup(void);

/* Locks of a lockspace. */
int dlm_ls_lock(dlm_lshandle_t ls, uint32_t mode, struct dlm_lksb *lksb, uint32_t flags, const void *name, unsigned int namelen,
	uint32_t parent, void (*ast)(void *arg), void *arg, void (*bast)(void *arg), void *range);
int dlm_ls_lockx(dlm_lshandle_t ls, uint32_t mode, struct dlm_lksb *lksb, uint32_t flags, const void *name, unsigned int namelen,
	uint32_t parent, void (*ast)(void *arg), void *arg, void (*bast)(void *arg), uint64_t *xid, uint64_t *timeout);
int dlm_ls_lock_wait(dlm_lshandle_t ls, uint32_t mode, struct dlm_lksb *lksb, uint32_t flags, const void *name, unsigned int namelen,
	uint32_t parent, void *arg, void (*bast)(void *arg), void *range);
int dlm_ls_unlock(dlm_lshandle_t ls, uint32_t lkid, uint32_t flags, struct dlm_lksb *lksb, void *arg);
int dlm_ls_unlock_wait(dlm_lshandle_t ls, uint32_t lkid, uint32_t flags, struct dlm_lksb *lksb);
int dlm_ls_deadlock_cancel(dlm_lshandle_t ls, uint32_t lkid, uint32_t flags);
int dlm_ls_purge(dlm_lshandle_t ls, int nodeid, int pid);

/* Locks of the lockspace "default", which the first call opens. */
int dlm_lock(uint32_t mode, struct dlm_lksb *lksb, uint32_t flags, const void *name, unsigned int namelen, uint32_t parent,
	void (*ast)(void *arg), void *arg, void (*bast)(void *arg), void *range);
int dlm_lock_wait(uint32_t mode, struct dlm_lksb *lksb, uint32_t flags, const void *name, unsigned int namelen, uint32_t parent,
	void *arg, void (*bast)(void *arg), void *range);
int dlm_unlock(uint32_t lkid, uint32_t flags, struct dlm_lksb *lksb, void *arg);
int dlm_unlock_wait(uint32_t lkid, uint32_t flags, struct dlm_lksb *lksb);
int lock_resource(const char *resource, int mode, int flags, int *lockid);
int unlock_resource(int lockid);

int dlm_kernel_version(uint32_t *major, uint32_t *minor, uint32_t *patch);
void dlm_library_version(uint32_t *major, uint32_t *minor, uint32_t *patch);

#ifdef __cplusplus
}
#endif

#endif
