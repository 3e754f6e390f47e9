package recipes

import (
	"strings"
	"testing"

	"github.com/lockfs/lockfs/tests/support/harness"
)

// postgresStandIn takes the place of PostgreSQL's programs and of uname(1). make
// test-failover runs the recipe with the real ones.
const postgresStandIn = `#!/bin/sh
case "${0##*/} $*" in
"uname -n" | "postgres -C data_directory") echo "$PGDATA" ;;
"postgres ") echo $$ >"$PGDATA/pid"; echo "the server runs"; exec sleep 1000 ;;
"pg_ctl status") test -e "$PGDATA/postmaster.pid" ;;
"pg_ctl stop") echo stopping ;;
psql*pg_promote*) rm "$PGDATA/standby.signal"; echo promoted ;;
esac`

func TestPostgreSQLRecipeStopsOnlyItsServer(t *testing.T) {
	t.Parallel()
	_, term := startOneHost(t)
	term.install("postgresql-failover", readFile(t, "examples/postgresql/postgresql-failover"))
	term.install("postgres", postgresStandIn)
	term.run("ln -s postgres pg_ctl; mkdir db; export PGDATA=db")
	stop := excerpt(t, "examples/postgresql/postgresql-failover.service", `^ExecStop=-(.+)$`)

	term.start("server", "cd db; echo started; exec sleep 1000")
	term.awaitOutput("server", "started")
	term.prints("echo ${pid[server]} >db/postmaster.pid; "+stop, "stopping\n")
	term.prints("echo $$ >db/postmaster.pid; "+stop, "")
}

// TestRecipesThroughShortInterruptions reloads a daemon and partitions it for a few seconds. Neither
// may end a watch or promote a PostgreSQL standby. Then it stops the primary in each orderly way,
// which must promote the standby before any session expires.
func TestRecipesThroughShortInterruptions(t *testing.T) {
	t.Parallel()
	c, faulty, healthy := startHosts(t, harness.LongTTL)
	work := newWorkDirectory(t)
	s := scene{t: t, faulty: openTerminal(t, faulty, work), healthy: openTerminal(t, healthy, work)}
	startFileWatch(s)
	s.faulty.run("touch /locks/file")
	startInotifywait(s, "inotify")

	s.faulty.install("postgresql-failover", readFile(t, "examples/postgresql/postgresql-failover"))
	s.faulty.install("postgres", postgresStandIn)
	s.faulty.run("for name in uname pg_ctl pg_isready psql; do ln -s postgres $name; done")
	s.faulty.run("mkdir db1 db2 /locks/postgresql; touch db2/standby.signal")
	service := func(data string) string {
		const unit = "examples/postgresql/postgresql-failover.service"
		return "exec env PGDATA=" + data + " " + excerpt(t, unit, `^Environment=(LOCK=\S+)`) + " " + unitCommand(t, unit)
	}
	s.faulty.start("db1", service("db1"))
	s.faulty.awaitOutput("db1", "the server runs")
	s.healthy.start("db2", service("db2"))
	s.healthy.awaitWaiter("/locks/postgresql/primary")

	faulty.TakeOver()
	c.Network.CutLink(faultyHost)
	s.faulty.fails("sync /locks") // gives up after --op-timeout
	c.Network.RestoreLink(faultyHost)

	s.healthy.run("echo db2 >/locks/leader; echo >/locks/file")
	s.faulty.awaitOutput("watch", "db2")
	s.faulty.awaitOutput("inotify", "CLOSE_WRITE")
	s.faulty.mustBeRunning("db1")
	s.healthy.run("test -e db2/standby.signal")

	t.Log("the server exits")
	s.faulty.run("kill $(cat db1/pid)")
	s.healthy.awaitOutput("db2", "promoted")

	t.Log("the primary's service is stopped")
	s.faulty.run("touch db1/standby.signal")
	s.faulty.start("standby", service("db1"))
	s.faulty.awaitWaiter("/locks/postgresql/primary")
	s.healthy.run("kill ${pid[db2]}")
	s.faulty.awaitOutput("standby", "promoted")

	t.Log("the primary's daemon is stopped")
	s.healthy.run("touch db2/standby.signal")
	s.healthy.start("db2", service("db2"))
	s.healthy.awaitWaiter("/locks/postgresql/primary")
	faulty.Terminate()
	s.healthy.awaitOutput("db2", "promoted")
	if strings.Contains(healthy.Log(), "session expired") {
		t.Errorf("a standby has waited for a session to expire:\n%s", healthy.Log())
	}
}
