package effort

import (
	"math/rand/v2"
	"sync"
)

var (
	randomMu sync.Mutex
	random   = rand.New(rand.NewPCG(ConfiguredSeed(), 0))
)

// RandomBelow is like [rand.N], but follows the configured seed. It is for draws from several
// goroutines, such as delays. Which goroutine gets which number still depends on their timing.
func RandomBelow[Int ~int | ~int64](limit Int) Int {
	randomMu.Lock()
	defer randomMu.Unlock()
	return Int(random.Int64N(int64(limit)))
}
