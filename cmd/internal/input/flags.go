// Package input parses flags, environment variables and files leniently, in the forms that people
// actually type and save. It accepts input that is unambiguous. It rejects ambiguous input with an
// explanation, and never guesses.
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

// AcceptAsTyped makes flags of pflag's built-in types accept a more lenient syntax; see
// duration.Parse, Bool, wholeNumber and Path. It is idempotent.
func AcceptAsTyped(flags *pflag.FlagSet) {
	flags.VisitAll(func(f *pflag.Flag) {
		if !strings.HasPrefix(fmt.Sprintf("%T", f.Value), "*pflag.") {
			return // our own flag types define their own syntax, even if Type returns "bool"
		}
		if normalize := normalizerOf(f); normalize != nil {
			f.Value = typedValue{f.Value, normalize}
			if f.DefValue == "0s" {
				// pflag omits a default of "0s" from the help only for its own duration type.
				f.DefValue = "0"
			}
		}
	})
}

// typedValue wraps a pflag.Value, and normalizes the user's text before passing it to Set.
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
	// Test for IsBoolFlag, because a flag may report its type as "bool" and still accept other
	// values.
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

// IsPath reports whether a flag takes a path, that is, whether its usage text names the value FILE
// or DIR.
func IsPath(f *pflag.Flag) bool {
	name, _ := pflag.UnquoteUsage(f)
	return f.Value.Type() == "string" && (name == "FILE" || name == "DIR")
}

var integerType = regexp.MustCompile(`^u?int[0-9]*$`)

// Bool parses true, yes, on or 1, and their opposites, ignoring case.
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

// wholeNumber normalizes an integer for pflag: 010 becomes 10, which pflag would otherwise read as
// octal, and 1e6 becomes 1000000. It leaves 1,000 and 1.000 for pflag to reject, because they could
// mean either one or a thousand.
func wholeNumber(text string) (string, error) {
	text = strings.TrimSpace(text)
	if n, err := strconv.ParseFloat(text, 64); err == nil && exponentForm.MatchString(text) && n == math.Trunc(n) {
		return strconv.FormatFloat(n, 'f', 0, 64), nil
	}
	// This also normalizes +3 and -0, which an unsigned flag would reject.
	if n, err := strconv.ParseInt(text, 10, 64); err == nil {
		return strconv.FormatInt(n, 10), nil
	}
	return leadingZeros.ReplaceAllString(text, "$1$2"), nil
}

// List splits each item of a list flag at whitespace, and drops empty items.
func List(items []string) []string { return strings.Fields(strings.Join(items, " ")) }
