package cli

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/lockfs/lockfs/cmd/internal/exit"
	"github.com/lockfs/lockfs/cmd/manual"
)

// helpCommand returns `lockfs help`, which prints the help of a command or a page of the manual.
func helpCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "help [TOPIC [SECTION] | COMMAND [SUBCOMMAND]]",
		Short: "show help for a command or a manual topic",
		Long: `help prints the manual page for TOPIC, or the help for COMMAND. With no argument, it prints the
general help and lists the topics. You can also select a page by a word that appears in its title
and in no other. Paths in a page, such as examples/lvm, refer to the lockfs source tree.

With SECTION, help prints only that part of the page. Pass its heading, or its anchor from a link.
TOPIC#SECTION works too.

For any other word or phrase, help lists the sections that mention it, and exits with 64.

On a terminal, pages open in $PAGER, or in less by default. Set PAGER= to disable paging.`,
		Example: `  lockfs help cron
  lockfs help troubleshooting
  lockfs help reference exit-codes
  lockfs help snapshot save
  lockfs help etcd`,
		Annotations:       exitCodes("0   success", "64  no such command, topic or section"),
		ValidArgsFunction: completeHelp,
		RunE:              runHelp,
	}
}

func runHelp(help *cobra.Command, args []string) error {
	cmd, _, err := help.Root().Find(args)
	if err == nil && (cmd.HasParent() || len(args) == 0) {
		cmd.InitDefaultHelpFlag()
		cmd.InitDefaultVersionFlag()
		if !cmd.HasParent() {
			cmd.Annotations["more"] = "lockfs help TOPIC prints one of these manual pages, and TOPIC SECTION one part of it.\n" + listTopics()
		}
		return cmd.Help()
	}

	topic, anchor, _ := strings.Cut(args[0], "#")
	term := strings.Join(args, " ")
	name := strings.TrimSpace(anchor + " " + strings.Join(args[1:], " "))
	page, ok := manual.Find(topic)
	if !ok {
		matches := manual.Search(term)
		return reportWithMatches(help, unknownTopicError(help.Root(), topic, matches), term, matches)
	}
	if name == "" {
		return printPaged(help.OutOrStdout(), page.Text())
	}
	section, ok := page.FindSection(name)
	if !ok {
		// The first word of a phrase such as "fencing token" can happen to name a page.
		return reportWithMatches(help, unknownSectionError(page, name), term, manual.Search(term))
	}
	return printPaged(help.OutOrStdout(), section.Text())
}

// maxMatches limits how many sections help lists for a term that is no command or topic.
const maxMatches = 6

// reportWithMatches prints an error, followed by the best matches in the manual. It keeps the
// error's exit code, because scripts use help to test whether a command exists.
func reportWithMatches(help *cobra.Command, err error, term string, matches []manual.Match) error {
	if len(matches) == 0 {
		return err
	}
	w := help.ErrOrStderr()
	code := exit.Report(w, err)
	fmt.Fprintf(w, "The manual mentions %q in:\n", term)
	for _, match := range matches[:min(len(matches), maxMatches)] {
		fmt.Fprintln(w, "  lockfs help", match.Place)
	}
	return exit.Status(code)
}

// listTopics returns the manual's table of contents, with a blank line before each book.
func listTopics() string {
	var books []string
	for _, book := range manual.Books() {
		text := "\n" + book.Name + ":"
		for _, page := range book.Pages {
			text += fmt.Sprintf("\n  %-17s%s", page.Topic, page.Title)
		}
		books = append(books, text)
	}
	return strings.Join(books, "\n")
}

// unknownTopicError returns the error for a help argument that matches neither a command nor a
// manual page. It suggests a similar name, unless a heading shows that the word is no typo. If
// the manual has matches, they are the answer, so the error has only advice, or no message at all.
func unknownTopicError(root *cobra.Command, word string, matches []manual.Match) error {
	advice := ""
	isInHeading := len(matches) > 0 && matches[0].IsInHeading()
	if instead := adviceFor(word); instead != "" {
		advice = instead
	} else if similar := suggestTopic(root, word); similar != "" && !isInHeading {
		advice = "did you mean " + similar + "?"
	}

	switch {
	case len(matches) == 0:
		advice = cmp.Or(advice, "lockfs help lists the topics")
		return &exit.Error{Op: "help", Path: word, What: "no such command or topic", Do: advice, Code: exit.Usage}
	case advice != "":
		return &exit.Error{Op: "help", Path: word, What: advice, Code: exit.Usage}
	}
	return exit.Status(exit.Usage)
}

