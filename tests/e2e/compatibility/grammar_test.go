package compatibility

import (
	"math/rand/v2"
	"regexp"
	"slices"
)

// traits say what a step does, so that an intended difference can name the programs that show it.
type traits uint

const (
	readsOn         traits = 1 << iota // reads from where an open descriptor has stopped
	readsField                         // reads a byte by its offset
	readsFromStart                     // reads the whole value through an open descriptor
	readsByName                        // opens a file and reads it
	copiesToOutput                     // passes a file to cat(1)
	usesSize                           // asks for the size, or copies in a way that depends on it
	replaces                           // gives a file a value that need not start with the old one
	appends                            // adds to a value
	replacesByGroup                    // redirects its body with > or <>
	appendsByGroup                     // redirects its body with >>
	keepsTruncation                    // runs its body while another descriptor has truncated a file
	usesAlias                          // makes sense only in the lock view
	isKilled                           // a process dies of a signal
	namesLikeAlias                     // creates a name such as f@EX
	namesWithOption                    // creates a name such as f@pw,held
	removesName                        // renames, replaces or deletes a file
)

// A rule is a kind of step. The capital words in its text are keys of choices, apart from BODY.
type rule struct {
	text   string
	traits traits
}

var choices = map[string][]string{
	"FILE":   {"f", "f", "f", "f", "g"},
	"FD":     {"3", "3", "3", "3", "4"},
	"WORD":   {"alpha", "bravo", "charlie", "delta-echo-foxtrot-golf"},
	"LINES":  {`'hotel\nindia\n'`, `'juliett\nkilo\nlima\nmike\n'`, `'oscar\npapa'`},
	"OFFSET": {"1", "2", "3", "4"},
	"MODE":   {"nl", "cr", "cw", "pr", "pw", "ex"},
	"SIGNAL": {"KILL", "TERM"},
	"ODD":    {"h", "'a b'", "./-n", "é", "f@", "@f", "f@nl", "f@2x", "x@EX", ".lock", "f@dir", "f@Events"},
	"ALIKE":  {"f@EX", "f@PR", "f@NL,DE", "f@held", "f@pr,x"},
}

// A topic is a group of related rules.
type topic []rule

