package main

import (
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"sync"
	"sync/atomic"

	"golang.org/x/sys/unix"
)

const (
	// holdCommand is the subcommand that runs this program as a holder: a process that opens files
	// and keeps them open.
	holdCommand = "hold"
	// filesPerHolder is the maximum number of files that one lock-holding helper process opens. It
	// is below the open file limit of most machines.
	filesPerHolder = 16384
	// filesPerDir is the number of files in each directory of a generated tree.
	filesPerDir = 1000
	// rangesPerFile is the maximum number of byte ranges that one file can have.
	rangesPerFile = 4094
	// parallelCalls is the number of system calls to make concurrently, so that they can share log
	// entries. With a higher number, each call would take so long that the host would report it to
	// the cluster as a waiting request.
	parallelCalls = 64
)

// The ways in which a holder can take its locks.
const (
	sameFile    = "same"    // open the same path repeatedly
	treeFiles   = "tree"    // open each file in the tree at the path
	byteRanges  = "ranges"  // lock single bytes in the files of the tree
	memberFiles = "members" // lock the files whose names are the path and a number, and set their values
)

// treeFile returns the path of the i-th file in the generated tree at top.
func treeFile(top string, i int) string {
	return filepath.Join(top, fmt.Sprint("d", i/filesPerDir), fmt.Sprint("f", i%filesPerDir))
}

// hold takes the given number of locks in concurrent helper processes, and waits until all are
// held. It returns a function that maps a file's index to the PID of its holder.
//
// `way` selects what to lock: the file at path (sameFile), each file below path (treeFiles),
// single bytes of those files (byteRanges), or the files of members (memberFiles). The suffix, such
// as "@pr", is appended to each file name to form an alias.
func (c *cluster) hold(way, path, suffix string, count int) (pidOf func(file int) int) {
	share := (count + c.crowd - 1) / c.crowd
	if way == byteRanges {
		share = count
	}

	holders := make([]*exec.Cmd, (count+share-1)/share)
	c.try(func() error {
		self, err := os.Executable()
		if err != nil {
			return err
		}
		for i := range holders {
			holders[i] = exec.Command(self, holdCommand, way, path, suffix,
				strconv.Itoa(i*share), strconv.Itoa(min(share, count-i*share)), strconv.Itoa(parallelCalls/len(holders)))
			if _, err := holders[i].StdinPipe(); err != nil {
				return err
			}
		}
		c.holders = append(c.holders, holders...)
		return inParallel(len(holders), len(holders), func(i int) error { return startUntilReady(holders[i]) })
	})
	return func(file int) int { return holders[file/share].Process.Pid }
}

// hold is the main function of a holder process. It takes its locks, prints "ready", and keeps them
// until its standard input is closed.
func hold(args []string) error {
	way, path, suffix := args[0], args[1], args[2]
	first, err1 := strconv.Atoi(args[3])
	count, err2 := strconv.Atoi(args[4])
	calls, err3 := strconv.Atoi(args[5])
	if err := errors.Join(err1, err2, err3); err != nil {
		return err
	}

	open := func(path string, flags int) (fd int, err error) {
		err = untilNotInterrupted(func() error {
			fd, err = unix.Open(path+suffix, flags, 0)
			return err
		})
		return fd, wrapPath(path+suffix, err)
	}
	var files [1 << 16 / rangesPerFile * 2]func() (int, error)
	for i := range files {
		files[i] = sync.OnceValues(func() (int, error) { return open(treeFile(path, i), unix.O_RDWR) })
	}

	err := inParallel(calls, count, func(i int) (err error) {
		switch way {
		case sameFile:
			_, err = open(path, unix.O_RDONLY)
		case treeFiles:
			_, err = open(treeFile(path, first+i), unix.O_RDONLY)
		case memberFiles:
			var fd int
			if fd, err = open(path+strconv.Itoa(first+i), unix.O_RDWR); err == nil {
				err = setAddress(fd, first+i)
			}
		case byteRanges:
			var fd int
			if fd, err = files[i/rangesPerFile](); err == nil {
				err = unix.FcntlFlock(uintptr(fd), unix.F_SETLK, &unix.Flock_t{Type: unix.F_WRLCK, Start: int64(2 * i), Len: 1})
			}
		}
		return err
	})
	if err != nil {
		return err
	}

	fmt.Println("ready")
	_, err = io.Copy(io.Discard, os.Stdin)
	return err
}

// untilNotInterrupted retries a system call on EINTR, which the Go runtime's signals can cause.
func untilNotInterrupted(call func() error) error {
	for {
		if err := call(); err != unix.EINTR {
			return err
		}
	}
}

func wrapPath(path string, err error) error {
	if err != nil {
		return fmt.Errorf("%s: %w", path, err)
	}
	return nil
}

// inParallel calls f for each i in [0, count). The first argument is the number of goroutines to
// use. Each goroutine stops at its first error, and inParallel returns one of those errors.
func inParallel(calls, count int, f func(i int) error) error {
	var next atomic.Int64
	var callers sync.WaitGroup
	errs := make([]error, calls)
	for k := range errs {
		callers.Go(func() {
			for i := int(next.Add(1) - 1); i < count && errs[k] == nil; i = int(next.Add(1) - 1) {
				errs[k] = f(i)
			}
		})
	}
	callers.Wait()

	for _, err := range errs {
		if err != nil {
			return err
		}
	}
	return nil
}
