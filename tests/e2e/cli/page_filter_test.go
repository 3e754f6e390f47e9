package cli

import (
	"fmt"
	"net/http"
	"net/url"
	"testing"
)

func TestPageExplainsWaitsAndFiltersWhatPeopleType(t *testing.T) {
	b := startBrowser(t)
	d, a := startHTTP(t)
	b.open("http://" + a.at + "/")

	d.shell(t, `mkdir -m 750 $M/private; lockfs hold $M/private/deploy`)
	d.runHolder(t, `lockfs run -q $M/private/deploy true & trap "kill $!; wait" EXIT`)
	b.await(`document.getElementById("waiting-text").textContent.startsWith("1 hidden request is waiting")`)

	d.shell(t, `mkdir $M/shop; touch $M/shop/a$'\xe3\x80\x80'b; lockfs hold $M/shop --note stocktaking`)
	d.runHolder(t, `lockfs run -q $M/shop/a*b true & trap "kill $!; wait" EXIT`)
	b.await(`document.querySelector("#waiting td:last-child").textContent.endsWith(": stocktaking")`)
	a.awaitAnswer("/", http.StatusOK, ": stocktaking<br>")

	for _, filter := range []string{d.point("lock") + "/shop", "a\u3000b"} {
		a.awaitAnswer("/status.json?path="+url.QueryEscape(filter), http.StatusOK, `"waiting-total":1,"hidden-waiting":1`)
	}

	t.Log("on a phone, the result is on the screen, and Back restores the box")
	b.call("Emulation.setDeviceMetricsOverride", map[string]any{"width": 390, "height": 800, "deviceScaleFactor": 1, "mobile": false}, nil)
	b.eval(`document.querySelector("#totals a").click(); scrollTo(0, 0)`)
	b.await(`location.hash !== ""`)
	b.eval(fmt.Sprintf(`(() => { const path = document.getElementById("path"); path.value = %q; path.dispatchEvent(new Event("input")) })()`, "shop"))
	b.await(`document.body.className === "filtered" && document.getElementById("held-title").getBoundingClientRect().bottom + scrollY < innerHeight`)
	b.eval(`history.back()`)
	b.await(`location.search === "" && document.getElementById("path").value === ""`)
}

func TestPageWithoutAQuorumStatesNoFacts(t *testing.T) {
	b := startBrowser(t)
	hosts, a := startHTTPCluster(t)
	hosts[0].runHolder(t, `exec 9<>$M/job`)
	b.open("http://" + a.at + "/")
	b.awaitTexts("#held tbody a", "/job")
	b.awaitTexts("#tolerance", "The cluster can tolerate 1 voter failure.")

	hosts[1].kill()
	hosts[2].kill()
	b.await(`["outdated", "held-section", "jobs-section"].map((id) => document.getElementById(id).hidden).join() === "false,true,true"`)
	b.awaitTexts("#totals small", "Hosts")
	a.awaitAnswer("/", http.StatusOK, `<p id="outdated" class="note">`)
}
