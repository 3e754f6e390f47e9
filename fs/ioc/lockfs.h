/* The ioctl interface of a lockfs descriptor. The Go files in this directory, starting with doc.go,
   document each call in full. */
#ifndef LOCKFS_H
#define LOCKFS_H

#include <linux/ioctl.h>
#include <linux/types.h>

enum lockfs_mode { LOCKFS_NL = 1, LOCKFS_CR, LOCKFS_CW, LOCKFS_PR, LOCKFS_PW, LOCKFS_EX };

enum lockfs_flag {
	LOCKFS_NOQUEUE = 1 << 0,   /* fail with EAGAIN instead of waiting */
	LOCKFS_EXPEDITE = 1 << 1,  /* for NL only: grant without queueing */
	LOCKFS_QUECVT = 1 << 2,    /* an upward conversion queues behind waiting conversions */
	LOCKFS_HEADQUE = 1 << 3,   /* queue at the head */
	LOCKFS_ALTPR = 1 << 4,     /* grant PR if the requested mode is not available immediately */
	LOCKFS_ALTCW = 1 << 5,     /* likewise for CW */
	LOCKFS_NOBAST = 1 << 6,    /* no blocking notices */
	LOCKFS_NODLCKWT = 1 << 7,  /* deadlock detection ignores that this request waits */
	LOCKFS_NODLCKBLK = 1 << 8, /* deadlock detection ignores that this lock blocks others */
	/* Return immediately. poll(2) and a notice report the grant, or a "failed" notice the error. */
	LOCKFS_ASYNC = 1 << 9,

	/* The lock becomes an orphan lock when its descriptor is closed. Needs write permission. */
	LOCKFS_PERSISTENT = 1 << 10,
	/* Adopt an orphan lock of this mode. ENOENT if there is none, EAGAIN if its mode differs. */
	LOCKFS_ADOPT = 1 << 11,
	/* With LOCKFS_ADOPT, adopt only a lock that this host orphaned. EAGAIN while a process on this
	   host still holds a persistent lock. */
	LOCKFS_THIS_HOST = 1 << 12,

	/* Closing or losing the lock in PW or EX invalidates the value, unless the lock is persistent.
	   Applies until the next conversion. */
	LOCKFS_IVCLOSE = 1 << 13,
	/* Ignore --deadlock-wait: a cycle that includes this request counts as a deadlock only if no
	   thread can release a lock, however long it lasts. */
	LOCKFS_NODLCKTIME = 1 << 14,
};

#define LOCKFS_FOREVER 0x7fffffffffffffffULL

struct lockfs_request {
	/* In: the requested mode. Out: the mode held, which is 0 or the old mode while an asynchronous
	   request or conversion waits. */
	__u32 mode;
	__u32 flags;      /* in */
	__u64 wait_ns;    /* in: fail with ETIMEDOUT after this time; 0 waits forever */
	/* In: the lock is lost this long after the grant. 0 means never or, for a conversion,
	   unchanged. LOCKFS_FOREVER removes the TTL. */
	__u64 ttl_ns;
	__u64 token;      /* out */
	__u64 generation; /* out */
	__u32 valid;      /* out */
	union {
		/* In: identifies the requester within its process, or 0. See request.go. */
		__u32 task;
		__u32 pad;
	};
};

/* The argument of LOCKFS_IOC_TOKEN, which returns the lock's fencing token, and of these commands:

   LOCKFS_IOC_CANCEL withdraws a waiting asynchronous request or conversion, and returns the lock
   that remains. EINVAL if nothing is waiting.

   LOCKFS_IOC_END_PERSISTENCE turns a persistent lock into an ordinary one. EAGAIN while a
   conversion is waiting.

   LOCKFS_IOC_RELEASE releases the lock as the last close would, even if copies of the descriptor
   are still open.

   LOCKFS_IOC_INVALID marks the value invalid until the next commit. EACCES without PW or EX. */
struct lockfs_token {
	__u64 token; /* out */
	__u32 mode;  /* out */
	__u32 pad;
};

struct lockfs_value {
	__u64 offset;     /* in */
	/* Out: the value's generation. For set, also in: an arbitrary tag that is the same in all
	   pieces, to distinguish them from those of other threads. */
	__u64 generation;
	__u32 size;       /* of the whole value; get: out, set: in */
	__u32 length;     /* of this piece; get: out, set: in */
	__u32 valid;      /* out */
	__u32 pad;
	char data[16288];
};

/* LOCKFS_IOC_UPDATE atomically stores several values in a directory that the descriptor has locked
   in EX. Its input is sent in pieces, like a value: a struct lockfs_update, and then for each file
   a struct lockfs_update_file, the name and the value, without padding. If one file causes an
   error, size is 0 and offset is that file's 1-based position. update.go lists the errors. */
