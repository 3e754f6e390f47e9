package cli

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus/testutil/promlint"
	"github.com/prometheus/common/expfmt"
	"github.com/prometheus/common/model"

	"github.com/lockfs/lockfs/tests/support/harness"
)

// An httpClient sends HTTP requests to a daemon.
type httpClient struct {
	t    *testing.T
	http http.Client
	at   string // ADDR:PORT
}

var httpAddress = regexp.MustCompile(`msg=HTTP address=(\S+)`)

// startHTTP starts a daemon with --http on a free port.
func startHTTP(t *testing.T, args ...string) (*daemon, *httpClient) {
	t.Helper()
	harness.NeedMounts(t)
	bin := publicBinary(t)
	d := &daemon{dir: t.TempDir(), mounts: filepath.Join(bin, "mounts"), path: bin + ":" + os.Getenv("PATH")}
	t.Cleanup(d.kill)
	if err := d.start(append([]string{"--http", "127.0.0.1:0"}, args...)); err != nil {
		t.Fatal(err)
	}
	found := httpAddress.FindStringSubmatch(d.logText())
	if found == nil {
		t.Fatalf("the log does not say where the daemon listens:\n%s", d.logText())
	}
	return d, &httpClient{t: t, http: http.Client{Timeout: time.Minute}, at: found[1]}
}

// request sends a request and returns the status code and body of the response.
func (a *httpClient) request(method, path, host, body string) (int, string) {
	a.t.Helper()
	r, err := http.NewRequest(method, "http://"+a.at+path, strings.NewReader(body))
	if err != nil {
		a.t.Fatal(err)
	}
	r.Host = host
	answer, err := a.http.Do(r)
	if err != nil {
		a.t.Fatal(err)
	}
	defer answer.Body.Close()
	text, err := io.ReadAll(answer.Body)
	if err != nil {
		a.t.Fatal(err)
	}
	return answer.StatusCode, string(text)
}

// get returns the body of a page that must exist.
func (a *httpClient) get(path string) string {
	a.t.Helper()
	code, text := a.request("GET", path, "", "")
	if code != http.StatusOK {
		a.t.Fatalf("GET %s: %d %s", path, code, text)
	}
	return text
}

// awaitAnswer polls path until the response has the expected status code and its body contains the
// given text.
func (a *httpClient) awaitAnswer(path string, want int, with string) {
	a.t.Helper()
	for end := time.Now().Add(time.Minute); ; time.Sleep(20 * time.Millisecond) {
		code, text := a.request("GET", path, "", "")
		if code == want && strings.Contains(text, with) {
			return
		}
		if time.Now().After(end) {
			a.t.Fatalf("GET %s: %d %s; want %d with %q", path, code, text, want, with)
		}
	}
}

// parseMetrics validates Prometheus text and returns the value of each series, keyed by its name
// and labels.
func parseMetrics(t *testing.T, text string) map[string]string {
	t.Helper()
	parser := expfmt.NewTextParser(model.UTF8Validation)
	if _, err := parser.TextToMetricFamilies(strings.NewReader(text)); err != nil {
		t.Fatalf("cannot parse the metrics: %v\n%s", err, text)
	}
	all := map[string]string{}
	for line := range strings.Lines(text) {
		if name, value, ok := strings.Cut(strings.TrimSuffix(line, "\n"), " "); ok && name != "#" {
			all[name] = value
		}
	}
	return all
}

