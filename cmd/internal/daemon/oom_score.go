package daemon

import (
	"os"
	"strconv"
	"strings"
)

// lowerOOMScore keeps the kernel from preferring this daemon when memory runs out, which would cost
// all of the host's locks. Kubernetes gives a high score to a pod with a small memory request, and
// has no setting like systemd's OOMScoreAdjust. A score of 0 or less is left alone.
func lowerOOMScore() {
	const path = "/proc/self/oom_score_adj"
	text, err := os.ReadFile(path)
	if err != nil {
		return
	}
	if score, err := strconv.Atoi(strings.TrimSpace(string(text))); err == nil && score > 0 {
		_ = os.WriteFile(path, []byte("-900"), 0) // as in lockfs.service; only a privileged daemon may
	}
}
