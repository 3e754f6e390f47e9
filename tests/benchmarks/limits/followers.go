package main

import (
	"fmt"
	"os"
	"os/exec"
	"slices"
	"time"
)

const (
	// followersReport is the name under which the command line selects reportFollowers.
	followersReport = "followers"
	followedMembers = 1000
	idleTime        = 10 * time.Second
)

// A language is one of the packages, with a command that follows a directory. The commands must run
// at the top of the checkout.
type language struct {
	name    string
	command func(dir string) *exec.Cmd
}

var languages = []language{
	{"Go", goFollower},
	{"Python", func(dir string) *exec.Cmd {
		cmd := exec.Command("python3", "-B", "tests/benchmarks/limits/followers/follow.py", dir)
		cmd.Env = append(os.Environ(), "PYTHONPATH=fs/python")
		return cmd
	}},
	{"Node.js", func(dir string) *exec.Cmd {
		return exec.Command("node", "tests/benchmarks/limits/followers/follow.cjs", dir)
	}},
}

// reportFollowers prints what a follower of 1,000 members on another host costs while nothing
// changes, and how soon it knows that one of them was killed. These figures never fail the run.
func reportFollowers(program string) error {
	c := &cluster{program: program, crowd: 1}
	defer c.close()
	c.start()
	c.registerMembers(followedMembers)
	// For some seconds after the registrations, the daemons are busier, also without a follower.
	afterRegistrations, _ := c.measureIdleShares(nil)

	fmt.Printf("\nA follower of %d members; the idle CPU is a share of one core, and includes all that both daemons do.\n", followedMembers)
	fmt.Printf("%-10s %14s %14s %14s %14s\n", "LANGUAGE", "IDLE: ITSELF", "IDLE: DAEMONS", "KILL: MEDIAN", "KILL: LONGEST")
	for _, l := range languages {
		cmd := l.command(c.path(leader, "web"))
		if cmd.Err != nil {
			fmt.Printf("%-10s is not installed\n", l.name)
			continue
		}
		f := c.startFollower(cmd)
		c.awaitMembers(f, followedMembers)
		daemons, itself := c.measureIdleShares(f)
		var delays []time.Duration
		for range memberChanges {
			delays = append(delays, c.addAndKillMember(f, followedMembers))
		}
		c.killFollowers()
		if c.err != nil {
			return c.err
		}

		slices.Sort(delays)
		fmt.Printf("%-10s %13.2f%% %13.2f%% %14v %14v\n", l.name, itself, daemons,
			delays[len(delays)/2].Round(100*time.Microsecond), slices.Max(delays).Round(100*time.Microsecond))
	}

	daemons, _ := c.measureIdleShares(nil)
	fmt.Printf("%-10s %14s %13.2f%% (%.2f%% right after the registrations)\n", "none", "", daemons, afterRegistrations)
	return c.err
}

// measureIdleShares returns the CPU use of the daemons and of the cluster's only follower while
// nothing happens, in percent of one core. f may be nil.
func (c *cluster) measureIdleShares(f *follower) (daemons, itself float64) {
	if c.settle(); c.err != nil {
		return 0, 0
	}
	followerCPU := func() time.Duration {
		if f == nil {
			return 0
		}
		return cpuTime(f.cmd)
	}

	totalBefore, followerBefore := c.totalCPU(), followerCPU()
	time.Sleep(idleTime)
	total := 100 * float64(c.totalCPU()-totalBefore) / float64(idleTime)
	itself = 100 * float64(followerCPU()-followerBefore) / float64(idleTime)
	return total - itself, itself
}
