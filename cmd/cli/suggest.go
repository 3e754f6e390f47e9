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

// synonyms maps command names from other tools to their lockfs equivalents.
var synonyms = map[string]string{
	"list": "ls", "locks": "ls",
	"member": "hosts", "members": "hosts", "nodes": "hosts", "peers": "hosts",
	"lock": "run", "exec": "run", "unlock": "revoke",
	"daemon": "mount", "serve": "mount", "start": "mount",
	"restart": "reload",
}

// stopAdvice answers the words with which people try to stop a daemon. No command does that.
const stopAdvice = "to stop the daemon, run systemctl stop lockfs, press Ctrl-C in its terminal, or kill the pid that lockfs status shows"

// historyAdvice answers `lockfs history`. The history is a flag of another command.
const historyAdvice = "to see who has held a lock, run lockfs events --since 1h PATH"

// adviceFor returns what to do instead of a command that people expect but lockfs lacks, or "".
func adviceFor(word string) string {
	switch strings.ToLower(word) {
	case "stop", "shutdown", "umount", "unmount":
		return stopAdvice
	case "history":
		return historyAdvice
	}
	return ""
}

// suggestCommand returns the subcommands that the user may have meant by a mistyped word, joined by
// "or". It returns "" if no subcommand of parent is similar.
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

// suggestTopic returns the `lockfs help` command that the user probably meant by a mistyped topic
// or command name, or "" if nothing is similar.
func suggestTopic(root *cobra.Command, word string) string {
	for _, page := range manual.Pages() {
		if resembles(word, page.Topic) {
			return "lockfs help " + page.Topic
		}
	}
	return strings.ReplaceAll(suggestCommand(root, word), "lockfs ", "lockfs help ")
}

// flagError converts a flag parsing error into a usage error that suggests similar flags.
func flagError(cmd *cobra.Command, err error) error {
	if args := cmd.Flags().Args(); len(args) > 0 && cmd.HasSubCommands() {
		return cmd.ValidateArgs(args) // the real mistake is an unknown subcommand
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

// withSuggestion replaces e's advice with "did you mean ...?", unless suggestion is empty.
func withSuggestion(e *exit.Error, suggestion string) *exit.Error {
	if suggestion != "" {
		e.Do = "did you mean " + suggestion + "?"
	}
	return e
}

// resembles reports whether a typed word is similar to a name. That is the case if the word is a
// prefix of the name and has at least three letters, or if the two differ by one typo: a wrong,
// missing or extra letter, or two swapped letters.
func resembles(word, name string) bool {
	word = strings.ToLower(word)
	if len(word) >= 3 && strings.HasPrefix(name, word) {
		return true
	}

	// Strip the common prefix and suffix. What remains is the typo.
	for word != "" && name != "" && word[0] == name[0] {
		word, name = word[1:], name[1:]
	}
	for word != "" && name != "" && word[len(word)-1] == name[len(name)-1] {
		word, name = word[:len(word)-1], name[:len(name)-1]
	}
	isSwapped := len(word) == 2 && len(name) == 2 && word[0] == name[1] && word[1] == name[0]
	return isSwapped || max(len(word), len(name)) <= 1
}
