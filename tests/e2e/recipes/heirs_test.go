package recipes

import (
	"strings"
	"testing"
)

func TestRunNamesTheProcessesThatKeepItsLock(t *testing.T) {
	t.Parallel()
	_, term := startOneHost(t)
	const startServer = `sleep 1000 >/dev/null 2>&1 & echo $! >server`

	message := term.run("lockfs run -s /locks/freeze -- sh -c '" + startServer + "'")
	server := strings.TrimSpace(term.run("cat server"))
	mustContain(t, message, "keep the lock: "+server+" (", "are terminated if it is lost", "pass -o")
	term.run("kill " + server)

	message = term.exits(3, "lockfs run --on-loss ignore /locks/ignored -- sh -c '"+startServer+"; exit 3'")
	mustContain(t, message, "it stays locked while they run")
	term.run("kill $(<server)")

	for _, silent := range []string{
		"lockfs run -o /locks/a -- sh -c '" + startServer + "'",
		"lockfs run -q /locks/b -- sh -c '" + startServer + "'",
		"lockfs run /locks/c -- bash -c 'exec {LOCKFS_FD}<&-; " + startServer + "'",
		"lockfs run /locks/d -- sh -c '" + startServer + "; flock -u $LOCKFS_FD'",
	} {
		term.prints(silent, "")
		term.run("kill $(<server)")
	}
}
