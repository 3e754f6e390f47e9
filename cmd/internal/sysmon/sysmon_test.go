package sysmon

import (
	"errors"
	"os"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"
)

// TestSlowDown checks that SlowDown changes the sysmon thread and no other. It recognizes sysmon as
// the only thread that keeps waking up while one goroutine is busy.
func TestSlowDown(t *testing.T) {
	if err := SlowDown(time.Millisecond); errors.Is(err, os.ErrPermission) {
		t.Log("not permitted here, so nothing was changed:", err)
		return
	} else if err != nil {
		t.Fatal(err)
	}
	threads, err := os.Open("/proc/self/task")
	if err != nil {
		t.Fatal(err)
	}
	defer threads.Close()
	names, err := threads.Readdirnames(0)
	if err != nil {
		t.Fatal(err)
	}
	var slowed []string
	for _, name := range names {
		slack, err := os.ReadFile("/proc/" + name + "/timerslack_ns")
		if err == nil && strings.TrimSpace(string(slack)) == "1000000" {
			slowed = append(slowed, name)
		}
	}
	if len(slowed) != 1 {
		t.Fatalf("threads with the new slack = %q, want exactly one", slowed)
	}
	for began, first := time.Now(), sleeps(t, slowed[0]); sleeps(t, slowed[0]) < first+20; {
		if time.Since(began) > 30*time.Second {
			t.Fatal("the slowed thread does not keep waking up, so it is not sysmon")
		}
		for busy := time.Now(); time.Since(busy) < 20*time.Millisecond; {
		}
	}
}

// sleeps returns a thread's number of voluntary context switches.
func sleeps(t *testing.T, thread string) int {
	status, err := os.ReadFile("/proc/self/task/" + thread + "/status")
	if err != nil {
		t.Fatal(err)
	}
	n, err := strconv.Atoi(regexp.MustCompile(`(?m)^voluntary_ctxt_switches:\s*(\d+)$`).FindStringSubmatch(string(status))[1])
	if err != nil {
		t.Fatal(err)
	}
	return n
}
