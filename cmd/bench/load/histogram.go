package load

import "math/bits"

// A histogram counts durations in nanoseconds, with a relative precision of 1/64.
type histogram struct {
	Count [buckets]uint32 `json:"-"`
	// Sparse is the compact form of Count that workers send: pairs of a bucket index and its count.
	Sparse []uint32 `json:"hist"`
	Ops    uint64   `json:"ops"`
	Max    uint64   `json:"max"`
}

const (
	subBits = 6
	buckets = (64 - subBits) << subBits
)

// bucket returns the index of the bucket for a duration. Durations below 2^subBits each have their
// own bucket. Above that, each power of two is divided into 2^subBits buckets.
func bucket(ns uint64) int {
	shift := max(0, bits.Len64(ns)-subBits-1)
	return shift<<subBits + int(ns>>shift)
}

// bucketStart returns the smallest duration that falls into bucket b.
func bucketStart(b int) uint64 {
	shift := max(0, b>>subBits-1)
	return uint64(b-shift<<subBits) << shift
}

func (h *histogram) add(ns uint64) {
	h.Count[min(bucket(ns), buckets-1)]++
	h.Ops++
	h.Max = max(h.Max, ns)
}

// merge adds the counts of another histogram.
func (h *histogram) merge(o *histogram) {
	for i, n := range o.Count {
		h.Count[i] += n
	}
	h.Ops += o.Ops
	h.Max = max(h.Max, o.Max)
}

// quantile returns the q-quantile (0 to 1) of the recorded durations, or 0 if there are none.
func (h *histogram) quantile(q float64) uint64 {
	rank := uint64(q * float64(h.Ops))
	var seen uint64
	for i, n := range h.Count {
		seen += uint64(n)
		if n > 0 && seen > rank {
			return bucketStart(i)
		}
	}
	return h.Max
}

// pack prepares the histogram to be sent to the parent process. It copies the nonzero counts into
// h.Sparse, because h.Count is not serialized.
func (h *histogram) pack() {
	for i, n := range h.Count {
		if n > 0 {
			h.Sparse = append(h.Sparse, uint32(i), n)
		}
	}
}

func (h *histogram) unpack() {
	for i := 0; i+1 < len(h.Sparse); i += 2 {
		h.Count[min(int(h.Sparse[i]), buckets-1)] = h.Sparse[i+1]
	}
	h.Sparse = nil
}
