package output

import (
	"math"
	"strings"
	"testing"
)

func TestJSONQuotesOnlyIntegersThatAFloatWouldRound(t *testing.T) {
	for _, test := range []struct {
		value any
		want  string
	}{
		{[]int64{0, 42, 1<<53 - 1, -(1<<53 - 1)}, `[0,42,9007199254740991,-9007199254740991]`},
		{[]int64{1 << 53, -(1 << 53), 1, 1e16}, `["9007199254740992","-9007199254740992",1,"10000000000000000"]`},
		{map[string]uint64{"token": math.MaxUint64}, `{"token":"18446744073709551615"}`},
		{[]float64{0.12345678901234568, 1.2345678901234568e+300}, `[0.12345678901234568,1.2345678901234568e+300]`},
		{[]any{"EX:9007199254740993", `"9007199254740993`}, `["EX:9007199254740993","\"9007199254740993"]`},
		{[]any{`\`, uint64(1<<53 + 1), true, nil}, `["\\","9007199254740993",true,null]`},
	} {
		var got strings.Builder
		if err := JSON(&got, test.value); err != nil || got.String() != test.want+"\n" {
			t.Errorf("JSON(%v) printed %s, %v; want %s", test.value, &got, err, test.want)
		}
	}
}
