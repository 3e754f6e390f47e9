package cli

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
)

// registerFunction defines `member FD DIR NAME REQUEST`, whose member lasts as long as the shell.
const registerFunction = `member() { mkdir -p "$M/$2"; eval "exec $1>"'"$M/$2/.lock@nl,member=$1/$3"'; printf %s "$4" >&$1; }; `

func TestPageShowsServices(t *testing.T) {
	b := startBrowser(t)
	d, a := startHTTP(t)
	b.open("http://" + a.at + "/")
	b.awaitTexts("#totals small", "Hosts\nJobs\nLocks held\nRequests waiting")

	stopHealthy := d.runHolder(t, registerFunction+`member 7 '<img>' a 'up data=<img src=x>'
		member 8 '<img>' b "up data=$(printf %2000s | tr ' ' x)"; lockfs maintenance "$M/<img>/b" '<img src=y>'`)
	d.runHolder(t, registerFunction+`member 7 '<img>' c 'failing data=10.0.0.3:80'
		member 8 '<img>' secret 'failing data=password'; chmod 600 "$M/<img>/secret"`)
	b.awaitTexts("#members :is(a, .badge)", "/<img>/b\nmaintenance\n/<img>/c\nfailing\n/<img>/a\nup")
	b.awaitTexts("#services td", "/<img>\nup\n1 of 4 listed; 1 hidden, because not every user may read the file")
	b.awaitTexts("#members tr:first-child td:last-child, #members tr:last-child td:nth-child(3)", "<img src=y>\n<img src=x>")
	b.awaitTexts("#health.warn li", "Service /<img> has 2 unhealthy members, and 1 of 4 listed.")
	if b.eval(`document.querySelectorAll("img").length === 0`) != true {
		t.Error("a member became a part of the page")
	}
	a.awaitAnswer("/", http.StatusOK, "<td>/&lt;img&gt;/a</td><td>up</td><td>&lt;img src=x&gt;</td>")

	for _, width := range []int{880, 390} {
		b.call("Emulation.setDeviceMetricsOverride", map[string]any{"width": width, "height": 800, "deviceScaleFactor": 1, "mobile": false}, nil)
		b.await(fmt.Sprint("innerWidth === ", width))
		if cut := b.eval(`Array.from(document.querySelectorAll("#totals a, #services-section, #services-section td:not(:empty)")).filter((e) =>
			e.getBoundingClientRect().right > innerWidth || e.scrollWidth > e.clientWidth + 1).map((e) => e.outerHTML).join("\n")`); cut != "" {
			t.Errorf("cut off at %d pixels:\n%v", width, cut)
		}
	}

	t.Log("a request for a member's file is blocked by that member")
	stopWaiter := d.runHolder(t, `lockfs run -q "$M/<img>/a" true & trap "kill $!; wait" EXIT`)
	b.await(`/^bash \(host1:\d+\), holds EX$/.test(document.querySelector("#waiting td:last-child")?.textContent)`)
	stopWaiter()

	t.Log("a service without a listed member is a problem, even if it is hidden")
	stopHealthy()
	d.runHolder(t, registerFunction+`mkdir -m 750 $M/private; member 7 private a 'failing data=password'`)
	b.awaitTexts("#health.bad :is(#headline, li)", "2 problems\nService /<img> has no listed member. If it is retired, remove its directory.\n"+
		"1 hidden service has no listed member. Run lockfs services as root.")
	for _, filter := range []string{"", "priv", "secr"} {
		const counts = `"service-counts":{"total":2,"down":2,"hidden":1,"hidden-down":1,"more":false,"degraded":0}`
		status := a.get("/status.json?path=" + filter)
		hasLeak := strings.Contains(status, "private") || strings.Contains(status, "/secret") || strings.Contains(status, "password")
		if hasLeak || !strings.Contains(status, counts) {
			t.Errorf("with the filter %q, want %s and nothing hidden in %s", filter, counts, status)
		}
	}

	b.open("http://" + a.at + "/?path=%3E/c")
	b.awaitTexts("#services a, #members a", "/<img>/c")
}

func TestServicesCoverOtherHosts(t *testing.T) {
	hosts, a := startHTTPCluster(t)
	await := func(pattern string) {
		t.Helper()
		hosts[0].shell(t, fmt.Sprintf(`until lockfs services $M | grep -Eq '%s'; do sleep 0.1; done`, pattern))
	}
	stopMember := hosts[1].runHolder(t, `lockfs register $M/web/new 10.0.0.2:80 & trap "kill $!; wait" EXIT`)
	await(`new +up .* host2:`)

	t.Log("a holder on another host keeps the service up")
	stopHolder := hosts[2].runHolder(t, `sync $M; exec 9<>$M/web/old; lockfs value 9 --set 10.0.0.3:80`)
	stopMember()
	await(`old +up .* host3:`)
	hosts[0].shell(t, `while test -e $M/web/new; do sleep 0.1; done`)
	a.awaitAnswer("/metrics", http.StatusOK, `lockfs_services{state="up",uid="0"} 1`)
	stopHolder()
	a.awaitAnswer("/metrics", http.StatusOK, `lockfs_services{state="down",uid="0"} 1`)

	t.Log("maintenance works from any host")
	hosts[1].runHolder(t, `lockfs register $M/web/new 10.0.0.2:80 & trap "kill $!; wait" EXIT`)
	await(`new +up`)
	hosts[0].shell(t, `lockfs maintenance $M/web/new test; test -z "$(lockfs watch --once --members $M/web)"; lockfs maintenance --end $M/web/new`)

	t.Log("an away member keeps the service up")
	if err := hosts[1].stop(); err != nil {
		t.Fatal(err)
	}
	await(`new +away`)
	hosts[0].shell(t, `lockfs services --check $M`)
}
