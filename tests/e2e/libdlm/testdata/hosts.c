/* hosts MOUNT MOUNT MOUNT makes calls on three hosts, and checks that the answers are those of
   Linux. */
#include "check.h"

#include <poll.h>
#include <pthread.h>
#include <sys/wait.h>
#include <unistd.h>

static char **mounts;
static dlm_lshandle_t hosts[3];

/* A lock is the argument of its ASTs. */
struct lock {
	int host;
	const char *name;
	struct dlm_lksb lksb;
	char value[DLM_LVB_LEN];
	int asts, basts;
};

static void count_ast(void *l) { ((struct lock *)l)->asts++; }
static void count_bast(void *l) { ((struct lock *)l)->basts++; }

static dlm_lshandle_t join(int host, const char *name)
{
	setenv("LOCKFS_MOUNT", mounts[host], 1);
	dlm_lshandle_t ls = dlm_new_lockspace(name, 0600, 1); /* DLM_LSFL_NODIR */
	CHECK(ls);
	return ls;
}

static int request_with(struct lock *l, int mode, int flags, void (*bast)(void *))
{
	l->lksb.sb_lvbptr = l->value;
	flags |= l->lksb.sb_lkid ? LKF_CONVERT : 0;
	return dlm_ls_lock(hosts[l->host], mode, &l->lksb, flags, l->name, strlen(l->name), 0, count_ast, l, bast, NULL);
}

/* request requests or converts a lock. */
static void request(struct lock *l, int mode, int flags)
{
	CHECK(request_with(l, mode, flags, count_bast) == 0);
}

static void take(struct lock *l, int mode, int flags)
{
	request(l, mode, flags | LKF_WAIT);
	CHECK(l->lksb.sb_status == 0);
}

static void unlock(struct lock *l)
{
	CHECK(dlm_ls_unlock(hosts[l->host], l->lksb.sb_lkid, LKF_WAIT | LKF_FORCEUNLOCK, &l->lksb, NULL) == 0);
	CHECK(l->lksb.sb_status == EUNLOCK);
	CHECK(dlm_dispatch(dlm_ls_get_fd(hosts[l->host])) == 0);
}

static void deliver(void)
{
	struct pollfd p[3];
	for (int i = 0; i < 3; i++)
		p[i] = (struct pollfd){.fd = dlm_ls_get_fd(hosts[i]), .events = POLLIN};
	CHECK(poll(p, 3, -1) > 0);
	for (int i = 0; i < 3; i++)
		CHECK(dlm_dispatch(p[i].fd) == 0);
}

#define AWAIT(condition) \
	while (!(condition)) \
		deliver()

/* check_steps_down has a holder that steps down at each blocking AST, for a waiter on a host. */
static void check_steps_down(int host)
{
	struct lock holder = {.name = host ? "far" : "near"}, waiter = {.host = host, .name = holder.name};
	take(&holder, LKM_EXMODE, 0);
	request(&waiter, LKM_EXMODE, 0);
	const int modes[] = {LKM_PWMODE, LKM_PRMODE, LKM_CRMODE, LKM_NLMODE};
	for (int i = 0; i < 4; i++) {
		AWAIT(holder.basts == i + 1);
		CHECK(waiter.asts == 0);
		request(&holder, modes[i], i % 2 ? LKF_WAIT : 0);
	}
	AWAIT(waiter.asts);
	CHECK(waiter.lksb.sb_status == 0 && holder.basts == 4);
	unlock(&holder);
	unlock(&waiter);
}

/* check_added_bast adds a blocking AST by a conversion to a mode, after the request has begun to
   wait. */
static void check_added_bast(int mode, const char *name)
{
	struct lock holder = {.name = name}, witness = {.name = name}, waiter = {.host = 1, .name = name};
	CHECK(request_with(&holder, LKM_PWMODE, LKF_WAIT, NULL) == 0);
	take(&witness, LKM_CRMODE, 0);
	request(&waiter, LKM_EXMODE, 0);
	AWAIT(witness.basts);
	take(&holder, mode, 0);
	AWAIT(holder.basts);
	unlock(&waiter);
	unlock(&witness);
	unlock(&holder);
}

