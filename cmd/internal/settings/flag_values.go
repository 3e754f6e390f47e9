package settings

import (
	"errors"
	"log/slog"
	"strings"
)

// levelFlag is a pflag.Value for a log level.
type levelFlag struct{ level *slog.Level }

func (f levelFlag) Type() string { return "LEVEL" }

func (f levelFlag) String() string {
	if f.level == nil {
		return "info"
	}
	return strings.ToLower(f.level.String())
}

func (f levelFlag) Set(s string) error {
	switch strings.ToLower(s) {
	case "debug", "info", "warn", "error":
		return f.level.UnmarshalText([]byte(s))
	case "warning":
		return f.Set("warn")
	}
	return errors.New("expected debug, info, warn or error")
}

// TakeOverMode is the value of --take-over, which makes a new daemon replace the running one in a
// reload.
type TakeOverMode string

// The values of --take-over.
const (
	TakeOverNever     TakeOverMode = ""
	TakeOverRequired  TakeOverMode = "true"       // fail if no daemon is running
	TakeOverIfRunning TakeOverMode = "if-running" // start normally if no daemon is running
)

// Type implements pflag.Value. It returns "bool" because the flag is normally passed without a
// value.
func (m *TakeOverMode) Type() string { return "bool" }

func (m *TakeOverMode) String() string { return string(*m) }

// Set implements pflag.Value.
func (m *TakeOverMode) Set(text string) error {
	switch mode := TakeOverMode(text); mode {
	case TakeOverRequired, TakeOverIfRunning:
		*m = mode
	case "false":
		*m = TakeOverNever
	default:
		return errors.New("expected if-running, or no value")
	}
	return nil
}
