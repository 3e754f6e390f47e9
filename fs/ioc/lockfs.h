/* The ioctl interface of a lockfs descriptor; see doc.go beside this file for what each call
   means. */
#ifndef LOCKFS_H
#define LOCKFS_H

#include <linux/ioctl.h>
#include <linux/types.h>

enum lockfs_mode { LOCKFS_NL = 1, LOCKFS_CR, LOCKFS_CW, LOCKFS_PR, LOCKFS_PW, LOCKFS_EX };

enum lockfs_flag {
	LOCKFS_NOQUEUE = 1 << 0,   /* fail with EAGAIN instead of waiting */
	LOCKFS_EXPEDITE = 1 << 1,  /* for NL only: grant without queueing */
	LOCKFS_QUECVT = 1 << 2,    /* an upward conversion queues behind the waiting ones */
	LOCKFS_HEADQUE = 1 << 3,   /* queue at the head */
	LOCKFS_ALTPR = 1 << 4,     /* grant PR if the requested mode is not available at once */
	LOCKFS_ALTCW = 1 << 5,     /* grant CW likewise */
	LOCKFS_NOBAST = 1 << 6,    /* no blocking notices */
	LOCKFS_NODLCKWT = 1 << 7,  /* the deadlock search ignores its wait */
	LOCKFS_NODLCKBLK = 1 << 8, /* the deadlock search ignores that it blocks others */
	LOCKFS_ASYNC = 1 << 9,     /* return at once; poll(2) and a notice report the grant, or a notice "failed" the error */

	LOCKFS_PERSISTENT = 1 << 10, /* the lock stays as an orphan lock when its descriptor is closed; needs write permission */
	LOCKFS_ADOPT = 1 << 11,      /* take over an orphan lock of this mode: ENOENT if there is none, EAGAIN if it has another mode */
	LOCKFS_THIS_HOST = 1 << 12,  /* with LOCKFS_ADOPT: only one that this host has left; EAGAIN while a process here has a persistent lock */

	/* These are EINVAL before version 0.4. */
	LOCKFS_IVCLOSE = 1 << 13,    /* a close or a loss in PW or EX makes the value invalid, unless the lock is persistent; until the next conversion */
	LOCKFS_NODLCKTIME = 1 << 14, /* a cycle with this wait is a deadlock only if no thread can release a lock, however long it lasts */
};

#define LOCKFS_FOREVER 0x7fffffffffffffffULL

struct lockfs_request {
	__u32 mode;       /* in: requested; out: held; while an asynchronous request waits 0, or the mode before a conversion */
	__u32 flags;      /* in */
	__u64 wait_ns;    /* in: fail with ETIMEDOUT after this time; 0: wait for ever */
	__u64 ttl_ns;     /* in: the lock is lost this long after the grant; 0: never, for a conversion as before; LOCKFS_FOREVER: removes it */
	__u64 token;      /* out */
	__u64 generation; /* out */
	__u32 valid;      /* out */
	union {
		__u32 task; /* in: the part of the process that asks, or 0; request.go has the rule. EINVAL before version 0.4 */
		__u32 pad;
	};
};

/* LOCKFS_IOC_CANCEL withdraws an asynchronous request or conversion that waits, and tells which
   lock remains. EINVAL: nothing waits. LOCKFS_IOC_END_PERSISTENCE lets a persistent lock end with
   its descriptor. EAGAIN: a conversion waits. LOCKFS_IOC_RELEASE does with the lock what the last
   close would do, although copies of the descriptor are open. ENOTTY before version 0.4.
   LOCKFS_IOC_INVALID marks the value invalid until the next commit. EACCES: the lock is neither PW
   nor EX. */
struct lockfs_token {
	__u64 token; /* out */
	__u32 mode;  /* out */
	__u32 pad;
};