var (
	writing = topic{
		{`echo WORD >FILE`, replaces},
		{`printf LINES >FILE`, replaces},
		{`printf LINES | tee FILE`, replaces},
		{`true >FILE`, replaces},
		{`echo WORD 1<>FILE`, replaces},
		{`printf WORD | dd of=FILE bs=1 seek=OFFSET conv=notrunc`, replaces},
		{`printf LINES | dd of=FILE conv=fsync`, replaces},
		{`cp g f`, replaces | usesSize},
		{`truncate -s 7 FILE`, replaces},
	}
	appending = topic{
		{`echo WORD >>FILE`, appends},
		{`printf LINES | tee -a FILE`, appends},
		{`cat g >>f`, appends | copiesToOutput},
	}
	readingByName = topic{
		{`cat FILE`, copiesToOutput},
		{`cat <FILE`, copiesToOutput},
		{`cat FILE | cat`, usesSize},
		{`head -n 1 FILE`, readsByName},
		{`tail -n 1 FILE`, usesSize},
		{`sort FILE`, readsByName},
		{`grep -v two FILE`, readsByName},
		{`dd if=FILE bs=3 skip=1`, readsByName},
		{`wc -c <FILE`, usesSize},
		{`stat -c %s FILE`, usesSize},
		{`test -s FILE`, usesSize},
		{`echo WORD`, 0},
	}
	readingByDescriptor = topic{
		{`read -r line <&FD; echo "$line"`, readsOn},
		{`head -n 1 <&FD`, readsOn},
		{`cat <&FD`, readsOn | copiesToOutput},
		{`dd bs=5 count=1 <&FD`, readsOn | readsField}, // to the daemon, it may look like either
		{`perl -e 'sysseek STDIN, 0, 0; sysread STDIN, $_, 99; print' <&FD`, readsFromStart},
		{`perl -e 'sysseek STDIN, OFFSET, 0; sysread STDIN, $_, 1; print' <&FD`, readsField},
		{`exec 3<f`, 0},
	}
	looping = topic{
		{`turns=0; while [ $((turns += 1)) -le 5 ] && read -r line; do echo "$line"; BODY done <FILE`, readsOn},
	}
	grouping = topic{
		{`{ BODY } >FILE`, replaces | replacesByGroup},
		{`( BODY ) >FILE`, replaces | replacesByGroup},
		{`{ BODY } 1<>FILE`, replaces | replacesByGroup},
		{`{ BODY } >>FILE`, appends | appendsByGroup},
		{`( exec >>FILE; BODY )`, appends | appendsByGroup},
	}
	killing = topic{
		{`sh -c 'echo WORD; kill -SIGNAL $$'`, isKilled},
		{`sh -c 'kill -SIGNAL $$'`, isKilled},
		{`sh -c 'exec >FILE; echo WORD; kill -SIGNAL $$'`, isKilled},
		{`sh -c 'exec >>FILE; echo WORD; kill -SIGNAL $$'`, isKilled},
		{`echo WORD`, 0},
		{`env echo WORD`, 0},
	}
	locking = topic{
		{`flock -n FILE echo WORD`, 0},
		{`flock -n -s FILE cat FILE`, copiesToOutput},
		{`( flock -n 5 || exit; BODY ) 5<FILE`, 0},
		{`( flock -n -s 5 || exit; BODY ) 5<FILE`, 0},
		{`{ BODY } 5<FILE@MODE`, usesAlias},
		{`{ BODY } 5>FILE`, replaces | keepsTruncation},
		{`cat FILE@MODE`, usesAlias | usesSize},
		{`cat FILE@pr,wait=0`, usesSize},
		{`sync .`, 0},
	}
	writingUnderLock = topic{
		{`flock FILE sh -c 'echo WORD >f@pw,held'`, replaces | usesAlias},
		{`echo WORD >FILE@pw,held`, replaces | usesAlias},
		{`echo WORD >>FILE@pw,held`, appends | usesAlias},
		{`echo WORD >FILE@MODE`, replaces},
	}
	renaming = topic{
		{`mv g f`, removesName},
		{`mv f g`, removesName},
		{`rm FILE`, removesName},
		{`ln -f f g`, removesName},
		{`ln -sf f g`, removesName},
		{`sed -i s/o/0/ FILE`, removesName},
		{`mkdir -p d && mv FILE d/`, removesName},
		{`ls -A`, 0},
	}
	oddNaming = topic{
		{`echo WORD >ODD`, replaces},
		{`cp FILE ODD`, replaces | usesSize},
		{`mv g ODD`, removesName},
		{`mkdir ODD`, 0},
		{`cat ODD`, usesSize},
		{`touch ALIKE`, namesLikeAlias},
		{`mv g f@ex,wait=5s`, namesWithOption | removesName},
		{`flock -n ALIKE true`, namesLikeAlias},
	}
)

// A program uses only a few topics, so that its steps are likely to affect each other. Most programs
// use one of the themes, and the others draw from all topics.
var (
	allTopics = []topic{
		writing, appending, readingByName, readingByDescriptor, looping, grouping, killing, locking,
		writingUnderLock, renaming, oddNaming,
	}
	themes = [][]topic{
		{readingByDescriptor, readingByDescriptor, writing},
		{readingByDescriptor, readingByDescriptor, appending, writing, locking},
		{looping, writing, appending},
		{grouping, readingByName},
		{grouping, killing},
		{locking, writingUnderLock, readingByName},
	}
)

// generator makes the steps of one program.
type generator struct {
	random *rand.Rand
	topics []topic
	view   string
}

func generateProgram(random *rand.Rand, view string) program {
	g := generator{random: random, topics: pick(random, themes), view: view}
	if random.IntN(3) == 0 {
		g.topics = []topic{pick(random, allTopics), pick(random, allTopics), pick(random, allTopics), writing}
	}
	return g.steps(3+random.IntN(5), 0)
}

var placeholder = regexp.MustCompile(`\b[A-Z]+\b`)

func (g generator) steps(count, depth int) (steps program) {
	const maxDepth = 2
	for len(steps) < count {
		r := pick(g.random, pick(g.random, g.topics))
		if r.traits&usesAlias != 0 && g.view == "posix" {
			continue
		}
		s := step{text: placeholder.ReplaceAllStringFunc(r.text, g.choose), traits: r.traits}
		if slices.Contains(placeholder.FindAllString(r.text, -1), "BODY") {
			if depth == maxDepth {
				continue
			}
			s.body = g.steps(1+g.random.IntN(3), depth+1)
		}
		steps = append(steps, s)
	}
	return steps
}

func (g generator) choose(word string) string {
	if options, isPlaceholder := choices[word]; isPlaceholder {
		return pick(g.random, options)
	}
	return word
}

func pick[T any](random *rand.Rand, options []T) T { return options[random.IntN(len(options))] }
