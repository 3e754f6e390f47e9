package main

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"
)

// load is a workload that drives the cluster up to one of its limits.
type load struct {
	name  string
	limit int // the default limit, minus what the load needs for other purposes
	run   func(c *cluster, size int)
}

// loads lists the workloads and their full sizes. A cluster may have up to 16,384 hosts, but one
// machine cannot run that many daemons, so the "hosts" workload stops at 60. Larger clusters are
// simulated in lockd/internal/steps.
var loads = []load{
	{"waiters", 1 << 16, waitersForFile},
	{"waiters-below", 1 << 16, waitersBelowDirectory},
	{"waiters-for-crowd", 1 << 16, waitersForCrowd},
	{"waiters-above", 1 << 16, waitersAboveCrowd},
	{"locks", 1_040_000, func(c *cluster, size int) { locksOfTree(c, "tree", "EX", size) }},
	{"persistent-locks", 1_040_000, persistentLocks},
	{"ranges", 1<<16 - 2, ranges},
	{"files", 1_040_000, files},
	{"depth", 60, func(c *cluster, depth int) { locksOfTree(c, strings.Repeat("d/", depth), "PR", 1000) }},
	{"watchers", 15_000, watchers},
	{"members", 10_000, members},
	{"hosts", 60, hosts},
}

// waitersForFile is the workload in which the given number of requests wait for one file. The
// leader holds the lock, and the requests come from the other host.
func waitersForFile(c *cluster, size int) {
	c.makeTree("tree", 1)
	file := func(host int) string { return treeFile(c.path(host, "tree"), 0) }
	build := func() {
		c.hold(sameFile, file(leader), "@ex", 1)
		c.hold(sameFile, file(worker), "@pr,async", size)
	}

	c.measure("build", build)
	c.measure("ls", func() { c.run(size, "ls", file(worker)) })
	c.measure("ls on other host", func() { c.run(size, "ls", file(leader)) })
	c.measure("why", func() { c.run(size, "why", file(worker)) })
	c.measure("exit", func() { c.exitWaiters() })

	build()
	c.measure("grant", func() {
		c.run(1, "revoke", file(leader))
		c.awaitStatus("waiting", 0)
	})
	c.measure("revoke --all", func() {
		c.run(size, "revoke", "--all", file(worker))
		c.awaitStatus("locks", 0)
	})
	c.killHolders()

	c.hold(sameFile, file(worker), "@pr", size)
	c.measure("revoke from other host", func() {
		c.run(size, "revoke", "--all", file(leader))
		c.awaitStatus("locks", 0)
	})
	c.killHolders()

	build()
	c.measureSessionEnd()
}

// waitersBelowDirectory is the workload in which the leader locks a directory, and another host
// then waits for many files inside it. size is the number of files.
func waitersBelowDirectory(c *cluster, size int) {
	c.makeTree("tree", size)
	build := func() {
		c.hold(sameFile, c.path(leader, "tree/.lock"), "@ex", 1)
		c.hold(treeFiles, c.path(worker, "tree"), "@pr,async", size)
	}
	c.measure("build", build)
	c.measure("ls", func() { c.run(size, "ls", c.path(worker)) })
	c.measure("exit", func() { c.exitWaiters() })
	build()
	c.measure("grant", func() {
		c.run(1, "revoke", c.path(leader, "tree"))
		c.awaitStatus("waiting", 0)
	})
	c.killHolders()
	c.awaitStatus("locks", 0)
	build()
	c.measureSessionEnd()
}

// waitersForCrowd is the workload in which many requests wait for a file that has many shared
// locks. The requests and the locks are all on one host, and both number `size`.
func waitersForCrowd(c *cluster, size int) {
	c.makeTree("tree", 1)
	file := treeFile(c.path(worker, "tree"), 0)
	c.hold(sameFile, file, "@pr", size)
	waitBehindHolders(c, file, size)
}

// waitersAboveCrowd is the workload in which many requests wait for a directory that contains many
// locked files. The requests and the locks are all on one host, and both number `size`.
func waitersAboveCrowd(c *cluster, size int) {
	c.makeTree("tree", size)
	c.hold(treeFiles, c.path(worker, "tree"), "@pr", size)
	waitBehindHolders(c, c.path(worker, "tree/.lock"), size)
}

// waitBehindHolders queues the given number of exclusive requests for path behind its current
// holders, and then withdraws them. It measures both steps.
func waitBehindHolders(c *cluster, path string, size int) {
	blockers := c.holders
	c.holders = nil
	c.measure("build", func() { c.hold(sameFile, path, "@ex,async", size) })
	c.measure("exit", func() {
		c.killHolders()
		c.awaitStatus("waiting", 0)
	})
	c.holders = append(c.holders, blockers...)
}

// exitWaiters kills the waiting processes, and then the first holder process, whose lock blocks
// them. Killing them in this order ensures that none of their requests is granted.
func (c *cluster) exitWaiters() {
	blocker := c.holders[:1]
	c.holders = c.holders[1:]
	c.killHolders()
	c.awaitStatus("locks", 0)
	c.holders = blocker
	c.killHolders()
}

// locksOfTree is the workload that creates `size` files below the directory `top`, and locks them
// all. mode is "EX" or "PR".
func locksOfTree(c *cluster, top, mode string, size int) {
	c.makeTree(top, size)
	var pidOf func(int) int
	build := func() { pidOf = c.hold(treeFiles, c.path(worker, top), "@"+strings.ToLower(mode), size) }
	holdAndTearDown(c, size, build, func() { c.revokeTree(top, mode, size, pidOf) })
}

