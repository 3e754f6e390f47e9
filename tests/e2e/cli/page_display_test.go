package cli

import (
	"fmt"
	"net"
	"net/url"
	"strings"
	"syscall"
	"testing"

	"github.com/lockfs/lockfs/tests/support/fixture"
)

// stopAtExit ends a script for runHolder whose last command runs in the background.
const stopAtExit = ` & trap "kill $!; wait" EXIT`

func TestPageCountsByteRangesAndHiddenLocks(t *testing.T) {
	b := startBrowser(t)
	d, a := startHTTP(t, "--http", "127.0.0.1:0,0.0.0.0:0")
	b.open("http://" + a.at + "/")

	d.shell(t, `mkdir -m 750 $M/private; lockfs hold $M/private`)
	b.await(`document.getElementById("held-text").textContent.startsWith("1 hidden lock is held")`)

	d.runHolder(t, `lockfs run --fcntl $M/table -c 'RAILS_ENV=prod sleep 1000' >/dev/null`+stopAtExit)
	b.await(`/^\/table\|EX 0-\|sleep/.test(Array.from(document.querySelectorAll("#held td"), (e) => e.textContent).join("|"))`)
	d.runHolder(t, `lockfs run -q --fcntl $M/table -c 'uname>/dev/null'`+stopAtExit)
	b.await(`/^\/table\|EX 0-\|uname.*sleep.*holds EX 0-$/.test(Array.from(document.querySelectorAll("#waiting td"), (e) => e.textContent).join("|"))`)
	b.awaitTexts("#held .mode", "EX 0-")

	t.Log("a page without names has the counts")
	_, port, err := net.SplitHostPort(httpAddress.FindAllStringSubmatch(d.logText(), -1)[1][1])
	fixture.Must(t, err)
	b.open("http://127.0.0.1:" + port + "/")
	b.awaitTexts(`#totals [href="#held-section"], #totals [href="#waiting-section"]`, "Locks held2 \nRequests waiting1 ")
	b.await(`document.getElementById("waiting-section").innerText.includes("1 hidden request is waiting, but this page shows no names.")`)
}

func TestPageFindsAndShowsWhatPeopleHaveTyped(t *testing.T) {
	b := startBrowser(t)
	d, a := startHTTP(t)
	const prose = "棚卸\u3000中 می\u200cخواهم 👩\u200d💻"
	d.shell(t, fmt.Sprintf(`mkdir $M/shop $M/shopping; lockfs hold $M/shop --note '%s'; lockfs hold $M/shopping/cart`, prose+" \u202e"))
	for _, name := range []string{"東京1", "10.0.0.9:80", strings.Repeat("long", 45)} {
		d.runHolder(t, `lockfs register $M/web/`+name+` 10.0.0.1:80 >/dev/null`+stopAtExit)
	}
	open := func(filter string) { b.open("http://" + a.at + "/?path=" + url.QueryEscape(filter)) }

	for _, name := range []string{"東京1", "10.0.0.9:80"} {
		open(name)
		b.awaitTexts("#members a", "/web/"+name)
	}
	mount := d.point("lock")
	for _, x := range []struct{ filter, want string }{
		{" /shopping/cart ", "/shopping/cart"}, {"/shop/", "/shop"}, {"/shopping/cart/", "/shopping/cart"},
		{" " + mount + "/shop/ ", "/shop"}, {"/shop", "/shop\n/shopping/cart"}, {mount + "/shop/orders/7", "/shop"},
	} {
		open(x.filter)
		b.await(fmt.Sprintf(`document.getElementById("path").value === %q`, x.filter))
		b.awaitTexts("#held a", x.want)
	}
	if note := b.texts("#held td:last-child"); note != prose+` \u202e` {
		t.Errorf("the note is %q, want its text, with only the override escaped", note)
	}

	t.Log("a long name breaks no PID")
	b.call("Emulation.setDeviceMetricsOverride", map[string]any{"width": 1280, "height": 800, "deviceScaleFactor": 1, "mobile": false}, nil)
	open("")
	b.await(`innerWidth === 1280 && document.querySelectorAll("#members a").length === 3`)
	if broken := b.eval(`Array.from(document.querySelectorAll("#members td:is(:nth-child(3), :nth-child(4))")).filter((cell) => {
		const range = document.createRange();
		range.selectNodeContents(cell);
		return new Set(Array.from(range.getClientRects(), (box) => box.top)).size > 1;
	}).map((cell) => cell.textContent).join()`); broken != "" {
		t.Errorf("broken across lines: %v", broken)
	}

	t.Log("a selection outlasts a change to its row")
	b.eval(`getSelection().selectAllChildren(document.querySelector("#hosts td:nth-child(6)"))`)
	selected := b.eval(`getSelection().toString()`)
	reports := b.texts("#hosts td:nth-child(5)")
	d.runHolder(t, `exec 9<>$M/other`)
	b.await(fmt.Sprintf(`document.querySelector("#hosts td:nth-child(5)").textContent !== %q`, reports))
	if after := b.eval(`getSelection().toString()`); after != selected || selected == "" {
		t.Errorf("the selection has changed from %q to %q", selected, after)
	}

	t.Log("the footer admits that the daemon is frozen")
	fixture.Must(t, d.cmd.Process.Signal(syscall.SIGSTOP))
	defer func() { fixture.Must(t, d.cmd.Process.Signal(syscall.SIGCONT)) }()
	b.await(`document.getElementById("footer").textContent.startsWith("Not updated since ")`)
}

func TestPageShowsSinceWhenAMemberIsInMaintenance(t *testing.T) {
	b := startBrowser(t)
	d, a := startHTTP(t)
	d.runHolder(t, registerFunction+`member 7 web a 'up data=10.0.0.1:80'`)
	stop := d.runHolder(t, registerFunction+`member 7 web b 'up data=10.0.0.2:80'`)
	const now = `date +%s%3N`
	before := d.shell(t, now+`; lockfs maintenance $M/web/b first`)
	after := d.shell(t, now)

	// Neither a restart of the replica nor a new reason begins another maintenance.
	stop()
	d.shell(t, `until ! lockfs services $M | grep maintenance,; do sleep 0.05; done`)
	d.runHolder(t, registerFunction+`member 7 web b 'up data=10.0.0.2:80'; lockfs maintenance $M/web/b second`)
	b.open("http://" + a.at + "/")
	b.awaitTexts("#members tr:first-child :is(.badge, td:nth-child(2) small, td:last-child)", "maintenance\notherwise up\nsecond")
	b.await(fmt.Sprintf(`((since) => since >= %s && since <= %s)(Date.parse(document.querySelector("#members time").dateTime))`, before, after))
	b.awaitTexts("#headline", "No problems")

	d.runHolder(t, registerFunction+`member 7 web c 'failing data=10.0.0.3:80'`)
	b.awaitTexts("#health.warn li", "Service /web has 1 unhealthy member, and 1 of 3 listed.")
}
