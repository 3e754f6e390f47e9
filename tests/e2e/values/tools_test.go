package values

import (
	"fmt"
	"os"
	"testing"

	"github.com/lockfs/lockfs/tests/support/fixture"
	"github.com/lockfs/lockfs/tests/support/harness"
)

func TestKilledHeir(t *testing.T) {
	// The heir has to outlive the opener's close by a quarter of a second.
	const detach = `mkfifo $TMP/started; ulimit -c 0
		sh -c 'echo >$TMP/started; exec sleep 1000' & read -r <$TMP/started; exec 9<&-; sleep 0.3; `
	const check = `; wait $! || true; cat f@pr; valid f`
	runScripts(t, []script{
		{"killed", `exec 9<>f; ` + detach + `kill -KILL $!` + check, "old=value valid=0"},
		{"crashed", `exec 9<f; flock 9; ` + detach + `kill -SEGV $!` + check, "old=value valid=0"},
		{"asked to stop", `exec 9<>f; ` + detach + `kill -TERM $!` + check, "old=value valid=1"},
		{"reader", `exec 9<f@pr; ` + detach + `kill -KILL $!` + check, "old=value valid=1"},
		{"posix view", `exec 9<$POSIX/f; flock 9; ` + detach + `kill -KILL $!` + check, "old=value valid=1"},
		{"not the last holder",
			`exec 9<>f 8<&9; ` + detach + `kill -KILL $!; wait $! || true; exec 8<&-; cat f@pr; valid f`,
			"old=value valid=1"},
	})
}

func TestCopyToAnAliasKeepsTheMode(t *testing.T) {
	fixture.NeedPrograms(t, "node")
	const setUp = `chmod 640 f; echo new >$TMP/new; chmod 666 $TMP/new; `
	const check = `; cat f; valid f; stat -c %a f`
	var scripts []script
	for name, command := range map[string]string{
		"cp":      `cp -p`,
		"Python":  `python3 -c 'import shutil, sys; shutil.copy2(*sys.argv[1:])'`,
		"Node.js": `node -e 'fs.copyFileSync(...process.argv.slice(1))'`,
	} {
		scripts = append(scripts,
			script{name, setUp + command + ` $TMP/new f@ex` + check, "new valid=1 640"},
			script{name + " under a lock", setUp + `flock f ` + command + ` $TMP/new f@pw,held` + check, "new valid=1 640"})
	}
	runScripts(t, append(scripts,
		script{"from an alias", setUp + `echo new >g; cp -p g@pr f@ex` + check, "new valid=1 640"},
		script{"other aliases", `mkdir d; fails chmod 600 f@pr; fails chmod 600 f@events; fails chmod 700 d@ex`, ""}))
}

func TestSpliceOfAChangingValue(t *testing.T) {
	// copy prints descriptor 7. A kernel before 6.5 needs no refusal, and serves the call like read(2).
	const setUp = `copy() { python3 -c 'import errno, mmap, os, sys
source, sink = os.pipe()
try:
    exec(sys.argv[1])
    print(os.read(source, 99).decode())
except OSError as error:
    print(errno.errorcode[error.errno], os.read(7, 99).decode())' "$1"; }
		`
	const sendfile = `copy 'os.sendfile(sink, 7, None, 99)'`
	nextToWriter := func(command string) string { return `exec 9>f; (exec 9>&- 7<f; ` + command + `)` }
	refused := "EINVAL old=value"
	if !splicesUseThePageCache(t) {
		refused = "old=value"
	}
	runScripts(t, []script{
		{"sendfile next to a writer", setUp + nextToWriter(sendfile), refused},
		{"splice next to a writer", setUp + nextToWriter(`copy 'os.splice(7, sink, 99)'`), refused},
		{"no writer", setUp + `exec 7<f; ` + sendfile, refused},
		{"to a file", setUp + `exec 7<f 8>$TMP/copy; copy 'os.sendfile(8, 7, 0, 99); os.write(sink, b"old=value")'`, refused},
		{"within the mount", setUp + `exec 7<f 8>g; copy 'os.copy_file_range(7, 8, 99)'`, "EINVAL old=value"},
		{"under an inherited lock", setUp + `exec 9>f; (exec 7<f; ` + sendfile + `)`, "old=value"},
		{"under its own lock", setUp + `exec 7<f; echo new >f; flock -s 7; ` + sendfile, "new"},
		{"with an offset", setUp + nextToWriter(`copy 'os.sendfile(sink, 7, 0, 99)'`), "old=value"},
		{"mapping", setUp + nextToWriter(`copy 'os.write(sink, mmap.mmap(7, 0, access=mmap.ACCESS_COPY)[:])'`), "old=value"},
		// With O_DIRECT, every kernel keeps the pipe locked while the read waits.
		{"idle stream", `python3 -c 'import os
os.sendfile(os.pipe()[1], os.open("f@events", os.O_RDONLY | os.O_DIRECT), None, 4096)' 2>&1 | grep -o Invalid || true`, "Invalid"},
	})
}

func TestReadersOnALinearizableMount(t *testing.T) {
	args := func(int, string) []string { return []string{"--linearizable"} }
	c := harness.StartCluster(t, harness.ClusterOptions{Hosts: 1, Views: []string{"lock", "posix"}, Args: args})
	const setUp = `printf '1\n2\n3\n' >f; `
	reread := func(flags, read string) string {
		return setUp + `python3 -c 'import os
fd = os.open("f", ` + flags + `)
os.read(fd, 99)
with open("f", "w") as writer: writer.write("4\n5\n6\n")
os.lseek(fd, 2, os.SEEK_SET)
print(` + read + `.decode())'`
	}
	runScriptsOn(t, c.Hosts[0], []script{
		{"loop during commits", setUp + `while read -r line; do echo $line; echo something else >f; done <f`, "1 2 3"},
		{"loop over a list that grows", setUp + `while read -r line; do echo $line; [ $line != 1 ] || echo 4 >>f; done <f`, "1 2 3 4"},
		{"line by its offset", reread("os.O_RDONLY", "os.pread(fd, 99, 2)"), "5 6"},
		{"O_SYNC", reread("os.O_SYNC", "os.read(fd, 99)"), "5 6"},
	})
}

func splicesUseThePageCache(t *testing.T) bool {
	release, err := os.ReadFile("/proc/sys/kernel/osrelease")
	fixture.Must(t, err)
	var major, minor int
	_, err = fmt.Sscanf(string(release), "%d.%d", &major, &minor)
	fixture.Must(t, err)
	return major > 6 || (major == 6 && minor >= 5)
}

func TestRemovedFileOutlastsOtherRemovals(t *testing.T) {
	c := harness.StartCluster(t, harness.ClusterOptions{Hosts: 2, Voters: 1, Views: []string{"lock", "posix"}})
	remover, user := c.Hosts[0].Shell(t), c.Hosts[1].Shell(t)
	const removeOthers = `for i in {1..70}; do rm $P/other 7<>$P/other; done`
	remover.MustRun(`echo one >$P/a; echo two >$P/b`)
	user.MustRun(`sync $P; exec 8<>$P/a 9<>$P/b`)
	remover.MustRun(`rm $P/a $P/b; ` + removeOthers)
	user.MustRun(`sync $P; flock 8; test "$(cat <&8)" = one`)

	c.Hosts[1].TakeOver()
	remover.MustRun(removeOthers)
	user.MustRun(`sync $P; flock 9; test "$(cat <&9)" = two`)
}
