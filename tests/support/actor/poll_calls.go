package actor

import (
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// pollBits maps event names to bits. poll(2) and epoll(7) use the same values.
var pollBits = []struct {
	name string
	bit  uint32
}{
	{"in", unix.POLLIN}, {"pri", unix.POLLPRI}, {"out", unix.POLLOUT}, {"err", unix.POLLERR}, {"hup", unix.POLLHUP}, {"nval", unix.POLLNVAL},
	{"et", unix.EPOLLET},
}

// parseEvents converts a comma-separated list of event names to a bit mask.
func parseEvents(names string) (events uint32) {
	for _, b := range pollBits {
		if slices.Contains(strings.Split(names, ","), b.name) {
			events |= b.bit
		}
	}
	return events
}

// eventNames converts a bit mask of poll events to a list of names.
func eventNames(events uint32) (list []string) {
	for _, b := range pollBits {
		if events&b.bit != 0 {
			list = append(list, b.name)
		}
	}
	return list
}

// retryInterrupted retries the given system call for as long as it fails with EINTR.
func retryInterrupted(call func() (int, error)) (n int, err error) {
	for err = unix.EINTR; err == unix.EINTR; {
		n, err = call()
	}
	return n, err
}

func poll(p *interpreter, a []string) (string, error) {
	fds := []unix.PollFd{{Fd: int32(p.fd(a[0])), Events: int16(parseEvents(a[1]))}}
	_, err := retryInterrupted(func() (int, error) { return unix.Poll(fds, int(parseNumber(a[2]))) })
	return "[" + strings.Join(eventNames(uint32(fds[0].Revents)), " ") + "]", err
}

func selectFD(p *interpreter, a []string) (string, error) {
	fd, want := p.fd(a[0]), parseEvents(a[1])
	sets := []struct {
		bit uint32
		set unix.FdSet
	}{{bit: unix.POLLIN}, {bit: unix.POLLPRI}, {bit: unix.POLLOUT}}

	timeout := unix.NsecToTimeval(parseNumber(a[2]) * int64(time.Millisecond))
	_, err := retryInterrupted(func() (int, error) {
		for i := range sets {
			if sets[i].set.Zero(); want&sets[i].bit != 0 {
				sets[i].set.Set(fd)
			}
		}
		return unix.Select(fd+1, &sets[0].set, &sets[2].set, &sets[1].set, &timeout)
	})

	var got uint32
	for i := range sets {
		if sets[i].set.IsSet(fd) {
			got |= sets[i].bit
		}
	}
	return "[" + strings.Join(eventNames(got), " ") + "]", err
}

func watch(p *interpreter, a []string) (string, error) {
	if _, made := p.fds[a[0]]; !made {
		ep, err := unix.EpollCreate1(unix.EPOLL_CLOEXEC)
		if err != nil {
			return "", err
		}
		p.fds[a[0]] = ep
	}
	fd := p.fd(a[1])
	return "", unix.EpollCtl(p.fd(a[0]), unix.EPOLL_CTL_ADD, fd, &unix.EpollEvent{Events: parseEvents(a[2]), Fd: int32(fd)})
}

func epoll(p *interpreter, a []string) (string, error) {
	events := make([]unix.EpollEvent, 64)
	n, err := retryInterrupted(func() (int, error) { return unix.EpollWait(p.fd(a[0]), events, int(parseNumber(a[1]))) })
	var got []string
	for _, e := range events[:max(n, 0)] {
		for name, fd := range p.fds {
			if fd == int(e.Fd) {
				got = append(got, name+":"+strings.Join(eventNames(e.Events), ","))
			}
		}
	}
	slices.Sort(got)
	return "[" + strings.Join(got, " ") + "]", err
}
