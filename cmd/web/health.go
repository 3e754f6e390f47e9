package web

import (
	"fmt"

	"github.com/lockfs/lockfs/lockd/job"
)

// Health is the banner at the top of the status page, which says whether anything is wrong. It
// covers the whole cluster, regardless of the page's path filter. Its texts are meant for people
// and may change.
type Health struct {
	Level    Level    `json:"level"`
	Headline string   `json:"headline"`
	Problems []string `json:"problems"`
	// Tolerance is how many more voters can fail. It is nil while this host knows no leader.
	Tolerance     *int   `json:"failure-tolerance,omitempty"`
	ToleranceText string `json:"tolerance-text,omitempty"`

	unlisted int // additional problems summarized in an entry such as "3 more hosts are down"
}

// A Level is the overall severity of the cluster's problems.
type Level string

const (
	Good Level = "good" // there are no problems
	Warn Level = "warn" // something should be fixed, but locks and jobs work, and the cluster tolerates a failure
	Bad  Level = "bad"
)

// maxNamed is how many hosts, services and jobs each are named in the list of problems.
const maxNamed = 3

// Warn adds a problem that does not keep the cluster from working.
func (h *Health) Warn(problem string) {
	h.Problems = append(h.Problems, problem)
	if h.Level != Bad {
		h.Level = Warn
	}
}

// Fail adds a serious problem.
func (h *Health) Fail(problem string) {
	h.Problems, h.Level = append(h.Problems, problem), Bad
}

// Summarize computes p.Health from the page's other fields.
func (p *Page) Summarize() {
	h := &p.Health
	if p.NotReady != "" {
		h.Fail("This host is not ready: " + p.NotReady + ".")
	}
	if p.Warning != "" {
		h.Warn("This host is ready, but " + p.Warning + ".")
	}
	h.addHosts(p.Hosts)
	if !p.IsOutdated {
		h.addServices(p.ServiceCounts)
		h.addJobs(p.JobCounts)
	}
	if p.Locks != nil && p.Locks.hasDeadlock {
		h.Warn("Some requests are deadlocked.")
	}

	h.Headline = countOf(len(h.Problems)+h.unlisted, "problem", "problems")
	switch {
	case p.NotReady != "":
		h.Headline = "Not ready"
	case len(h.Problems) == 0:
		h.Level = Good
		h.Headline = "No problems"
		h.Problems = []string{}
	}
}

func (h *Health) addHosts(hosts []Host) {
	var down []string
	voters, isVoterDown := 0, false
	for _, host := range hosts {
		if host.isVoter() {
			voters++
			isVoterDown = isVoterDown || host.Down
		}
		if host.Down {
			down = append(down, host.describeOutage())
		}
	}

	add := h.Warn
	switch {
	case h.Tolerance == nil:
		h.ToleranceText = "This host has no known leader, so this page may be out of date."
	case *h.Tolerance > 0:
		h.ToleranceText = "The cluster can tolerate " + countOf(*h.Tolerance, "voter failure.", "voter failures.")
	case isVoterDown:
		h.ToleranceText, add = "The cluster cannot tolerate another voter failure.", h.Fail
	default:
		h.ToleranceText = "With " + countOf(voters, "voter", "voters") + ", the cluster cannot tolerate a voter failure."
	}
	for _, problem := range down[:min(len(down), maxNamed)] {
		add(problem)
	}
	if rest := len(down) - maxNamed; rest > 0 {
		add(h.group(rest, "more host is down.", "more hosts are down."))
	}
}

func (h *Health) addServices(c ServiceCounts) {
	for _, s := range c.firstDown {
		remedy := "remove its directory"
		if s.Text == "/" {
			remedy = "see lockfs services --help"
		}
		h.Fail("Service " + s.Text + " has no listed member. If it is retired, " + remedy + ".")
	}
	if rest := c.Down - c.HiddenDown - len(c.firstDown); rest > 0 {
		h.Fail(h.group(rest, "more service has no listed member.", "more services have no listed member."))
	}
	if c.HiddenDown > 0 {
		h.Fail(h.group(c.HiddenDown, "hidden service has", "hidden services have") + " no listed member. Run lockfs services as root.")
	}
	for _, s := range c.firstDegraded {
		h.Warn(fmt.Sprintf("Service %s has %s, and %d of %d listed.", s.Text, countOf(s.Failing, "unhealthy member", "unhealthy members"), s.Listed, s.Members))
	}
	if rest := c.Degraded - len(c.firstDegraded); rest > 0 {
		h.Warn(h.group(rest, "service that is not named here has", "services that are not named here have") + " unhealthy members. Run lockfs services as root.")
	}
	if c.More {
		h.Warn("Some services have too many files to be checked. Run lockfs services.")
	}
}

func (h *Health) addJobs(c JobCounts) {
	for _, j := range c.firstNeedy {
		h.Fail(j.describeProblem())
	}
	if rest := c.NeedAttention - c.HiddenNeedAttention - len(c.firstNeedy); rest > 0 {
		h.Fail(h.group(rest, "more job needs attention.", "more jobs need attention."))
	}
	if c.HiddenNeedAttention > 0 {
		h.Fail(h.group(c.HiddenNeedAttention, "hidden job needs attention.", "hidden jobs need attention."))
	}
	if c.More {
		h.Warn("There are too many jobs to check here. Run lockfs jobs --check.")
	}
}

// group returns a single line that summarizes n similar problems. It uses the text in one if n is
// 1, and the text in many otherwise. As a side effect, it makes the total in h.Headline include all
// n problems.
func (h *Health) group(n int, one, many string) string {
	h.unlisted += n - 1
	return countOf(n, one, many)
}

func (h Host) isVoter() bool { return h.Role == "leader" || h.Role == "voter" }

// SetDown sets h.Down if the host is not alive and its absence is a problem. An absent voter is
// always a problem. An absent nonvoter is not a problem if its daemon was shut down cleanly, or if
// it is transient (removed from the cluster automatically once it is gone).
func (h *Host) SetDown(isTransient bool) {
	mayBeAbsent := !h.isVoter() && (h.State == "left" || isTransient)
	h.Down = h.State != "alive" && !mayBeAbsent
}

func (h Host) describeOutage() string {
	kind, what := "Host", "is down"
	if h.isVoter() {
		kind = "Voter"
	}
	switch h.State {
	case "suspect":
		what = "is not responding"
	case "left":
		what = "is stopped"
	}
	return fmt.Sprintf("%s %s %s.", kind, h.Name, what)
}

func (j Job) describeProblem() string {
	switch {
	case j.State == job.Failed && j.ExitCode != nil:
		return fmt.Sprintf("Job %s failed on %s with exit code %d.", j.Text, j.Host, *j.ExitCode)
	case j.State == job.Interrupted:
		return fmt.Sprintf("Job %s was interrupted on %s.", j.Text, j.Host)
	case j.State == job.Running:
		return fmt.Sprintf("Job %s is running again after a failure.", j.Text)
	case j.State == job.Overdue:
		return fmt.Sprintf("Job %s is overdue.", j.Text)
	}
	return fmt.Sprintf("Job %s failed.", j.Text)
}

func countOf(n int, one, many string) string {
	if n == 1 {
		return "1 " + one
	}
	return fmt.Sprintf("%d %s", n, many)
}
