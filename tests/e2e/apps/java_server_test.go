package apps

import (
	"context"
	"fmt"
	"io"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/lockfs/lockfs/tests/support/harness"
	"github.com/lockfs/lockfs/tests/support/jvm"
)

const (
	visitorCount   = 32
	countsPerPhase = 10 // that the server and the worker each add between two restarts
)

// TestJavaServerSharesACounterThroughRestarts uses the package as a customer would. An update that
// is lost shows as a count that two increments have returned.
func TestJavaServerSharesACounterThroughRestarts(t *testing.T) {
	t.Parallel()
	needPrograms(t, "python3")
	jvm.Need(t)
	c := harness.StartCluster(t, harness.ClusterOptions{Hosts: 2, Voters: 1})
	workerHost, serverHost := c.Hosts[0], c.Hosts[1]
	url := startCounterServer(t, serverHost)
	dir := t.TempDir()
	writeFile(t, dir+"/counts", "")
	worker := workerHost.Shell(t).Start(fmt.Sprintf("%s %s/tests/e2e/apps/python/counter_worker.py $M/kept %s/end >>%[3]s/counts", python(), top, dir))
	workerCounts := func() []string { return strings.Fields(readFile(t, dir+"/counts")) }
	v := startVisitors(t, url)

	awaitProgress := func() {
		t.Helper()
		serverGoal, workerGoal := len(v.answers(http.StatusOK))+countsPerPhase, len(workerCounts())+countsPerPhase
		harness.WaitUntil(t, 2*time.Minute, "both programs count", func() (string, bool) {
			byServer, byWorker := len(v.answers(http.StatusOK)), len(workerCounts())
			return fmt.Sprintf("server %d, worker %d", byServer, byWorker), byServer >= serverGoal && byWorker >= workerGoal
		})
	}
	awaitProgress()
	serverHost.Terminate()
	serverHost.WaitExit(time.Minute)
	serverHost.Start()
	awaitProgress()
	serverHost.Kill()
	serverHost.Start()
	awaitProgress()

	v.stop()
	writeFile(t, dir+"/end", "")
	if r := worker.Wait(); r.Code != 0 {
		t.Fatalf("the worker exited with %d:\n%s", r.Code, r.Out)
	}
	statuses := slices.Sorted(maps.Keys(v.byStatus))
	if want := []int{http.StatusOK, http.StatusServiceUnavailable}; !slices.Equal(withoutConflict(statuses), want) {
		t.Errorf("the server answered with %v, want %v and perhaps 409; its errors: %q", statuses, want, v.answers(http.StatusInternalServerError))
	}
	final := workerHost.MustRunScript(t, "cat $M/kept/visits@pr")
	checkCounts(t, slices.Concat(v.answers(http.StatusOK), workerCounts()), len(v.answers(http.StatusConflict)), final)
}

func withoutConflict(statuses []int) []int {
	return slices.DeleteFunc(slices.Clone(statuses), func(status int) bool { return status == http.StatusConflict })
}

// checkCounts allows for increments whose lock was lost, which may or may not have been committed.
func checkCounts(t *testing.T, counts []string, uncertainCount int, finalValue string) {
	t.Helper()
	t.Logf("%d increments succeeded, %d lost their lock, and the counter is %s", len(counts), uncertainCount, finalValue)
	if distinct := len(slices.Compact(slices.Sorted(slices.Values(counts)))); distinct != len(counts) {
		t.Errorf("%d increments returned only %d different counts", len(counts), distinct)
	}
	final, err := strconv.Atoi(finalValue)
	if err != nil || final < len(counts) || final > len(counts)+uncertainCount {
		t.Errorf("the counter is %q, want from %d to %d", finalValue, len(counts), len(counts)+uncertainCount)
	}
}

// startCounterServer builds the server outside the checkout, against the jar, and returns its URL.
func startCounterServer(t *testing.T, d *harness.Daemon) string {
	t.Helper()
	jdk, dir := jvm.Need(t), t.TempDir()
	shell := d.Shell(t)
	shell.MustRun(fmt.Sprintf("cd %s; cp %s/tests/e2e/apps/java/CounterServer.java .", dir, top))
	shell.MustRun(top + "/cmd/packaging/java.sh $PWD/dist; cp dist/lockfs-*.jar lockfs.jar")
	shell.MustRun(jdk.Tool("javac") + " -cp lockfs.jar CounterServer.java")
	server := startClientsOf(t, d, []language{{"java", jdk.Tool("java")}}, fmt.Sprintf("-cp %s:%[1]s/lockfs.jar CounterServer $M/kept", dir))
	server.expect("")

	port, threadClass, _ := strings.Cut(strings.TrimSpace(readFile(t, server.logs["java"])), " ")
	if jdk.Version >= 21 && threadClass != "VirtualThread" { // see make test-runtimes
		t.Fatalf("on Java %d, the server's threads are of the class %q, want VirtualThread", jdk.Version, threadClass)
	}
	return "http://127.0.0.1:" + port + "/"
}

// visitors send requests until they are stopped.
type visitors struct {
	stop func() // waits for the requests in progress

	mu       sync.Mutex
	byStatus map[int][]string // the bodies of all responses
}

func startVisitors(t *testing.T, url string) *visitors {
	ctx, cancel := context.WithCancel(t.Context())
	var group sync.WaitGroup
	v := &visitors{byStatus: map[int][]string{}}
	v.stop = func() {
		cancel()
		group.Wait()
	}
	t.Cleanup(v.stop)

	// Without keep-alives, no connection can be closed just as a request is sent on it.
	client := &http.Client{Transport: &http.Transport{DisableKeepAlives: true}, Timeout: 2 * time.Minute}
	for range visitorCount {
		group.Go(func() {
			for ctx.Err() == nil {
				if err := v.visit(client, url); err != nil {
					t.Error(err)
					return
				}
			}
		})
	}
	return v
}

func (v *visitors) visit(client *http.Client, url string) error {
	response, err := client.Post(url, "text/plain", nil)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err != nil {
		return err
	}
	v.mu.Lock()
	v.byStatus[response.StatusCode] = append(v.byStatus[response.StatusCode], string(body))
	v.mu.Unlock()
	if response.StatusCode != http.StatusOK {
		time.Sleep(100 * time.Millisecond) // leaves the CPU to the daemon that is starting
	}
	return nil
}

func (v *visitors) answers(status int) []string {
	v.mu.Lock()
	defer v.mu.Unlock()
	return slices.Clone(v.byStatus[status])
}
