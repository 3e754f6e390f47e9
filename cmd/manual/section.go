package manual

import (
	"strings"
	"unicode"
)

// A Section is a heading below a page's title, together with its text and its subsections.
type Section struct {
	Anchor   string // what follows the # in a link to the section
	Heading  string
	topic    string
	markdown string
}

// Sections returns the page's sections at all levels, in order.
func (p Page) Sections() (sections []Section) {
	var lines []string
	var levels []int // each line's heading level, or 0
	for line, isCode := range markedLines(p.markdown) {
		level := 0
		if !isCode {
			level = len(line) - len(strings.TrimLeft(line, "#"))
		}
		lines = append(lines, line)
		levels = append(levels, level)
	}

	for start, level := range levels {
		if level < 2 {
			continue
		}
		end := start + 1
		for end < len(lines) && (levels[end] == 0 || levels[end] > level) {
			end++
		}
		heading := strings.TrimSpace(lines[start][level:])
		sections = append(sections, Section{
			Anchor:   anchorOf(heading),
			Heading:  heading,
			topic:    p.Topic,
			markdown: strings.Join(lines[start:end], "\n"),
		})
	}
	return sections
}

// FindSection returns the section with the given anchor or heading, ignoring case.
func (p Page) FindSection(name string) (Section, bool) {
	for _, section := range p.Sections() {
		if section.Anchor == anchorOf(name) {
			return section, true
		}
	}
	return Section{}, false
}

// anchorOf returns the anchor that GitHub gives a heading, so that the same links work there and in
// a terminal.
func anchorOf(heading string) string {
	return strings.Map(func(r rune) rune {
		switch {
		case r == ' ':
			return '-'
		case r == '-', r == '_', unicode.IsLetter(r), unicode.IsDigit(r):
			return unicode.ToLower(r)
		}
		return -1
	}, heading)
}
