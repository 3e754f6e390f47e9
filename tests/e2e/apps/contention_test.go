package apps

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/lockfs/lockfs/tests/support/harness"
)

const contentionRounds = 3

type vector struct{ Key, Name string }

func vectorsPath() string { return top + "/fs/client/testdata/keys.json" }

func readVectors(path string) (vectors []vector, err error) {
	text, err := os.ReadFile(path)
	if err == nil {
		err = json.Unmarshal(text, &vectors)
	}
	return vectors, err
}

func recordToken(log string, token uint64) error {
	file, err := os.OpenFile(log, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	if err != nil {
		return err
	}
	_, first := fmt.Fprintln(file, token)
	time.Sleep(2 * time.Millisecond) // simulated work, during which a second holder would interleave
	_, second := fmt.Fprintln(file, token)
	return errors.Join(first, second, file.Close())
}

// TestAllLanguagesContendForOddKeys checks that the clients of all languages map each unusual key
// to the same file, and exclude each other there. `lockfs run` holds each file until all the
// clients are waiting for it. Each holder appends its fencing token twice to the key's log. The two
// copies must be adjacent, and tokens must increase from one holder to the next.
func TestAllLanguagesContendForOddKeys(t *testing.T) {
	t.Parallel()
	var contenders []string
	for _, l := range languages(t) {
		contenders = append(contenders, l.client+" contend")
	}
	vectors, err := readVectors(vectorsPath())
	if err != nil {
		t.Fatal(err)
	}

	c, logs := harness.StartCluster(t, harness.ClusterOptions{Hosts: 2, Voters: 1}), t.TempDir()
	shell := c.Hosts[0].Shell(t)
	shell.MustRun("cd " + logs + " && mkfifo go && exec 8<>go && mkdir $M/orders && setfattr -n user.lockfs.ephemeral -v 1 $M/orders")
	for i, v := range vectors {
		shell.MustRun(fmt.Sprintf(`$BIN run $M/orders/%s -- bash -c 'echo $LOCKFS_TOKEN; read -n 1 -u 8; echo $LOCKFS_TOKEN' >>%d &`, v.Name, i))
		shell.WaitUntil(fmt.Sprintf("test -s %d", i))
	}

	var running []*harness.Pending
	for i, contender := range contenders {
		other := c.Hosts[i%2].Shell(t)
		other.MustRun("sync $M")
		running = append(running, other.Start(fmt.Sprintf("%s $M/orders %s %s %d", contender, vectorsPath(), logs, contentionRounds)))
	}

	for _, v := range vectors {
		shell.WaitUntil(fmt.Sprintf(`[ "$(getfattr --only-values -n user.lockfs.waiters $M/orders/%s 2>/dev/null)" = %d ]`, v.Name, len(contenders)))
	}
	shell.MustRun(fmt.Sprintf("printf %%0%dd 0 >&8; wait", len(vectors)))
	for i, p := range running {
		if r := p.Wait(); r.Code != 0 {
			t.Errorf("%s: exit code %d\n%s", contenders[i], r.Code, r.Out)
		}
	}

	for i, v := range vectors {
		tokens := strings.Fields(readFile(t, filepath.Join(logs, strconv.Itoa(i))))
		if want := 1 + contentionRounds*len(contenders); len(tokens) != 2*want || !areIncreasingPairs(tokens) {
			t.Errorf("tokens of key %q = %v, want %d increasing pairs", v.Key, tokens, want)
		}
	}
	shell.WaitUntil(`[ -z "$(ls -A $M/orders)" ]`)
}

func areIncreasingPairs(tokens []string) bool {
	var last uint64
	for i := 0; i < len(tokens); i += 2 {
		token, err := strconv.ParseUint(tokens[i], 10, 64)
		if err != nil || token <= last || tokens[i+1] != tokens[i] {
			return false
		}
		last = token
	}
	return true
}

// TestTwoHostsTakeTurns checks that clients on two hosts exclude each other while they contend for
// the same named locks. Each lock is an ephemeral file, which is deleted on release. A request
// often arrives just as the other host deletes the file. Such a request must start over.
func TestTwoHostsTakeTurns(t *testing.T) {
	t.Parallel()
	const rounds = 15
	c := harness.StartCluster(t, harness.ClusterOptions{Hosts: 2, Voters: 1})
	for _, l := range languages(t) {
		dir := t.TempDir()
		command := fmt.Sprintf("%s contend $M/orders %s %s %d", l.client, vectorsPath(), dir, rounds)
		for _, p := range []*harness.Pending{c.Hosts[0].Shell(t).Start(command), c.Hosts[1].Shell(t).Start(command)} {
			if r := p.Wait(); r.Code != 0 {
				t.Fatalf("%s: exit code %d\n%s", l.name, r.Code, r.Out)
			}
		}
		if tokens := strings.Fields(readFile(t, dir+"/0")); len(tokens) != 4*rounds || !areIncreasingPairs(tokens) {
			t.Errorf("tokens in %s = %v, want %d increasing pairs", l.name, tokens, 2*rounds)
		}
	}
}
