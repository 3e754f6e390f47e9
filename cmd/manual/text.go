package manual

import (
	"iter"
	"path"
	"regexp"
	"strings"
	"unicode/utf8"
)

// Width is the maximum line length of command help texts.
const Width = 100

// paragraphWidth is the width to which manual pages are wrapped, the default width of a terminal.
const paragraphWidth = 80

// Text renders the page for a terminal. It removes HTML comments, converts links to plain text and
// rewraps paragraphs. Code blocks and tables are not rewrapped.
func (p Page) Text() string {
	return wrapParagraphs(replaceMarkup(p.markdown))
}

// Text renders the section like [Page.Text]. The rest of the page is not shown, so links within the
// page are rendered like those to another one.
func (s Section) Text() string {
	markdown := strings.ReplaceAll(s.markdown, "](#", "]("+s.topic+".md#")
	return wrapParagraphs(replaceMarkup(markdown))
}

// replaceMarkup removes HTML comments and converts links to plain text, except inside code.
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

// linkText renders a link as its label, followed by its target in parentheses. The target is shown
// as a `lockfs help` command, a repository path or a URL.
func linkText(label, target string) string {
	file, anchor, hasAnchor := strings.Cut(target, "#")
	switch {
	case strings.Contains(target, "://"):
	case file == "":
		return label
	case path.Dir(file) == "." && path.Ext(file) == ".md":
		target = "lockfs help " + strings.TrimSuffix(file, ".md")
		if hasAnchor {
			target += " " + anchor
		}
	default:
		target = path.Join("cmd/manual", file)
	}
	if strings.Trim(label, "`/") == target {
		return label
	}
	return label + " (" + target + ")"
}

// wrapParagraphs rewraps paragraphs and list items to paragraphWidth. It also collapses the
// consecutive blank lines that a removed comment leaves behind.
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

// wrap breaks a paragraph into lines, but never inside inline code. prefix is the paragraph's
// leading indent or list marker, and continuation lines are indented to match it.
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

// markedLines yields each line of text without its newline, and whether the line is part of a
// fenced code block.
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
