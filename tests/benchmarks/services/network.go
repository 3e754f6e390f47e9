package main

import (
	"errors"
	"fmt"
	"net"
	"os"
	"runtime"
	"sync"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/tests/benchmarks/trips"
)

// topology describes the size and network latency of a replicated service's cluster.
type topology struct {
	voters  int
	relayed int // additional lockfs hosts, which receive the log from a relay
	// roundTrip is the round-trip time added between two servers; 0 means plain loopback. Clients
	// are treated as local to their server.
	roundTrip time.Duration
}

// expose returns the port that other servers should use to reach the given port. If the topology
// adds latency, that is the port of a new delaying proxy, which runs until the program exits.
func (t topology) expose(port int) (int, error) {
	if t.roundTrip == 0 {
		return port, nil
	}
	ports, err := reservePorts(1)
	if err != nil {
		return 0, err
	}
	l, err := net.Listen("tcp", loopbackAddress(ports[0]))
	if err != nil {
		return 0, err
	}

	line := trips.Line{Delay: t.roundTrip / 2, Sleep: sleepExactly}
	go func() {
		for from, err := l.Accept(); err == nil; from, err = l.Accept() {
			if to, err := net.Dial("tcp", loopbackAddress(port)); err != nil {
				from.Close()
			} else {
				go line.Connect(from, to)
			}
		}
	}()
	return ports[0], nil
}

// timerFile is a timerfd that is registered with Go's poller. See timerfd_create(2).
type timerFile struct {
	fd   int
	file *os.File
}

var timerFiles = sync.Pool{New: func() any {
	fd, err := unix.TimerfdCreate(unix.CLOCK_MONOTONIC, unix.TFD_NONBLOCK|unix.TFD_CLOEXEC)
	if err != nil {
		panic(fmt.Sprint("create a timer: ", err))
	}
	return timerFile{fd, os.NewFile(uintptr(fd), "timer")}
}}

// sleepExactly sleeps for d, using a timerfd for precision. time.Sleep may round up to a
// millisecond, and nanosleep(2) ties up one of the Go scheduler's Ps, which slows down a proxy that
// has many connections.
func sleepExactly(d time.Duration) {
	if d <= 0 {
		return
	}
	t := timerFiles.Get().(timerFile)
	defer timerFiles.Put(t)
	var expirations [8]byte
	err := unix.TimerfdSettime(t.fd, 0, &unix.ItimerSpec{Value: unix.NsecToTimespec(int64(d))}, nil)
	if err == nil {
		_, err = t.file.Read(expirations[:])
	}
	if err != nil {
		panic(fmt.Sprint("wait for a timer: ", err))
	}
}

// delaySyncs adds a delay to every fsync(2) and fdatasync(2) of servers that are started
// afterwards. It installs a seccomp filter that routes those calls through this program. The
// servers inherit the filter from the main thread, so delaySyncs must be called on the main
// goroutine. It cannot be undone.
func delaySyncs(delay time.Duration) error {
	filter := []unix.SockFilter{
		{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS}, // the number of the system call
		{Code: unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, K: unix.SYS_FSYNC, Jt: 2},
		{Code: unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, K: unix.SYS_FDATASYNC, Jt: 1},
		{Code: unix.BPF_RET | unix.BPF_K, K: unix.SECCOMP_RET_ALLOW},
		{Code: unix.BPF_RET | unix.BPF_K, K: unix.SECCOMP_RET_USER_NOTIF},
	}
	program := unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}
	fd, _, errno := unix.Syscall(unix.SYS_SECCOMP, unix.SECCOMP_SET_MODE_FILTER, unix.SECCOMP_FILTER_FLAG_NEW_LISTENER,
		uintptr(unsafe.Pointer(&program)))
	runtime.KeepAlive(filter)
	if errno != 0 {
		return fmt.Errorf("delay fsync by a seccomp filter, which needs root: %w", errno)
	}

	go func() {
		for {
			var call [10]uint64 // struct seccomp_notif, whose first field is the ID
			_, _, errno := unix.Syscall(unix.SYS_IOCTL, fd, unix.SECCOMP_IOCTL_NOTIF_RECV, uintptr(unsafe.Pointer(&call)))
			switch {
			case errno == 0:
				go continueCall(fd, call[0], delay)
			case !errors.Is(errno, unix.EINTR) && !errors.Is(errno, unix.ENOENT):
				// ENOENT only means that the intercepted call was interrupted.
				panic(fmt.Sprint("receive an fsync of a server: ", errno))
			}
		}
	}()
	return nil
}

// continueCall lets a system call intercepted by delaySyncs proceed after the delay.
func continueCall(listener uintptr, id uint64, delay time.Duration) {
	sleepExactly(delay)
	answer := struct { // struct seccomp_notif_resp
		id, value    uint64
		errno, flags uint32
	}{id: id, flags: unix.SECCOMP_USER_NOTIF_FLAG_CONTINUE}
	// This fails if a signal interrupted the call, in which case the server retries it.
	_, _, _ = unix.Syscall(unix.SYS_IOCTL, listener, unix.SECCOMP_IOCTL_NOTIF_SEND, uintptr(unsafe.Pointer(&answer)))
}
