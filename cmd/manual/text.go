package manual

import (
	"iter"
	"path"
	"regexp"
	"strings"
	"unicode/utf8"
)

// Width is the number of columns of a help text.
const Width = 100

// paragraphWidth is that of the paragraphs of a page, and of a terminal as it opens.
const paragraphWidth = 80

// Text returns the page for a terminal. It is the page's Markdown without HTML comments, and with
// links as plain text. Code and tables keep their lines.
func (p Page) Text() string {
	return wrapParagraphs(replaceMarkup(p.markdown))
}

// replaceMarkup removes comments and replaces links, except in code.
func replaceMarkup(markdown string) string {
	const (
		code    = "```.*?```|`[^`]*`"
		comment = `^(?:<!--(?:[^-]|-[^-]|--[^>])*-->\n)+| ?<!--.*?-->`
		link    = `!?\[([^\]]*)\]\(([^)\s]+)\)`
	)
	markup := regexp.MustCompile("(?ms)" + code + "|" + comment + "|" + link)
	return markup.ReplaceAllStringFunc(markdown, func(match string) string {
		switch match[0] {
		case '`':
			return match
		case '[', '!':
			parts := markup.FindStringSubmatch(match)
			return linkText(parts[1], parts[2])
		}
		return ""
	})
}

// linkText returns the label of a link, and behind it the command that prints its page, the path of
// its file in the repository, or its URL.
func linkText(label, target string) string {
	file, _, _ := strings.Cut(target, "#")
	switch {
	case strings.Contains(target, "://"):
	case file == "":
		return label
	case path.Dir(file) == "." && path.Ext(file) == ".md":
		target = "lockfs help " + strings.TrimSuffix(file, ".md")
	default:
		target = path.Join("cmd/manual", file)
	}
	if strings.Trim(label, "`/") == target {
		return label
	}
	return label + " (" + target + ")"
}

// wrapParagraphs fills paragraphs and items of lists to paragraphWidth. It leaves one empty line
// where a comment stood between two.
func wrapParagraphs(text string) string {
	var out, paragraph strings.Builder
	start := regexp.MustCompile(`^ *([-*] |\d+\. )?`)
	flush := func() {
		out.WriteString(wrap(start.FindString(paragraph.String()), paragraph.String()))
		paragraph.Reset()
	}
	for line, isCode := range markedLines(text) {
		switch trimmed := strings.TrimSpace(line); {
		case !isCode && trimmed == "":
			flush()
			if !strings.HasSuffix(out.String(), "\n\n") {
				out.WriteString("\n")
			}
		case isCode || trimmed[0] == '#' || trimmed[0] == '|':
			flush()
			out.WriteString(line + "\n")
		default:
			if startsItem := start.FindStringSubmatch(line)[1] != ""; startsItem {
				flush()
			}
			paragraph.WriteString(line + " ")
		}
	}
	flush()
	return strings.TrimRight(out.String(), "\n") + "\n"
}

// wrap breaks a paragraph into lines, but not within code. The paragraph begins with prefix, which
// is an indent or the mark of an item, and the later lines are indented as far.
func wrap(prefix, paragraph string) string {
	paragraph = strings.Join(strings.Fields(strings.TrimPrefix(paragraph, prefix)), " ")
	words := regexp.MustCompile("(`[^`]*`|[^ ])+").FindAllString(paragraph, -1)
	if len(words) == 0 {
		return ""
	}
	text, line := "", prefix+words[0]
	for _, word := range words[1:] {
		if utf8.RuneCountInString(line+" "+word) > paragraphWidth {
			text += line + "\n"
			line = strings.Repeat(" ", len(prefix)) + word
		} else {
			line += " " + word
		}
	}
	return text + line + "\n"
}

// markedLines yields each line without its newline, and whether it belongs to a block of code.
func markedLines(text string) iter.Seq2[string, bool] {
	return func(yield func(string, bool) bool) {
		inBlock := false
		for line := range strings.SplitSeq(text, "\n") {
			isFence := strings.HasPrefix(strings.TrimSpace(line), "```")
			inBlock = inBlock != isFence
			if !yield(line, inBlock || isFence) {
				return
			}
		}
	}
}
