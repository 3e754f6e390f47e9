package peeruser

import (
	"encoding/binary"
	"errors"
	"net/netip"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/cluster/sockettable"
)

// socket is a TCP socket as the kernel describes it.
type socket struct {
	state uint8
	uid   uint32
	inode uint64 // 0 if no process has the socket open
}

const (
	stateEstablished = unix.BPF_TCP_ESTABLISHED
	stateSynReceived = unix.BPF_TCP_SYN_RECV
)

var errNoSocket = errors.New("no such socket")

// findSocket returns the socket with the given local and remote addresses. It tries sock_diag(7)
// first, which takes constant time. After any failure it searches /proc, because a kernel without
// sock_diag returns the same error as for a missing socket.
func findSocket(local, remote netip.AddrPort) (socket, error) {
	if s, err := querySockDiag(local, remote); err == nil {
		return s, nil
	}
	return searchProc(local, remote)
}

// socketID is struct inet_diag_sockid. Ports and addresses are in network byte order.
type socketID struct {
	LocalPort, RemotePort [2]byte
	Local, Remote         [16]byte
	Interface             uint32
	Cookie                [2]uint32
}

// diagRequest is a netlink message with struct inet_diag_req_v2.
type diagRequest struct {
	Header                          unix.NlMsghdr
	Family, Protocol, Extensions, _ uint8
	States                          uint32
	ID                              socketID
}

// diagResponse is a netlink message with struct inet_diag_msg.
type diagResponse struct {
	Header                                       unix.NlMsghdr
	Family, State, Timer, Retransmits            uint8
	ID                                           socketID
	Expires, ReceiveQueue, SendQueue, UID, Inode uint32
}

// querySockDiag looks up one socket with sock_diag(7). If there is no such connection but a
// listener has the local address, it returns the listener.
func querySockDiag(local, remote netip.AddrPort) (socket, error) {
	const all = ^uint32(0)
	request := diagRequest{Family: unix.AF_INET6, Protocol: unix.IPPROTO_TCP, States: all, ID: socketID{Cookie: [2]uint32{all, all}}}
	request.Header = unix.NlMsghdr{Len: uint32(binary.Size(request)), Type: unix.SOCK_DIAG_BY_FAMILY, Flags: unix.NLM_F_REQUEST}
	if local.Addr().Is4() {
		request.Family = unix.AF_INET
	}
	binary.BigEndian.PutUint16(request.ID.LocalPort[:], local.Port())
	binary.BigEndian.PutUint16(request.ID.RemotePort[:], remote.Port())
	copy(request.ID.Local[:], local.Addr().AsSlice())
	copy(request.ID.Remote[:], remote.Addr().AsSlice())

	message, err := binary.Append(nil, binary.NativeEndian, request)
	if err != nil {
		return socket{}, err
	}
	if message, err = callKernel(message); err != nil {
		return socket{}, err
	}

	var answer diagResponse
	if _, err := binary.Decode(message, binary.NativeEndian, &answer); err != nil || answer.Header.Type != unix.SOCK_DIAG_BY_FAMILY {
		return socket{}, errNoSocket
	}
	return socket{state: answer.State, uid: answer.UID, inode: uint64(answer.Inode)}, nil
}

// callKernel sends a sock_diag request and returns the response. The kernel queues the response
// during the write, so the non-blocking read always finds it.
func callKernel(request []byte) ([]byte, error) {
	fd, err := unix.Socket(unix.AF_NETLINK, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, unix.NETLINK_SOCK_DIAG)
	if err != nil {
		return nil, err
	}
	defer unix.Close(fd)

	// Connecting to the kernel prevents other processes from sending a forged response.
	if err := unix.Connect(fd, &unix.SockaddrNetlink{Family: unix.AF_NETLINK}); err != nil {
		return nil, err
	}
	if _, err := unix.Write(fd, request); err != nil {
		return nil, err
	}

	answer := make([]byte, 1024)
	n, err := unix.Read(fd, answer)
	if err != nil {
		return nil, err
	}
	return answer[:n], nil
}

// searchProc looks up a socket by scanning the tables of all TCP sockets in /proc/net.
func searchProc(local, remote netip.AddrPort) (socket, error) {
	table, err := sockettable.Read("tcp")
	if err != nil {
		return socket{}, err
	}
	for _, s := range table {
		if s.LocalPort == uint64(local.Port()) && s.LocalAddr.Equal(local.Addr().AsSlice()) &&
			s.RemPort == uint64(remote.Port()) && s.RemAddr.Equal(remote.Addr().AsSlice()) {
			return socket{state: uint8(s.St), uid: uint32(s.UID), inode: s.Inode}, nil
		}
	}
	return socket{}, errNoSocket
}
