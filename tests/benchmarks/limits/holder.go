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
	// holdCommand makes this program a holder: a process that opens files and keeps them open.
	holdCommand = "hold"
	// filesPerHolder is below the limit of open files that most machines permit.
	filesPerHolder = 16384
	// filesPerDir is the size of the directories of a tree.
	filesPerDir = 1000
	// rangesPerFile is the most that one file can have.
	rangesPerFile = 4094
	// parallelCalls is how many system calls are made at once, so that they share entries of the
	// log. With more, each takes so long that it is reported as a wait.
	parallelCalls = 64
)

// Ways to hold something.
const (
	sameFile   = "same"   // open the path again and again
	treeFiles  = "tree"   // open the files of the tree at the path
	byteRanges = "ranges" // lock single bytes of the files of the tree
)

// treeFile returns the path of a file in a tree.
func treeFile(top string, i int) string {
	return filepath.Join(top, fmt.Sprint("d", i/filesPerDir), fmt.Sprint("f", i%filesPerDir))
}

// hold starts holders on a host, which open so many files with the suffix of an alias. They work at
// the same time, each on an equal share. hold returns the process that has the file with a number.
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

// hold is the main function of a holder. It ends with its standard input.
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

// untilNotInterrupted repeats a system call that a signal of the Go runtime has interrupted.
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

// inParallel calls f with the numbers below count, in so many goroutines. Each stops at its first
// error.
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
