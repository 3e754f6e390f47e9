// Package monitoring tests the files in examples/monitoring with promtool, and checks them and the
// manual's monitoring page against a real daemon.
package monitoring

import (
	"encoding/json"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/lockfs/lockfs/tests/support/fixture"
	"github.com/lockfs/lockfs/tests/support/harness"
)

func TestMain(m *testing.M) { harness.Main(m, nil) }

const examples = "../../../examples/monitoring"

// mustCheck runs promtool, and fails the test if it reports a problem.
func mustCheck(t *testing.T, args ...string) {
	t.Helper()
	fixture.NeedPrograms(t, "promtool")
	if out, err := exec.Command("promtool", args...).CombinedOutput(); err != nil {
		t.Errorf("promtool %s: %v\n%s", strings.Join(args, " "), err, out)
	}
}

func readExample(t *testing.T, name string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(examples, name))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// TestAlerts validates the example configuration and runs the unit tests of its alerting rules.
// Each alert must have a test that fires it, and must refer to a section of the manual.
func TestAlerts(t *testing.T) {
	mustCheck(t, "check", "config", filepath.Join(examples, "prometheus.yml"))
	mustCheck(t, "test", "rules", filepath.Join(examples, "alerts_test.yml"))

	tests := readExample(t, "alerts_test.yml")
	section := regexp.MustCompile(`See lockfs help (\w+) ([\w-]+)`)
	alerts := strings.Split(readExample(t, "alerts.yml"), "- alert: ")[1:]
	if len(alerts) == 0 {
		t.Fatal("there are no alerts")
	}
	for _, alert := range alerts {
		name, _, _ := strings.Cut(alert, "\n")
		if !strings.Contains(tests, "alertname: "+name+"\n") {
			t.Errorf("no test fires %s", name)
		}
		if found := section.FindStringSubmatch(strings.Join(strings.Fields(alert), " ")); found == nil {
			t.Errorf("%s names no section of the manual", name)
		} else if out, err := exec.Command(harness.Binary(), "help", found[1], found[2]).CombinedOutput(); err != nil {
			t.Errorf("%s names a section that cannot be printed: %v\n%s", name, err, out)
		}
	}
}

// scrapeDaemon starts a daemon with a certificate, and returns its metrics in Prometheus's text
// format.
func scrapeDaemon(t *testing.T) string {
	t.Helper()
	keys := t.TempDir()
	file := func(name string) string { return filepath.Join(keys, name) }
	for _, args := range [][]string{
		{"cert", "ca", "--dir", keys},
		{"cert", "host", "a", "--address", "127.0.0.1", "--dir", keys, "--ca", file("ca.pem"), "--ca-key", file("ca-key.pem")},
	} {
		if out, err := exec.Command(harness.Binary(), args...).CombinedOutput(); err != nil {
			t.Fatalf("lockfs %v: %v\n%s", args, err, out)
		}
	}

	d := harness.Prepare(t, harness.Options{Views: []string{"lock"}, Args: []string{
		"--name", "a", "--http", "127.0.0.1:0", "--tls-ca", file("ca.pem"), "--tls-cert", file("a.pem"), "--tls-key", file("a-key.pem"),
	}})
	d.Start()
	address := regexp.MustCompile(`msg=HTTP address=(\S+)`).FindStringSubmatch(d.Log())
	if address == nil {
		t.Fatalf("the log does not say where the daemon listens:\n%s", d.Log())
	}

	client := http.Client{Timeout: time.Minute}
	answer, err := client.Get("http://" + address[1] + "/metrics")
	if err != nil {
		t.Fatal(err)
	}
	defer answer.Body.Close()
	text, err := io.ReadAll(answer.Body)
	if err != nil || answer.StatusCode != http.StatusOK {
		t.Fatalf("GET /metrics: %d %v\n%s", answer.StatusCode, err, text)
	}
	return string(text)
}

