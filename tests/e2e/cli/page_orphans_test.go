package cli

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/lockfs/lockfs/cmd/web"
	"github.com/lockfs/lockfs/fs/ioc"
)

func TestPageShowsOrphanLocks(t *testing.T) {
	d, a := startHTTP(t)
	d.shell(t, `cd $M && mkdir dir && mkdir -m 700 secret && touch {dir,secret}/volume && : <dir/volume@ex,persistent && : <secret/volume@ex,persistent`)
	a.awaitAnswer("/metrics", http.StatusOK, "lockfs_orphan_locks 2\n")
	d.runHolder(t, `(: <$M/dir@ex) & true`)
	a.awaitAnswer("/status.json", http.StatusOK, `"blocked-by"`)
	text := a.get("/status.json")
	var page web.Page
	if err := json.Unmarshal([]byte(text), &page); err != nil {
		t.Fatal(err)
	}
	if blockers := page.Locks.Waiting[0].BlockedBy; !blockers[0].Orphan || !strings.HasPrefix(blockers[0].Name, "host1:") {
		t.Errorf("the request is blocked by %+v, want an orphan lock of host1", blockers)
	}
	if strings.Count(text, `"orphan":true`) != 2 || strings.Contains(text, "secret") {
		t.Errorf("want the public orphan lock alone, as held and as a blocker: %s", text)
	}
	d.shell(t, `: <$M/dir/volume@ex,adopt`)
	a.awaitAnswer("/metrics", http.StatusOK, "lockfs_orphan_locks 1\n")
}

func TestPageShowsHoldsAndJobs(t *testing.T) {
	d, a := startHTTP(t)
	d.shell(t, `lockfs hold $M/deploy --for 4h --note '<b>freeze'`)
	d.runHolder(t, `lockfs run $M/job sleep 100 & true`)
	a.awaitAnswer("/status.json", http.StatusOK, `"comm":"lockfs","job":"sleep"`)
	a.awaitAnswer("/status.json", http.StatusOK, `"ends":"20`)
	a.awaitAnswer("/", http.StatusOK, `<td>&lt;b&gt;freeze</td>`)

	// A keyed lock is reported as "kept" once its descriptor is closed.
	d.shell(t, `touch $M/backup`)
	backup, err := os.OpenFile(d.point("lock")+"/backup", os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	_, err = ioc.CallTerms(int(backup.Fd()), ioc.Terms{Op: ioc.SetTerms, Key: 1, Time: time.Hour})
	if err := errors.Join(err, backup.Close()); err != nil {
		t.Fatal(err)
	}
	a.awaitAnswer("/", http.StatusOK, "(kept; may still be running)")
	if text := a.get("/status.json"); strings.Count(text, `"kept":true`) != 1 {
		t.Errorf("want the keyed lock to be kept, and not the hold: %s", text)
	}
}

// TestPageHidesBlockersOfHiddenFiles checks that the status page does not reveal locks in private
// directories, even if they block a request for the root directory. A directory is private if any
// user is denied access, so the test covers both mode 700 and mode 705.
func TestPageHidesBlockersOfHiddenFiles(t *testing.T) {
	d, a := startHTTP(t)
	d.shell(t, `cd $M && mkdir -m 700 secret1 && mkdir -m 705 secret2 && touch secret{1,2}/volume && : <secret1/volume@ex,persistent`)
	d.runHolder(t, `exec 9<>$M/secret2/volume`)
	d.runHolder(t, `(: <$M/.lock@pr) & true`)
	a.awaitAnswer("/status.json", http.StatusOK, `"more-blockers":true`)
	if text := a.get("/status.json"); strings.Contains(text, "blocked-by") || strings.Contains(text, "secret") {
		t.Errorf("the page reveals hidden locks: %s", text)
	}
}

func TestPageNamesEveryBlockerOfAByteRange(t *testing.T) {
	d, a := startHTTP(t)
	lockBytes := func(start, length int) string {
		return fmt.Sprintf(`python3 -c 'import fcntl, sys
file = open(sys.argv[1], "a")
fcntl.lockf(file, fcntl.LOCK_EX, %d, %d)
print("there", flush=True)
sys.stdin.read()' %s/table`, length, start, d.point("posix"))
	}
	for _, start := range []int{0, 10, 50} {
		d.runHolder(t, "exec "+lockBytes(start, 10))
	}
	d.runHolder(t, lockBytes(0, 20)+" >/dev/null & true")
	a.awaitAnswer("/status.json", http.StatusOK, `"blocked-by"`)
	var page web.Page
	if err := json.Unmarshal([]byte(a.get("/status.json")), &page); err != nil {
		t.Fatal(err)
	}
	w := page.Locks.Waiting[0]
	if w.Range != "0-19" || len(w.BlockedBy) != 2 || w.BlockedBy[0].Range != "0-9" || w.BlockedBy[1].Range != "10-19" {
		t.Errorf("the request is %+v, want bytes 0-19, blocked by 0-9 and 10-19", w)
	}
}
