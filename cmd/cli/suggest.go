package cli

import (
	"errors"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/lockfs/lockfs/cmd/internal/exit"
	"github.com/lockfs/lockfs/cmd/internal/settings"
	"github.com/lockfs/lockfs/cmd/manual"
)

// synonyms has the commands of lockfs by the names that they have in other tools.
var synonyms = map[string]string{
	"list": "ls", "locks": "ls",
	"member": "hosts", "members": "hosts", "nodes": "hosts", "peers": "hosts",
	"lock": "run", "exec": "run", "unlock": "revoke",
	"daemon": "mount", "serve": "mount", "start": "mount",
}

// suggestCommand returns the command lines below parent that a word may stand for, joined by "or",
// or "" if there are none.
func suggestCommand(parent *cobra.Command, word string) string {
	if name := synonyms[strings.ToLower(word)]; name != "" && !parent.HasParent() {
		return "lockfs " + name
	}
	var lines []string
	for _, c := range parent.Commands() {
		if !c.Hidden && resembles(word, c.Name()) {
			lines = append(lines, c.CommandPath())
		}
	}
	return strings.Join(lines, " or ")
}

// suggestTopic is suggestCommand for the argument of `lockfs help`.
func suggestTopic(root *cobra.Command, word string) string {
	for _, page := range manual.Pages() {
		if resembles(word, page.Topic) {
			return "lockfs help " + page.Topic
		}
	}
	return strings.ReplaceAll(suggestCommand(root, word), "lockfs ", "lockfs help ")
}

// flagError returns the error for flags that cannot be parsed.
func flagError(cmd *cobra.Command, err error) error {
	if args := cmd.Flags().Args(); len(args) > 0 && cmd.HasSubCommands() {
		return cmd.ValidateArgs(args) // the flags are those of a mistyped command
	}
	var names []string
	if unknown := (*pflag.NotExistError)(nil); errors.As(err, &unknown) && unknown.GetSpecifiedShortnames() == "" {
		meant := settings.FlagMeantBy(unknown.GetSpecifiedName(), cmd.Flags())
		cmd.Flags().VisitAll(func(f *pflag.Flag) {
			if !f.Hidden && (f == meant || resembles(unknown.GetSpecifiedName(), f.Name)) {
				names = append(names, "--"+f.Name)
			}
		})
	}
	return withSuggestion(exit.Usagef(commandName(cmd), "%s", exit.FlagText(err)), strings.Join(names, " or "))
}

// withSuggestion replaces the advice of an error by a suggestion, unless that is empty.
func withSuggestion(e *exit.Error, suggestion string) *exit.Error {
	if suggestion != "" {
		e.Do = "did you mean " + suggestion + "?"
	}
	return e
}

// resembles reports whether a word is the beginning of a name, or differs from it by one typo: a
// wrong, missing or extra letter, or two swapped letters.
func resembles(word, name string) bool {
	word = strings.ToLower(word)
	if len(word) >= 3 && strings.HasPrefix(name, word) {
		return true
	}
	for word != "" && name != "" && word[0] == name[0] {
		word, name = word[1:], name[1:]
	}
	for word != "" && name != "" && word[len(word)-1] == name[len(name)-1] {
		word, name = word[:len(word)-1], name[:len(name)-1]
	}
	isSwapped := len(word) == 2 && len(name) == 2 && word[0] == name[1] && word[1] == name[0]
	return isSwapped || max(len(word), len(name)) <= 1
}