// The subset of the `promtool test rules` file format that these tests need.
type (
	ruleTests struct {
		Tests []ruleTest `json:"tests"`
	}
	ruleTest struct {
		Interval string      `json:"interval"`
		Series   []series    `json:"input_series"`
		Queries  []queryTest `json:"promql_expr_test"`
	}
	series struct {
		Series string `json:"series"`
		Values string `json:"values"`
	}
	queryTest struct {
		Query string `json:"expr"` // must have no result
		Time  string `json:"eval_time"`
	}
)

// scrapedSeries converts one scrape into the series that Prometheus would have after scraping the
// same values from two hosts for an hour.
func scrapedSeries(t *testing.T, metrics string) []series {
	t.Helper()
	var all []series
	for _, instance := range []string{"10.0.0.1:7422", "10.0.0.2:7422"} {
		target := `job="lockfs",instance="` + instance + `"}`
		all = append(all, series{"up{" + target, "1x60"})
		for line := range strings.Lines(metrics) {
			if strings.HasPrefix(line, "#") {
				continue
			}
			at := strings.LastIndexByte(line, ' ')
			value, err := strconv.ParseFloat(strings.TrimSpace(line[at+1:]), 64)
			if err != nil {
				t.Fatalf("%v in %q", err, line)
			}
			name, labels, hasLabels := strings.Cut(line[:at], "{")
			if hasLabels {
				labels = strings.TrimSuffix(labels, "}") + ","
			}
			all = append(all, series{name + "{" + labels + target, strconv.FormatFloat(value, 'f', -1, 64) + "x60"})
		}
	}
	return all
}

// dashboardQueries returns the queries of all panels and variables of the dashboard, as Grafana
// would send them.
func dashboardQueries(t *testing.T) []string {
	t.Helper()
	var dashboard struct {
		Panels []struct {
			Title   string
			Targets []struct{ Expr string }
		}
		Templating struct {
			List []struct{ Definition string }
		}
	}
	if err := json.Unmarshal([]byte(readExample(t, "dashboard.json")), &dashboard); err != nil {
		t.Fatalf("dashboard.json: %v", err)
	}

	variables := strings.NewReplacer("$job", "lockfs", "$__rate_interval", "5m")
	var queries []string
	for _, p := range dashboard.Panels {
		if len(p.Targets) == 0 {
			t.Errorf("the panel %q has no query", p.Title)
		}
		for _, target := range p.Targets {
			queries = append(queries, variables.Replace(target.Expr))
		}
	}
	if len(queries) == 0 {
		t.Fatal("the dashboard has no queries")
	}
	for _, v := range dashboard.Templating.List {
		if metric, ok := strings.CutPrefix(v.Definition, "label_values("); ok {
			metric, _, _ = strings.Cut(metric, ",")
			queries = append(queries, metric)
		}
	}
	return queries
}

// selector matches a daemon metric in a query or series, including its labels.
var selector = regexp.MustCompile(`\b(lockfs|process|go)_\w+(\{[^}]*\})?`)

// TestQueriesHaveResults runs the dashboard's queries against a real daemon's metrics. Each query
// must be valid and return a result. The same goes for every metric selector that appears in the
// dashboard, in the alerting rules, or in the tests for those rules.
func TestQueriesHaveResults(t *testing.T) {
	queries := dashboardQueries(t)
	for _, text := range append(slices.Clone(queries), readExample(t, "alerts.yml"), readExample(t, "alerts_test.yml")) {
		queries = append(queries, selector.FindAllString(text, -1)...)
	}
	slices.Sort(queries)

	test := ruleTest{Interval: "1m", Series: scrapedSeries(t, scrapeDaemon(t))}
	for _, query := range slices.Compact(queries) {
		test.Queries = append(test.Queries, queryTest{"absent(" + query + ")", "1h"})
	}

	text, err := json.Marshal(ruleTests{[]ruleTest{test}})
	if err != nil {
		t.Fatal(err)
	}
	file := filepath.Join(t.TempDir(), "queries.yml") // JSON is YAML too
	if err := os.WriteFile(file, text, 0o600); err != nil {
		t.Fatal(err)
	}
	mustCheck(t, "test", "rules", file)
}