static void *release_at_bast(void *holder)
{
	struct pollfd p = {.fd = dlm_ls_get_fd(hosts[0]), .events = POLLIN};
	while (!((struct lock *)holder)->basts)
		CHECK(poll(&p, 1, -1) == 1 && dlm_dispatch(p.fd) == 0);
	unlock(holder);
	return NULL;
}

/* check_waits checks LKF_WAIT, a time-out of 0, and a cancel with a status block and argument of
   its own. */
static void check_waits(void)
{
	struct lock holder = {.name = "w"}, waiter = {.host = 1, .name = "w"}, canceller = {0};
	uint64_t never = 0;
	CHECK(dlm_ls_lockx(hosts[0], LKM_EXMODE, &holder.lksb, LKF_TIMEOUT, "w", 1, 0, count_ast, &holder, count_bast, NULL, &never) == 0);
	AWAIT(holder.asts);
	CHECK(holder.lksb.sb_status == 0);
	CHECK(dlm_ls_lockx(hosts[1], LKM_EXMODE, &waiter.lksb, LKF_TIMEOUT, "w", 1, 0, count_ast, &waiter, NULL, NULL, &never) == 0);
	AWAIT(waiter.asts);
	CHECK(waiter.lksb.sb_status == ETIMEDOUT);

	pthread_t thread;
	waiter.lksb.sb_lkid = 0;
	CHECK(pthread_create(&thread, NULL, release_at_bast, &holder) == 0);
	take(&waiter, LKM_EXMODE, 0);
	CHECK(pthread_join(thread, NULL) == 0 && waiter.asts == 1);

	holder.lksb.sb_lkid = holder.asts = 0;
	request(&holder, LKM_EXMODE, 0);
	CHECK(dlm_ls_unlock(hosts[0], holder.lksb.sb_lkid, LKF_CANCEL, &canceller.lksb, &canceller) == 0);
	AWAIT(canceller.asts);
	CHECK(canceller.lksb.sb_status == ECANCEL && holder.lksb.sb_status == ECANCEL && holder.asts == 0);
	unlock(&waiter);
}

enum ending { UNLOCK, IN_PR, EXIT, EXIT_AT_ONCE, EXEC, CLOSE, RELEASE, ENDINGS };

static void end_holder(enum ending ending)
{
	struct lock holder = {.name = "v"};
	hosts[0] = join(0, "hosts");
	take(&holder, ending == IN_PR ? LKM_PRMODE : LKM_EXMODE, 0);
	if (ending == UNLOCK)
		unlock(&holder);
	if (ending == EXIT)
		exit(0);
	if (ending == EXEC)
		CHECK(execlp("true", "true", NULL) == 0);
	if (ending == CLOSE)
		CHECK(dlm_close_lockspace(hosts[0]) == 0);
	if (ending == RELEASE)
		CHECK(dlm_release_lockspace("hosts", hosts[0], 1) == 0);
	_exit(0);
}

/* check_values checks that NL reads the value, and which ends of a holder make it invalid. */
static void check_values(void)
{
	struct lock writer = {.host = 1, .name = "v"}, reader = {.host = 2, .name = "v"};
	take(&reader, LKM_NLMODE, LKF_VALBLK);
	for (enum ending ending = 0; ending < ENDINGS; ending++) {
		take(&writer, LKM_EXMODE, 0);
		sprintf(writer.value, "value %d", ending);
		take(&writer, LKM_NLMODE, LKF_VALBLK);
		take(&reader, LKM_NLMODE, LKF_VALBLK);
		CHECK(strcmp(reader.value, writer.value) == 0 && reader.lksb.sb_flags == 0);
		pid_t child = fork();
		if (child == 0)
			end_holder(ending);
		int status;
		CHECK(waitpid(child, &status, 0) == child && status == 0);
		take(&writer, LKM_EXMODE, LKF_VALBLK);
		CHECK(writer.lksb.sb_flags == (ending >= EXIT ? DLM_SBF_VALNOTVALID : 0));
	}
	unlock(&writer);
	unlock(&reader);
}

