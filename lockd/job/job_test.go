package job

import (
	"bytes"
	"errors"
	"strings"
	"testing"
	"time"
)

const day = 24 * time.Hour

var monday = time.Date(2027, 2, 1, 3, 0, 0, 0, time.FixedZone("", 3600))

func startOn(days time.Duration) Start { return Start{monday.Add(days * day), "host1"} }

func textOf(r Record) []byte {
	text, _ := r.Text() // an error leaves no record, which the tests detect
	return text
}

// These helpers apply the steps of a run to a File, in the order that `lockfs run` takes them.

func (f File) announce(s Start) File {
	r := f.NextRecord("1d", s, 2*day)
	r.Token = f.Generation + 1
	f.Attribute = textOf(r)
	return f
}

func (f File) begin(s Start) File {
	return File{Value: s.Value(), Generation: f.Generation + 1, Attribute: f.announce(s).Attribute}
}

func (f File) end(exitCode int) File {
	r, _ := ParseRecord(f.Attribute)
	if f.Generation != r.PreviousGeneration {
		r.Previous = nil
	}
	r.Finish(r.StartTime, exitCode)
	f.Attribute = textOf(r)
	return f
}

func (f File) locked() File           { f.IsLocked = true; return f }
func (f File) keyed() File            { f.IsLocked, f.IsKeyed = true, true; return f }
func (f File) killed() File           { f.IsInvalid = true; return f }
func (f File) with(value []byte) File { f.Value = value; f.Generation++; f.IsInvalid = false; return f }

func (f File) reset() File {
	r, _ := ParseRecord(f.Attribute)
	r.ResetTime = r.StartTime.Add(time.Hour)
	f.Attribute = textOf(r)
	return f.with([]byte(ResetValue))
}

func TestJobStateInEachScenario(t *testing.T) {
	first := File{}.begin(startOn(0))
	good := first.end(0)
	for name, c := range map[string]struct {
		file       File
		outcome    State
		overdueDay time.Duration
	}{
		"first run":                  {first.locked(), Running, 2},
		"success":                    {good, OK, 2},
		"second success":             {good.begin(startOn(1)).end(0), OK, 3},
		"failure":                    {good.begin(startOn(1)).end(3), Failed, 2},
		"hangs, and never succeeded": {first.end(3).begin(startOn(1)).locked(), Running, 2},
		"killed":                     {good.begin(startOn(1)).killed(), Interrupted, 2},
		"killed, and locked again":   {first.killed().locked(), Interrupted, 2},
		"keyed, during an outage":    {first.killed().keyed(), Running, 2},
		"starting, with an old mark": {good.announce(startOn(1)).killed().locked(), Running, 2},
		"killed before the value":    {good.announce(startOn(1)).killed(), Interrupted, 2},
		"killed after the end":       {good.killed(), OK, 2},
		"program is missing":         {good.announce(startOn(1)).end(69), Failed, 2},
		"program was always missing": {File{}.announce(startOn(0)).end(69), Failed, 2},
		"unlocked early, or -F":      {good.begin(startOn(1)), Unknown, 3},
		"run by 0.5":                 {good.with(startOn(5).Value()).killed(), Unknown, 7},
		"run after one by 0.5":       {good.with(startOn(5).Value()).begin(startOn(6)).locked(), Running, 7},
		"other host, same second":    {good.with(Start{monday, "host2"}.Value()), Unknown, 2},
		"emptied":                    {first.end(3).with(nil), Failed, 2},
		"reset":                      {first.end(3).reset(), Unknown, 2},
		"reset, but never started":   {File{}.announce(startOn(0)).end(69).reset(), Unknown, 2},
		"emptied by the job":         {good.begin(startOn(4)).with(nil).end(0), OK, 6},
		"killed, and emptied":        {first.killed().with(nil), Interrupted, 2},
		"foreign value":              {good.with([]byte("4711")), Unknown, 2},
	} {
		s, due := c.file.Status(), monday.Add(c.overdueDay*day)
		late := Overdue
		if c.outcome.IsFailure() {
			late = c.outcome
		}
		if before, after := s.State(due), s.State(due.Add(time.Second)); before != c.outcome || after != late {
			t.Errorf("%s: %s, then %s; want %s, then %s\n%s", name, before, after, c.outcome, late, c.file.Attribute)
		}
	}
}

