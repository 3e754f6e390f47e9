package monitoring

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/lockfs/lockfs/tests/support/fixture"
	"github.com/lockfs/lockfs/tests/support/harness"
)

// A mockServer is an HTTP server that records the requests it accepts. It rejects requests for
// /broken and redirects requests for /moved.
type mockServer struct {
	*httptest.Server

	mu       sync.Mutex
	requests []string // "METHOD PATH BODY"
}

func startMockServer(t *testing.T) *mockServer {
	s := &mockServer{}
	s.Server = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/moved" {
			http.Redirect(w, r, "/login", http.StatusFound)
			return
		}
		body, err := io.ReadAll(r.Body)
		if err != nil || r.URL.Path == "/broken" || (len(body) > 0 && r.Header.Get("Content-Type") != "application/json") {
			w.WriteHeader(http.StatusBadGateway)
			return
		}
		s.mu.Lock()
		defer s.mu.Unlock()
		s.requests = append(s.requests, fmt.Sprintf("%s %s %s", r.Method, r.URL.Path, body))
	}))
	t.Cleanup(s.Close)
	return s
}

// take returns the requests received since the last call.
func (s *mockServer) take() (requests []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	requests, s.requests = s.requests, nil
	return requests
}

// takeMessage returns the message that was posted to the webhook. It fails the test unless that was
// the only request since the last call to take or takeMessage.
func (s *mockServer) takeMessage(t *testing.T) string {
	t.Helper()
	requests := s.take()
	if len(requests) != 1 || !strings.HasPrefix(requests[0], "POST /hook ") {
		t.Fatalf("requests = %q, want one for the webhook", requests)
	}
	var message struct{ Text string }
	if err := json.Unmarshal([]byte(strings.TrimPrefix(requests[0], "POST /hook ")), &message); err != nil {
		t.Fatalf("%v in %s", err, requests[0])
	}
	return message.Text
}

// mustReplace replaces all matches of pattern in an example's text, and fails the test if there are
// none.
func mustReplace(t *testing.T, text, pattern, with string) string {
	t.Helper()
	re := regexp.MustCompile(pattern)
	if !re.MatchString(text) {
		t.Fatalf("no match for %s in:\n%s", pattern, text)
	}
	return re.ReplaceAllLiteralString(text, with)
}

// TestNotifyRecipe runs the cron line of examples/notify on three hosts at the same time. That line
// checks on the cluster's jobs and reports the outcome over HTTP. It must send exactly one request
// per period, no matter how many hosts run the line.
func TestNotifyRecipe(t *testing.T) {
	t.Parallel()
	for _, program := range []string{"curl", "jq"} {
		fixture.NeedPrograms(t, program)
	}
	recipe, err := filepath.Abs("../../../examples/notify")
	if err != nil {
		t.Fatal(err)
	}
	crontab, err := os.ReadFile(filepath.Join(recipe, "check-jobs.cron"))
	if err != nil {
		t.Fatal(err)
	}
	_, line, _ := strings.Cut(strings.TrimSpace(string(crontab)), " root ")
	line = mustReplace(t, line, "/locks", "$M")
	line = mustReplace(t, line, "--once-per 1h", "--once-per month") // so that no period ends during the test

	server, cluster := startMockServer(t), harness.StartCluster(t, harness.ClusterOptions{})
	var shells []*harness.Shell
	for _, d := range cluster.Hosts {
		sh := d.Shell(t)
		sh.MustRun(fmt.Sprintf(`ln -s $BIN $T/lockfs; export PATH=$T:%s:$PATH no_proxy='*' WEBHOOK_URL=%s/hook HEARTBEAT_URL=%[2]s/ping`, recipe, server.URL))
		shells = append(shells, sh)
	}
	first := shells[0]

	check := func() {
		t.Helper()
		first.MustRun(`echo >$M/check-jobs`) // as if the next period had started
		var calls []*harness.Pending
		for _, sh := range shells {
			calls = append(calls, sh.Start(`out=$(`+line+` 2>&1) && test -z "$out" || { echo "$out"; false; }`))
		}
		for host, call := range calls {
			if r := call.Wait(); r.Code != 0 {
				t.Fatalf("the check on host %d failed or printed something, which cron would mail: %+v", host, r)
			}
		}
	}
	wantOnePing := func(when string) {
		t.Helper()
		if got := server.take(); !slices.Equal(got, []string{"GET /ping "}) {
			t.Fatalf("requests %s = %q, want one ping", when, got)
		}
	}

	first.MustRun(`lockfs run --once-per month $M/good true`)
	check()
	wantOnePing("while all is well")

	first.MustExit(3, `lockfs run --once-per month --keep-output $M/'bad"job' sh -c 'echo password; exit 3'`)
	for range 2 {
		check()
		if text := server.takeMessage(t); !regexp.MustCompile(`/bad"job +failed`).MatchString(text) || regexp.MustCompile(`/good|/check-jobs|password`).MatchString(text) {
			t.Errorf("the message should list only the failed job, without its output:\n%s", text)
		}
	}

	// The first host cannot deliver the message, so exactly one of the others does.
	first.MustRun(`echo >$M/check-jobs; ! WEBHOOK_URL=` + server.URL + `/broken ` + line)
	first.MustRun(`! WEBHOOK_URL=` + server.URL + `/moved ` + line)
	for _, sh := range shells[1:] {
		sh.MustRun(line)
	}
	server.takeMessage(t)

	first.MustRun(`rm $M/'bad"job'`)
	check()
	wantOnePing("after the failed job was removed")

	first.MustRun(`check-jobs $M/misspelled`)
	if text := server.takeMessage(t); !strings.Contains(text, "lockfs: jobs") {
		t.Errorf("the message of a check that cannot list the jobs lacks the error:\n%s", text)
	}

	cluster.Hosts[1].Kill()
	first.WaitUntil(`grep -qx failure-tolerance=0 $M/.lockfs/status`)
	first.MustRun(`check-jobs $M`)
	if text := server.takeMessage(t); !strings.Contains(text, "The voter "+harness.HostName(1)+" is down") {
		t.Errorf("the message does not name the dead voter:\n%s", text)
	}

	// Without a quorum the pings stop, which is what triggers the dead man's switch.
	first.MustRun(`echo >$M/check-jobs`)
	cluster.Hosts[2].Kill()
	first.MustRun(`! ` + mustReplace(t, line, "--retry-failed", "--retry-failed -w 1"))
	if got := server.take(); len(got) != 0 {
		t.Errorf("requests without a quorum = %q, want none", got)
	}

	// A check that started before the outage sees only healthy jobs, but that information may be
	// out of date.
	first.WaitUntil(`grep -q ^contact-lost= $M/.lockfs/status`)
	first.MustExit(74, `lockfs jobs --check $M/good`)
	first.MustExit(74, `lockfs jobs --history $M/good`)
	first.MustExit(74, `lockfs jobs --output $M/good`)
	first.MustRun(`check-jobs $M/good`)
	if text := server.takeMessage(t); !strings.Contains(text, "no contact") {
		t.Errorf("the message of a host without contact does not say so:\n%s", text)
	}
}
