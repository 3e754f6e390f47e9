package discovery

import (
	"encoding/json"
	"fmt"
	"io"
	"os/exec"
	"time"
)

// The holder reads a registration and then orders from its standard input, and writes reports to its
// standard output, all as JSON. It exits at the end of its input, so also if register is killed.

// A registration says what the holder should list. JSON would corrupt a string that is not UTF-8.
type registration struct {
	Path  []byte
	Value []byte
	TTL   time.Duration // 0 without a check
}

// An order says what register wants. Each one supersedes those before it.
type order string

const (
	orderList   order = "list" // with a TTL, it is valid for that long
	orderUnlist order = "unlist"
	orderLeave  order = "leave" // like orderUnlist, but final, and answered with reportLeft
)

type report struct {
	Kind        reportKind
	Problem     string
	IsOutage    bool // a member that was listed may still be
	RefusalCode int  // an exit code, if only the user can solve the problem
}

type reportKind string

const (
	reportListed  reportKind = "listed"
	reportProblem reportKind = "problem"
	reportLeft    reportKind = "left"
	reportSignal  reportKind = "signal" // the holder has received one of keyboardSignals
)

// holderRestartPause is the time between the death of a holder and the start of the next.
const holderRestartPause = time.Second

// A holderLink keeps a holder running for as long as this process lives.
type holderLink struct {
	reports   chan report   // those of the kinds reportListed and reportProblem
	hasLeft   chan struct{} // has a value after reportLeft
	signalled chan struct{} // has a value after reportSignal

	registration registration
	orders       chan order // the latest order, until it is passed on
	lastOrder    order      // for the next holder, or empty; only run's goroutine uses it
}

func startHolder(r registration) *holderLink {
	l := &holderLink{
		reports:      make(chan report),
		hasLeft:      make(chan struct{}, 1),
		signalled:    make(chan struct{}, 1),
		registration: r,
		orders:       make(chan order, 1),
	}
	go l.run()
	return l
}

// send never blocks. Only one goroutine may call it.
func (l *holderLink) send(o order) { replace(l.orders, o) }

func (l *holderLink) run() {
	for {
		err := l.runHolder()
		l.reports <- report{Kind: reportProblem, Problem: fmt.Sprintf("its %s process has failed (%v); starting another", holderName, err)}
		time.Sleep(holderRestartPause)
	}
}

// runHolder starts a holder, and passes orders to it until it has died.
func (l *holderLink) runHolder() error {
	// It gets none of our standard streams, which it would keep open while the daemon is frozen.
	cmd := exec.Command("/proc/self/exe")
	cmd.Args = []string{holderName}
	stdin, err := cmd.StdinPipe()
	if err != nil {
		return err
	}
	defer stdin.Close()
	stdout, err := cmd.StdoutPipe()
	if err != nil {
		return err
	}
	if err := cmd.Start(); err != nil {
		return err
	}

	hasDied := make(chan struct{})
	go func() {
		defer close(hasDied)
		l.receiveReports(stdout)
	}()

	// A write fails only if the holder has died, which receiveReports notices.
	encoder := json.NewEncoder(stdin)
	_ = encoder.Encode(l.registration)
	for {
		if l.lastOrder != "" {
			_ = encoder.Encode(l.lastOrder)
		}
		select {
		case l.lastOrder = <-l.orders:
		case <-hasDied:
			return cmd.Wait()
		}
	}
}

func (l *holderLink) receiveReports(stdout io.Reader) {
	decoder := json.NewDecoder(stdout)
	for {
		var r report
		if decoder.Decode(&r) != nil {
			return
		}
		switch r.Kind {
		case reportLeft:
			notify(l.hasLeft)
		case reportSignal:
			notify(l.signalled)
		default:
			l.reports <- r
		}
	}
}