struct lockfs_update {
	__u32 files; /* at most 1024 */
	__u32 perm;  /* permission bits for newly created files */
};

enum lockfs_update_flag { LOCKFS_SETS_VALUE = 1 << 0, LOCKFS_CHECKS_GENERATION = 1 << 1 };

struct lockfs_update_file {
	__u64 generation; /* expected generation; 0 for a missing or never written file */
	__u32 size;       /* of the value */
	__u16 name_length;
	__u16 flags;
};

enum lockfs_kind {
	LOCKFS_GRANTED = 1, LOCKFS_BLOCKING, LOCKFS_CONVERTED, LOCKFS_RELEASED, LOCKFS_DEADLOCK, LOCKFS_LOST,
	LOCKFS_VALUE, LOCKFS_INVALID, LOCKFS_CREATED, LOCKFS_REMOVED, LOCKFS_RENAMED, LOCKFS_JEOPARDY,
	LOCKFS_SAFE, LOCKFS_LEADER, LOCKFS_HOST_JOINED, LOCKFS_HOST_LEFT, LOCKFS_OVERFLOW,
	LOCKFS_FAILED, /* an asynchronous request or conversion failed; any old lock is unchanged */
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
	LOCKFS_UNCHECKED, /* the value to send in the request */
	LOCKFS_STANDS,    /* valid: the lock is still held, with the sequencer's token */
	LOCKFS_PASSED     /* NOT valid: the lock is not held with that token; refuse the request */
};

struct lockfs_check {
	__u32 verdict; /* out */
	__u32 length;  /* of text */
	__u64 token;   /* out */
	char text[8176];
};

/* Declares that while the calling thread is blocked, no other thread of its process will release a
   lock. Deadlocks are then detected promptly, even if the process has idle threads. The declaration
   lasts until the thread withdraws it or exits. Withdraw it before execve(2). */
struct lockfs_alone {
	__u32 alone; /* in: 1 makes the declaration, 0 withdraws it */
	__u32 pad;
};

/* Reports how much longer this host may use its locks. To get a deadline, read CLOCK_BOOTTIME
   before the call and add left_ns; repeat periodically. Work that finishes by the deadline has
   finished before another host gets the lock. See lease.go for details. */
struct lockfs_lease {
	/* In: if positive, announces that the holder will stop its work and close the descriptor within
	   this time after a loss. -1 withdraws the announcement. -2 acts like the alias option
	   "leader". -3 exempts the descriptor from the default fence. */
	__s64 grace_ns;
	__u64 left_ns;        /* out */
	__u64 session_ttl_ns; /* out */
	__u64 session;        /* out */
	__u32 state;          /* out: LOCKFS_HELD, LOCKFS_LOST_LOCK or LOCKFS_UNLOCKED */
	union {
		__u32 flags; /* in and out */
		__u32 pad;
	};
};

enum lockfs_lease_flags {
	LOCKFS_LEASE_ASK_DRAIN = 1 << 0, /* in: report LOCKFS_LEASE_DRAINING */
	LOCKFS_LEASE_DRAINING = 1 << 1,  /* out: the daemon is shutting down, and waits for its locks */
};

/* Reads many files in an open directory below .lockfs/held or .lockfs/waiting in one call. It may
   skip entries. See entries.go for details. */
struct lockfs_entries {
	__u32 next;       /* in: 0, then the value last returned; out: 0 after the last entry */
	__u32 length;     /* out: of the text */
	char text[16312]; /* out: for each lock, a line entry=PATH and that file's contents */
};

/* Manages holds, and keyed locks, which survive an outage. "Terms" means their hold options; see
   terms.go for details. ENOKEY if the calling user has no such lock. */
enum lockfs_terms_op {
	LOCKFS_SET_TERMS = 1, LOCKFS_CHECK_KEY, LOCKFS_RECLAIM, LOCKFS_RECLAIM_LOCAL_HOLD /* 5 is reserved */
};
enum lockfs_key_status { LOCKFS_KEY_ORPHANED = 1, LOCKFS_KEY_REVOKED = 2 };
#define LOCKFS_HAS_OWNER 0x80000000u /* in flags: the note names an owner */

struct lockfs_terms {
	__u32 op;
	__u32 flags;          /* in: flags for the reclaimed lock */
	__u64 key;            /* in: 0 for a hold */
	__u64 time_ns;        /* in: lifetime as an orphan lock; 0 (holds only) means unlimited */
	__u64 left_ns;        /* out: time left on the lease if this host has the lock, else 0 */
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
