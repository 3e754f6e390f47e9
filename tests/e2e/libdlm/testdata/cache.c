/* cache owner TIMES keeps an exclusive lock as its cache, with a loop of its own around poll(2).
   When another host wants the lock, it publishes the data in the value block and gives the lock up;
   then it asks for it again. After so many times it publishes "end". cache reader reads until
   then. */
#include <poll.h>

#include "check.h"

static char value[DLM_LVB_LEN];
static struct dlm_lksb lksb = {.sb_lvbptr = value};
static int granted, wanted;

static void on_answer(void *arg)
{
	CHECK(arg == &lksb && lksb.sb_status == 0);
	granted = 1;
}

static void on_blocking(void *arg)
{
	CHECK(arg == &lksb);
	wanted = 1;
}

static void await(dlm_lshandle_t ls, int *event)
{
	struct pollfd p = {.fd = dlm_ls_get_fd(ls), .events = POLLIN};
	while (!*event) {
		CHECK(poll(&p, 1, -1) == 1);
		CHECK(dlm_dispatch(p.fd) == 0);
	}
	*event = 0;
}

static void convert(dlm_lshandle_t ls, int mode)
{
	CHECK(dlm_ls_lock(ls, mode, &lksb, LKF_CONVERT | LKF_VALBLK, NULL, 0, 0, on_answer, &lksb, on_blocking, NULL) == 0);
	await(ls, &granted);
}

int main(int argc, char **argv)
{
	int times = argc > 2 ? atoi(argv[2]) : 0, reads = 0;
	dlm_lshandle_t ls = dlm_create_lockspace("cache", 0600);
	CHECK(ls);
	CHECK(dlm_ls_lock(ls, LKM_NLMODE, &lksb, 0, "data", 4, 0, on_answer, &lksb, NULL, NULL) == 0);
	await(ls, &granted);
	for (int i = 1; i <= times; i++) {
		convert(ls, LKM_EXMODE);
		await(ls, &wanted);
		snprintf(value, sizeof value, i == times ? "end" : "%d", i);
		convert(ls, LKM_NLMODE);
	}
	while (times == 0 && strcmp(value, "end")) {
		convert(ls, LKM_PRMODE);
		convert(ls, LKM_NLMODE);
		reads++;
	}
	if (times)
		convert(ls, LKM_PRMODE);
	printf("%s\n", value);
	CHECK(times || reads > 0);
	CHECK(dlm_close_lockspace(ls) == 0);
	return 0;
}
