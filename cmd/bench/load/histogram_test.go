package load

import (
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/lockfs/lockfs/tests/support/property"
)

// TestBuckets checks the histogram's precision. Rounding a duration down to the start of its bucket
// must lose at most 1/64 of the duration.
func TestBuckets(t *testing.T) {
	property.Check(t, func(t *rapid.T) {
		ns := rapid.Uint64Range(0, 1<<40).Draw(t, "ns")
		b := bucket(ns)
		if l := bucketStart(b); l > ns || ns-l > ns/64 || bucket(l) != b || (b > 0 && bucketStart(b-1) >= l) {
			t.Fatalf("%d is in bucket %d, which begins at %d", ns, b, l)
		}
	})
}

func TestQuantile(t *testing.T) {
	property.Check(t, func(t *rapid.T) {
		values := rapid.SliceOfN(rapid.Uint64Range(0, 1<<30), 1, 200).Draw(t, "ns")
		split := rapid.IntRange(0, len(values)).Draw(t, "split")
		var a, b histogram
		for i, v := range values {
			if i < split {
				a.add(v)
			} else {
				b.add(v)
			}
		}
		b.pack()
		wire := histogram{Sparse: b.Sparse, Ops: b.Ops, Max: b.Max}
		wire.unpack()
		a.merge(&wire)
		slices.Sort(values)
		for _, q := range []float64{0, 0.5, 0.9, 0.99} {
			want := bucketStart(bucket(values[int(q*float64(len(values)))]))
			if got := a.quantile(q); got != want {
				t.Fatalf("quantile %v is %d, want %d", q, got, want)
			}
		}
	})
}
