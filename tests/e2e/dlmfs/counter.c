//go:build ignore

/*
 * counter.c is a typical libo2dlm program, meant to run on several hosts concurrently:
 *
 *	counter MOUNT ROUNDS	increments the counter in a lock's value ROUNDS times, leaves the
 *				domain and prints the last count
 */
#include <o2dlm/o2dlm.h>

#include <stdio.h>
#include <stdlib.h>

static void must(const char *what, errcode_t got)
{
	if (!got)
		return;
	fprintf(stderr, "%s: error %ld\n", what, (long)got);
	exit(1);
}

int main(int argc, char **argv)
{
	struct o2dlm_ctxt *c;
	char value[64];
	unsigned int n;
	long count = 0;

	if (argc != 3)
		return 2;
	initialize_o2dl_error_table();
	must("initialize", o2dlm_initialize(argv[1], "mydomain", &c));
	for (int i = atoi(argv[2]); i > 0; i--) {
		must("lock", o2dlm_lock(c, "counter", 0, O2DLM_LEVEL_EXMODE));
		must("read value", o2dlm_read_lvb(c, "counter", value, sizeof(value), &n));
		count = (n ? atol(value) : 0) + 1;
		snprintf(value, sizeof(value), "%ld", count);
		must("write value", o2dlm_write_lvb(c, "counter", value, sizeof(value), &n));
		must("unlock", o2dlm_unlock(c, "counter"));
	}
	must("destroy", o2dlm_destroy(c));
	printf("%ld\n", count);
	return 0;
}
