package dlmfs

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/lockfs/lockfs/tests/support/harness"
)

// limit is the timeout for a single command. It is generous enough for any machine.
const limit = 3 * time.Minute

// startHosts starts two hosts with the dlmfs and lock views.
func startHosts(t *testing.T) (a, b *harness.Daemon) {
	t.Helper()
	c := harness.StartCluster(t, harness.ClusterOptions{Hosts: 2, Views: []string{"dlmfs", "lock"}})
	return c.Hosts[0], c.Hosts[1]
}

// TestLeaveDomain removes lock files and their dlmfs domain (a top-level directory) on one host,
// while another host is still using them. They must disappear only on the host that removed them.
func TestLeaveDomain(t *testing.T) {
	t.Parallel()
	one, two := startHosts(t)
	a, b := one.Shell(t), two.Shell(t)
	a.MustRun("mkdir $D/dom; echo hello >$D/dom/a; touch $D/dom/only-a")
	b.WaitUntil("test -e $D/dom/a")
	if out := b.MustRun("ls $D $D/dom"); strings.Contains(out, "only-a") || !strings.Contains(out, "dom\n") || !strings.Contains(out, "a\n") {
		t.Errorf("the other host lists names that it does not use:\n%s", out)
	}

	b.MustRun("exec 9<$D/dom/a")
	b.MustExit(1, "rm $D/dom/a") // in use here
	b.MustExit(1, "rmdir $D/dom")
	b.MustRun("exec 9<&-; rm $D/dom/a; rmdir $D/dom")
	b.MustExit(1, "test -e $D/dom")
	if out := b.MustRun("ls $D"); out != "" {
		t.Errorf("the host that left lists\n%s", out)
	}
	if out := a.MustRun("tr -d '\\0' <$D/dom/a; ls $D/dom"); out != "hello\na\nonly-a\n" {
		t.Errorf("the host that stays has\n%s", out)
	}

	// When the host recreates the domain, it gets the other host's existing lock, not a new one.
	b.MustRun("mkdir $D/dom")
	b.MustExit(1, "test -e $D/dom/a")
	if out := b.MustRun("exec 9<>$D/dom/a; tr -d '\\0' <&9; exec 9>&-"); out != "hello\n" {
		t.Errorf("the value after the host has created the domain again: %q", out)
	}

	// The lock is deleted when the last host removes it. A later lock with the same name starts out
	// empty.
	a.MustRun("rm $D/dom/*; rmdir $D/dom")
	b.MustRun("rm $D/dom/a; test -z \"$(ls $M/dom)\"")
	b.MustRun("test -z \"$(tr -d '\\0' <>$D/dom/a)\"")
	b.MustRun("rm $D/dom/a; rmdir $D/dom; test -z \"$(ls $M)\"")
}

// TestLeaveDomainTogether removes a domain and its locks on two hosts concurrently. No removal may
// fail.
func TestLeaveDomainTogether(t *testing.T) {
	t.Parallel()
	one, two := startHosts(t)
	shells := []*harness.Shell{one.Shell(t), two.Shell(t)}
	for round := range 10 {
		dom := fmt.Sprintf("$D/dom%d", round)
		for _, s := range shells {
			s.MustRun("mkdir -p " + dom + "; for i in 1 2 3; do exec 9<>" + dom + "/$i; exec 9>&-; done; list=$(ls " + dom + ")")
		}
		leave := "for i in $list; do unlink " + dom + "/$i || exit; done; rmdir " + dom
		leaves := []*harness.Pending{shells[0].Start(leave), shells[1].Start(leave)}
		for host, p := range leaves {
			if r := p.WaitWithin(limit); r.Code != 0 {
				t.Fatalf("round %d, host %d: %s", round, host, r.Out)
			}
		}
	}
	for _, s := range shells {
		s.WaitUntil("test -z \"$(ls $M)\"")
	}
}

// TestProgramOnTwoHosts runs the same libo2dlm program concurrently on two hosts. Both copies
// increment a shared counter. No increment may be lost, even if one copy finishes and cleans up
// while the other is still running.
func TestProgramOnTwoHosts(t *testing.T) {
	t.Parallel()
	program, preload := buildProgram(t, "counter.c")
	one, two := startHosts(t)
	shells := []*harness.Shell{one.Shell(t), two.Shell(t)}
	const rounds = 50
	for range 3 {
		for _, s := range shells {
			// Join on both hosts up front, so that the host that finishes first does not delete the
			// counter.
			s.MustRun("mkdir -p $D/mydomain; touch $D/mydomain/counter")
		}

		run := fmt.Sprintf("LD_PRELOAD=%s %s $D/ %d", preload, program, rounds)
		var counts []int
		for host, p := range []*harness.Pending{shells[0].Start(run), shells[1].Start(run)} {
			r := p.WaitWithin(limit)
			if r.Code != 0 {
				t.Fatalf("host %d: exit code %d: %s", host, r.Code, r.Out)
			}
			count, err := strconv.Atoi(strings.TrimSpace(r.Out))
			if err != nil {
				t.Fatal(err)
			}
			counts = append(counts, count)
		}
		if slices.Max(counts) != 2*rounds {
			t.Errorf("the hosts ended at %v, want one of them at %d", counts, 2*rounds)
		}
		shells[0].WaitUntil("test -z \"$(ls $M)\"")
	}
}
