package takeover

import "github.com/lockfs/lockfs/cmd/internal/socket"

// A longList is a slice field of a Handover that is sent separately, element by element. Small
// messages save memory, because encoding/gob makes several copies of each message.
type longList interface {
	// detach clears this field of the Handover, so that the Handover is encoded without it. The
	// returned function queues the removed elements on a connection to the new daemon.
	detach() func(*socket.Conn) error
	receive(*socket.Conn) error
}

// longLists returns the slice fields of h that are sent after the Handover message instead of
// inside it, in wire order.
func (h *Handover) longLists() (lists []longList) {
	if h.Failed != "" {
		return nil
	}
	for i := range h.Mounts {
		m := &h.Mounts[i]
		lists = append(lists, listAt(&m.Files), listAt(&m.Removed), listAt(&m.Loop.Requests))
	}
	return append(lists, listAt(&h.Entries), listAt(&h.Host.Commands))
}

// send sends the handover along with its mounts' FUSE devices. It clears the fields that it sends
// separately (see longList), so h must not be reused.
func (h *Handover) send(c *socket.Conn, devices []int) error {
	var rest []func(*socket.Conn) error
	for _, list := range h.longLists() {
		rest = append(rest, list.detach())
	}
	if err := c.Send(h, devices...); err != nil {
		return err
	}
	for _, queue := range rest {
		if err := queue(c); err != nil {
			return err
		}
	}
	return c.Flush()
}

// Receive reads a handover. The mounts' FUSE devices are then available from c.TakeFiles.
func (h *Handover) Receive(c *socket.Conn) error {
	if err := c.Receive(h); err != nil {
		return err
	}
	for _, list := range h.longLists() {
		if err := list.receive(c); err != nil {
			return err
		}
	}
	return nil
}

// listField implements longList for a slice, which it sends as a length followed by the elements.
type listField[T any] struct{ field *[]T }

func listAt[T any](field *[]T) longList { return listField[T]{field} }

func (l listField[T]) detach() func(*socket.Conn) error {
	elements := *l.field
	*l.field = nil
	return func(c *socket.Conn) error {
		err := c.Queue(uint32(len(elements)))
		for i := 0; i < len(elements) && err == nil; i++ {
			err = c.Queue(&elements[i])
		}
		return err
	}
}

func (l listField[T]) receive(c *socket.Conn) error {
	var length uint32
	err := c.Receive(&length)
	elements := make([]T, length)
	for i := 0; i < len(elements) && err == nil; i++ {
		err = c.Receive(&elements[i])
	}
	*l.field = elements
	return err
}
