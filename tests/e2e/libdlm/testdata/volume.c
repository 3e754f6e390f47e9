/* volume STEP… locks one volume with the calls of lvmlockd, without threads: a lock in NL is
   converted with LKF_PERSISTENT, and adopted after a crash. It prints a word for each step that
   fails or returns something. */
#include "check.h"

#include <poll.h>
#include <signal.h>
#include <unistd.h>

static dlm_lshandle_t ls;
static char value[DLM_LVB_LEN];
static struct dlm_lksb lksb = {.sb_lvbptr = value};

static int lock(int mode, int flags)
{
	return dlm_ls_lock_wait(ls, mode, &lksb, flags | LKF_VALBLK, "lv", 2, 0, NULL, NULL, NULL);
}

static int activate(int mode)
{
	CHECK(lksb.sb_lkid || lock(LKM_NLMODE, LKF_EXPEDITE) == 0);
	return lock(mode, LKF_CONVERT | LKF_NOQUEUE | LKF_PERSISTENT);
}

static int adopt(int mode)
{
	void (*never)(void *) = (void (*)(void *))1;
	return dlm_ls_lockx(ls, mode, &lksb, LKF_PERSISTENT | LKF_ORPHAN | LKF_VALBLK, "lv", 2, 0, never, (void *)1, never, NULL, NULL);
}

/* abandon asks for a persistent lock and ends the request before its AST: when the answer has come,
   or after timeout ms. */
static int abandon(int timeout)
{
	struct dlm_lksb other = {0};
	CHECK(dlm_dispatch(dlm_ls_get_fd(ls)) == 0);
	CHECK(dlm_ls_lock(ls, LKM_EXMODE, &other, LKF_PERSISTENT, "lv", 2, 0, NULL, NULL, NULL, NULL) == 0);
	CHECK(poll(&(struct pollfd){.fd = dlm_ls_get_fd(ls), .events = POLLIN}, 1, timeout) >= 0);
	CHECK(dlm_ls_unlock_wait(ls, other.sb_lkid, LKF_FORCEUNLOCK, &other) == 0);
	return dlm_dispatch(dlm_ls_get_fd(ls));
}

static int take_step(const char *step)
{
	int node, pid;
	if (!strcmp(step, "pr") || !strcmp(step, "ex"))
		return activate(*step == 'p' ? LKM_PRMODE : LKM_EXMODE);
	if (!strcmp(step, "adopt-pr") || !strcmp(step, "adopt-ex"))
		return adopt(step[6] == 'p' ? LKM_PRMODE : LKM_EXMODE);
	if (!strcmp(step, "nl"))
		return lock(LKM_NLMODE, LKF_CONVERT);
	if (!strcmp(step, "unlock"))
		return dlm_ls_unlock_wait(ls, lksb.sb_lkid, 0, &lksb);
	if (!strcmp(step, "abandon"))
		return abandon(0);
	if (!strcmp(step, "abandon-granted"))
		return abandon(-1);
	if (sscanf(step, "set=%31s", value) == 1)
		return 0;
	if (!strcmp(step, "get"))
		return printf("%s ", lksb.sb_flags & DLM_SBF_VALNOTVALID ? "invalid" : value);
	if (!strcmp(step, "pid"))
		return printf("%d ", getpid());
	if (!strcmp(step, "pause")) /* until the next line of input */
		return printf("paused ") + getchar();
	if (sscanf(step, "purge=%d,%d", &node, &pid) == 2)
		return dlm_ls_purge(ls, node, pid);
	if (!strcmp(step, "purge-own"))
		return dlm_ls_purge(ls, 0, getpid());
	if (!strcmp(step, "close"))
		return dlm_close_lockspace(ls);
	if (!strcmp(step, "release"))
		return dlm_release_lockspace("lvm_vg1", ls, 1);
	CHECK(!strcmp(step, "crash"));
	return raise(SIGKILL);
}

int main(int argc, char **argv)
{
	setbuf(stdout, NULL);
	CHECK((ls = dlm_new_lockspace("lvm_vg1", 0600, DLM_LSFL_NEWEXCL)));
	for (int i = 1; i < argc; i++)
		if (take_step(argv[i]) < 0)
			printf("%s ", errno == EAGAIN ? "EAGAIN" : errno == ENOENT ? "ENOENT" : errno == EINVAL ? "EINVAL" : strerror(errno));
	return 0;
}
