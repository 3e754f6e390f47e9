package main

import (
	"errors"
	"os"
	"os/exec"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/cmd/bench/load"
)

// This file measures the floor, a baseline for the minimum cost of a commit on three hosts on this
// machine. A leader sends an entry to two follower processes, all three append it to a file and
// call fdatasync, and the leader waits for one follower. The floor is measured alongside the real
// services. It is an upper bound on the throughput of workload W8, and of workload W6 with one
// client.

const (
	floorEntrySize = 200
	floorLogSize   = 4 << 20
)

func floor() *service {
	s := &service{Name: "floor", What: "three processes that append and call fdatasync in parallel", Kind: floorKind}
	s.start = func(s *service, dir string) error {
		s.addresses = []string{dir}
		return nil
	}
	return s
}

// measureFloor measures the baseline commit rate for one round, acting as the leader of two new
// follower processes. All logs are written to dir.
func measureFloor(dir string, duration time.Duration) (m measurement, err error) {
	var followers [2]int
	for i := range followers {
		var stop func() error
		if followers[i], stop, err = startFloorFollower(dir); err != nil {
			return m, err
		}
		defer func() { err = errors.Join(err, stop()) }()
	}

	log, err := openFloorLog(dir)
	if err != nil {
		return m, err
	}
	defer log.Close()

	entry, answers := make([]byte, floorEntrySize), make([]byte, 4096)
	for began := time.Now(); m.Elapsed < duration; m.Elapsed = time.Since(began) {
		_, first := unix.Write(followers[0], entry)
		_, second := unix.Write(followers[1], entry)
		if err := errors.Join(first, second, log.append(entry)); err != nil {
			return m, err
		}
		if n, err := readSocket(followers[0], answers[:1]); n != 1 {
			return m, errors.Join(errors.New("a follower has ended"), err)
		}
		_, _, _ = unix.Recvfrom(followers[1], answers, unix.MSG_DONTWAIT) // drain; a majority doesn't need this ack
		m.Ops++
	}

	m.OpsPerSecond, m.P50 = float64(m.Ops)/m.Elapsed.Seconds(), uint64(m.Elapsed)/m.Ops
	m.HandOff = &load.HandOff{PerSecond: m.OpsPerSecond}
	return m, nil
}

// startFloorFollower starts a follower process for the benchmark of the baseline commit rate
// (measureFloor). It waits until the process is ready, and returns a socket connected to it.
func startFloorFollower(dir string) (socket int, stop func() error, err error) {
	pair, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return 0, nil, err
	}
	cmd, theirs := exec.Command("/proc/self/exe", "floor", dir), os.NewFile(uintptr(pair[1]), "socket")
	cmd.Stdin, cmd.Stderr = theirs, os.Stderr
	if err := errors.Join(cmd.Start(), theirs.Close()); err != nil {
		return 0, nil, errors.Join(err, unix.Close(pair[0]))
	}
	stop = func() error {
		_, _ = cmd.Process.Kill(), cmd.Wait() // both errors are expected when killing it
		return unix.Close(pair[0])
	}
	if n, err := readSocket(pair[0], make([]byte, 1)); n != 1 {
		return 0, nil, errors.Join(errors.New("a follower does not start"), err, stop())
	}
	return pair[0], stop, nil
}

// followFloor is the main function of a follower process for measureFloor. It reads entries from
// the socket on its standard input, syncs them to disk, and acknowledges each with one byte.
func followFloor(dir string) error {
	log, err := openFloorLog(dir)
	if err != nil {
		return err
	}
	entries := make([]byte, 20*floorEntrySize)
	for n := floorEntrySize; ; {
		if _, err := unix.Write(0, entries[:n/floorEntrySize]); err != nil {
			return err
		}
		if n, err = readSocket(0, entries); n <= 0 {
			return err
		}
		if err := log.append(entries[:n]); err != nil {
			return err
		}
	}
}

func readSocket(socket int, b []byte) (int, error) {
	for {
		if n, err := unix.Read(socket, b); !errors.Is(err, unix.EINTR) {
			return n, err
		}
	}
}

// floorLog is the log file of the baseline benchmark. All its blocks are written in advance, so
// that appending to it requires no metadata updates.
type floorLog struct {
	*os.File
	end int64
}

func openFloorLog(dir string) (*floorLog, error) {
	f, err := os.CreateTemp(dir, "floor")
	if err != nil {
		return nil, err
	}
	_, err = f.Write(make([]byte, floorLogSize))
	return &floorLog{File: f}, errors.Join(err, f.Sync(), os.Remove(f.Name()))
}

func (l *floorLog) append(entries []byte) error {
	if l.end+int64(len(entries)) > floorLogSize {
		l.end = 0
	}
	n, err := l.WriteAt(entries, l.end)
	l.end += int64(n)
	return errors.Join(err, unix.Fdatasync(int(l.Fd())))
}
