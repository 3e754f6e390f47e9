package simnet

import (
	"context"
	"net"
	"time"

	"github.com/hashicorp/memberlist"
)

// gossipPort adapts a Listener to memberlist.Transport.
type gossipPort struct {
	listener *Listener
	packets  chan *memberlist.Packet
}

// ListenGossip listens on address and returns a memberlist transport for it.
func (p *Process) ListenGossip(address string) memberlist.Transport {
	packets := make(chan *memberlist.Packet, backlog)
	return gossipPort{p.Listen(address, func(from net.Addr, packet []byte) {
		select {
		case packets <- &memberlist.Packet{Buf: packet, From: from, Timestamp: time.Now()}:
		default:
		}
	}), packets}
}

func (g gossipPort) FinalAdvertiseAddr(ip string, port int) (net.IP, int, error) {
	return net.ParseIP(ip), port, nil
}

func (g gossipPort) WriteTo(packet []byte, address string) (time.Time, error) {
	g.listener.Send(address, packet)
	return time.Now(), nil
}

func (g gossipPort) DialTimeout(address string, timeout time.Duration) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	return g.listener.process.Dial(ctx, address)
}

func (g gossipPort) PacketCh() <-chan *memberlist.Packet { return g.packets }
func (g gossipPort) StreamCh() <-chan net.Conn           { return g.listener.Conns }
func (g gossipPort) Shutdown() error                     { return g.listener.Close() }
