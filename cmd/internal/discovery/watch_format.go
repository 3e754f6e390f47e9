package discovery

import (
	"bytes"
	"strings"

	"github.com/lockfs/lockfs/cmd/internal/control"
	"github.com/lockfs/lockfs/cmd/internal/output"
)

// A state is what `lockfs watch` sees at one moment.
type state struct {
	entries     []entry // in name order
	isDirectory bool
	isMissing   bool
}

// An entry is a file that has a value.
type entry struct {
	name  string
	value string

	// These fields are set only for a member.
	host  string
	pid   int
	token uint64
}

// formatLines returns a NAME VALUE line for each entry.
func formatLines(s state) []byte {
	var lines bytes.Buffer
	for _, e := range s.entries {
		name := strings.ReplaceAll(escape(e.name), " ", `\x20`)
		value := escape(strings.TrimSuffix(e.value, "\n"))
		lines.WriteString(name + " " + value + "\n")
	}
	return lines.Bytes()
}

func escape(text string) string {
	return output.Printable(strings.ReplaceAll(text, `\`, `\\`))
}

// formatParagraph is like formatLines, for a stream in which the reader must see where a state ends.
func formatParagraph(s state) []byte {
	if s.isDirectory || len(s.entries) == 0 {
		return append(formatLines(s), '\n')
	}
	return formatLines(s)
}

type jsonEntry struct {
	Name       string `json:"name"`
	NameBytes  []byte `json:"name-bytes,omitempty"`
	Value      string `json:"value"`
	ValueBytes []byte `json:"value-bytes,omitempty"`
	Host       string `json:"host,omitempty"`
	PID        *int   `json:"pid,omitempty"` // 0 for a member that its daemon cannot see
	Token      uint64 `json:"token,omitempty"`
}

func formatJSON(s state) []byte {
	list := make([]jsonEntry, len(s.entries))
	for i, e := range s.entries {
		list[i] = jsonEntry{
			Name: e.name, NameBytes: control.NonUTF8(e.name),
			Value: e.value, ValueBytes: control.NonUTF8(e.value),
			Host: e.host, Token: e.token,
		}
		if e.host != "" {
			list[i].PID = &e.pid
		}
	}
	var line bytes.Buffer
	_ = output.JSON(&line, list) // these types and this writer cannot fail
	return line.Bytes()
}
