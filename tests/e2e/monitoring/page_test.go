package monitoring

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/lockfs/lockfs/cmd/web"
	"github.com/lockfs/lockfs/tests/support/fixture"
	"github.com/lockfs/lockfs/tests/support/harness"
)

// A pageClient fetches a status page from within one host's network namespace.
type pageClient struct {
	t       *testing.T
	shell   *harness.Shell
	command string
}

const pagePort = ":7422"

// startPageCluster starts three hosts in a network of their own. Each serves the page on its
// loopback address and on its public one.
func startPageCluster(t *testing.T) *harness.Cluster {
	return harness.StartCluster(t, harness.ClusterOptions{Network: true, Views: []string{"lock", "posix"}, Args: func(_ int, address string) []string {
		return []string{"--http", "127.0.0.1" + pagePort + "," + address + pagePort}
	}})
}

func newPageClient(t *testing.T, c *harness.Cluster, from int, address string) pageClient {
	prefix := strings.Join(c.Network.CommandPrefix(from), " ")
	return pageClient{t: t, shell: c.Hosts[from].Shell(t), command: prefix + " curl -fsS --noproxy '*' http://" + address + pagePort}
}

func (c pageClient) get(path string) string { return c.shell.MustRun(c.command + path) }

// await fetches the page until describe returns the wanted text.
func (c pageClient) await(want string, describe func(web.Page) string) {
	c.t.Helper()
	for end := time.Now().Add(time.Minute); ; time.Sleep(100 * time.Millisecond) {
		var page web.Page
		fixture.Must(c.t, json.Unmarshal([]byte(c.get("/status.json")), &page))
		got := describe(page)
		if got == want {
			return
		}
		if time.Now().After(end) {
			c.t.Fatalf("the page has\n%s\nwant\n%s", got, want)
		}
	}
}

// describeLocks returns the page's locks and requests like the first columns of lockfs ls, sorted.
func describeLocks(p web.Page) string {
	if p.Locks == nil {
		return "no names"
	}
	var rows []string
	for state, locks := range map[string][]web.Lock{"held": p.Locks.Held, "waiting": p.Locks.Waiting} {
		for _, l := range locks {
			rows = append(rows, strings.Join([]string{l.Path.Path, l.Mode.Mode, l.Range, state, l.Name, l.Note}, "|"))
		}
	}
	slices.Sort(rows)
	return strings.Join(rows, "\n")
}

func describeCounts(p web.Page) string { return fmt.Sprintf("%+v", p.LockCounts) }

// listLocks returns what lockfs ls shows to an ordinary user, in the form of describeLocks. It omits
// NL locks, which the test takes only through lockfs run --fcntl.
func listLocks(t *testing.T, shell *harness.Shell) (rows []string) {
	var locks []struct {
		Path, Mode, Wanted, Range, State, Host, Note string
		PID                                          json.Number
	}
	out := shell.MustRun(`setpriv --reuid 65534 --regid 65534 --clear-groups $BIN ls --json $M`)
	fixture.Must(t, json.Unmarshal([]byte(out), &locks))
	for _, l := range locks {
		path := strings.TrimSuffix(l.Path, "/.lock")
		if l.Mode != "NL" {
			rows = append(rows, strings.Join([]string{path, l.Mode, l.Range, l.State, l.Host + ":" + l.PID.String(), l.Note}, "|"))
		}
	}
	slices.Sort(rows)
	return rows
}

// lockBytes locks bytes 10 to 19 of a file, with the given command of fcntl(2).
func lockBytes(command, file string) string {
	return `python3 -c 'import fcntl, signal, struct, sys
file = open(sys.argv[1], "a")
fcntl.fcntl(file, fcntl.` + command + `, struct.pack("hhqqi", fcntl.F_WRLCK, 0, 10, 10, 0))
signal.pause()' ` + file
}

