package job

import (
	"bytes"
	"errors"
	"math"
	"strings"
	"testing"
	"time"
)

func finishedRun(days time.Duration, host string, exitCode int) Run {
	r := Record{Start: Start{startOn(days).StartTime, host}, Token: math.MaxUint64 - uint64(days)}
	r.Finish(r.StartTime.Add(time.Hour), exitCode)
	return r.Run(Unknown)
}

func TestHistoryKeepsTheNewestRunsThatFit(t *testing.T) {
	for host, want := range map[string]int{"host1": MaxRuns, strings.Repeat("h", 250): 11} {
		var h History
		for days := range time.Duration(40) {
			r := finishedRun(days, host, 255)
			text, err := h.With(r).With(r).Text()
			if err != nil {
				t.Fatal(err)
			}
			if h, err = ParseHistory(text); err != nil {
				t.Fatalf("day %d: %v", days, err)
			}
		}
		if len(h) != want || !h[0].StartTime.Equal(startOn(39).StartTime) || !h[1].StartTime.Equal(startOn(38).StartTime) {
			t.Errorf("history has %d runs, want %d from day 39 backward: %v", len(h), want, h)
		}
	}
}

func TestRetryInTheSameSecondIsAnotherRun(t *testing.T) {
	first, second := finishedRun(0, "host1", 3), finishedRun(0, "host1", 3)
	second.Token--
	if h := (History{}).With(first).With(second); len(h) != 2 {
		t.Errorf("history = %v, want two runs", h)
	}
}

func TestFinishingARunDoesNotGrowItsRecord(t *testing.T) {
	for _, exitCode := range []int{0, 255} {
		r := File{}.NextRecord("1d", startOn(0), day)
		before := len(textOf(r))
		if r.Finish(r.StartTime.Add(time.Hour), exitCode); len(textOf(r)) >= before {
			t.Errorf("exit code %d: the record grows from %d to %d bytes", exitCode, before, len(textOf(r)))
		}
	}
}

func TestOverdueCountsFromTheEndOfASuccess(t *testing.T) {
	r := File{}.NextRecord("1d", startOn(0), day)
	old := r // finished as version 0.6 would, without restarting the overdue timer
	old.End, old.ExitCode = monday.Add(5*time.Hour), new(0)
	r.Finish(old.End, 0)
	for _, r := range []Record{r, old} {
		f := File{Value: r.Value(), Attribute: textOf(r)}
		if got := f.Status().Overdue; !got.Equal(old.End.Add(day)) {
			t.Errorf("overdue at %v, want a day after %v", got, old.End)
		}
	}
}

func TestMalformedAttributesAreRefused(t *testing.T) {
	const start = `"started":"2027-02-01T03:00:00Z",`
	for _, run := range []string{
		"ok", "null", "{}", `{` + start + `"state":"failed"}`, `{` + start + `"state":"\u001b[2J"}`, `{` + start + `"state":"running"}`,
		`{` + start + `"state":"unknown","host":"\u001b[2J"}`, `{"started":"2020-01-01T00:00:00+24:00","state":"unknown"}`,
	} {
		f := File{}.begin(startOn(0)).end(3)
		f.History = []byte("[" + run + "]")
		if h, err := f.Runs(); !errors.Is(err, ErrHistory) || len(h) != 1 || h[0].Outcome != Failed {
			t.Errorf("Runs with history %s = %v, %v; want only the last run and ErrHistory", f.History, h, err)
		}
		if _, err := ParseOutput([]byte(run + "\ntext")); !errors.Is(err, ErrOutput) {
			t.Errorf("ParseOutput with header %s: %v, want ErrOutput", run, err)
		}
	}
}

func FuzzHistoryAndOutput(f *testing.F) {
	text, _ := History{finishedRun(0, "host1", 3)}.Text()
	f.Add(text)
	f.Add([]byte("\n\x00\xff\r\n"))
	f.Fuzz(func(t *testing.T, text []byte) {
		if h, err := ParseHistory(text); err == nil {
			again, _ := h.Text()
			if _, err := ParseHistory(again); err != nil {
				t.Errorf("history %q is re-encoded as %q, which does not parse: %v", text, again, err)
			}
		}
		tail := text[:min(len(text), MaxOutput)]
		stored, _ := Output{Run: finishedRun(0, "host1", 3), Bytes: tail}.Text()
		if o, err := ParseOutput(stored); err != nil || !bytes.Equal(o.Bytes, tail) {
			t.Errorf("output %q becomes %q: %v", tail, o.Bytes, err)
		}
	})
}
