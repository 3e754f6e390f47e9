package run

import (
	"errors"
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/pflag"
	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/cmd/internal/input"
	"github.com/lockfs/lockfs/fs/client"
	"github.com/lockfs/lockfs/fs/duration"
	"github.com/lockfs/lockfs/lockd/queue"
)

// This file implements pflag.Value for the flags that have their own syntax.

type modeFlag struct{ o *options }

func (f modeFlag) Type() string   { return "MODE" }
func (f modeFlag) String() string { return "" }

func (f modeFlag) Set(s string) error {
	mode, ok := queue.ParseMode(s)
	if !ok {
		return fmt.Errorf("expected nl, cr, cw, pr, pw or ex")
	}
	f.o.hasModeFlag = true
	return f.o.setMode(mode)
}

// fixedMode is a boolean flag, such as -s, that selects one particular lock mode.
type fixedMode struct {
	o *options
	m queue.Mode
}

func (f fixedMode) Type() string     { return "bool" }
func (f fixedMode) String() string   { return "false" }
func (f fixedMode) IsBoolFlag() bool { return true }

func (f fixedMode) Set(s string) error {
	if isSet, err := input.Bool(s); !isSet {
		return err
	}
	return f.o.setMode(f.m)
}

type slotsFlag struct{ n *int }

func (f slotsFlag) Type() string { return "N" }

func (f slotsFlag) String() string {
	if f.n == nil || *f.n == 0 {
		return ""
	}
	return strconv.Itoa(*f.n)
}

func (f slotsFlag) Set(s string) error {
	n, err := strconv.Atoi(s)
	if err != nil || n < 1 || n > client.MaxSlots {
		return fmt.Errorf("expected a number from 1 to %d", client.MaxSlots)
	}
	*f.n = n
	return nil
}

type lossFlag struct{ o *options }

func (f lossFlag) Type() string { return "SIGNAL" }

func (f lossFlag) String() string {
	if f.o == nil {
		return ""
	}
	if f.o.onLoss == 0 {
		return "ignore"
	}
	return strings.TrimPrefix(unix.SignalName(f.o.onLoss), "SIG")
}

func (f lossFlag) Set(s string) error {
	if strings.EqualFold(s, "ignore") {
		f.o.onLoss = 0
		return nil
	}
	return signalFlag{&f.o.onLoss}.Set(s)
}

type signalFlag struct{ sig *unix.Signal }

func (f signalFlag) Type() string { return "SIGNAL" }

func (f signalFlag) String() string {
	if f.sig == nil || *f.sig == 0 {
		return ""
	}
	return strings.TrimPrefix(unix.SignalName(*f.sig), "SIG")
}

func (f signalFlag) Set(s string) error {
	sig, ok := parseSignal(s)
	if !ok {
		return fmt.Errorf("no such signal")
	}
	*f.sig = sig
	return nil
}

// parseSignal parses a signal as kill(1) does: USR1, SIGUSR1, usr1 or 10.
func parseSignal(s string) (unix.Signal, bool) {
	if n, err := strconv.Atoi(s); err == nil {
		return unix.Signal(n), n > 0 && n < 65
	}
	name := strings.ToUpper(s)
	if !strings.HasPrefix(name, "SIG") {
		name = "SIG" + name
	}
	sig := unix.SignalNum(name)
	return sig, sig != 0
}

// Seconds is a duration flag that accepts fractional seconds, like flock(1), or a duration with
// units.
type Seconds time.Duration

func (s *Seconds) Type() string   { return "SECONDS" }
func (s *Seconds) String() string { return "" }

func (s *Seconds) Set(text string) error {
	d, err := parseWait(text)
	*s = Seconds(d)
	return err
}

// Millis returns the duration as a poll(2) timeout, capped at about 24 days.
func (s Seconds) Millis() int { return int(min(time.Duration(s).Milliseconds(), math.MaxInt32)) }

// longestWait is the timeout that is used if the value of -w is too large for a time.Duration.
const longestWait = 100 * 365 * 24 * time.Hour

// waitFlag implements -w, whose value is parsed by the [Seconds] type. Zero means "do not wait".
type waitFlag struct {
	w     *WaitFlags
	flags *pflag.FlagSet
}

func (f waitFlag) Type() string { return "SECONDS" }

func (f waitFlag) String() string {
	if f.w == nil || f.w.Limit == 0 {
		return ""
	}
	return f.w.Limit.String()
}

func (f waitFlag) Set(s string) error {
	d, err := parseWait(s)
	if seconds, isNumber := parseLikeC(s); err != nil && isNumber && seconds > -1e-6 {
		// Scripts pass 9999999999 to mean no limit. flock(1) also accepts tiny negative values,
		// because it truncates to microseconds.
		d, err = time.Duration(min(max(seconds, 0), longestWait.Seconds())*float64(time.Second)), nil
	}
	if err != nil {
		return err
	}
	isNonblocking := f.w.NoWait && (f.flags.Changed("nonblock") || f.flags.Changed("nb"))
	f.w.Limit, f.w.NoWait = d, isNonblocking || d == 0
	return nil
}

// parseLikeC parses a finite number as strtod(3) does. Unlike Go's parser, it accepts a hexadecimal
// number without an exponent, such as 0x1.8.
func parseLikeC(s string) (n float64, ok bool) {
	s = strings.ToLower(strings.TrimSpace(s))
	if strings.Contains(s, "x") && !strings.Contains(s, "p") {
		s += "p0"
	}
	n, err := strconv.ParseFloat(s, 64)
	return n, err == nil && !math.IsInf(n, 0)
}

// parseWait parses a non-negative duration.
func parseWait(s string) (time.Duration, error) {
	d, err := duration.Parse(s)
	if d < 0 {
		return 0, errors.New("expected seconds or a duration that is not negative")
	}
	return d, err
}