func TestLastStartSurvivesEmptyingTheValue(t *testing.T) {
	good := File{}.begin(startOn(0)).end(0)
	for name, c := range map[string]struct {
		file File
		want time.Time
	}{
		"finished":                     {good, monday},
		"killed":                       {File{}.begin(startOn(0)).killed(), monday},
		"emptied every day":            {good.with(nil).begin(startOn(1)), monday.Add(day)},
		"program is missing":           {good.announce(startOn(1)).end(69), monday},
		"program is missing, emptied":  {good.with(nil).announce(startOn(1)).end(69), monday},
		"program was always missing":   {File{}.announce(startOn(0)).end(69), time.Time{}},
		"reset":                        {good.reset(), time.Time{}},
		"program is missing, if reset": {good.reset().announce(startOn(0)).end(69), time.Time{}},
		"started after a reset":        {good.reset().begin(startOn(0)), monday},
	} {
		for _, f := range []File{c.file, c.file.with(nil)} {
			if got, err := f.LastStart(); err != nil || !got.StartTime.Equal(c.want) {
				t.Errorf("%s, with the value %q: last start = %v, %v; want %v", name, f.Value, got.StartTime, err, c.want)
			}
		}
	}

	killed := good.with(nil).announce(startOn(1)).killed()
	if got, _ := killed.LastStart(); !got.StartTime.Equal(monday) {
		t.Errorf("a run that was killed before it wrote the value has the last start %v, want %v", got.StartTime, monday)
	}
}

func TestBadAttributeIsUnknown(t *testing.T) {
	f := File{}.begin(startOn(0)).end(0)
	good := string(f.Attribute)
	with := func(pair string) string { return strings.TrimSuffix(good, "}") + "," + pair + "}" }
	for _, text := range []string{
		"", "ok", "null", with(`"period":"\u001b[2J"`), with("\"period\":\"\xff\""), with("\"note\":\"\x1b[2J\""),
		with(`"note":"` + strings.Repeat("x", MaxText) + `"`), with(`"exit":null`), with(`"exit":"no"`),
		with(`"overdue":"2020-01-01T00:00:00Z"`), with(`"last-success":"2020-01-01T00:00:00+24:00"`),
	} {
		f.Attribute = []byte(text)
		if s := f.Status(); s.State(monday.Add(9*day)) != Unknown || !s.StartTime.Equal(monday) {
			t.Errorf("status with attribute %q = %+v, want Unknown with the value's start time", text, s)
		}
	}
	if f.Attribute = []byte(with(`"later-key":1`)); f.Status().Outcome != OK {
		t.Error("a key of a later version makes the outcome unknown")
	}
}

func TestParseValueWithHandEditedValues(t *testing.T) {
	if s, err := ParseValue([]byte("\ufeffStarted 2027-02-01t02:00:00z on Alpha\r\n")); err != nil || !s.StartTime.Equal(monday) || s.Host != "Alpha" {
		t.Errorf("ParseValue = %+v, %v; want a start on Monday on host Alpha", s, err)
	}
	for _, value := range []string{"started yesterday", "4711", "started 2020-01-01T00:00:00+24:00 on host1"} {
		if _, err := ParseValue([]byte(value)); !errors.Is(err, ErrNoStart) {
			t.Errorf("ParseValue(%q): %v, want ErrNoStart", value, err)
		}
	}
}

func FuzzParseRecord(f *testing.F) {
	f.Add(File{}.begin(startOn(0)).Attribute)
	f.Add(File{}.begin(startOn(0)).end(0).Attribute)
	f.Fuzz(func(t *testing.T, text []byte) {
		r, ok := ParseRecord(text)
		if !ok {
			return
		}
		if again, ok := ParseRecord(textOf(r)); ok && !bytes.Equal(textOf(again), textOf(r)) {
			t.Errorf("record %q changes to %q in a round trip", textOf(r), textOf(again))
		}
	})
}
