/* Prints what a compiled program knows of the library, by whichever header. */
#include <stddef.h>
#include <stdio.h>
#include <sys/types.h>

#include <libdlm.h>

#define SHOW(x) printf("%s %#lx\n", #x, (unsigned long)(x))

int main(void)
{
	SHOW(sizeof(struct dlm_lksb)), SHOW(offsetof(struct dlm_lksb, sb_status)), SHOW(offsetof(struct dlm_lksb, sb_lkid));
	SHOW(offsetof(struct dlm_lksb, sb_flags)), SHOW(offsetof(struct dlm_lksb, sb_lvbptr)), SHOW(sizeof(dlm_lshandle_t));
	SHOW(DLM_LVB_LEN), SHOW(DLM_LOCKSPACE_LEN), SHOW(DLM_RESNAME_MAXLEN);
	SHOW(DLM_SBF_DEMOTED), SHOW(DLM_SBF_VALNOTVALID), SHOW(DLM_SBF_ALTMODE);
	SHOW(DLM_LSFL_TIMEWARN), SHOW(DLM_LSFL_FS), SHOW(DLM_LSFL_NEWEXCL);
	SHOW(LKM_NLMODE), SHOW(LKM_CRMODE), SHOW(LKM_CWMODE), SHOW(LKM_PRMODE), SHOW(LKM_PWMODE), SHOW(LKM_EXMODE);
	SHOW(LKF_NOQUEUE), SHOW(LKF_CANCEL), SHOW(LKF_CONVERT), SHOW(LKF_VALBLK), SHOW(LKF_QUECVT), SHOW(LKF_IVVALBLK);
	SHOW(LKF_CONVDEADLK), SHOW(LKF_PERSISTENT), SHOW(LKF_NODLCKWT), SHOW(LKF_NODLCKBLK), SHOW(LKF_EXPEDITE);
	SHOW(LKF_NOQUEUEBAST), SHOW(LKF_HEADQUE), SHOW(LKF_NOORDER), SHOW(LKF_ORPHAN), SHOW(LKF_ALTPR), SHOW(LKF_ALTCW);
	SHOW(LKF_FORCEUNLOCK), SHOW(LKF_TIMEOUT), SHOW(LKF_WAIT), SHOW(ECANCEL), SHOW(EUNLOCK), SHOW(EINPROG);
	return 0;
}
