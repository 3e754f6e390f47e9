package apps

// These tests cover what the Java package does with its default arguments.

import (
	"testing"

	"github.com/lockfs/lockfs/tests/support/harness"
)

func TestJavaKeepsAFileOnlyForAValue(t *testing.T) {
	t.Parallel()
	runJavaCheck(t, "Defaults", "values")
}

func TestJavaMarksTheValueUnlessTheHolderEndsNormally(t *testing.T) {
	t.Parallel()
	runJavaCheck(t, "Defaults", "marks")
}

func TestJavaDirectoryThatIsLockedAsAKeyAdmitsNobody(t *testing.T) {
	t.Parallel()
	runJavaCheck(t, "Defaults", "tenant")
}

func TestJavaJDKLockTakesAFreeKeyAndHearsOfALoss(t *testing.T) {
	t.Parallel()
	runJavaCheck(t, "Defaults", "jdk-lock")
}

func TestJavaLockSurvivesAnInterruptOfAThreadGroup(t *testing.T) {
	t.Parallel()
	runJavaCheck(t, "Defaults", "thread-group")
}

func TestJavaCampaignOutlastsALackOfDescriptors(t *testing.T) {
	t.Parallel()
	command := java(t, "Defaults")
	harness.Start(t, "lock").Shell(t).MustRun("(ulimit -n 256; " + command + " descriptors $M/orders)")
}
