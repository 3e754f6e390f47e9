// Package input reads flags, variables and files as people type and save them. What has one
// meaning is accepted. What could have two is refused with its cause, and never guessed.
package input

import (
	"errors"
	"fmt"
	"math"
	"regexp"
	"strconv"
	"strings"

	"github.com/spf13/pflag"

	"github.com/lockfs/lockfs/fs/duration"
)

// AcceptAsTyped makes the flags of pflag's own types accept what people type: see duration.Parse,
// Bool, wholeNumber and Path. A second call changes nothing.
func AcceptAsTyped(flags *pflag.FlagSet) {
	flags.VisitAll(func(f *pflag.Flag) {
		if !strings.HasPrefix(fmt.Sprintf("%T", f.Value), "*pflag.") {
			return // a type of this program has its own syntax, even if it calls itself bool
		}
		if normalize := normalizerOf(f); normalize != nil {
			f.Value = typedValue{f.Value, normalize}
			if f.DefValue == "0s" {
				// the help leaves this default out, but knows 0s for its own type only
				f.DefValue = "0"
			}
		}
	})
}

// typedValue is the value of a flag that gets its text in the form that it understands.
type typedValue struct {
	pflag.Value
	normalize func(string) (string, error)
}

func (v typedValue) Set(text string) error {
	text, err := v.normalize(text)
	if err != nil {
		return err
	}
	return v.Value.Set(text)
}

func normalizerOf(f *pflag.Flag) func(string) (string, error) {
	// a flag that only calls its type bool has further values
	_, isBool := f.Value.(interface{ IsBoolFlag() bool })
	switch kind := f.Value.Type(); {
	case kind == "duration":
		return func(text string) (string, error) {
			d, err := duration.Parse(text)
			return d.String(), err
		}
	case isBool:
		return func(text string) (string, error) {
			b, err := Bool(text)
			return strconv.FormatBool(b), err
		}
	case integerType.MatchString(kind):
		return wholeNumber
	case IsPath(f):
		return Path
	}
	return nil
}

// IsPath reports whether the value of a flag is a path: its usage calls it FILE or DIR.
func IsPath(f *pflag.Flag) bool {
	name, _ := pflag.UnquoteUsage(f)
	return f.Value.Type() == "string" && (name == "FILE" || name == "DIR")
}

var integerType = regexp.MustCompile(`^u?int[0-9]*$`)

// Bool parses true, yes, on or 1, and their opposites, in any case.
func Bool(text string) (bool, error) {
	switch strings.ToLower(strings.TrimSpace(text)) {
	case "true", "t", "yes", "y", "on", "1":
		return true, nil
	case "false", "f", "no", "n", "off", "0":
		return false, nil
	}
	return false, errors.New("expected true or false")
}

var (
	leadingZeros = regexp.MustCompile(`^([-+]?)0+([0-9])`)
	exponentForm = regexp.MustCompile(`^[0-9.]+[eE]\+?[0-9]+$`)
)

// wholeNumber rewrites a number for pflag: 010 becomes 10, which pflag would otherwise read as
// octal, and 1e6 becomes 1000000. The flag refuses 1,000 and 1.000, because they may mean one or a
// thousand.
func wholeNumber(text string) (string, error) {
	text = strings.TrimSpace(text)
	if n, err := strconv.ParseFloat(text, 64); err == nil && exponentForm.MatchString(text) && n == math.Trunc(n) {
		return strconv.FormatFloat(n, 'f', 0, 64), nil
	}
	// also +3 and -0, for an unsigned flag
	if n, err := strconv.ParseInt(text, 10, 64); err == nil {
		return strconv.FormatInt(n, 10), nil
	}
	return leadingZeros.ReplaceAllString(text, "$1$2"), nil
}

// List returns the items of a list flag, split at blanks too, without empty ones.
func List(items []string) []string { return strings.Fields(strings.Join(items, " ")) }
