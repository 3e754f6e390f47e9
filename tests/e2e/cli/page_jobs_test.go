package cli

import (
	"strings"
	"testing"
)

// checkJobsOnPage runs jobs while the status page is open. The page must list the world-readable
// jobs, failed ones first, and escape their names. It must show only a count of the other jobs.
func checkJobsOnPage(t *testing.T, b *browser, d *daemon, get func(path string) string) {
	d.shell(t, `cd $M; (umask 037; touch private)
		for job in good private 'z<img src=x>'; do lockfs run --once-per month "$job" test "$job" = good || test "$job" != good; done
		lockfs run --once-per month odd true; echo 'started 2020-01-01T00:00:00Z on <img>' >odd
		for name in job job-history; do setfattr -n user.lockfs-$name -v '<img src=x>' odd; done`)
	b.await(`document.querySelectorAll("#jobs tbody tr").length === 3 && document.getElementById("jobs").textContent.includes("<img>")`)
	const want = "/z<img src=x>\nfailed\n/good\nok\n/odd\nunknown"
	if got := b.texts("#jobs a, #jobs .badge"); got != want {
		t.Errorf("jobs in the page:\n%s\nwant\n%s", got, want)
	}
	if b.eval(`document.querySelectorAll("img").length === 0 && document.querySelectorAll("#jobs tr.bad").length === 1`) != true {
		t.Error("a job became a part of the page, or the failed one is not marked")
	}
	b.awaitTexts("#headline, #problems li", "2 problems\nJob /z<img src=x> failed on host1 with exit code 1.\n1 hidden job needs attention.")
	if note := b.texts("#hidden-jobs:not([hidden])"); !strings.HasPrefix(note, "1 job is hidden") {
		t.Errorf("the note on hidden jobs is %q, want it to say that 1 job is hidden", note)
	}

	// A filter must not reveal whether it matches a hidden job.
	for _, filter := range []string{"priv", "nosuch"} {
		const counts = `"job-counts":{"total":4,"need-attention":2,"hidden":1,"hidden-need-attention":1,"more":false}`
		if status := get("/status.json?path=" + filter); !strings.Contains(status, counts) || strings.Contains(status, "private") {
			t.Errorf("with the filter %q, want %s and no hidden name in %s", filter, counts, status)
		}
	}
	if page := get("/"); !strings.Contains(page, "<td>/z&lt;img src=x&gt;</td><td>failed</td>") {
		t.Errorf("the page for readers without JavaScript lacks the failed job:\n%s", page)
	}
}