func TestPageShowsWhatAnOrdinaryUserMayList(t *testing.T) {
	c := startPageCluster(t)
	shell := c.Hosts[0].Shell(t)
	shell.MustRun(`mkdir $M/open && mkdir -m 750 $M/secret-group && mkdir -m 711 $M/drop && mkdir -m 744 $M/unsearchable`)
	shell.MustRun(`touch $M/{table,run,drop/secret,unsearchable/secret}`)
	shell.MustRun(`$BIN hold $M/open --note stocktaking && $BIN hold $M/secret-group --note secret-note`)
	shell.MustRun(`exec 8<>$M/drop/secret 9<>$M/unsearchable/secret`)
	const held, waiting = 7, 6
	for i, x := range []struct {
		host    int
		command string
	}{
		{1, `$BIN run --fcntl $M/run sleep 1000`},
		{1, lockBytes("F_SETLKW", "$P/table")},
		{1, lockBytes("F_OFD_SETLKW", "$P/drop/secret-table")},
		{2, `$BIN run --fcntl $M/run sleep 1000`},
		{2, lockBytes("F_OFD_SETLKW", "$P/table")},
		{0, lockBytes("F_SETLKW", "$P/table")},
		{2, `$BIN run $M/open true`},
		{2, `$BIN run $M/secret-group true`},
		{2, `$BIN run $M/drop/secret true`},
	} {
		other := c.Hosts[x.host].Shell(t)
		other.MustRun(`sync $M $P`)
		other.Start(x.command)
		shell.WaitUntil(fmt.Sprintf(`test $($BIN ls $M | grep -cv -e ' NL ' -e ^PATH) = %d`, 4+i+1))
	}

	listed := listLocks(t, shell)
	if len(listed) != 7 {
		t.Fatalf("lockfs ls shows %d rows, want the three holders and four waiters of /open, /run and /table:\n%q", len(listed), listed)
	}
	local := newPageClient(t, c, 0, "127.0.0.1")
	local.await(strings.Join(listed, "\n"), describeLocks)
	local.await(fmt.Sprintf("%+v", web.LockCounts{Held: held, Waiting: waiting, HiddenHeld: 4, HiddenWaiting: 2}), describeCounts)
	if served := local.get("/") + local.get("/status.json") + local.get("/metrics"); strings.Contains(served, "secret") {
		t.Errorf("the page shows what a user may not list:\n%s", served)
	}

	t.Log("another machine gets the counts, and no names")
	remote := newPageClient(t, c, 1, c.Network.Address(0))
	remote.await(fmt.Sprintf("%+v", web.LockCounts{Held: held, Waiting: waiting, HiddenHeld: held, HiddenWaiting: waiting}), describeCounts)
	served := remote.get("/") + remote.get("/status.json") + remote.get("/status.json?path=open") + remote.get("/metrics")
	for _, name := range []string{"secret", "/open", "/run", "stocktaking", "python", "sleep"} {
		if strings.Contains(served, name) {
			t.Errorf("another machine sees %q in:\n%s", name, served)
		}
	}
	if want := fmt.Sprintf("Locks held: %d. Requests waiting: %d.", held, waiting); !strings.Contains(served, want) {
		t.Errorf("the page without JavaScript lacks %q", want)
	}
}

func TestPageOnBothSidesOfAPartition(t *testing.T) {
	c := startPageCluster(t)
	cut := c.OtherHosts(c.Leader())[0]
	leader := c.Leader()
	c.Hosts[leader].Shell(t).MustRun(`$BIN hold $M/deploy`)
	inside, outside := newPageClient(t, c, cut, "127.0.0.1"), newPageClient(t, c, leader, "127.0.0.1")
	describe := func(p web.Page) string {
		text := fmt.Sprintf("%s: %s", p.Health.Level, p.Health.Headline)
		if p.IsOutdated {
			text += ", outdated"
		}
		if p.Locks != nil && len(p.Locks.Held) > 0 {
			text += ", " + p.Locks.Held[0].Text
		}
		return text
	}
	inside.await("good: No problems, /deploy", describe)

	c.Network.CutLink(cut)
	inside.await("bad: Not ready, outdated", describe)
	outside.await("bad: 1 problem, /deploy", describe)

	c.Network.RestoreLink(cut)
	inside.await("good: No problems, /deploy", describe)
	outside.await("good: No problems, /deploy", describe)
}
