package takeover

import "github.com/lockfs/lockfs/cmd/internal/socket"

// encoding/gob makes several copies of a whole message. So from this format on, the long lists of a
// handover follow it, with a message for each element.
const firstFormatWithLists = 2

// A longList is a field of a handover.
type longList interface {
	// detach empties the field, and returns a function that queues its former elements.
	detach() func(*socket.Conn) error
	receive(*socket.Conn) error
}

// longLists returns the fields that follow the handover in a format, in their order.
func (h *Handover) longLists(format uint32) (lists []longList) {
	if format < firstFormatWithLists || h.Failed != "" {
		return nil
	}
	for i := range h.Mounts {
		m := &h.Mounts[i]
		lists = append(lists, listAt(&m.Files), listAt(&m.Removed), listAt(&m.Loop.Requests))
	}
	return append(lists, listAt(&h.Entries), listAt(&h.Host.Commands))
}

// send sends the handover with the devices of its mounts. The handover is incomplete afterwards.
func (h *Handover) send(c *socket.Conn, format uint32, devices []int) error {
	var rest []func(*socket.Conn) error
	for _, list := range h.longLists(format) {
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

// Receive reads a handover in the format of the Answer. The devices of its mounts stay in c.
func (h *Handover) Receive(c *socket.Conn, format uint32) error {
	if err := c.Receive(h); err != nil {
		return err
	}
	for _, list := range h.longLists(format) {
		if err := list.receive(c); err != nil {
			return err
		}
	}
	return nil
}

// listField is a longList that is sent as its length and its elements.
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
