package client

import "github.com/lockfs/lockfs/fs/ioc"

// An Event describes a change to a lock, a value or a name on any host. The manual's reference
// lists the kinds and their fields.
type Event struct {
	Kind string // granted, released, blocking, value, created …
	Path string // from the root of the tree, starting with "/"; empty for host events
	Line string // the whole event as text
}

// Field returns a field of the event, such as "by" or "token". It returns "" if the event has no
// such field.
func (e Event) Field(name string) string { return ioc.Field(e.Line, name) }