struct lockfs_value {
	__u64 offset;     /* in */
	__u64 generation; /* out; set: also in, any number that is the same in all pieces, to tell them from those of other threads */
	__u32 size;       /* of the whole value; get: out, set: in */
	__u32 length;     /* of this piece; get: out, set: in */
	__u32 valid;      /* out */
	__u32 pad;
	char data[16288];
};

/* LOCKFS_IOC_UPDATE stores several values of a directory that the descriptor has locked in EX, all
   or none. It takes, in pieces like a value, a struct lockfs_update and then for each file a struct
   lockfs_update_file, its name and its value, without padding. After an error that is due to one
   file, size is 0 and offset is the position of that file, from 1. update.go has the errors. */
struct lockfs_update {
	__u32 files; /* at most 1024 */
	__u32 perm;  /* of the files that are made */
};

enum lockfs_update_flag { LOCKFS_SETS_VALUE = 1 << 0, LOCKFS_CHECKS_GENERATION = 1 << 1 };

struct lockfs_update_file {
	__u64 generation; /* that the value must have; 0 for a file that is missing or was never written */
	__u32 size;       /* of the value */
	__u16 name_length;
	__u16 flags;
};

enum lockfs_kind {
	LOCKFS_GRANTED = 1, LOCKFS_BLOCKING, LOCKFS_CONVERTED, LOCKFS_RELEASED, LOCKFS_DEADLOCK, LOCKFS_LOST,
	LOCKFS_VALUE, LOCKFS_INVALID, LOCKFS_CREATED, LOCKFS_REMOVED, LOCKFS_RENAMED, LOCKFS_JEOPARDY,
	LOCKFS_SAFE, LOCKFS_LEADER, LOCKFS_HOST_JOINED, LOCKFS_HOST_LEFT, LOCKFS_OVERFLOW,
	LOCKFS_FAILED, /* an asynchronous request or conversion was refused; after a conversion the lock is as before */
};

struct lockfs_notice {
	__u32 kind;
	__u32 mode;   /* of the descriptor's lock */
	__u32 wanted; /* blocking: mode of the blocked request */
	__u32 pid;    /* blocking: process of the blocked request, if on this host */
	__u64 token;
	__s64 time_ns; /* since 1970 */
	__u32 lost;    /* notices dropped before this one */
	__u32 left;    /* notices queued behind it */
	__u32 length;  /* of line */
	__u32 error;   /* failed: the errno */
	char line[8144];
};

enum lockfs_view { LOCKFS_VIEW_LOCK = 1, LOCKFS_VIEW_POSIX, LOCKFS_VIEW_DLMFS };
enum lockfs_state { LOCKFS_UNLOCKED, LOCKFS_WAITING, LOCKFS_HELD, LOCKFS_CONVERTING, LOCKFS_LOST_LOCK };

struct lockfs_info {
	__u64 ino;
	__u64 generation;
	__u64 token;
	__s64 since_ns; /* since 1970 */
	__u8 mode;
	__u8 wanted;
	__u8 view;
	__u8 state;
	__u32 flags;
	__u32 notices; /* queued */
	__u32 length;  /* of path */
	__u32 pad;
	__u32 valid;
	__u64 pad2;
	char path[8128];
};

enum lockfs_verdict {
	LOCKFS_UNCHECKED, /* in the request */
	LOCKFS_STANDS,    /* valid: the lock is still held, with the sequencer's token */
	LOCKFS_PASSED     /* NOT valid: the lock is not held with that token; refuse the request */
};

struct lockfs_check {
	__u32 verdict; /* out */
	__u32 length;  /* of text */
	__u64 token;   /* out */
	char text[8176];
};

/* States that the calling thread acts alone for its process: while it waits, no other thread
   releases a lock of the process. So a deadlock is found at once, even if the process has idle
   threads. It holds until the thread withdraws it or ends. Set it to 0 before execve(2). */
struct lockfs_alone {
	__u32 alone; /* in: 1 states it, 0 withdraws it */
	__u32 pad;
};

/* How long this host may still act on its locks. Add left_ns to CLOCK_BOOTTIME as read before the
   call, and ask again from time to time. Work that has ended by then has ended before another host
   gets the lock. lease.go has the details. ENOTTY before version 0.4. */
