package supervise

import "testing"

func TestOnlyTheStartedProcessIsAServicesMainOne(t *testing.T) {
	for name, c := range map[string]struct {
		env  map[string]string
		want bool
	}{
		"a shell's command":       {nil, false},
		"ExecStart":               {map[string]string{"SYSTEMD_EXEC_PID": "7"}, true},
		"a child of ExecStart":    {map[string]string{"SYSTEMD_EXEC_PID": "6", "NOTIFY_SOCKET": "/run/n"}, false},
		"ExecReload":              {map[string]string{"SYSTEMD_EXEC_PID": "7", "MAINPID": "6"}, false},
		"ExecStopPost":            {map[string]string{"SYSTEMD_EXEC_PID": "7", "SERVICE_RESULT": "success"}, false},
		"ExecStart, older system": {map[string]string{"NOTIFY_SOCKET": "/run/n"}, true},
	} {
		if got := isMainProcess(processIdentity{pid: 7, parent: 6, session: 7}, func(name string) string { return c.env[name] }); got != c.want {
			t.Errorf("%s: is the main process = %v, want %v", name, got, c.want)
		}
	}
}

func TestInheritedNotifySocketDoesNotMakeAMainProcess(t *testing.T) {
	child := processIdentity{pid: 7, parent: 6, session: 6}
	for manager, want := range map[string]bool{"": false, "1": false, "6": true} {
		env := map[string]string{"NOTIFY_SOCKET": "/run/n", "MANAGERPID": manager}
		if got := isMainProcess(child, func(name string) string { return env[name] }); got != want {
			t.Errorf("with MANAGERPID=%s, a child of 6 is the main process = %v, want %v", manager, got, want)
		}
	}
}

func TestUnitIsFoundInItsCgroup(t *testing.T) {
	for _, c := range []struct {
		cgroups, unit string
		isUserUnit    bool
	}{
		{"0::/system.slice/web.service\n", "web.service", false},
		{"0::/system.slice/web.service/runtime\n", "web.service", false},
		{"2:cpu:/other.service\n1:name=systemd:/system.slice/web.service\n0::/\n", "web.service", false},
		{"0::/user.slice/user-5.slice/user@5.service/app.slice/web.service\n", "web.service", true},
		{"0::/user.slice/user-5.slice/session-1.scope\n", "", false},
	} {
		if unit, isUserUnit := findUnit(c.cgroups); unit != c.unit || isUserUnit != c.isUserUnit {
			t.Errorf("findUnit(%q) = %q, %v, want %q, %v", c.cgroups, unit, isUserUnit, c.unit, c.isUserUnit)
		}
	}
}
