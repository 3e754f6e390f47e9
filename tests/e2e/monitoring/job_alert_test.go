package monitoring

import (
	"bytes"
	"encoding/json"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/lockfs/lockfs/tests/support/fixture"
	"github.com/lockfs/lockfs/tests/support/harness"
)

// TestPrometheusAlertsOnJobs has a real Prometheus scrape a daemon, using the example
// configuration. The job alert must fire for each state that needs attention, reach the
// Alertmanager with a command that lists the jobs, and clear after the next successful run.
func TestPrometheusAlertsOnJobs(t *testing.T) {
	t.Parallel()
	d := harness.Prepare(t, harness.Options{Views: []string{"lock"}, Args: []string{"--http", "127.0.0.1:0"}})
	d.Start()
	address := regexp.MustCompile(`msg=HTTP address=(\S+)`).FindStringSubmatch(d.Log())
	if address == nil {
		t.Fatalf("the log does not say where the daemon listens:\n%s", d.Log())
	}
	alertmanager := startMockServer(t)
	prometheus := startPrometheus(t, address[1], alertmanager.Listener.Addr().String())

	d.MustRunScript(t, `cd $M; job() { $BIN run --once-per month "$@"; }
		job good true; ! job failed false; ! job --ttl 0.5s interrupted sleep 100; job --overdue-after 1ms overdue true`)
	fixture.Eventually(t, "the alert for three states", func() bool {
		return slices.Equal(firingJobStates(t, prometheus), []string{"failed", "interrupted", "overdue"})
	})
	var command []string
	fixture.Eventually(t, "an alert at the Alertmanager that names a command", func() bool {
		command = regexp.MustCompile(`list them with lockfs ([^"]+) /locks`).FindStringSubmatch(strings.Join(alertmanager.take(), ""))
		return command != nil
	})
	if list := d.MustRunScript(t, "$BIN "+command[1]+" $M; test $? = 1"); !strings.Contains(list, "/failed") || strings.Contains(list, "/good") {
		t.Errorf("the alert's command printed:\n%s\nwant only the jobs that need attention", list)
	}

	d.MustRunScript(t, `cd $M
		for job in failed interrupted overdue; do $BIN jobs --reset $job && $BIN run --once-per month $job true || exit; done`)
	fixture.Eventually(t, "the end of the alerts", func() bool { return len(firingJobStates(t, prometheus)) == 0 })
}

// startPrometheus starts a Prometheus that scrapes one target, and returns its address.
func startPrometheus(t *testing.T, target, alertmanager string) (address string) {
	t.Helper()
	fixture.NeedPrograms(t, "prometheus")

	dir := t.TempDir()
	config := readExample(t, "prometheus.yml")
	config = mustReplace(t, config, `(- 10\.0\.0\.\d:7422\s+)+`, "- "+target+"\n")
	config = mustReplace(t, config, `localhost:9093`, alertmanager)
	config = mustReplace(t, config, `scrape_interval: 15s`, "scrape_interval: 1s")
	config = mustReplace(t, config, `evaluation_interval: 15s`, "evaluation_interval: 200ms")
	for name, text := range map[string]string{"prometheus.yml": config, "alerts.yml": readExample(t, "alerts.yml")} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}

	log, err := os.Create(filepath.Join(dir, "log"))
	if err != nil {
		t.Fatal(err)
	}
	defer log.Close()
	cmd := exec.CommandContext(t.Context(), "prometheus", "--config.file=prometheus.yml", "--storage.tsdb.path=data", "--web.listen-address=127.0.0.1:0")
	cmd.Dir, cmd.Stderr, cmd.SysProcAttr = dir, log, &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = cmd.Wait() }) // killed when the test's context is canceled

	listening := regexp.MustCompile(`msg="Listening on".* address=(\S+)`)
	fixture.Eventually(t, "the start of Prometheus", func() bool {
		text, err := os.ReadFile(log.Name())
		if err != nil {
			t.Fatal(err)
		}
		if found := listening.FindSubmatch(text); found != nil {
			address = string(found[1])
		}
		return address != "" && bytes.Contains(text, []byte("Server is ready"))
	})
	return address
}

// firingJobStates returns the job states for which LockfsJobNeedsAttention is firing, sorted.
func firingJobStates(t *testing.T, prometheus string) (states []string) {
	t.Helper()
	time.Sleep(50 * time.Millisecond) // slow down the caller's polling, which costs CPU time
	client := http.Client{Timeout: time.Minute}
	answer, err := client.Get("http://" + prometheus + "/api/v1/alerts")
	if err != nil {
		t.Fatal(err)
	}
	defer answer.Body.Close()
	var result struct {
		Data struct {
			Alerts []struct {
				State  string
				Labels map[string]string
			}
		}
	}
	if err := json.NewDecoder(answer.Body).Decode(&result); err != nil {
		t.Fatal(err)
	}
	for _, a := range result.Data.Alerts {
		if a.Labels["alertname"] == "LockfsJobNeedsAttention" && a.State == "firing" {
			states = append(states, a.Labels["state"])
		}
	}
	slices.Sort(states)
	return states
}
