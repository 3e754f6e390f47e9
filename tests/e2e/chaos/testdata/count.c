/* count LOCKSPACE is the worker for libdlm. It adds one to a value block under EX, again and again,
   until its standard input ends. Its lines are those of the other workers, see work_test.go. */
#include <errno.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/types.h>

#include <libdlm.h>

static dlm_lshandle_t lockspace;
static char value[DLM_LVB_LEN];
static struct dlm_lksb lksb = {.sb_lvbptr = value};

static void fail(const char *call, int error)
{
	printf("%s: %s\n", call, strerror(error));
	exit(0);
}

static void lock(unsigned mode, unsigned flags)
{
	if (dlm_ls_lock_wait(lockspace, mode, &lksb, LKF_VALBLK | flags, "count", 5, 0, NULL, NULL, NULL) != 0)
		fail("dlm_ls_lock_wait", errno);
	if (lksb.sb_status != 0)
		fail("the status of the lock", lksb.sb_status);
}

int main(int argc, char **argv)
{
	struct pollfd input = {.fd = 0, .events = POLLIN};
	setlinebuf(stdout);
	if (argc != 2 || !(lockspace = dlm_create_lockspace(argv[1], 0600)) || dlm_ls_pthread_init(lockspace) != 0)
		fail("dlm_create_lockspace", errno);
	lock(LKM_NLMODE, LKF_EXPEDITE);
	while (poll(&input, 1, 0) == 0) {
		lock(LKM_EXMODE, LKF_CONVERT);
		int count = atoi(value) + 1;
		poll(NULL, 0, 100); /* holdTime */
		snprintf(value, sizeof value, "%09d", count);
		lock(LKM_NLMODE, LKF_CONVERT);
		printf("stored count %d\n", count);
	}
	puts("stopped");
	return 0;
}
