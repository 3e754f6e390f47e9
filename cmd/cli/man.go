package cli

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/lockfs/lockfs/cmd/internal/daemon"
	"github.com/lockfs/lockfs/cmd/internal/exit"
	"github.com/lockfs/lockfs/cmd/internal/fstab"
)

// manCommand returns the hidden command `lockfs man`, which generates man pages from the commands'
// help texts.
func manCommand() *cobra.Command {
	return &cobra.Command{
		Use:    "man DIR",
		Short:  "write the man pages to a directory",
		Hidden: true,
		Args:   argumentCount(1, 1, "DIR"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := os.MkdirAll(args[0], 0o755); err != nil {
				return exit.Of("man", args[0], err)
			}
			for c := range allCommands(cmd.Root()) {
				if !hasManPage(c) {
					continue
				}
				if err := writeManPage(args[0], c, 1); err != nil {
					return err
				}
			}
			return writeManPage(args[0], fstab.Command(), 8)
		},
	}
}

func hasManPage(c *cobra.Command) bool {
	if c.Hidden || c.Name() == "help" {
		return false
	}
	return !c.HasParent() || c.Parent().Name() != "completion"
}

// writeManPage writes the man page for c into dir.
func writeManPage(dir string, c *cobra.Command, section int) error {
	file := filepath.Join(dir, fmt.Sprintf("%s.%d", strings.ReplaceAll(c.CommandPath(), " ", "-"), section))
	if err := os.WriteFile(file, manPage(c, section), 0o644); err != nil {
		return exit.Of("man", file, err)
	}
	return nil
}

// manPage renders the man page for c, using the man(7) macros.
func manPage(c *cobra.Command, section int) []byte {
	title := strings.ReplaceAll(c.CommandPath(), " ", "-")
	b := &strings.Builder{}
	fmt.Fprintf(b, ".TH %s %d \"\" \"lockfs %s\" \"lockfs\"\n", strings.ToUpper(title), section, daemon.Version)
	fmt.Fprintf(b, ".SH NAME\n%s \\- %s\n", escapeRoff(title), escapeRoff(c.Short))

	use := c.UseLine()
	if c.HasAvailableSubCommands() && !c.HasParent() {
		use += " COMMAND"
	}
	fmt.Fprintf(b, ".SH SYNOPSIS\n.nf\n%s\n.fi\n", escapeRoff(strings.ReplaceAll(use, "\n  ", "\n")))

	long := c.Long
	if long == "" {
		long = c.Short
	}
	fmt.Fprintf(b, ".SH DESCRIPTION\n%s", manText(long))

	if c.HasAvailableSubCommands() && c.Name() != "completion" {
		b.WriteString(".SH COMMANDS\n")
		writeManGroups(b, groupedCommands(c), func(sub *cobra.Command) string {
			if !sub.IsAvailableCommand() { // help has no man page
				return ""
			}
			return fmt.Sprintf(".TP\n.BR %s (1)\n%s\n", escapeRoff(title+"-"+sub.Name()), escapeRoff(sub.Short))
		})
	}

	if c.HasAvailableLocalFlags() {
		b.WriteString(".SH OPTIONS\n")
		writeManGroups(b, groupedFlags(c), manOption)
	}

	if codes := c.Annotations["exit"]; codes != "" {
		b.WriteString(".SH EXIT STATUS\n")
		// A line with a deeper indent continues the previous one.
		for line := range strings.Lines(regexp.MustCompile(`\n {3,}`).ReplaceAllString(codes, " ")) {
			code, text, _ := strings.Cut(strings.TrimSpace(line), " ")
			fmt.Fprintf(b, ".TP\n.B %s\n%s\n", escapeRoff(code), escapeRoff(strings.TrimSpace(text)))
		}
	}

	if c.HasExample() {
		fmt.Fprintf(b, ".SH EXAMPLES\n.nf\n%s\n.fi\n", escapeRoff(c.Example))
	}

	b.WriteString(".SH SEE ALSO\n")
	if title != "lockfs" {
		b.WriteString(".BR lockfs (1),\n")
	}
	b.WriteString(".BR flock (1),\n.BR flock (2),\n.BR fcntl (2)\n")
	if more := c.Annotations["more"]; more != "" {
		fmt.Fprintf(b, ".PP\nMore: %s\n", escapeRoff(more))
	}
	return []byte(b.String())
}

// writeManGroups writes the entries of a section, with subheadings if there are several groups.
func writeManGroups[T any](b *strings.Builder, groups []helpGroup[T], render func(T) string) {
	for _, group := range groups {
		if len(groups) > 1 {
			fmt.Fprintf(b, ".SS %s\n", escapeRoff(group.title))
		}
		for _, item := range group.items {
			b.WriteString(render(item))
		}
	}
}

// manOption renders a flag's entry in the OPTIONS section.
func manOption(f *pflag.Flag) string {
	what, usage := pflag.UnquoteUsage(f)
	head := ""
	if f.Shorthand != "" {
		head = "-" + f.Shorthand + ", "
	}
	head += "--" + f.Name
	if what != "" {
		head += " " + what
	}
	if f.DefValue != "" && f.DefValue != "false" && f.DefValue != "0" && f.DefValue != "[]" && f.DefValue != "0s" {
		usage += " (default " + f.DefValue + ")"
	}
	return fmt.Sprintf(".TP\n.B %s\n%s\n", escapeRoff(head), escapeRoff(usage))
}

// manText converts plain text, with blank lines between paragraphs, to roff. Indented lines keep
// their line breaks.
func manText(text string) string {
	b := &strings.Builder{}
	verbatim := false
	for line := range strings.Lines(text) {
		line = strings.TrimRight(line, "\n")
		if indented := strings.HasPrefix(line, "  "); indented != verbatim && line != "" {
			verbatim = indented
			if indented {
				b.WriteString(".nf\n")
			} else {
				b.WriteString(".fi\n")
			}
		}
		if line == "" {
			b.WriteString(".PP\n")
			continue
		}
		b.WriteString(escapeRoff(line) + "\n")
	}
	if verbatim {
		b.WriteString(".fi\n")
	}
	return b.String()
}

// escapeRoff escapes the characters that are special in roff.
func escapeRoff(s string) string {
	s = strings.NewReplacer(`\`, `\e`, "-", `\-`, "…", "...").Replace(s)
	lines := strings.Split(s, "\n")
	for i, line := range lines {
		if strings.HasPrefix(line, ".") || strings.HasPrefix(line, "'") {
			lines[i] = `\&` + line
		}
	}
	return strings.Join(lines, "\n")
}