/* check_order checks which requests go ahead of a waiting one. */
static void check_order(void)
{
	struct lock holder = {.name = "o"}, waiter = {.host = 1, .name = "o"}, third = {.host = 2, .name = "o"};
	take(&holder, LKM_PRMODE, 0);
	request(&waiter, LKM_EXMODE, 0);
	AWAIT(holder.basts);
	take(&third, LKM_PRMODE, LKF_NOORDER | LKF_NOQUEUE);
	unlock(&third);
	unlock(&waiter);

	holder.name = waiter.name = "in place";
	unlock(&holder);
	holder.lksb.sb_lkid = waiter.lksb.sb_lkid = holder.basts = 0;
	take(&holder, LKM_PRMODE, 0);
	take(&waiter, LKM_NLMODE, 0);
	request(&waiter, LKM_EXMODE, 0);
	AWAIT(holder.basts);
	third.name = holder.name;
	for (third.host = 0; third.host < 3; third.host++) { /* past a waiting conversion too */
		third.lksb.sb_lkid = 0;
		take(&third, LKM_PRMODE, LKF_NOORDER);
		unlock(&third);
	}
	third.host = 2;
	third.lksb.sb_lkid = 0;
	request_with(&third, LKM_PWMODE, LKF_NOORDER | LKF_NOQUEUE | LKF_WAIT, NULL);
	CHECK(third.lksb.sb_status == EAGAIN);
	take(&holder, LKM_EXMODE, 0);
	unlock(&waiter);
	unlock(&holder);
}

/* check_conversion_past_waiter converts a lock while a conversion on a host waits for it. It cannot
   be granted at once, since another lock is in its way. That lock may as well be a cached one. */
static void check_conversion_past_waiter(int host)
{
	struct lock holder = {.name = host ? "far past" : "near past"};
	struct lock waiter = {.host = host, .name = holder.name}, third = {.host = 2, .name = holder.name};
	take(&holder, LKM_PRMODE, 0);
	take(&third, LKM_CRMODE, 0);
	take(&waiter, LKM_NLMODE, 0);
	request(&waiter, LKM_PWMODE, 0);
	AWAIT(holder.basts);
	request(&holder, LKM_EXMODE, 0);
	AWAIT(third.basts || holder.asts || waiter.asts);
	unlock(&third);
	AWAIT(holder.asts || waiter.asts);
	CHECK(holder.lksb.sb_status == 0 && waiter.asts == 0);
	unlock(&holder);
	AWAIT(waiter.asts);
	CHECK(waiter.lksb.sb_status == 0);
	unlock(&waiter);
}

/* check_conversion_behind_turn converts a lock behind a conversion from NL of the same host, which
   lets another host go first. That host waits for the lock. */
static void check_conversion_behind_turn(void)
{
	struct lock holder = {.name = "turn"}, beside = {.name = "turn"}, waiter = {.host = 1, .name = "turn"};
	take(&holder, LKM_PRMODE, 0);
	take(&beside, LKM_NLMODE, 0);
	take(&waiter, LKM_NLMODE, 0);
	request(&waiter, LKM_EXMODE, 0);
	AWAIT(holder.basts);
	for (int i = 0; i < 100; i++) { /* more than the host serves out of turn */
		beside.asts = 0;
		request(&beside, LKM_PRMODE, 0);
		holder.asts = 0;
		request(&holder, LKM_EXMODE, 0);
		AWAIT(beside.asts);
		CHECK(beside.lksb.sb_status == 0);
		take(&beside, LKM_NLMODE, 0);
		AWAIT(holder.asts);
		CHECK(holder.lksb.sb_status == 0);
		take(&holder, LKM_PRMODE, 0);
	}
	unlock(&holder);
	AWAIT(waiter.asts);
	unlock(&waiter);
	unlock(&beside);
}

