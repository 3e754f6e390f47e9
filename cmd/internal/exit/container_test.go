package exit

import (
	"strings"
	"syscall"
	"testing"
)

func pretendContainer(t *testing.T, isInside bool) {
	original := isInContainer
	t.Cleanup(func() { isInContainer = original })
	isInContainer = func() bool { return isInside }
}

func TestContainerChangesOnlyTheAdviceForADeadMount(t *testing.T) {
	pretendContainer(t, true)
	for _, m := range meanings {
		want := m.do
		if m.errno == syscall.ENOTCONN || m.errno == syscall.ECONNABORTED {
			want = containerAdvice
		}
		err := Of("run", "/locks/a", m.errno)
		if !strings.HasSuffix(err.Error(), m.what+"; "+want) || Code(err) != m.code {
			t.Errorf("%v gives %q and code %d, want the advice %q and code %d", m.errno, err, Code(err), want, m.code)
		}
	}
}
