package web

import (
	"fmt"
	"strings"
	"testing"
	"time"
)

func TestSummary(t *testing.T) {
	const voters = "a leader alive, b voter alive, "
	for _, c := range []struct {
		name      string
		hosts     string // "NAME ROLE STATE [transient], …"
		tolerance *int
		page      Page
		want      string
	}{
		{"two voters", voters + "c nonvoter alive", new(0), Page{},
			"good: No problems | With 2 voters, the cluster cannot tolerate a voter failure."},
		{"workers may go away", voters + "c voter alive, d nonvoter left, e nonvoter failed transient", new(1), Page{},
			"good: No problems | The cluster can tolerate 1 voter failure."},
		{"a host without a vote is down", voters + "c voter alive, d nonvoter failed", new(1), Page{},
			"warn: 1 problem | The cluster can tolerate 1 voter failure. | Host d is down."},
		{"a stopped voter", voters + "c voter left", new(0), Page{},
			"bad: 1 problem | The cluster cannot tolerate another voter failure. | Voter c is stopped."},
		{"many hosts are down", "a leader alive, b nonvoter suspect, c nonvoter failed, d nonvoter failed, e nonvoter failed, f nonvoter failed", new(0), Page{},
			"warn: 5 problems | With 1 voter, the cluster cannot tolerate a voter failure. | Host b is not responding. | Host c is down. | Host d is down. | 2 more hosts are down."},
		{"hidden jobs count one by one", voters + "c voter alive", new(1), Page{Warning: "the disk is full", JobCounts: JobCounts{NeedAttention: 3, HiddenNeedAttention: 3}},
			"bad: 4 problems | The cluster can tolerate 1 voter failure. | This host is ready, but the disk is full. | 3 hidden jobs need attention."},
		{"unread jobs are not called fine", voters + "c voter alive", new(1), Page{JobCounts: JobCounts{More: true}},
			"warn: 1 problem | The cluster can tolerate 1 voter failure. | There are too many jobs to check here. Run lockfs jobs --check."},
		{"services count one by one", voters + "c voter alive", new(1),
			Page{ServiceCounts: ServiceCounts{Down: 5, HiddenDown: 2, firstDown: []Service{{Path: NewPath("/web")}}}},
			"bad: 5 problems | The cluster can tolerate 1 voter failure. | Service /web has no listed member. If it is retired, remove its directory. | " +
				"2 more services have no listed member. | 2 hidden services have no listed member. Run lockfs services as root."},
		{"unhealthy members are a warning", voters + "c voter alive", new(1),
			Page{ServiceCounts: ServiceCounts{Degraded: 3, firstDegraded: []Service{{Path: NewPath("/web"), Failing: 1, Listed: 1, Members: 3}}}},
			"warn: 3 problems | The cluster can tolerate 1 voter failure. | Service /web has 1 unhealthy member, and 1 of 3 listed. | " +
				"2 services that are not named here have unhealthy members. Run lockfs services as root."},
		{"unread services are not called fine", voters + "c voter alive", new(1), Page{ServiceCounts: ServiceCounts{More: true}},
			"warn: 1 problem | The cluster can tolerate 1 voter failure. | Some services have too many files to be checked. Run lockfs services."},
		{"no leader", "a voter alive", nil, Page{NotReady: "no session"},
			"bad: Not ready | This host has no known leader, so this page may be out of date. | This host is not ready: no session."},
	} {
		p := c.page
		for text := range strings.SplitSeq(c.hosts, ", ") {
			words := strings.Fields(text)
			host := Host{Name: words[0], Role: words[1], State: words[2]}
			host.SetDown(len(words) > 3)
			p.Hosts = append(p.Hosts, host)
		}
		p.Health.Tolerance = c.tolerance
		p.Summarize()
		h := p.Health
		if got := fmt.Sprintf("%s: %s", h.Level, strings.Join(append([]string{h.Headline, h.ToleranceText}, h.Problems...), " | ")); got != c.want {
			t.Errorf("%s:\n got %s\nwant %s", c.name, got, c.want)
		}
	}
}

func TestTimeThatJSONCannotEncodeIsDropped(t *testing.T) {
	if got := encodableTime(time.Date(10000, 1, 1, 0, 0, 0, 0, time.UTC)); !got.IsZero() {
		t.Errorf("the year 10000 becomes %v, want the zero time", got)
	}
}
