package cli

import (
	"bytes"
	"flag"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/lockfs/lockfs/cmd/internal/fstab"
	"github.com/lockfs/lockfs/cmd/manual"
)

var update = flag.Bool("update", false, "rewrite the golden help texts")

// TestHelp compares every command's --help with testdata/help.
func TestHelp(t *testing.T) {
	for cmd := range allCommands(New()) {
		words := strings.Fields(cmd.CommandPath())
		if slices.Contains(words, "completion") {
			continue
		}
		t.Run(cmd.CommandPath(), func(t *testing.T) {
			root, out := New(), &bytes.Buffer{}
			root.SetOut(out)
			root.SetArgs(append(words[1:], "--help"))
			if err := root.Execute(); err != nil {
				t.Fatal(err)
			}
			file := filepath.Join("testdata", "help", strings.Join(words[min(1, len(words)-1):], "-")+".txt")
			if *update {
				if err := os.WriteFile(file, out.Bytes(), 0o644); err != nil {
					t.Fatal(err)
				}
				return
			}
			want, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}
			if !bytes.Equal(out.Bytes(), want) {
				t.Errorf("the help differs from %s (go test ./cmd/cli -update rewrites it):\n%s", file, out)
			}
		})
	}
}

// TestEveryCommandIsDocumented checks that each command's help has a one-line summary, examples and
// exit codes.
func TestEveryCommandIsDocumented(t *testing.T) {
	for cmd := range allCommands(New()) {
		if cmd.Hidden || !cmd.HasParent() || cmd.Parent().Hidden || strings.Contains(cmd.CommandPath(), " completion") {
			continue
		}
		if cmd.Short == "" || cmd.Example == "" || cmd.Annotations["exit"] == "" {
			t.Errorf("%s: no short text, no examples or no exit codes", cmd.CommandPath())
		}
	}
}

// outputOf runs lockfs with the given arguments and returns its standard output. It fails the test
// if the command fails.
func outputOf(t *testing.T, args ...string) string {
	t.Helper()
	root, out := New(), &bytes.Buffer{}
	root.SetOut(out)
	root.SetErr(&bytes.Buffer{})
	root.SetArgs(args)
	if err := root.Execute(); err != nil {
		t.Fatalf("lockfs %v: %v", args, err)
	}
	return out.String()
}

// helpTexts returns every help text, keyed by the command that it describes.
func helpTexts(t *testing.T) map[string]string {
	helper := &bytes.Buffer{}
	fstab.Main([]string{"--help"}, helper, helper)
	texts := map[string]string{fstab.Name: helper.String(), "the list of topics": outputOf(t, "help")}
	for cmd := range allCommands(New()) {
		texts[cmd.CommandPath()] = outputOf(t, append(strings.Fields(commandName(cmd)), "--help")...)
	}
	return texts
}

func TestHelpStartsWithUsageAndExamples(t *testing.T) {
	for name, text := range helpTexts(t) {
		usage, rest, _ := strings.Cut(text, "\n\n")
		if !strings.HasPrefix(usage, "Usage:\n") || strings.Index(rest, "Examples:\n") > 0 {
			t.Errorf("the help of %s does not start with its usage and examples:\n%s", name, text)
		}
	}
}

func TestGroupedHelpLeavesNothingUngrouped(t *testing.T) {
	texts := helpTexts(t)
	for name := range commandsByTask {
		if _, rest, found := strings.Cut(texts[name], "\nCommands:\n"); found {
			t.Errorf("%s has commands that commandsByTask does not list:\n%s", name, rest)
		}
	}
	for name := range flagsByTask {
		if _, rest, found := strings.Cut(texts[name], "\nFlags:\n"); found {
			t.Errorf("%s has flags that flagsByTask does not list:\n%s", name, rest)
		}
	}
}

func TestHelpFitsTheWidth(t *testing.T) {
	for name, text := range helpTexts(t) {
		for line := range strings.SplitSeq(text, "\n") {
			if columns := utf8.RuneCountInString(line); columns > manual.Width {
				t.Errorf("%s: %d columns: %s", name, columns, line)
			}
		}
	}
}

func TestHelpAvoidsInternalTerms(t *testing.T) {
	for name, text := range helpTexts(t) {
		for _, term := range []string{"resource", "value block"} {
			if strings.Contains(strings.Join(strings.Fields(text), " "), term) {
				t.Errorf("the help of %s uses the internal term %q", name, term)
			}
		}
	}
}

func TestHelpCommandPrintsTheHelpOfACommand(t *testing.T) {
	for cmd := range allCommands(New()) {
		words := strings.Fields(commandName(cmd))
		if cmd.HasParent() && outputOf(t, append([]string{"help"}, words...)...) != outputOf(t, append(words, "--help")...) {
			t.Errorf("lockfs help %s differs from its --help", commandName(cmd))
		}
	}
}

func TestEveryTopicIsListedPrintedAndCompleted(t *testing.T) {
	list := strings.Join(strings.Fields(outputOf(t, "help")), " ")
	completions := outputOf(t, "__complete", "help", "")
	for _, page := range manual.Pages() {
		if cmd, _, _ := New().Find([]string{page.Topic}); cmd.HasParent() {
			t.Errorf("the topic %s has the name of a command", page.Topic)
		}
		if !strings.Contains(list, page.Topic+" "+page.Title) {
			t.Errorf("lockfs help does not list %s", page.Topic)
		}
		if !strings.Contains(completions, page.Topic+"\t"+page.Title) {
			t.Errorf("the shell does not complete %s", page.Topic)
		}
		for _, word := range []string{page.Topic, strings.ToUpper(page.Topic), page.Topic + ".md"} {
			if outputOf(t, "help", word) != page.Text() {
				t.Errorf("lockfs help %s does not print its page", word)
			}
		}
	}
}

func TestHelpRefersToPagesThatExist(t *testing.T) {
	for cmd := range allCommands(New()) {
		for _, place := range topicsOf(cmd) {
			topic, anchor, hasAnchor := strings.Cut(place, " ")
			page, _ := manual.Find(topic)
			if page.Topic != topic {
				t.Errorf("%s refers to %s, which is no topic", cmd.CommandPath(), topic)
			}
			if _, ok := page.FindSection(anchor); hasAnchor && !ok {
				t.Errorf("%s refers to %s, which is no section", cmd.CommandPath(), place)
			}
		}
	}
}
