package state

import (
	"strconv"
	"strings"
)

// A HoldLabel describes a hold: who owns it, who ran sudo to take it, and why. The replicated
// record has only one field for free text, so the label is stored there as tags followed by the
// user's note:
//
//	[lockfs owner="pipeline-17"] [lockfs sudo="alice"] release freeze
//
// A label never affects how a command is applied. Hosts match the owner before they adopt a hold.
type HoldLabel struct {
	Owner    string // separates jobs and people who share an account; "": none
	SudoUser string // who ran sudo, for display only
	Note     string
}

const (
	ownerTag = "[lockfs owner="
	sudoTag  = "[lockfs sudo="
)

// ParseHoldLabel parses the text that is stored with a hold. See [HoldLabel] for the format.
func ParseHoldLabel(text string) (l HoldLabel) {
	l.Owner, text = cutTag(text, ownerTag)
	l.SudoUser, l.Note = cutTag(text, sudoTag)
	return l
}

// String encodes l in the form that is stored as a hold's note: tags for the owner and the sudo
// user, followed by the free text. The result can be longer than MaxNote.
func (l HoldLabel) String() string {
	return addTag(addTag(l.Note, sudoTag, l.SudoUser), ownerTag, l.Owner)
}

// cutTag removes the given tag from the start of text, and returns the tag's value and the
// remaining text. If text does not start with that tag, cutTag returns "" and the unchanged text.
func cutTag(text, tag string) (value, rest string) {
	if after, ok := strings.CutPrefix(text, tag); ok {
		quoted, err := strconv.QuotedPrefix(after)
		if rest, ok := strings.CutPrefix(after[len(quoted):], "]"); ok && err == nil {
			value, _ = strconv.Unquote(quoted) // QuotedPrefix has checked it
			return value, strings.TrimPrefix(rest, " ")
		}
	}
	return "", text
}

// addTag prepends a tag to text, in the format that cutTag parses. It normally omits a tag whose
// value is empty. But if text itself starts like that tag, the empty tag is added, so that cutTag
// does not consume part of the text.
func addTag(text, tag, value string) string {
	if value == "" && !strings.HasPrefix(text, tag) {
		return text
	}
	tag += strconv.Quote(value) + "]"
	if text == "" {
		return tag
	}
	return tag + " " + text
}