struct lockfs_lease {
	__s64 grace_ns;       /* in: over 0 announces that the holder ends its work and closes this long after a loss; -1 withdraws that */
	__u64 left_ns;        /* out */
	__u64 session_ttl_ns; /* out */
	__u64 session;        /* out */
	__u32 state;          /* out: LOCKFS_HELD, LOCKFS_LOST_LOCK or LOCKFS_UNLOCKED */
	__u32 pad;
};

/* Reads many files of an open directory of .lockfs/held or .lockfs/waiting at once. It may leave
   names out. entries.go has the details. ENOTTY before version 0.4. */
struct lockfs_entries {
	__u32 next;       /* in: 0 at first, then as the last call returned it; out: 0 after the last name */
	__u32 length;     /* out: of the text */
	char text[16312]; /* out: for each lock a line entry=PATH, and the contents of that file */
};

/* Holds, and keyed locks, which outlast an outage. terms.go has the details. ENOTTY before version
   0.6, EOPNOTSUPP below format level 5, ENOKEY if the calling user has no such lock. */
enum lockfs_terms_op { LOCKFS_SET_TERMS = 1, LOCKFS_CHECK_KEY, LOCKFS_RECLAIM, LOCKFS_RECLAIM_LOCAL_HOLD };
enum lockfs_key_status { LOCKFS_KEY_ORPHANED = 1, LOCKFS_KEY_REVOKED = 2 };
#define LOCKFS_HAS_OWNER 0x80000000u /* in flags: the note names an owner; EINVAL before version 0.7 */

struct lockfs_terms {
	__u32 op;
	__u32 flags;          /* in: of the reclaimed lock */
	__u64 key;            /* in: 0 for a hold */
	__u64 time_ns;        /* in: how long the lock lasts as an orphan lock; 0, only for a hold: no end */
	__u64 left_ns;        /* out: of the lease if this host has the lock, else 0 */
	__u64 session_ttl_ns; /* out */
	__u32 status;         /* out: bits of lockfs_key_status */
	__u32 length;         /* of note */
	char note[256];
};

#define LOCKFS_IOC_REQUEST _IOWR('L', 1, struct lockfs_request)
#define LOCKFS_IOC_CONVERT _IOWR('L', 2, struct lockfs_request)
#define LOCKFS_IOC_TOKEN _IOWR('L', 3, struct lockfs_token)
#define LOCKFS_IOC_SEQUENCER _IOWR('L', 4, struct lockfs_check)
#define LOCKFS_IOC_NOTICE _IOWR('L', 5, struct lockfs_notice)
#define LOCKFS_IOC_VALUE_GET _IOWR('L', 6, struct lockfs_value)
#define LOCKFS_IOC_VALUE_SET _IOWR('L', 7, struct lockfs_value)
#define LOCKFS_IOC_INFO _IOWR('L', 8, struct lockfs_info)
#define LOCKFS_IOC_CHECK _IOWR('L', 9, struct lockfs_check)
#define LOCKFS_IOC_ALONE _IOWR('L', 10, struct lockfs_alone)
#define LOCKFS_IOC_CANCEL _IOWR('L', 11, struct lockfs_token)
#define LOCKFS_IOC_INVALID _IOWR('L', 12, struct lockfs_token)
#define LOCKFS_IOC_RELEASE _IOWR('L', 17, struct lockfs_token)
#define LOCKFS_IOC_END_PERSISTENCE _IOWR('L', 13, struct lockfs_token)
#define LOCKFS_IOC_UPDATE _IOWR('L', 14, struct lockfs_value)
#define LOCKFS_IOC_LEASE _IOWR('L', 15, struct lockfs_lease)
#define LOCKFS_IOC_ENTRIES _IOWR('L', 16, struct lockfs_entries)
#define LOCKFS_IOC_TERMS _IOWR('L', 18, struct lockfs_terms)

#endif
