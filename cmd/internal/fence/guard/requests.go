package guard

import (
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/lockfs/lockfs/cmd/internal/fence/watchdog"
	"github.com/lockfs/lockfs/cmd/internal/socket"
)

// A peer is a daemon or a lockfs command that is connected to the guard.
type peer struct {
	conn     *socket.Conn
	outgoing *worker
	session  uint64 // from the last lease that the peer sent; guarded by guard.mu
}

// send queues a message without blocking, because the peer process may be stopped.
func (p *peer) send(m Message) {
	p.outgoing.add(func() { _ = p.conn.Send(m) }) // if this fails, so does the next Receive
}

// accept accepts and serves connections until the process exits.
func (g *guard) accept(l *socket.Listener) {
	for {
		c, err := l.Accept()
		if err != nil {
			time.Sleep(retryPause) // out of descriptors, or the process is exiting
			continue
		}
		go g.serve(&peer{conn: c, outgoing: newWorker()})
	}
}

// serve handles a peer's requests until it disconnects. Disconnecting does not change any holder's
// deadline.
func (g *guard) serve(p *peer) {
	defer p.conn.Close()
	if !g.update(func() { g.peers[p], g.awaitsFirstPeer = true, false }) {
		return
	}
	defer g.update(func() { delete(g.peers, p) })

	for {
		var r Request
		if p.conn.Receive(&r) != nil {
			return
		}
		if r.ReadMaintenance {
			isDisarmed := g.dir.isDisarmed()
			g.update(func() { g.resetter.isDisarmed = isDisarmed })
		}

		var a Response
		g.update(func() {
			if err := g.handleRequest(p, &r, &a); err != nil {
				a.Refused, a.IsBusy = err.Error(), errors.Is(err, watchdog.ErrBusy)
			}
		})
		g.mu.Lock()
		a.Holders, a.IsArmed = len(g.holders), g.resetter.isRunning
		g.mu.Unlock()
		p.send(Message{Answer: &a})
	}
}

func (g *guard) handleRequest(p *peer, r *Request, a *Response) (err error) {
	if r.Lease != nil {
		p.session = r.Lease.Session
		g.extendLease(*r.Lease)
	}
	switch {
	case r.Hello != nil:
		a.Warning = g.warning
		return g.handleHello(r.Hello)
	case r.Hold != nil:
		return g.register(r.Hold)
	case r.Heirs != nil:
		if h := g.holders[r.Heirs.ID]; h != nil {
			return g.addProcesses(h, r.Heirs.PIDs)
		}
	case r.Forget != 0:
		if h := g.holders[r.Forget]; h != nil && !h.isTerminating() {
			g.remove(h)
		}
	case r.Kill != nil:
		g.kill(*r.Kill)
	case r.Check != nil:
		a.Timeout, err = g.resetter.check(*r.Check)
	}
	return err
}

// handleHello registers the holders and pending kills that a daemon lists in its Hello. A daemon
// may already have holders when it connects, either after a reload or because its previous guard
// has exited.
func (g *guard) handleHello(hello *Hello) error {
	if own := PIDNamespace(); hello.PIDNamespace != own {
		return fmt.Errorf("the guard of the data directory is in the PID namespace %s, and the daemon in %s", own, hello.PIDNamespace)
	}
	if hello.Watchdog != nil {
		g.resetter.inherit(*hello.Watchdog)
	}
	for i := range hello.Holders {
		if err := g.add(&hello.Holders[i]); err != nil {
			g.log.Error("the guard cannot kill all processes of a holder", "path", hello.Holders[i].Path, "err", err)
		}
	}
	for _, k := range hello.Kills {
		g.kill(k)
	}
	return nil
}

// PIDNamespace returns an identifier for this process's PID namespace.
func PIDNamespace() string {
	link, _ := os.Readlink("/proc/self/ns/pid") // missing on kernels without namespaces
	return link
}

func (g *guard) kill(k Kill) {
	if h := g.holders[k.ID]; h != nil {
		g.terminate(h, k.Reason, k.Deadline)
	} else {
		g.notifyPeers(Termination{ID: k.ID})
	}
}

func (g *guard) notifyPeers(e Termination) {
	for p := range g.peers {
		p.send(Message{Ending: &e})
	}
}