// TestHTTP checks a host's metrics, health and readiness endpoints and its status page. None of
// them may reveal a file name that is hidden from ordinary users.
func TestHTTP(t *testing.T) {
	d, a := startHTTP(t, "--drain", "1m")
	d.shell(t, "mkdir $M/open; mkdir -m 700 $M/closed; touch $M/open/seen $M/closed/secret")
	release := d.runHolder(t, "exec 9<>$M/open/seen 8<>$M/closed/secret")
	if health, ready := a.get("/healthz"), a.get("/readyz"); health != "ok\n" || ready != "ok\n" {
		t.Errorf("/healthz = %q and /readyz = %q, want ok from both", health, ready)
	}

	text := a.get("/metrics")
	problems, err := promlint.New(strings.NewReader(text)).Lint()
	if err != nil || len(problems) > 0 {
		t.Errorf("promlint found problems %v (error %v), want none", problems, err)
	}
	all := parseMetrics(t, text)
	for name, want := range map[string]string{
		"lockfs_locks_held": "2", "lockfs_locks_waiting": "0", "lockfs_leader": "1", "lockfs_voters": "1", "lockfs_nodes": "5",
		`lockfs_session_state{state="safe"}`: "1", `lockfs_hosts{role="leader",state="alive"}`: "1", "lockfs_deadlocks_total": "0",
	} {
		if all[name] != want {
			t.Errorf("%s is %q, want %s", name, all[name], want)
		}
	}
	for _, name := range []string{"lockfs_applied_index", "lockfs_commit_duration_seconds_count", "lockfs_commands_total", "go_goroutines",
		"process_resident_memory_bytes", `lockfs_fuse_requests_total{mount="1",op="open",view="lock"}`} {
		if all[name] == "" || all[name] == "0" {
			t.Errorf("metric %s = %q, want a nonzero value", name, all[name])
		}
	}

	inMount := parseMetrics(t, d.shell(t, "cat $M/.lockfs/metrics"))
	for name := range all {
		if _, there := inMount[name]; !there && !strings.HasPrefix(name, "lockfs_fuse_requests_total") {
			t.Errorf("%s is in /metrics but not in .lockfs/metrics", name)
		}
	}
	d.shell(t, "! setpriv --reuid=65534 --regid=65534 --clear-groups cat $M/.lockfs/metrics 2>/dev/null")
	d.shell(t, "test $(stat -c %a $M/.lockfs/metrics) = 400")

	a.awaitAnswer("/", http.StatusOK, "<td>/open/seen</td><td>EX</td>")
	if page := a.get("/") + a.get("/status.json"); strings.Contains(page, "secret") || strings.Contains(page, "closed") {
		t.Errorf("the page shows what strangers may not see:\n%s", page)
	}

	above := filepath.Dir(d.mounts)
	if err := os.Chmod(above, 0o700); err != nil {
		t.Fatal(err)
	}
	a.awaitAnswer("/", http.StatusOK, "only if every user may use a mount")
	if page := a.get("/"); strings.Contains(page, "seen") {
		t.Errorf("the page shows files of a mount that others do not get to:\n%s", page)
	}
	if err := os.Chmod(above, 0o755); err != nil {
		t.Fatal(err)
	}
	a.awaitAnswer("/", http.StatusOK, "/open/seen")

	for _, x := range []struct {
		method, path, host, body string
		want                     int
	}{
		{"POST", "/", "", "", 405}, {"GET", "/status.json", "lockfs.example", "", 421}, {"DELETE", "/metrics", "", "", 405}, {"GET", "/", "", "x", 413}, {"GET", "/nosuch", "", "", 404},
		{"GET", "/..%2f..%2fetc/passwd", "", "", 404}, {"GET", "/", "lockfs.example", "", 421}, {"GET", "/metrics", "lockfs.example:80", "", 421},
		{"GET", "/healthz", "localhost", "", 200}, {"HEAD", "/", "", "", 200},
	} {
		if code, text := a.request(x.method, x.path, x.host, x.body); code != x.want {
			t.Errorf("request %+v returned an unexpected status %d: %s", x, code, text)
		}
	}
	a.refusesLargeHeader()

	// A second daemon on the same port must report the conflict without creating any files.
	second := exec.Command(filepath.Join(filepath.Dir(d.mounts), "lockfs"), "mount", "--data-dir", filepath.Join(d.dir, "other"), "--bind",
		"127.0.0.1:0", "--http", a.at, harness.TempDir(t))
	out, err := second.CombinedOutput()
	if second.ProcessState.ExitCode() != 69 || !strings.Contains(string(out), "--http "+a.at) || !strings.Contains(string(out), "address already in use") {
		t.Errorf("a second daemon on the same port exited with %v, want code 69 and an error that names the address:\n%s", err, out)
	}
	if _, err := os.Stat(filepath.Join(d.dir, "other")); err == nil {
		t.Error("a daemon whose port is taken made its data directory")
	}

	// While the daemon drains, it is healthy but not ready.
	_ = d.cmd.Process.Signal(os.Interrupt)
	a.awaitAnswer("/readyz", http.StatusServiceUnavailable, "draining")
	if health := a.get("/healthz"); health != "ok\n" {
		t.Errorf("/healthz while draining = %q, want ok", health)
	}
	release()
	if err := d.cmd.Wait(); err != nil {
		t.Errorf("the daemon exited with %v after draining, want success:\n%s", err, d.logText())
	}
}

