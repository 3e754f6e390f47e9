// Package requestline parses the requests that a program writes to a channel, such as
//
//	lock tag=1 dir=1 name=order%3A7 ex,create,wait=5s
//
// The manual's protocol.md describes the format.
package requestline

import (
	"bytes"
	"strconv"
	"strings"
	"syscall"

	"github.com/lockfs/lockfs/fs/internal/alias"
)

// Verb is the first word of a request. The zero Verb stands for an unknown word.
type Verb uint8

const (
	Lock Verb = iota + 1
	Convert
	Cancel
	Get
	Set
	Release
	Detach
	Thread
)

// A Request is one parsed line. It shares no memory with that line.
type Request struct {
	Verb       Verb
	Tag        uint64      // names the lock
	ID         uint32      // names one Convert, Get or Set in its answer
	Dir        uint32      // for Lock and Detach
	Name       string      // for Lock
	Alias      alias.Alias // for Lock and Convert; it names no feed and no tag
	Data       []byte      // for Set
	MarksValue bool        // for Release
}

// fields is a set of the fields that can follow a verb.
type fields uint8

const (
	tagField fields = 1 << iota
	idField
	dirField
	nameField
	dataField
	invalidField
	optionsField // the one word that has no name
)

var fieldsByName = map[string]fields{
	"tag": tagField, "id": idField, "dir": dirField, "name": nameField, "data": dataField, "invalid": invalidField,
}

var grammar = map[string]struct {
	verb               Verb
	required, optional fields
}{
	"lock":    {verb: Lock, required: tagField | dirField | nameField | optionsField},
	"convert": {verb: Convert, required: tagField | idField | optionsField},
	"cancel":  {verb: Cancel, required: tagField},
	"get":     {verb: Get, required: tagField | idField},
	"set":     {verb: Set, required: tagField | idField | dataField},
	"release": {verb: Release, required: tagField, optional: invalidField},
	"detach":  {verb: Detach, required: dirField},
	"thread":  {verb: Thread},
}

// Parse parses a line without its newline. If it returns EINVAL, the result still has the verb, the
// tag and the ID, as far as they are well-formed, so that the refusal can name its request.
func Parse(line []byte) (Request, syscall.Errno) {
	word, rest, hasFields := bytes.Cut(line, []byte(" "))
	rule := grammar[string(word)]
	r := Request{Verb: rule.verb}
	isValid := r.Verb != 0

	var seen fields
	for hasFields {
		word, rest, hasFields = bytes.Cut(rest, []byte(" "))
		name, value, hasValue := bytes.Cut(word, []byte("="))
		field := fieldsByName[string(name)]
		if field == 0 || !hasValue {
			field = optionsField
			value = word
		}
		if seen&field != 0 || !r.setField(field, value) {
			isValid = false
		}
		seen |= field
	}

	if !isValid || seen&^rule.optional != rule.required {
		return r, syscall.EINVAL
	}
	if r.Verb == Convert {
		r.Alias.Conversion = r.ID
	}
	return r, 0
}

// setField reports whether the value is well-formed.
func (r *Request) setField(field fields, value []byte) (ok bool) {
	switch field {
	case tagField:
		r.Tag = parseNumber(value, 64)
		return r.Tag != 0
	case idField:
		r.ID = uint32(parseNumber(value, 32))
		return r.ID != 0
	case dirField:
		r.Dir = uint32(parseNumber(value, 32))
		return r.Dir != 0
	case nameField:
		name, isEscaped := unescape(value)
		r.Name = string(name)
		return isEscaped && isFileName(r.Name)
	case dataField:
		r.Data, ok = unescape(value)
	case invalidField:
		r.MarksValue = string(value) == "1"
		return r.MarksValue
	case optionsField:
		if r.Verb == Convert {
			r.Alias, ok = alias.ParseChannelConversion(string(value))
		} else {
			r.Alias, ok = alias.ParseChannelLock(string(value))
		}
	}
	return ok
}

// parseNumber returns 0 for anything but a decimal number of the given size.
func parseNumber(text []byte, bits int) uint64 {
	number, err := strconv.ParseUint(string(text), 10, bits)
	if err != nil {
		return 0
	}
	return number
}

func isFileName(name string) bool {
	return name != "" && name != "." && name != ".." && !strings.ContainsAny(name, "/\x00")
}

// unescape replaces each backslash and its three octal digits with the byte that they stand for.
func unescape(text []byte) (_ []byte, ok bool) {
	result := make([]byte, 0, len(text))
	for {
		plain, rest, hasEscape := bytes.Cut(text, []byte(`\`))
		result = append(result, plain...)
		if !hasEscape {
			return result, true
		}
		if len(rest) < 3 {
			return nil, false
		}
		code, err := strconv.ParseUint(string(rest[:3]), 8, 8)
		if err != nil {
			return nil, false
		}
		result = append(result, byte(code))
		text = rest[3:]
	}
}
