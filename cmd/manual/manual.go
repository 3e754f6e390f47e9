// Package manual is the manual of lockfs, built into the program for `lockfs help`. Each Markdown
// file of this directory is a page, and its name without .md is the page's topic. A page begins
// with "# Title". A new page needs a place in [Groups], and its topic must not be the name of a
// command.
//
// Nothing is read or compiled before a function is called, so the package costs the other commands
// no time. It has no compatibility promise.
package manual

import (
	"embed"
	"slices"
	"strings"
	"unicode"
)

//go:embed *.md
var files embed.FS

// A Page is one page of the manual.
type Page struct {
	Topic    string // the word after `lockfs help`
	Title    string
	markdown string
}

// A Group is the pages for one kind of work.
type Group struct {
	Name  string
	Pages []Page
}

// Groups returns the table of contents.
func Groups() []Group {
	return []Group{
		{"Start", readPages("tutorial", "faq")},
		{"Use", readPages("cron", "concepts", "running", "locks", "applications", "values", "views")},
		{"Operate", readPages("install", "cluster", "production", "fencing", "security", "upgrading", "troubleshooting")},
		{"Look up", readPages("settings", "monitoring", "reference")},
		{"Change the code", readPages("design", "tests", "speed")},
	}
}

// readPages returns the pages of those topics that have one.
func readPages(topics ...string) (pages []Page) {
	for _, topic := range topics {
		if text, err := files.ReadFile(topic + ".md"); err == nil {
			pages = append(pages, newPage(topic, string(text)))
		}
	}
	return pages
}

func newPage(topic, markdown string) Page {
	title, _, _ := strings.Cut(markdown, "\n")
	return Page{Topic: topic, Title: strings.TrimPrefix(title, "# "), markdown: markdown}
}

// Pages returns all pages, in the order of the table of contents.
func Pages() (pages []Page) {
	for _, group := range Groups() {
		pages = append(pages, group.Pages...)
	}
	return pages
}

// Find returns the page that a word asks for, in any letter case and with or without .md. The word
// is the page's topic, the singular of the topic, or a word of its title and of no other title.
func Find(word string) (Page, bool) {
	word = normalizeWord(word)
	var byTitle []Page
	for _, page := range Pages() {
		if page.Topic == word || page.Topic == word+"s" {
			return page, true
		}
		if slices.Contains(splitWords(page.Title), word) {
			byTitle = append(byTitle, page)
		}
	}
	if len(byTitle) != 1 {
		return Page{}, false
	}
	return byTitle[0], true
}

// SearchHeadings returns the pages that have a word, or its plural, in their title or in a heading.
func SearchHeadings(word string) []Page {
	word = normalizeWord(word)
	return slices.DeleteFunc(Pages(), func(page Page) bool {
		words := splitWords(page.headings())
		return !slices.Contains(words, word) && !slices.Contains(words, word+"s")
	})
}

// headings returns the lines of the page that are headings.
func (p Page) headings() string {
	var headings strings.Builder
	for line, isCode := range markedLines(p.markdown) {
		if !isCode && strings.HasPrefix(line, "#") {
			headings.WriteString(line + "\n")
		}
	}
	return headings.String()
}

func normalizeWord(word string) string {
	return strings.TrimSuffix(strings.ToLower(word), ".md")
}

// splitWords returns the words of a text in lower case.
func splitWords(text string) []string {
	return strings.FieldsFunc(strings.ToLower(text), func(r rune) bool {
		return !unicode.IsLetter(r) && !unicode.IsDigit(r)
	})
}
