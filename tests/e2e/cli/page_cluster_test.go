package cli

import (
	"fmt"
	"net"
	"net/http"
	"regexp"
	"strings"
	"testing"

	"github.com/lockfs/lockfs/tests/support/harness"
	"github.com/lockfs/lockfs/tests/support/loopaddr"
)

// startHTTPCluster starts three voters. The first one serves HTTP, and gets firstArgs.
func startHTTPCluster(t *testing.T, firstArgs ...string) ([]*daemon, *httpClient) {
	t.Helper()
	network := loopaddr.ReserveNet()
	bind := func(host int) string { return fmt.Sprintf("%s.%d:%d", network, host, loopaddr.Port) }
	first, client := startHTTP(t, append(firstArgs, "--bind", bind(1), "--http", "127.0.0.1:0,0.0.0.0:0")...)
	hosts := []*daemon{first}
	for host := 2; host <= 3; host++ {
		d := &daemon{dir: t.TempDir(), mounts: harness.TempDir(t), path: first.path}
		t.Cleanup(d.kill)
		if err := d.start([]string{"--name", fmt.Sprint("host", host), "--bind", bind(host), "--join", network + ".1"}); err != nil {
			t.Fatal(err)
		}
		hosts = append(hosts, d)
	}
	return hosts, client
}

// TestPageSaysWhatIsWrong checks that an open status page reports a failed job and a dead voter.
func TestPageSaysWhatIsWrong(t *testing.T) {
	b := startBrowser(t)
	hosts, a := startHTTPCluster(t)
	b.open("http://" + a.at + "/")
	b.awaitTexts("#health.good :is(#headline, #tolerance)", "No problems\nThe cluster can tolerate 1 voter failure.")

	// The page identifies a hold by its owner, and a waiting `lockfs run` by its command.
	hosts[1].shell(t, `lockfs hold $M/deploy --for 4h --owner '<i>pipeline' --note freeze`)
	hosts[0].runHolder(t, `lockfs run -q $M/deploy uname & trap "kill $!; wait" EXIT`)
	b.await(`/^<i>pipeline \(as root\)\nuname \(host1:\d+\)$/.test(Array.from(document.querySelectorAll("#waiting-graph b"), (e) => e.textContent).sort().join("\n"))`)
	b.awaitTexts("#held td:nth-child(3), #held td:last-child", "<i>pipeline (as root)hold, taken on host2\nfreeze")

	// The history outlives the host that ran the job.
	hosts[2].shell(t, `for code in 0 1 0 3; do echo >$M/backup; lockfs run --once-per 1d --keep-output $M/backup sh -c "echo pass''word; exit $code" || test $? = $code; done
		lockfs jobs --output $M/backup | grep password`)
	hosts[2].kill()
	b.awaitTexts("#health.bad :is(#headline, #tolerance, li:last-child)",
		"2 problems\nThe cluster cannot tolerate another voter failure.\nJob /backup failed on host3 with exit code 3.")
	if problem := b.texts("#problems li:first-child"); !strings.HasPrefix(problem, "Voter host3 is ") {
		t.Errorf("the first problem is %q, want the voter host3", problem)
	}
	if strip := b.eval(`Array.from(document.querySelectorAll(".runs :not(.empty)"), (e) => e.className).join()`); strip != "good,bad,good,bad" {
		t.Errorf("the strip of runs is %v, want good,bad,good,bad", strip)
	}
	if overdue := b.texts("#jobs td:last-child .relative"); !strings.HasPrefix(overdue, "in ") {
		t.Errorf("the job becomes overdue %q, want a time in the future", overdue)
	}
	dates := b.texts("time:not(.age, .relative)")
	if !regexp.MustCompile(`^(\d{4}-\d\d-\d\d \d\d:\d\d\n){4}$`).MatchString(dates + "\n") {
		t.Errorf("want the job's three dates and the end of the hold in one format, got:\n%s", dates)
	}
	if served := a.get("/") + a.get("/status.json") + a.get("/status.json?path=/backup"); strings.Contains(served, "password") {
		t.Errorf("the page contains the job's output:\n%s", served)
	}

	// At tablet and phone widths, no cell may be hidden or clipped.
	for _, width := range []int{880, 390} {
		b.call("Emulation.setDeviceMetricsOverride", map[string]any{"width": width, "height": 800, "deviceScaleFactor": 1, "mobile": false}, nil)
		b.await(fmt.Sprint("innerWidth === ", width))
		if cut := b.eval(`Array.from(document.querySelectorAll("#health, #totals a, section:not([hidden]), td:not(:empty), td time, .runs, dd")).filter((e) => {
			const box = e.getBoundingClientRect();
			return box.width === 0 || box.right > innerWidth || e.scrollWidth > e.clientWidth + 1;
		}).map((e) => e.outerHTML).join("\n")`); cut != "" {
			t.Errorf("hidden or cut off at %d pixels:\n%v", width, cut)
		}
	}

	b.eval(`document.querySelector("#jobs a").click()`)
	b.awaitTexts("#history .badge", "failed (exit 3)\nok\nfailed (exit 1)\nok")

	// The headline is the same without JavaScript. Visitors to the public address see it too, but
	// without any names.
	a.awaitAnswer("/", http.StatusOK, `<strong id="headline">2 problems</strong>`)
	_, port, err := net.SplitHostPort(httpAddress.FindAllStringSubmatch(hosts[0].logText(), -1)[1][1])
	if err != nil {
		t.Fatal(err)
	}
	stranger := &httpClient{t: t, http: a.http, at: "127.0.0.1:" + port}
	b.open("http://" + stranger.at + "/")
	b.awaitTexts("#headline, #problems li:last-child", "2 problems\n1 hidden job needs attention.")
	if served := stranger.get("/") + stranger.get("/status.json"); strings.Contains(served, "backup") || strings.Contains(served, "pipeline") {
		t.Errorf("strangers see names:\n%s", served)
	}
}
