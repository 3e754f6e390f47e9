package recipes

import (
	"testing"
)

// This file checks how `lockfs register` and `lockfs watch` treat directories of keys, also during
// a rolling upgrade.

const printSetting = "getfattr --absolute-names --only-values -n user.lockfs.ephemeral /locks/web"

func TestMembersValueGoesWithItsProcess(t *testing.T) {
	t.Parallel()
	_, term := startOneHost(t)
	term.run("mkdir /locks/web; echo kept >/locks/web/setting")
	term.exits(65, "lockfs register /locks/web/setting 1")
	term.prints("grep -o valid=. /locks/web/setting@nl,status", "valid=1\n")

	term.start("first", "exec lockfs register /locks/web/a 1")
	term.awaitMembers("a=1")
	term.prints(printSetting, "keys")
	term.start("second", "exec lockfs register /locks/web/a 2")
	term.awaitOutput("second", "the name is taken")
	term.run("kill -9 $(sed -n 's/^held.* pid=\\([0-9]*\\).*/\\1/p' /locks/web/a@nl,status) ${pid[first]}")
	term.awaitMembers("a=2")
	term.run("kill ${pid[second]}")
	term.awaitExit("second", 0)
	term.await(`test "$(ls /locks/web)" = setting`)
	term.prints("cat /locks/web/setting", "kept\n")
}

func TestWatchTakesAKeyForItsFile(t *testing.T) {
	t.Parallel()
	_, term := startOneHost(t)
	term.start("watch", "exec lockfs watch --json /locks/web/web:1")
	term.awaitOutput("watch", "[]")
	term.start("member", "exec lockfs register /locks/web/web:1 address")
	term.awaitOutput("watch", "address")
	term.prints("grep -v ^lockfs: watch.out", "[]\n"+`[{"name":"web:1","value":"address"}]`+"\n")
	term.run("kill ${pid[watch]} ${pid[member]}")
}
