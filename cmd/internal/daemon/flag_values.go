package daemon

import (
	"errors"
	"log/slog"
	"strings"
)

// levelFlag is a flag for a log level.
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
