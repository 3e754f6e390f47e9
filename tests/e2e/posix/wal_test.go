package posix

import (
	"testing"

	"github.com/lockfs/lockfs/tests/support/fixture"
	"github.com/lockfs/lockfs/tests/support/harness"
)

// TestWALIsForOneHost opens a SQLite database in WAL mode on one host. Hosts do not share memory,
// so a second host must get an error until the first has closed the database. After that, the
// second host must see every row.
func TestWALIsForOneHost(t *testing.T) {
	t.Parallel()
	fixture.NeedPrograms(t, "sqlite3")
	c := harness.StartCluster(t, harness.ClusterOptions{Hosts: 2, Views: []string{"lock", "posix"}})
	a, b := c.Hosts[0].Shell(t), c.Hosts[1].Shell(t)
	a.MustRun(`coproc sqlite3 $P/x.db; exec 8<&${COPROC[0]} 9>&${COPROC[1]}
echo "pragma journal_mode = wal; create table t (i); insert into t values (1); select 'done';" >&9
read -u 8 mode; read -u 8 done; test "$mode $done" = "wal done"`)
	b.MustRun("until test -s $P/x.db-shm; do sleep 0.02; done")
	if r := b.Run("sqlite3 $P/x.db 'insert into t values (2)'"); r.Code == 0 {
		t.Errorf("another host can use the database at the same time\n%s", r.Out)
	}
	a.MustRun("echo \"insert into t values (3); select 'done';\" >&9; read -u 8 done; exec 9>&-; eval \"exec ${COPROC[1]}>&-\"; wait")
	if out := b.MustRun("sqlite3 $P/x.db 'insert into t values (4); select group_concat(i) from t; pragma integrity_check'"); out != "1,3,4\nok\n" {
		t.Errorf("the database has %q", out)
	}
}
