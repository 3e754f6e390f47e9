package cli

import (
	"strings"
	"testing"
)

// checkJobsOnPage makes jobs while the status page is open. The page shows those that every user
// may read, the failed one first, and their names as text.
func checkJobsOnPage(t *testing.T, b *browser, d *daemon, get func(path string) string) {
	d.shell(t, `cd $M; for job in good hidden 'z<img src=x>'; do lockfs run --once-per month "$job" test "$job" = good; done; chmod 640 hidden
		lockfs run --once-per month odd true; setfattr -n user.lockfs-job -v '<img src=x>' odd; echo 'started 2020-01-01T00:00:00Z on <img>' >odd`)
	b.await(`document.querySelectorAll("#jobs tbody tr").length === 3 && document.getElementById("jobs").textContent.includes("<img>")`)
	const want = "/z<img src=x>\nfailed\n/good\nok\n/odd\nunknown"
	if got := b.texts("#jobs tbody td:nth-child(-n+2)"); got != want {
		t.Errorf("jobs in the page:\n%s\nwant\n%s", got, want)
	}
	if b.eval(`document.querySelectorAll("img").length === 0 && document.querySelectorAll("#jobs tr.bad").length === 1`) != true {
		t.Error("a job became a part of the page, or the failed one is not marked")
	}
	if page := get("/"); !strings.Contains(page, "<td>/z&lt;img src=x&gt;</td><td>failed</td>") {
		t.Errorf("the page for readers without JavaScript lacks the failed job:\n%s", page)
	}
}
