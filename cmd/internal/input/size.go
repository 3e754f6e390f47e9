package input

import (
	"errors"
	"math"
	"regexp"
	"strconv"
	"strings"
)

// Size is a number of bytes that is written with a unit.
type Size int64

var sizeUnits = []struct {
	name  string
	bytes int64
}{{"TiB", 1 << 40}, {"GiB", 1 << 30}, {"MiB", 1 << 20}, {"KiB", 1 << 10}}

// Type is that of pflag.Value.
func (s *Size) Type() string { return "SIZE" }

func (s *Size) String() string {
	for _, u := range sizeUnits {
		if int64(*s) >= u.bytes && int64(*s)%u.bytes == 0 {
			return strconv.FormatInt(int64(*s)/u.bytes, 10) + u.name
		}
	}
	return strconv.FormatInt(int64(*s), 10)
}

// sizeSyntax matches a size in lower case: the number, the prefix of its unit, and the rest of the
// unit.
var sizeSyntax = regexp.MustCompile(`^\+?([0-9][0-9_]*(?:\.[0-9]+)?(?:e\+?[0-9]+)?)\s*(?:([kmgt])(i|ib|b)?|b|bytes)?$`)

// Set parses a number with a unit, in any case, as coreutils do: K and KiB are 1024 bytes, KB
// is 1000.
func (s *Size) Set(text string) error {
	errSize := errors.New("expected a number of bytes, such as 65536, 64KiB or 1GB")
	m := sizeSyntax.FindStringSubmatch(strings.ToLower(strings.TrimSpace(text)))
	if m == nil {
		return errSize
	}
	number, prefix, base := strings.ReplaceAll(m[1], "_", ""), m[2], 1024.0
	if m[3] == "b" {
		base = 1000
	}
	n, err := strconv.ParseFloat(number, 64)
	if prefix != "" {
		n *= math.Pow(base, float64(1+strings.Index("kmgt", prefix)))
	} else if strings.Contains(number, ".") && !strings.Contains(number, "e") {
		return errSize // 1.000 may be a thousand
	}
	if err != nil || n > 1<<62 {
		return errSize
	}
	*s = Size(math.Round(n))
	return nil
}
