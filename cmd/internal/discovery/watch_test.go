package discovery

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"
	"unicode"

	"github.com/lockfs/lockfs/fs/client"
	"github.com/lockfs/lockfs/tests/support/faketime"
)

// A watchStep is an update that arrives at a given second. The value "?" stands for an outage.
type watchStep struct {
	second int
	value  string
}

// playWatch returns the calls of a command that takes two seconds and fails for the value "bad", and
// the messages, during one minute.
func playWatch(t *testing.T, steps ...watchStep) (calls []string, messages string) {
	return playWatchWithInterval(t, defaultInterval, steps...)
}

func playWatchWithInterval(t *testing.T, interval time.Duration, steps ...watchStep) (calls []string, messages string) {
	var stderr strings.Builder
	faketime.Test(t, func(t *testing.T) {
		start := time.Now()
		w := watcher{path: "a", stderr: &stderr, format: formatLines, hasCommand: true, interval: interval}
		w.deliver = func(_ context.Context, text []byte) error {
			value := strings.Fields(string(text))[1]
			calls = append(calls, fmt.Sprint(time.Since(start), " ", value))
			time.Sleep(2 * time.Second)
			if value == "bad" {
				return commandError{text: "it failed"}
			}
			return nil
		}

		updates := make(chan update, 1)
		go func() {
			for _, step := range steps {
				time.Sleep(time.Until(start.Add(time.Duration(step.second) * time.Second)))
				if step.value == "?" {
					replace(updates, update{outage: client.ErrDisconnected})
				} else {
					replace(updates, update{state: state{entries: []entry{{name: "a", value: step.value}}}})
				}
			}
		}()
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if err := w.run(ctx, updates); err != nil {
			t.Error(err)
		}
	})
	return calls, stderr.String()
}

func TestWhenWatchRunsItsCommand(t *testing.T) {
	for name, test := range map[string]struct {
		steps []watchStep
		want  []string
	}{
		"changes are merged":           {[]watchStep{{0, "1"}, {1, "2"}, {1, "3"}}, []string{"0s 1", "2s 3"}},
		"a state is not repeated":      {[]watchStep{{0, "1"}, {1, "2"}, {1, "1"}, {5, "?"}, {9, "1"}}, []string{"0s 1"}},
		"retries back off":             {[]watchStep{{0, "bad"}}, []string{"0s bad", "3s bad", "7s bad", "13s bad", "23s bad", "35s bad", "47s bad", "59s bad"}},
		"a failure is undone":          {[]watchStep{{0, "1"}, {5, "bad"}, {6, "1"}}, []string{"0s 1", "5s bad", "7s 1"}},
		"an outage suspends retries":   {[]watchStep{{0, "bad"}, {1, "?"}, {58, "bad"}}, []string{"0s bad", "58s bad"}},
		"an outage cancels the change": {[]watchStep{{0, "1"}, {1, "2"}, {1, "?"}, {9, "3"}}, []string{"0s 1", "9s 3"}},
	} {
		if calls, _ := playWatch(t, test.steps...); !slices.Equal(calls, test.want) {
			t.Errorf("%s: calls = %q, want %q", name, calls, test.want)
		}
	}
}

func TestWatchMergesABurstButNotASingleChange(t *testing.T) {
	steps := []watchStep{{0, "1"}, {3, "2"}, {6, "3"}, {9, "4"}, {30, "5"}, {33, "6"}, {36, "5"}}
	want := []string{"0s 1", "10s 4", "30s 5"}
	if calls, _ := playWatchWithInterval(t, 10*time.Second, steps...); !slices.Equal(calls, want) {
		t.Errorf("calls = %q, want %q", calls, want)
	}
}

func TestWatchReportsEachOutageOnce(t *testing.T) {
	_, messages := playWatch(t, watchStep{0, "?"}, watchStep{1, "?"}, watchStep{2, "1"}, watchStep{9, "?"})
	if count := strings.Count(messages, "; waiting\n"); count != 2 {
		t.Errorf("two outages were reported %d times:\n%s", count, messages)
	}
}

// FuzzFormats checks that an entry is one line of two fields, and that both formats can be decoded.
func FuzzFormats(f *testing.F) {
	f.Add("web1", "10.0.0.1:80\n")
	f.Add("a b\nc", "1\nforged 2\n\n")
	f.Add("\xff\\x20\"", "\\n\r\x00\x1b[A\u0085\u2028\u202e\xc3")
	f.Fuzz(func(t *testing.T, name, value string) {
		s := state{entries: []entry{{name: name, value: value}}}
		line := strings.TrimSuffix(string(formatLines(s)), "\n")
		if strings.ContainsFunc(line, func(r rune) bool { return !unicode.IsPrint(r) }) {
			t.Fatalf("the line %q has an unprintable character", line)
		}
		nameField, valueField, _ := strings.Cut(line, " ")
		gotName, nameErr := unescape(nameField)
		gotValue, valueErr := unescape(valueField)
		if err := errors.Join(nameErr, valueErr); err != nil || gotName != name || gotValue != strings.TrimSuffix(value, "\n") {
			t.Errorf("the line %q decodes to %q, %q, %v", line, gotName, gotValue, err)
		}

		var decoded []jsonEntry
		if err := json.Unmarshal(formatJSON(s), &decoded); err != nil {
			t.Fatal(err)
		}
		if e := decoded[0]; exact(e.Name, e.NameBytes) != name || exact(e.Value, e.ValueBytes) != value {
			t.Errorf("the JSON decodes to %+v", e)
		}
	})
}

func unescape(field string) (string, error) {
	return strconv.Unquote(`"` + strings.ReplaceAll(field, `"`, `\"`) + `"`)
}

func exact(text string, bytes []byte) string {
	if bytes != nil {
		return string(bytes)
	}
	return text
}
