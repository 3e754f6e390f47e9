package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strconv"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/fs/client"
)

const (
	// followCommand is the subcommand that runs this program as a follower; see follow.
	followCommand = "follow"
	// memberChanges is the number of times that a member registers and is killed in one phase.
	memberChanges = 25
	// changePause separates the changes, so that no follower can merge two reads into one.
	changePause = 100 * time.Millisecond
)

// members is the workload in which the given number of members are on the worker, and the leader
// follows them. The CPU times include the follower's.
func members(c *cluster, size int) {
	c.measure("build", func() { c.registerMembers(size) })
	var f *follower
	c.measure("first list", func() {
		f = c.startFollower(goFollower(c.path(leader, "web")))
		c.awaitMembers(f, size)
	})
	c.measure(fmt.Sprint(2*memberChanges, " changes"), func() {
		for range memberChanges {
			c.addAndKillMember(f, size)
		}
	})
	c.measure("exit", func() {
		c.killHolders()
		c.awaitMembers(f, 0)
	})
}

// registerMembers makes an ephemeral directory, web, and registers members in it on the worker.
func (c *cluster) registerMembers(count int) {
	dir := c.path(worker, "web")
	c.try(func() error {
		_, err := client.OpenLocks(dir, client.LocksOptions{})
		return err
	})
	c.hold(memberFiles, dir+"/replica-", "@ex,create", count)
}

// addAndKillMember adds a process to the given number of members, and kills it once the follower
// lists it. It returns how long after the kill the follower knew.
func (c *cluster) addAndKillMember(f *follower, count int) time.Duration {
	c.hold(memberFiles, c.path(worker, "web/extra-"), "@ex,create", 1)
	c.awaitMembers(f, count+1)
	time.Sleep(changePause)
	if c.err != nil {
		return 0
	}

	last := len(c.holders) - 1
	killedAt := time.Now()
	kill(c.holders[last])
	c.holders = c.holders[:last]
	delay := c.awaitMembers(f, count).Sub(killedAt)
	time.Sleep(changePause)
	return delay
}

// setAddress commits a member's value.
func setAddress(fd, member int) error {
	address := fmt.Appendf(nil, "10.0.%d.%d:8080", member/256, member%256)
	if _, err := unix.Pwrite(fd, address, 0); err != nil {
		return err
	}
	return untilNotInterrupted(func() error { return unix.Fsync(fd) })
}

// A follower is a process that prints the number of a directory's members after each change.
type follower struct {
	cmd    *exec.Cmd
	counts chan memberCount // closed when the process exits
}

type memberCount struct {
	members    int
	receivedAt time.Time
}

// follow is the main function of the follower in Go.
func follow(dir string) error {
	locks, err := client.OpenLocks(dir, client.LocksOptions{Lazy: true})
	if err != nil {
		return err
	}
	for members, err := range locks.ObserveAll(context.Background()) {
		if err != nil {
			return err
		}
		if members != nil {
			fmt.Println(len(members))
		}
	}
	return nil
}

func goFollower(dir string) *exec.Cmd { return exec.Command("/proc/self/exe", followCommand, dir) }

// startFollower starts a follower, which runs until the cluster is closed.
func (c *cluster) startFollower(cmd *exec.Cmd) *follower {
	const maxUnreadCounts = 1 << 16
	f := &follower{cmd: cmd, counts: make(chan memberCount, maxUnreadCounts)}
	cmd.Stderr = os.Stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	c.try(func() error {
		out, err := cmd.StdoutPipe()
		if err != nil {
			return err
		}
		if err := cmd.Start(); err != nil {
			return err
		}
		c.followers = append(c.followers, cmd)
		go func() {
			defer close(f.counts)
			for lines := bufio.NewScanner(out); lines.Scan(); {
				if n, err := strconv.Atoi(lines.Text()); err == nil {
					f.counts <- memberCount{members: n, receivedAt: time.Now()}
				}
			}
		}()
		return nil
	})
	return f
}

func (c *cluster) killFollowers() {
	for _, cmd := range c.followers {
		kill(cmd)
	}
	c.followers = nil
}

// awaitMembers waits until a follower lists the given number of members, and returns when it did.
func (c *cluster) awaitMembers(f *follower, want int) (receivedAt time.Time) {
	c.try(func() error {
		timeout := time.After(phaseLimit)
		for {
			select {
			case count, isRunning := <-f.counts:
				if !isRunning {
					return errors.New("a follower has exited")
				}
				if count.members == want {
					receivedAt = count.receivedAt
					return nil
				}
			case <-timeout:
				return fmt.Errorf("waited in vain for a list of %d members", want)
			}
		}
	})
	return receivedAt
}
