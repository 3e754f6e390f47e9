package daemon

import "testing"

func TestYamaWarningDependsOnScopeAndCapability(t *testing.T) {
	for _, test := range []struct {
		scope                   string
		hasCapability, isWarned bool
	}{{"0", false, false}, {"1", false, true}, {"1", true, false}, {"2", true, false}, {"3", true, true}} {
		if advice := adviseOnYama(test.scope, test.hasCapability); (advice != "") != test.isWarned {
			t.Errorf("%+v: advice = %q", test, advice)
		}
	}
}