// TestHTTPOnPublicAddressHidesNames listens on a non-loopback address. No response may then contain
// file names, whatever state the daemon is in.
func TestHTTPOnPublicAddressHidesNames(t *testing.T) {
	d, a := startHTTP(t, "--http", "0.0.0.0:0")
	d.shell(t, "mkdir $M/open; touch $M/open/seen")
	d.runHolder(t, "exec 9<>$M/open/seen")
	d.shell(t, "code=0; flock -n $M/open/seen true || code=$?; test $code = 1; until ls $M/.lockfs/held/open/seen | grep -q .; do sleep 0.02; done")
	said := a.get("/") + a.get("/status.json") + a.get("/metrics") + a.get("/healthz") + a.get("/readyz")
	d.shell(t, "umount -l "+d.point("posix"))
	a.awaitAnswer("/readyz", http.StatusServiceUnavailable, "a mount with the posix view is gone")
	a.awaitAnswer("/", http.StatusOK, "a mount with the posix view is gone")
	said += a.get("/") + a.get("/status.json")
	for _, name := range []string{"open/", "seen", d.mounts, d.dir, os.TempDir() + "/"} {
		if at := strings.Index(said, name); at >= 0 {
			t.Errorf("a response on the public address reveals %q: %.200s", name, said[max(0, at-100):])
		}
	}
}

// refusesLargeHeader checks that the server rejects a request with an oversized header.
func (a *httpClient) refusesLargeHeader() {
	a.t.Helper()
	c, err := net.Dial("tcp", a.at)
	if err != nil {
		a.t.Fatal(err)
	}
	defer c.Close()
	if err := c.SetDeadline(time.Now().Add(time.Minute)); err != nil {
		a.t.Fatal(err)
	}
	fmt.Fprintf(c, "GET / HTTP/1.1\r\nHost: localhost\r\nX: %s\r\n", strings.Repeat("x", 64<<10))
	line, err := bufio.NewReader(c).ReadString('\n')
	if !strings.HasPrefix(line, "HTTP/1.1 431") {
		a.t.Errorf("response to a 64 KiB header = %q (%v), want status 431", line, err)
	}
}

// TestHTTPOnSeveralAddresses checks that a daemon with several HTTP addresses lists locks on the
// loopback address but not on the public one.
func TestHTTPOnSeveralAddresses(t *testing.T) {
	t.Parallel()
	d, local := startHTTP(t, "--http", "127.0.0.1:0, 0.0.0.0:0")
	_, port, err := net.SplitHostPort(httpAddress.FindAllStringSubmatch(d.logText(), -1)[1][1])
	if err != nil {
		t.Fatal(err)
	}
	public := &httpClient{t: t, http: local.http, at: "127.0.0.1:" + port}
	for client, wantsNames := range map[*httpClient]bool{local: true, public: false} {
		if page := client.get("/status.json"); strings.Contains(page, `"locks":{`) != wantsNames {
			t.Errorf("the page at %s, which should have locks: %v\n%s", client.at, wantsNames, page)
		}
		parseMetrics(t, client.get("/metrics"))
	}
}
