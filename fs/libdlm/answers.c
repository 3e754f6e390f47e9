/* Delivers the result of a request ("answer") to the call that is waiting for it, or queues it as
   an AST, which is libdlm's term for a callback. */
#include "internal.h"

#include <stdlib.h>
#include <string.h>
#include <unistd.h>

/* wake makes the lockspace's descriptor readable, to wake whoever is polling it. */
void wake(struct lockspace *ls)
{
	uint64_t one = 1;
	if (write(ls->wake, &one, sizeof one) < 0)
		return; /* already readable */
}

/* write_lksb copies an event's results into the program's lock status block. */
void write_lksb(const struct event *e)
{
	struct dlm_lksb *lksb = e->lksb;
	if (!lksb)
		return;
	if (e->has_value && lksb->sb_lvbptr)
		memcpy(lksb->sb_lvbptr, e->value, DLM_LVB_LEN);
	lksb->sb_flags = e->flags;
	lksb->sb_status = e->status;
}

/* post hands an event to the call that is waiting for it, or else queues its AST. It takes
   ownership of e. */
void post(struct lockspace *ls, struct event *e)
{
	pthread_mutex_lock(&ls->mutex);
	if (e->done) {
		write_lksb(e);
		*e->done = true;
		free(e);
		pthread_cond_broadcast(&ls->changed);
	} else {
		e->next = NULL;
		*ls->last = e;
		ls->last = &e->next;
	}
	wake(ls);
	pthread_mutex_unlock(&ls->mutex);
}

/* finish completes the pending request of a claimed lock with the given status. */
void finish(struct lockspace *ls, struct lock *l, int status)
{
	struct event *answer = l->request.answer;
	l->request.answer = NULL;
	l->request.waits = false;
	answer->status = status;
	post(ls, answer);
}
