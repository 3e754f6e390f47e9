package main

import (
	"errors"
	"os"
	"os/exec"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/cmd/bench/load"
)

// The floor is the least that a commit on three hosts can cost on this machine: a leader sends an
// entry to two follower processes, all three write it to a file and call fdatasync, and the leader
// waits for one follower. It is measured in turns with the services, as a limit for W6 with one
// client and for W8.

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

// measureFloor leads two new followers for one round. Their logs are in dir.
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
		_, _, _ = unix.Recvfrom(followers[1], answers, unix.MSG_DONTWAIT) // the commit does not need this one
		m.Ops++
	}
	m.OpsPerSecond, m.P50 = float64(m.Ops)/m.Elapsed.Seconds(), uint64(m.Elapsed)/m.Ops
	m.HandOff = &load.HandOff{PerSecond: m.OpsPerSecond}
	return m, nil
}

// startFloorFollower starts a follower, and returns its socket when it is ready.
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
		_, _ = cmd.Process.Kill(), cmd.Wait() // it may have exited, and otherwise dies of the signal
		return unix.Close(pair[0])
	}
	if n, err := readSocket(pair[0], make([]byte, 1)); n != 1 {
		return 0, nil, errors.Join(errors.New("a follower does not start"), err, stop())
	}
	return pair[0], stop, nil
}

// followFloor is the main function of a follower. Its standard input is the socket.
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

// floorLog is a file whose blocks are all written, so that an append changes no metadata.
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
