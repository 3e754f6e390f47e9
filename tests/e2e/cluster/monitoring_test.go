package cluster

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/lockfs/lockfs/tests/support/actor"
	"github.com/lockfs/lockfs/tests/support/harness"
)

// startClusterWithHTTP starts three hosts with --http, and returns their HTTP addresses.
func startClusterWithHTTP(t *testing.T, views ...string) (c *harness.Cluster, addresses []string) {
	t.Helper()
	addresses = make([]string, 3)
	c = harness.StartCluster(t, harness.ClusterOptions{Views: views, Args: func(host int, address string) []string {
		addresses[host] = address + ":7422"
		return []string{"--http", addresses[host]}
	}})
	return c, addresses
}

// httpGet returns a response's status code and body, or 0 and the error text.
func httpGet(address, path string) (code int, text string) {
	httpClient := http.Client{Timeout: limit}
	answer, err := httpClient.Get("http://" + address + path)
	if err != nil {
		return 0, err.Error()
	}
	defer answer.Body.Close()
	body, err := io.ReadAll(answer.Body)
	if err != nil {
		return 0, err.Error()
	}
	return answer.StatusCode, string(body)
}

// TestMonitoring checks what one host shows about two others through .lockfs, `lockfs ls` and HTTP.
// The host must show their locks, their waiters and a deadlock between them, as well as the host
// list. When the other two are killed, the surviving host must report that it is alive but not
// ready.
func TestMonitoring(t *testing.T) {
	t.Parallel()
	c, addresses := startClusterWithHTTP(t, "lock", "posix")
	one, two, third := c.Hosts[0].Shell(t), c.Hosts[1].Shell(t), c.Hosts[2].Shell(t)
	third.MustRun("cd $M/.lockfs")

	one.MustRun("touch $M/x $M/y $M/bytes; exec 9<$M/x 8<$M/y; flock 9")
	two.MustRun("until test -e $M/bytes; do sleep 0.02; done; exec 9<$M/x 8<$M/y; flock 8")
	waiting := two.Start("flock 9")
	third.WaitUntil("grep -qs uid=0 held/x/EX@a:* && grep -qs comm= held/x/EX@a:* && grep -qs since= held/x/EX@a:*")
	third.WaitUntil("grep -qs blocked-by=a: waiting/x/001.EX@b:* && grep -qs comm=flock waiting/x/001.EX@b:*")
	third.WaitUntil("find held waiting -type f | tr '\\n' ' ' | grep -q '^held/.*EX@a:.* waiting/x/001.EX@b:[0-9]* $'")
	third.WaitUntil("test $(ls hosts | tr -d '\\n') = abc && grep -q session= hosts/a")
	third.MustRun("out=$(" + harness.Binary() + " ls $M) && grep -q '^/x *EX *held .* a:' <<<$out && grep -q '^/x *EX *waiting .* b:' <<<$out")

	holder, other := actor.Start(t, c.Hosts[0].PosixMount), actor.Start(t, c.Hosts[1].PosixMount)
	holder.MustReturn("ok", "open f rdwr bytes", "lock f w 0 100")
	other.MustReturn("ok", "open f rdwr bytes")
	other.StartCall("lockw f r 10 5")
	third.WaitUntil("grep -qs ^uid=0 held/bytes/EX.0-99@a:* && grep -qs ^comm=. held/bytes/EX.0-99@a:* && grep -qs ^since=2 held/bytes/EX.0-99@a:*")
	third.WaitUntil("grep -qs range=10-14 waiting/bytes/001.PR.10-14@b:* && grep -qs blocked-by=a: waiting/bytes/001.PR.10-14@b:*")
	holder.MustReturn("ok", "close f")
	other.MustResult("ok")
	third.WaitUntil("! test -e held/bytes/EX.0-99@a:*")

	waitForAnswer := func(path string, code int, text string) {
		t.Helper()
		harness.WaitUntil(t, limit, fmt.Sprintf("%s answers %d and %q", path, code, text), func() (string, bool) {
			gotCode, body := httpGet(addresses[2], path)
			return fmt.Sprint(gotCode, body), gotCode == code && strings.Contains(body, text)
		})
	}
	waitForAnswer("/readyz", 200, "ok")
	waitForAnswer("/", 200, "<td>/x</td><td>EX</td><td>a:")
	waitForAnswer("/metrics", 200, "lockfs_sessions 3\n")

	if r := one.Run("flock 8"); r.Code != 65 {
		t.Errorf("the flock that closes the cycle of waits exits with %d: %s", r.Code, r.Out)
	}
	third.WaitUntil("test $(grep -c ^wait deadlocks) = 2")
	third.MustRun(harness.Binary() + " deadlocks $M | grep -q 'got EDEADLK for /y'")
	waitForAnswer("/", 200, "waited for EX on /y")
	one.MustRun("flock -u 9")
	if r := waiting.WaitWithin(limit); r.Code != 0 {
		t.Errorf("the other flock exits with %d: %s", r.Code, r.Out)
	}

	for _, d := range c.Hosts[:2] {
		d.Kill()
	}
	waitForAnswer("/readyz", 503, "")
	waitForAnswer("/healthz", 200, "ok")
	waitForAnswer("/metrics", 200, "lockfs_leader_known 0\n")
}
