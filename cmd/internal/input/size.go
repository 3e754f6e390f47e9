package input

import (
	"errors"
	"math"
	"regexp"
	"strconv"
	"strings"
)

// Size is a pflag.Value for a number of bytes with an optional unit, such as 64KiB.
type Size int64

var sizeUnits = []struct {
	name  string
	bytes int64
}{{"TiB", 1 << 40}, {"GiB", 1 << 30}, {"MiB", 1 << 20}, {"KiB", 1 << 10}}

// Type implements pflag.Value.
func (s *Size) Type() string { return "SIZE" }

func (s *Size) String() string {
	for _, u := range sizeUnits {
		if int64(*s) >= u.bytes && int64(*s)%u.bytes == 0 {
			return strconv.FormatInt(int64(*s)/u.bytes, 10) + u.name
		}
	}
	return strconv.FormatInt(int64(*s), 10)
}

// sizeSyntax matches a lowercase size. Its groups are the number, the unit's prefix (k, m, g or t),
// and the rest of the unit.
var sizeSyntax = regexp.MustCompile(`^\+?([0-9][0-9_]*(?:\.[0-9]+)?(?:e\+?[0-9]+)?)\s*(?:([kmgt])(i|ib|b)?|b|bytes)?$`)

// Set parses a number with an optional unit, ignoring case. As in coreutils, K and KiB mean 1024
// bytes, and KB means 1000.
func (s *Size) Set(text string) error {
	errSize := errors.New("expected a number of bytes, such as 65536, 64KiB or 1GB")
	m := sizeSyntax.FindStringSubmatch(strings.ToLower(strings.TrimSpace(text)))
	if m == nil {
		return errSize
	}

	number := strings.ReplaceAll(m[1], "_", "")
	prefix := m[2]
	base := 1024.0
	if m[3] == "b" {
		base = 1000
	}
	n, err := strconv.ParseFloat(number, 64)
	if prefix != "" {
		n *= math.Pow(base, float64(1+strings.Index("kmgt", prefix)))
	} else if strings.Contains(number, ".") && !strings.Contains(number, "e") {
		return errSize // 1.000 could mean a thousand
	}

	if err != nil || n > 1<<62 {
		return errSize
	}
	*s = Size(math.Round(n))
	return nil
}
