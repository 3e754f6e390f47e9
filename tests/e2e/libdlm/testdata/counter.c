/* counter ROUNDS counts in a value block, as a cluster's volume managers do: a thread of the
   library delivers ASTs, each resource keeps a lock in mode NL, and conversions with value blocks
   do the rest. It prints the last count. */
#include "check.h"

int main(int argc, char **argv)
{
	int count = 0, rounds = argc > 1 ? atoi(argv[1]) : 1;
	char value[DLM_LVB_LEN] = "";
	struct dlm_lksb lksb = {.sb_lvbptr = value};
	dlm_lshandle_t ls = dlm_create_lockspace("lvm_vg0", 0600);
	CHECK(ls && dlm_ls_pthread_init(ls) == 0);
	CHECK(dlm_ls_lock_wait(ls, LKM_NLMODE, &lksb, LKF_VALBLK | LKF_EXPEDITE, "VGLK", 4, 0, NULL, NULL, NULL) == 0);
	for (int i = 0; i < rounds; i++) {
		CHECK(dlm_ls_lock_wait(ls, LKM_EXMODE, &lksb, LKF_VALBLK | LKF_CONVERT, "VGLK", 4, 0, NULL, NULL, NULL) == 0);
		CHECK(lksb.sb_status == 0 && lksb.sb_flags == 0);
		memcpy(&count, value, sizeof count);
		count++;
		memcpy(value, &count, sizeof count);
		CHECK(dlm_ls_lock_wait(ls, LKM_NLMODE, &lksb, LKF_VALBLK | LKF_CONVERT, "VGLK", 4, 0, NULL, NULL, NULL) == 0);
	}
	CHECK(dlm_ls_unlock_wait(ls, lksb.sb_lkid, 0, &lksb) == 0 && lksb.sb_status == EUNLOCK);
	CHECK(dlm_release_lockspace("lvm_vg0", ls, 1) == 0);
	printf("%d\n", count);
	return 0;
}