// ranges is the workload that locks the given number of single-byte ranges. It puts as many ranges
// in each file as the per-file limit allows.
func ranges(c *cluster, size int) {
	top, files := c.path(worker, "tree"), (size+rangesPerFile-1)/rangesPerFile
	c.makeTree("tree", files)
	holdAndTearDown(c, size, func() { c.hold(byteRanges, top, "@nl", size) }, func() {
		for i := range files {
			c.run(1, "revoke", "--all", treeFile(top, i))
		}
	})
}

// holdAndTearDown measures the cost of taking and listing the given number of locks. It then
// measures the cost of losing them through process exit, through revocation, and through session
// expiry.
func holdAndTearDown(c *cluster, size int, build, revoke func()) {
	c.measure("build", build)
	c.measure("ls", func() { c.run(size, "ls", c.path(worker)) })
	c.measure("ls on other host", func() { c.run(size, "ls", c.path(leader)) })
	c.measure("exit", func() {
		c.killHolders()
		c.awaitStatus("locks", 0)
	})
	build()
	c.measure("revoke", func() {
		revoke()
		c.awaitStatus("locks", 0)
	})
	c.killHolders()
	build()
	c.measureSessionEnd()
}

// persistentLocks is the workload that creates an orphan lock on every file of a tree.
func persistentLocks(c *cluster, size int) {
	c.makeTree("tree", size)
	var pidOf func(int) int
	build := func() { pidOf = c.hold(treeFiles, c.path(worker, "tree"), "@ex,persistent", size) }
	c.measure("build", build)
	c.measure("ls", func() { c.run(size, "ls", c.path(worker)) })
	c.measure("exit", func() {
		c.killHolders()
		c.awaitStatus("locks", 0)
	})
	c.measure("revoke", func() { c.revokeTree("tree", "EX", size, pidOf) })
	build()
	c.measureSessionEnd()
	last := treeFile(c.path(leader, "tree"), size-1)
	c.run(2, "ls", last) // the header line and the orphan lock
}

// revokeTree revokes the lock on every file of a tree, by unlinking each lock's entry in
// .lockfs/held.
func (c *cluster) revokeTree(top, mode string, size int, pidOf func(file int) int) {
	c.eachFile(c.path(worker, ".lockfs/held", top), size, func(dir int, name string, i int) error {
		return unix.Unlinkat(dir, fmt.Sprintf("%s/%s@host%d:%d", name, mode, worker, pidOf(i)), 0)
	})
}

// files is the workload that tests the limit on the number of files. It creates, lists, moves and
// removes the given number of files.
func files(c *cluster, size int) {
	top := c.path(worker, "tree")
	c.measure("build", func() { c.makeTree("tree", size) })
	c.measure("list", func() {
		c.try(func() error {
			return filepath.WalkDir(top, func(_ string, _ fs.DirEntry, err error) error { return err })
		})
	})
	c.measure("move", func() { c.try(func() error { return errors.Join(os.Rename(top, top+"2"), os.Rename(top+"2", top)) }) })
	c.measure("remove", func() {
		c.eachFile(top, size, func(dir int, name string, _ int) error { return unix.Unlinkat(dir, name, 0) })
	})
}

// watchers is the workload that opens the @events alias of every file in a tree, and triggers one
// event for each file.
func watchers(c *cluster, size int) {
	c.makeTree("tree", size)
	top := c.path(worker, "tree")
	build := func() { c.hold(treeFiles, top, "@events", size) }
	c.measure("build", build)
	c.measure("notify", func() {
		other := c.path(leader, "tree")
		c.eachFile(other, size, func(_ int, _ string, i int) error { return os.WriteFile(treeFile(other, i), []byte("x"), 0) })
	})
	c.measure("exit", c.killHolders)
	build()
	c.measureSessionEnd()
}

// makeTree creates a tree with the given number of files, through the mount of the nonvoting host
// ("worker").
func (c *cluster) makeTree(name string, size int) {
	top := c.path(worker, name)
	for i := 0; i < size; i += filesPerDir {
		c.try(func() error { return os.MkdirAll(filepath.Dir(treeFile(top, i)), 0o755) })
	}
	c.eachFile(top, size, func(dir int, name string, _ int) error { return unix.Mknodat(dir, name, unix.S_IFREG|0o644, 0) })
}

// eachFile calls f for every file of a tree, passing a descriptor of its directory, its name and
// its index. Concurrent calls are always for different directories, because the kernel serializes
// changes within one directory.
func (c *cluster) eachFile(top string, size int, f func(dir int, name string, i int) error) {
	c.try(func() error {
		return inParallel(c.crowd, (size+filesPerDir-1)/filesPerDir, func(d int) error {
			dir, err := os.OpenFile(filepath.Dir(treeFile(top, d*filesPerDir)), unix.O_PATH, 0)
			if err != nil {
				return err
			}
			defer dir.Close()
			for i := d * filesPerDir; i < min(size, (d+1)*filesPerDir); i++ {
				path := treeFile(top, i)
				if err := untilNotInterrupted(func() error { return f(int(dir.Fd()), filepath.Base(path), i) }); err != nil {
					return wrapPath(path, err)
				}
			}
			return nil
		})
	})
}
