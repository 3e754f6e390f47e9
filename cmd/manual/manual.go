// Package manual embeds the lockfs manual in the binary, for `lockfs help`. Each Markdown file in
// this directory is a page that starts with "# Title", and the file name without .md is its topic.
// A new page must be added to [Books], and its topic must not be the name of a command.
//
// The package does no work at initialization, so it does not slow down other commands. It makes no
// compatibility promise.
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

// A Book is a part of the manual for one kind of reader.
type Book struct {
	Name  string
	Pages []Page
}

// Books returns the table of contents, in the order in which a new user needs the pages.
func Books() []Book {
	return []Book{
		{"Getting started", readPages("install", "tutorial", "cluster", "cron")},
		{"User's guide", readPages("concepts", "comparison", "running", "scripts", "locks", "holds", "values",
			"notifications", "discovery", "semaphores", "views")},
		{"Applications", readPages("applications", "leaders", "tenants")},
		{"Operator's guide", readPages("systemd", "containers", "membership", "production", "security",
			"fencing", "monitoring", "upgrading", "recovery", "troubleshooting")},
		{"Reference", readPages("guarantees", "reference", "settings", "protocol")},
	}
}

// readPages loads the pages for the given topics, skipping any that do not exist.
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
	for _, book := range Books() {
		pages = append(pages, book.Pages...)
	}
	return pages
}

// Find returns the page that word refers to, ignoring case and any .md suffix. word can be a topic,
// a topic's singular form, or a word that appears in exactly one page's title.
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

func normalizeWord(word string) string {
	return strings.TrimSuffix(strings.ToLower(word), ".md")
}

// splitWords splits text into lowercase words.
func splitWords(text string) []string {
	return strings.FieldsFunc(strings.ToLower(text), func(r rune) bool {
		return !unicode.IsLetter(r) && !unicode.IsDigit(r)
	})
}
