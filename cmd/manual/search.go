package manual

import (
	"cmp"
	"math"
	"regexp"
	"slices"
	"strings"
)

// A Match is a part of the manual that mentions a term.
type Match struct {
	Place string // the arguments for `lockfs help`: a topic, and an anchor unless it is the page's top
	score int    // how often the text mentions the term, or headingScore
}

// headingScore ranks a heading above any number of mentions in a text.
const headingScore = math.MaxInt

// IsInHeading reports whether the term is in the heading, and not only in the text.
func (m Match) IsInHeading() bool { return m.score == headingScore }

// Search finds a word or phrase, ignoring case, punctuation and a plural s. It returns the best
// section of each page: first those with the term in their heading, in the order of the table of
// contents, and then those that mention it most often.
func Search(term string) (matches []Match) {
	term = searchForm(normalizeWord(term))
	if strings.TrimSpace(term) == "" {
		return nil
	}
	commentOrLinkTarget := regexp.MustCompile(`(?s)<!--.*?-->|\]\([^)]*\)`)

	for _, page := range Pages() {
		var best Match
		for _, part := range page.parts() {
			score := strings.Count(searchForm(commentOrLinkTarget.ReplaceAllString(part.text, "")), term)
			if strings.Contains(searchForm(part.heading), term) {
				score = headingScore
			}
			if score > best.score {
				best = Match{Place: part.place, score: score}
			}
		}
		if best.score > 0 {
			matches = append(matches, best)
		}
	}
	slices.SortStableFunc(matches, func(a, b Match) int { return cmp.Compare(b.score, a.score) })
	return matches
}

// searchForm reduces text to lowercase words without a final s. Each word has a space on both
// sides, so that a substring matches only whole words.
func searchForm(text string) string {
	words := splitWords(text)
	for i, word := range words {
		words[i] = strings.TrimSuffix(word, "s")
	}
	return " " + strings.Join(words, " ") + " "
}

// A pagePart is a title or heading, and the text up to the next heading of any level.
type pagePart struct {
	place, heading, text string
}

func (p Page) parts() []pagePart {
	parts := []pagePart{{place: p.Topic, heading: p.Title}}
	for line, isCode := range markedLines(p.markdown) {
		if !isCode && strings.HasPrefix(line, "##") {
			heading := strings.TrimSpace(strings.TrimLeft(line, "#"))
			parts = append(parts, pagePart{place: p.Topic + " " + anchorOf(heading), heading: heading})
		} else {
			parts[len(parts)-1].text += line + "\n"
		}
	}
	return parts
}
