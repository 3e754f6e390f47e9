package values

import (
	"testing"

	"github.com/lockfs/lockfs/tests/support/fixture"
)

// Whether Node.js uses io_uring(7), and whether that advances the position, depends on their versions.
// So each script may fail with EINVAL where it says so, but must never store anything else than a disk.
func TestWritesThroughARingStoreWhatADiskWould(t *testing.T) {
	fixture.NeedPrograms(t, "node")
	const setUp = `write() { UV_USE_IO_URING=1 node -e 'fs.promises.open(process.argv[1], "w").then(async (file) => {
			await eval("(async () => {" + process.argv[2] + "})()")
			await file.close()
		}).catch((error) => { console.log(error.code); process.exit(1) })' "$@"; }
		`
	const inTurn = ` 'await file.write("one "); await file.write("two")'`
	runScripts(t, []script{
		{"at the position",
			setUp + `if write f` + inTurn + ` >$TMP/error; then test "$(cat f)" = "one two"
			else grep -q EINVAL $TMP/error; test $(cat f) = old=value; fi`, ""},
		{"in the posix view",
			setUp + `if write $POSIX/f` + inTurn + ` >$TMP/error; then test "$(cat f)" = "one two"
			else grep -q EINVAL $TMP/error; test $(cat f) = one; fi`, ""},
		{"explicit offsets",
			setUp + `write f 'await file.write("abc", 0); await file.write("def", 3); await file.write("X", 1)'; cat f`, "aXcdef"},
		{"after a truncation",
			setUp + `write f 'await file.write("abc", 0); await file.truncate(0); await file.write("d", 0)'; cat f`, "d"},
	})
}
