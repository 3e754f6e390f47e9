/* An answer goes to the call that waits for it, or into the queue of ASTs. */
#include "internal.h"

#include <stdlib.h>
#include <string.h>
#include <unistd.h>

/* wake makes the descriptor of the lockspace readable. */
void wake(struct lockspace *ls)
{
	uint64_t one = 1;
	if (write(ls->wake, &one, sizeof one) < 0)
		return; /* it is readable already */
}

/* write_lksb copies the results of an event into the status block of the program. */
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

/* post gives an event to the call that waits for it, or queues its AST. */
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

/* finish answers the request of a claimed lock. */
void finish(struct lockspace *ls, struct lock *l, int status)
{
	struct event *answer = l->request.answer;
	l->request.answer = NULL;
	l->request.waits = false;
	answer->status = status;
	post(ls, answer);
}
