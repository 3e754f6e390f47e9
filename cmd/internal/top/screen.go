package top

import (
	"strconv"
	"strings"
	"time"
)

// A screen is the state of the interactive display.
type screen struct {
	selection
	last            sample
	first           int  // index of the first visible row
	isEditingFilter bool // the user is typing a filter
}

// A key is a typed character or one of the constants below.
type key rune

const (
	keyUp key = -1 - iota
	keyDown
	keyPageUp
	keyPageDown
	keyHome
	keyEnd
	keyEscape
	keyInterrupt key = 3
	keyEnter     key = '\r'
	keySuspend   key = 26
	keyRubout    key = 127
)

// handleKey applies a key press to a screen that is height lines tall. It returns true if the
// program should exit.
func (s *screen) handleKey(k key, height int) (quit bool) {
	if k == keyInterrupt {
		return true
	}
	if s.isEditingFilter {
		s.editFilter(k)
		return false
	}

	page := max(1, height-fixedLines)
	switch k {
	case 'q':
		return true
	case '/':
		s.isEditingFilter = true
	case keyEscape:
		s.filter = ""
	case 'r':
		s.reverse = !s.reverse
	case keyUp, 'k':
		s.first--
	case keyDown, 'j':
		s.first++
	case keyPageUp:
		s.first -= page
	case keyPageDown, ' ':
		s.first += page
	case keyHome, 'g':
		s.first = 0
	case keyEnd, 'G':
		s.first = len(s.last.rows)
	}

	for i, by := range sortKeys {
		if k == key(by.letter) {
			s.key, s.first = i, 0
		}
	}
	return false
}

// maxFilter limits the length of a filter.
const maxFilter = 200

// editFilter handles a key while the user types a filter.
func (s *screen) editFilter(k key) {
	switch {
	case k == keyEnter || k == '\n':
		s.isEditingFilter = false
	case k == keyEscape:
		s.isEditingFilter, s.filter = false, ""
	case k == keyRubout || k == '\b':
		if r := []rune(s.filter); len(r) > 0 {
			s.filter = string(r[:len(r)-1])
		}
	case k >= ' ' && len(s.filter) < maxFilter && strconv.IsPrint(rune(k)):
		s.filter += string(rune(k))
	}
	s.first = 0
}

// fixedLines is the number of screen lines not available for rows: the summary, the column headings
// and the key help.
const fixedLines = 3

// render returns the lines to display, truncated to fit a screen of the given size.
func (s *screen) render(width, height int, now time.Time) []string {
	rows := s.apply(s.last.rows)
	room := max(0, height-fixedLines)
	s.first = max(0, min(s.first, len(rows)-room))
	shown := rows[s.first:min(len(rows), s.first+room)]

	lines := append([]string{s.last.summary()}, table(shown, now, width)...)
	for len(lines) < height-1 {
		lines = append(lines, "")
	}
	lines = append(lines[:max(0, min(len(lines), height-1))], s.keyLine(len(rows)))

	for i, line := range lines {
		// With line wrap off, a terminal would keep overwriting its last column.
		if r := []rune(line); len(r) > width {
			lines[i] = string(r[:width])
		}
	}
	return lines
}

// keyLine returns the bottom line, which shows the available keys, the sort order, the filter and
// the scroll position.
func (s *screen) keyLine(rows int) string {
	if s.isEditingFilter {
		return "filter: " + s.filter + "▏  Enter keeps it, Esc removes it"
	}

	var b strings.Builder
	b.WriteString("sort:")
	for i, by := range sortKeys {
		name := strings.Replace(by.name, string(by.letter), "["+string(by.letter)+"]", 1)
		if i == s.key {
			name = strings.ToUpper(name)
		}
		b.WriteString(" " + name)
	}
	b.WriteString("  [r]everse  [/]filter")
	if s.filter != "" {
		b.WriteString(" " + strconv.Quote(s.filter))
	}
	b.WriteString("  [q]uit  ")
	if rows > 0 {
		b.WriteString(strconv.Itoa(s.first+1) + "/")
	}
	b.WriteString(strconv.Itoa(rows))
	return b.String()
}
