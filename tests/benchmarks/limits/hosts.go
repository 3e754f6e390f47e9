package main

import (
	"os/exec"

	"golang.org/x/sys/unix"
)

// hosts is the workload that tests the limit on the number of hosts. It adds the given number of
// hosts to the cluster, and each takes a shared lock on the same file. Only the CPU time of the two
// original hosts is counted. The added hosts share this machine, but in production each would run
// on its own CPUs.
func hosts(c *cluster, size int) {
	c.makeTree("tree", 1)
	file := func(host int) string { return treeFile(c.path(host, "tree"), 0) }

	others := make(map[int]*exec.Cmd)
	killOthers := func() {
		for host, cmd := range others {
			kill(cmd)
			_ = unix.Unmount(c.path(host), unix.MNT_DETACH) // it may not be mounted
		}
	}
	defer killOthers()

	build := func() {
		for host := range others {
			c.hold(sameFile, file(host), "@pr", 1)
		}
	}

	c.measure("join", func() {
		for i := range size {
			others[worker+1+i] = c.startDaemon(worker + 1 + i)
		}
	})
	c.measure("build", build)
	c.measure("ls", func() { c.run(size, "ls", file(worker)) })
	c.measure("exit", c.killHolders)

	build()
	c.measure("revoke --all", func() { c.run(size, "revoke", "--all", file(worker)) })
	c.killHolders()

	build()
	c.measure("session end", func() {
		killOthers()
		for host := range others {
			c.awaitSessionEnd(host)
		}
	})
}