func unknownSectionError(page manual.Page, name string) error {
	var anchors []string
	for _, section := range page.Sections() {
		anchors = append(anchors, section.Anchor)
	}
	return &exit.Error{
		Op:   "help",
		Path: page.Topic,
		What: fmt.Sprintf("no section %q", name),
		Do:   "choose one of " + strings.Join(anchors, ", "),
		Code: exit.Usage,
	}
}

// completeHelp completes the arguments of `lockfs help` with the subcommands of the command typed
// so far. It also offers the manual's topics, and after a topic, its sections.
func completeHelp(help *cobra.Command, args []string, prefix string) (words []cobra.Completion, _ cobra.ShellCompDirective) {
	offer := func(word, description string) {
		if strings.HasPrefix(word, prefix) {
			words = append(words, cobra.CompletionWithDesc(word, description))
		}
	}

	if cmd, rest, err := help.Root().Find(args); err == nil && len(rest) == 0 {
		for _, below := range cmd.Commands() {
			if below.IsAvailableCommand() {
				offer(below.Name(), below.Short)
			}
		}
	} else if len(args) == 1 {
		page, _ := manual.Find(args[0])
		for _, section := range page.Sections() {
			offer(section.Anchor, section.Heading)
		}
	}
	if len(args) == 0 {
		for _, page := range manual.Pages() {
			offer(page.Topic, page.Title)
		}
	}
	return words, cobra.ShellCompDirectiveNoFileComp
}

// referToManual sets the "More:" line at the end of a command's help, which points to the related
// manual pages.
func referToManual(cmd *cobra.Command) {
	if !cmd.HasParent() {
		cmd.Annotations = map[string]string{"more": "lockfs help lists the manual's topics, and lockfs help COMMAND describes a command."}
	} else if topics := topicsOf(cmd); topics != nil {
		cmd.Annotations["more"] = helpCalls(topics)
	}
}

// topicsOf returns the manual topics related to a command, each with a section if one covers it.
// A subcommand shares its parent's topics.
func topicsOf(cmd *cobra.Command) []string {
	switch name, _, _ := strings.Cut(commandName(cmd), " "); name {
	case "run":
		return []string{"running", "cron"}
	case "convert":
		return []string{"locks change-the-mode"}
	case "token", "check":
		return []string{"locks fencing-tokens"}
	case "ls", "top", "why":
		return []string{"locks inspect-locks"}
	case "revoke":
		return []string{"locks revoke-a-lock"}
	case "hold":
		return []string{"holds"}
	case "deadlocks":
		return []string{"locks deadlocks"}
	case "jobs":
		return []string{"cron"}
	case "notices":
		return []string{"notifications react-to-a-blocking-ast"}
	case "value", "commit":
		return []string{"values"}
	case "events":
		return []string{"notifications"}
	case "register", "watch":
		return []string{"discovery"}
	case "services":
		return []string{"monitoring services", "discovery"}
	case "maintenance":
		return []string{"discovery take-a-replica-out-of-service"}
	case "mount":
		return []string{"settings", "install"}
	case "invite", "join", "hosts":
		return []string{"cluster three-hosts"}
	case "init":
		return []string{"membership with-configuration-management"}
	case "leave":
		return []string{"membership add-stop-and-remove-hosts"}
	case "cert":
		return []string{"security use-your-own-certificates"}
	case "keygen":
		return []string{"security the-secret"}
	case "upgrade":
		return []string{"upgrading"}
	case "reload":
		return []string{"upgrading reload"}
	case "snapshot":
		return []string{"recovery"}
	case "status":
		return []string{"monitoring status-fields"}
	case "ready":
		return []string{"monitoring health-checks"}
	case "watchdog":
		return []string{"fencing the-watchdog"}
	case "bench":
		return []string{"comparison speed"}
	}
	return nil
}

// helpCalls returns a comma-separated list with a `lockfs help TOPIC` command for each topic.
func helpCalls(topics []string) string {
	return "lockfs help " + strings.Join(topics, ", lockfs help ")
}
