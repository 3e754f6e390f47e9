package manual

import (
	"regexp"
	"slices"
	"strings"
	"testing"
	"unicode/utf8"
)

func TestEveryPageIsListedOnce(t *testing.T) {
	entries, err := files.ReadDir(".")
	if err != nil {
		t.Fatal(err)
	}
	var embedded, listed []string
	for _, entry := range entries {
		embedded = append(embedded, entry.Name())
	}
	for _, page := range Pages() {
		listed = append(listed, page.Topic+".md")
		if !strings.HasPrefix(page.markdown, "# ") {
			t.Errorf("%s.md does not begin with its title", page.Topic)
		}
	}
	if slices.Sort(listed); !slices.Equal(listed, embedded) {
		t.Errorf("Books lists %v, but the pages are %v", listed, embedded)
	}
}

func TestFindByUniqueTitleWord(t *testing.T) {
	byWord := map[string][]string{}
	for _, page := range Pages() {
		for _, word := range slices.Compact(slices.Sorted(slices.Values(splitWords(page.Title)))) {
			byWord[word] = append(byWord[word], page.Topic)
		}
	}
	for _, page := range Pages() {
		byWord[page.Topic] = []string{page.Topic}
		byWord[strings.TrimSuffix(page.Topic, "s")] = []string{page.Topic}
	}
	for word, topics := range byWord {
		if page, ok := Find(word); ok != (len(topics) == 1) || (ok && page.Topic != topics[0]) {
			t.Errorf("%q belongs to %v, and finds %q", word, topics, page.Topic)
		}
	}
}

func TestSectionEndsAtTheNextHeadingOfItsLevel(t *testing.T) {
	const first = "## First part\n\n```sh\n## comment\n```\n\n### With poll(2)\n\ntext\n"
	page := newPage("a", "# Title\n\n"+first+"\n## Last\n\nSee [above](#first-part).\n")
	for name, want := range map[string]string{
		"first-part": first,
		"First Part": first,
		"with-poll2": "### With poll(2)\n\ntext\n",
		"last":       "## Last\n\nSee above (lockfs help a first-part).\n",
	} {
		if section, _ := page.FindSection(name); section.Text() != want {
			t.Errorf("section %q = %q, want %q", name, section.Text(), want)
		}
	}
	for _, name := range []string{"comment", "first", ""} {
		if section, ok := page.FindSection(name); ok {
			t.Errorf("%q finds the section %q, want none", name, section.Heading)
		}
	}
}

func TestEveryLinkedSectionCanBePrinted(t *testing.T) {
	link := regexp.MustCompile(`\]\((\w+\.md)?#([^)]+)\)`)
	for _, page := range Pages() {
		for _, m := range link.FindAllStringSubmatch(page.markdown, -1) {
			target := page
			if m[1] != "" {
				target, _ = Find(m[1])
			}
			if _, ok := target.FindSection(m[2]); !ok {
				t.Errorf("%s links to %s#%s, which lockfs help cannot print", page.Topic, m[1], m[2])
			}
		}
	}
}

func TestSearchLeadsToSectionsThatMentionTheTerm(t *testing.T) {
	for _, term := range []string{"etcd", "Consul", "quorum", "fencing token"} {
		matches := Search(term)
		if len(matches) == 0 {
			t.Errorf("%q is not found", term)
		}
		for _, match := range matches {
			topic, anchor, hasAnchor := strings.Cut(match.Place, " ")
			page, _ := Find(topic)
			text := page.Text()
			if hasAnchor {
				section, _ := page.FindSection(anchor)
				text = section.Text()
			}
			if !strings.Contains(strings.Join(splitWords(text), " "), strings.ToLower(term)) {
				t.Errorf("%q leads to %q, which does not mention it", term, match.Place)
			}
		}
	}
}

func TestSearchMatchesOnlyWholeWords(t *testing.T) {
	for _, term := range []string{"", "?", "s", "quoru", "uorum", "token fencing quorum"} {
		if matches := Search(term); len(matches) > 0 {
			t.Errorf("Search(%q) = %v, want nothing", term, matches)
		}
	}
}

func TestText(t *testing.T) {
	long := strings.Repeat("word ", 12)
	for _, c := range []struct{ name, markdown, want string }{
		{"page", "See [Fencing](fencing.md).", "See Fencing (lockfs help fencing)."},
		{"part of a page", "[it](locks.md#modes)", "it (lockfs help locks modes)"},
		{"part of this page", "see [below](#modes)", "see below"},
		{"file", "[a recipe](../../examples/lvm/README.md)", "a recipe (examples/lvm/README.md)"},
		{"label is the path", "[`cmd/cli`](../cli)", "`cmd/cli`"},
		{"URL", "[Raft](https://raft.github.io/#a)", "Raft (https://raft.github.io/#a)"},
		{"picture", "![the page](../web/page.png)", "the page (cmd/web/page.png)"},
		{"label on two lines", "[two\nwords](cron.md)", "two words (lockfs help cron)"},
		{"comment between paragraphs", "a\n\n<!-- b\nc -->\n\nd", "a\n\nd"},
		{"comment in a table", "| a |\n<!-- b -->\n| c |", "| a |\n| c |"},
		{"comments in a line", "<!-- a -->b <!-- c -->\nd", "b d"},
		{"code in a line", "`f[T](x)` and `<!-- a -->`", "`f[T](x)` and `<!-- a -->`"},
		{"block of code", "```\nf[T](x)\n\n\n<!-- a -->\n" + long + long + "\n```", "```\nf[T](x)\n\n\n<!-- a -->\n" + long + long + "\n```"},
		{"code at the end of a line", long + "`lockfs run -n /locks/a cmd`.", strings.TrimSpace(long) + "\n`lockfs run -n /locks/a cmd`."},
		{"table", "| " + long + long + "|", "| " + long + long + "|"},
		{"item that grows", "- " + long + "[Jobs](cron.md)\n  end\n- next", "- " + long + "Jobs (lockfs help\n  cron) end\n- next"},
	} {
		if got := newPage("a", c.markdown+"\n").Text(); got != c.want+"\n" {
			t.Errorf("%s: got %q, want %q", c.name, got, c.want+"\n")
		}
	}
}

func TestPagesAreReadableInATerminal(t *testing.T) {
	for _, page := range Pages() {
		for line, isCode := range markedLines(page.Text()) {
			isTooLong := utf8.RuneCountInString(line) > paragraphWidth && !strings.HasPrefix(strings.TrimSpace(line), "|")
			if !isCode && (isTooLong || strings.Contains(line, "](") || strings.Contains(line, "<!--")) {
				t.Errorf("%s: a line is too long, or has a link or a comment: %s", page.Topic, line)
			}
		}
	}
}
