package run

import (
	"errors"
	"strings"
	"time"
	"unicode"

	"github.com/spf13/pflag"

	"github.com/lockfs/lockfs/cmd/internal/exit"
	"github.com/lockfs/lockfs/cmd/internal/run/internal/period"
	"github.com/lockfs/lockfs/cmd/internal/supervise"
	"github.com/lockfs/lockfs/fs/duration"
	"github.com/lockfs/lockfs/lockd/job"
)

// A schedule holds --once-per and the flags that depend on it.
type schedule struct {
	period        period.Period // zero without --once-per
	startingAt    *string       // nil without --starting-at
	overdueAfter  time.Duration // 0 means two periods
	retriesFailed bool
	keepsOutput   bool
	skipCode      int                // the exit code after another call's success: that of -E, or else 0
	capture       *supervise.Capture // nil without --keep-output
	zone          *time.Location
}

func (s *schedule) register(f *pflag.FlagSet) {
	f.Func("once-per", "start CMD at most once per `PERIOD` across the cluster: 5m, 1h, 1d, 1w, month", func(text string) (err error) {
		s.period, err = period.Parse(text)
		return err
	})
	f.Func("starting-at", "start each period at `TIME`: 23:00, 'Sun 23:00', '15 23:00'", func(text string) error {
		s.startingAt = &text
		return nil
	})
	f.BoolVar(&s.retriesFailed, "retry-failed", false, "run CMD again if this period's run failed or was interrupted")
	f.BoolVar(&s.keepsOutput, "keep-output", false, "store the end of CMD's output if it does not succeed")
	f.Func("overdue-after", "report the job as overdue `DURATION` after its last success ended (default: two periods)", func(text string) (err error) {
		s.overdueAfter, err = duration.Parse(text)
		if err != nil || s.overdueAfter <= 0 || !strings.ContainsFunc(text, unicode.IsLetter) {
			return errors.New("expected a duration with a unit, such as 36h or 4d")
		}
		return nil
	})
}

// checkSchedule rejects flags that conflict with --once-per or require it, and finishes setting up
// the schedule.
func (o *options) checkSchedule(hasCommand bool) error {
	s := &o.schedule
	hasScheduleFlag := s.startingAt != nil || s.retriesFailed || s.overdueAfter != 0
	switch {
	case s.period.IsZero() && hasScheduleFlag:
		return exit.Usagef("run", "--starting-at, --retry-failed and --overdue-after need --once-per")
	case s.period.IsZero() && s.keepsOutput:
		return exit.Usagef("run", "--keep-output needs --once-per")
	case s.period.IsZero():
		return nil
	case !o.isAlwaysExclusive():
		return exit.Usagef("run", "--once-per always locks in EX: omit other modes, --expedite, --altpr and --altcw")
	case o.unlock || o.slots > 0 || o.byteRange.isWanted || o.isPersistent() || o.isAdoption() || o.reentrant:
		return exit.Usagef("run", "--once-per cannot be combined with -u, --slots, --fcntl, --persistent, --adopt or --reentrant")
	case s.retriesFailed && (o.noFork || o.onLoss == 0):
		return exit.Usagef("run", "--retry-failed cannot be combined with -F or --on-loss ignore, because a retry could overlap with the previous run")
	case s.keepsOutput && o.noFork:
		return exit.Usagef("run", "--no-fork leaves no process to carry out --keep-output: omit one of them")
	case !hasCommand:
		return exit.Usagef("run", "--once-per needs PATH and CMD")
	}
	if s.keepsOutput {
		s.capture = &supervise.Capture{Limit: job.MaxOutput}
	}
	return s.resolveCalendar()
}

// resolveCalendar loads the time zone and applies --starting-at.
func (s *schedule) resolveCalendar() (err error) {
	s.zone, err = period.Zone()
	if err != nil {
		return &exit.Error{Op: "run", What: err.Error(), Do: "correct the name, because --once-per follows that zone", Code: exit.Usage}
	}
	if s.startingAt != nil {
		s.period, err = s.period.StartingAt(*s.startingAt)
		if err != nil {
			return exit.Usagef("run", "--starting-at %q: %v", *s.startingAt, err)
		}
	}
	return nil
}

func (s *schedule) now() time.Time { return time.Now().In(s.zone) }