/* cross makes two hosts hold one resource each in EX, and the other one in NL. */
static void cross(struct lock l[4], const char *first, const char *second)
{
	for (int i = 0; i < 4; i++) {
		l[i] = (struct lock){.host = i % 2, .name = i == 0 || i == 3 ? first : second};
		take(&l[i], i < 2 ? LKM_EXMODE : LKM_NLMODE, 0);
	}
}

/* convert_crosswise converts and waits. After a deadlock it releases the lock that the other host
   waits for. */
static void *convert_crosswise(void *lock)
{
	struct lock *l = lock;
	if (request_with(l, LKM_EXMODE, LKF_WAIT, NULL)) {
		CHECK(errno == EDEADLK);
		unlock(l - 2);
	}
	return NULL;
}

/* check_deadlocks checks that asynchronous conversions of several resources wait for each other
   beyond --deadlock-wait. That time has passed when calls of another process that wait are
   refused. */
static void check_deadlocks(void)
{
	struct lock l[4], first = {.name = "d"}, second = {.host = 1, .name = "d"};
	cross(l, "x", "y");
	request(&l[2], LKM_EXMODE, 0);
	request(&l[3], LKM_EXMODE, 0);
	AWAIT(l[0].basts && l[1].basts);

	/* A conversion waits for a lock of its own process, whose conversion waits for another host. */
	struct lock near[3] = {{.host = 1, .name = "own"}, {.name = "own"}, {.name = "own"}};
	for (int i = 0; i < 3; i++)
		take(&near[i], i < 2 ? LKM_PRMODE : LKM_NLMODE, 0);
	request(&near[1], LKM_EXMODE, 0);
	request(&near[2], LKM_EXMODE, 0);

	pid_t child = fork();
	if (child == 0) {
		pthread_t thread;
		for (int i = 0; i < 2; i++)
			hosts[i] = join(i, "hosts");
		cross(l, "x of child", "y of child");
		CHECK(pthread_create(&thread, NULL, convert_crosswise, &l[2]) == 0);
		convert_crosswise(&l[3]);
		_exit(pthread_join(thread, NULL));
	}
	int status;
	CHECK(waitpid(child, &status, 0) == child && status == 0);

	for (int i = 0; i < 3; i++) {
		AWAIT(i == 0 || near[i].asts);
		CHECK(near[i].lksb.sb_status == 0);
		unlock(&near[i]);
	}

	/* Two conversions of one resource are a deadlock, also beside those. */
	take(&first, LKM_PRMODE, 0);
	take(&second, LKM_PRMODE, 0);
	request(&first, LKM_EXMODE, 0);
	request(&second, LKM_EXMODE, 0);
	AWAIT(first.asts || second.asts);
	CHECK(first.lksb.sb_status == EDEADLK || second.lksb.sb_status == EDEADLK);
	CHECK(l[2].asts == 0 && l[3].asts == 0);
	unlock(&l[0]);
	unlock(&l[1]);
	AWAIT(l[2].asts && l[3].asts);
	CHECK(l[2].lksb.sb_status == 0 && l[3].lksb.sb_status == 0);
}

int main(int argc, char **argv)
{
	CHECK(argc == 4);
	mounts = argv + 1;
	for (int i = 0; i < 3; i++)
		hosts[i] = join(i, "hosts");
	check_steps_down(0);
	check_steps_down(1);
	check_added_bast(LKM_PRMODE, "lower");
	check_added_bast(LKM_PWMODE, "same");
	check_waits();
	check_values();
	check_order();
	check_conversion_past_waiter(0);
	check_conversion_past_waiter(1);
	check_conversion_behind_turn();
	check_deadlocks();
	return 0;
}
