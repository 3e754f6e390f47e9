package cli

import (
	"strings"
	"testing"
)

// hostileNames is a script that creates and locks files whose names attempt HTML injection or
// imitate other names.
const hostileNames = `cd $M && mkdir '<script>owned=1<' && exec 20<>'<script>owned=1</script>' 21<>'<img src=x onerror=owned=1>' \
	22<>$'new\nline' 23<>$'gnp.\u202eevil' 24<>$'bytes\xff'`

// hostileTexts lists the file names from the hostileNames script, as the status page must display
// them. They are in the order in which the script locks them.
const hostileTexts = `/<script>owned=1</script>
/<img src=x onerror=owned=1>
/new\nline
/gnp.\u202eevil
/bytes\xff`

// TestPage keeps the status page open in a browser. The page must escape hostile names, show new
// waits and deadlocks as they happen, and stay usable with 5,000 locks.
func TestPage(t *testing.T) {
	b := startBrowser(t)
	d, a := startHTTP(t, "--deadlock-wait", "1h")
	b.open("http://" + a.at + "/")
	b.await(`document.getElementById("waiting-text").textContent === "No requests are waiting."`)
	b.await(`document.querySelectorAll("#hosts .meter").length === 1`)
	b.awaitTexts("#headline, #tolerance", "No problems\nWith 1 voter, the cluster cannot tolerate a voter failure.")

	d.runHolder(t, "touch $M/bytes; "+hostileNames)
	b.await(`document.querySelectorAll("#held tbody tr").length === 5`)
	if got := b.texts("#held tbody a"); got != hostileTexts {
		t.Errorf("names in the page:\n%s\nwant\n%s", got, hostileTexts)
	}
	if b.eval(`"owned" in window || document.querySelectorAll("img, script").length !== 1`) == true {
		t.Error("a name became a part of the page")
	}
	if status := a.get("/status.json"); !strings.Contains(status, `"path-bytes":"L2J5dGVz/w==","path-text":"/bytes\\xff"`) {
		t.Errorf("a name that is not UTF-8 is lost in %s", status)
	}

	checkJobsOnPage(t, b, d, func(path string) string { return a.get(path) })

	// Two shells each start a child that waits for the other shell's lock. The shells could still
	// release their locks, so the deadlock is shown but not broken.
	for _, script := range []string{"first=one second=two", "first=two second=one"} {
		d.runHolder(t, script+"; exec 9<>$M/$first; (until [ -e $M/both ]; do sleep 0.05; done; exec 8<>$M/$second) & true")
	}
	d.shell(t, "touch $M/both")
	b.await(`document.querySelectorAll("#waiting tr.bad").length === 2`)
	b.await(`document.getElementById("problems").textContent.includes("Some requests are deadlocked.")`)
	if boxes := b.texts("#waiting-graph .bad b"); strings.Count(boxes, "host1:") != 2 {
		t.Errorf("processes marked as deadlocked = %q, want two on host1", boxes)
	}
	if n := b.eval(`document.querySelectorAll("#waiting-graph path.bad").length`); n != 2.0 {
		t.Errorf("%v red arrows, want 2", n)
	}

	// A deadlock that is broken immediately remains listed on the page.
	d.shell(t, `cd $M; turn() { flock $1 sh -c "touch has-$1; until [ -e has-$2 ]; do sleep 0.05; done; flock $2 true"; }
		turn left right & turn right left & wait`)
	b.await(`document.querySelectorAll("#deadlocks tbody tr").length === 1`)
	if n := b.eval(`document.querySelectorAll("#deadlock-graph path.bad").length`); n != 2.0 {
		t.Errorf("%v red arrows in the last deadlock, want 2", n)
	}

	// Test the filter with 5,000 locks on 100 files.
	d.runHolder(t, "mkdir $M/many; touch $M/many/{10..109}; ulimit -n 6000; exec python3 -c '"+`import os, sys
held = [os.open(f"{sys.argv[1]}/{10 + i % 100}@pr", os.O_RDONLY) for i in range(5000)]
print("there", flush=True)
sys.stdin.read()`+"' $M/many")
	b.await(`document.getElementById("held-text").textContent.startsWith("5,007 locks are held. The table shows the 200 oldest.")`)
	if n := b.eval(`document.querySelectorAll("#held tbody tr").length`); n != 200.0 {
		t.Errorf("%v rows, want 200", n)
	}
	b.eval(`(() => { const path = document.getElementById("path"); path.value = "many/42"; path.dispatchEvent(new Event("input")) })()`)
	b.await(`document.getElementById("held-text").textContent === "50 locks are held."`)
	b.open("http://" + a.at + `/?path=gnp.%5Cu202e`)
	b.await(`document.getElementById("held-text").textContent === "1 lock is held."`)

	d.kill()
	b.await(`document.querySelector("#health.bad #headline").textContent === "The daemon is not responding"`)
}
