package victims

import (
	"slices"
	"strconv"
	"strings"
)

// A program is a sequence of steps that a few processes take on the files a and b. Each step ends
// before the next begins, unless it waits for a lock. In text, a step is a process and a call:
//
//	p1 start [stubborn]          p1 starts in a new process group; if stubborn, it survives SIGTERM
//	p1 fork p2 [stubborn]
//	p1 exec | exit | die | setsid                die is a death by SIGKILL
//	p1 open 3 NAME FLAGS         NAME is a, a@ex,notice or posix/a; FLAGS is like wronly,append
//	p1 dup 3 9 [cloexec]
//	p1 close 3 | write 3
//	p1 flock 3 ex|sh|un
//	p1 lockf 3 ex|sh|un 0|1|all  a POSIX lock on one byte, or on the whole file
//	p1 ofd 3 ex|sh|un 0|1|all    the same with F_OFD_SETLKW
//	p1 poll 3 in,pri | epoll 3 pri | select 3 read,write,except
//	daemon reload
//
// If a call on a file or a descriptor ends with the word "thread", a short-lived thread makes it.
type program []step

type step struct {
	process string
	call    string
	args    []string
}

func (s step) isReload() bool { return s.call == "reload" }

// parseProgram reads steps that are separated by semicolons.
func parseProgram(text string) program {
	var steps program
	for line := range strings.SplitSeq(text, ";") {
		words := strings.Fields(line)
		steps = append(steps, step{process: words[0], call: words[1], args: words[2:]})
	}
	return steps
}

func (p program) String() string {
	var lines []string
	for _, s := range p {
		lines = append(lines, s.process+" "+s.command())
	}
	return strings.Join(lines, "; ")
}

// command returns the step in the form that interpreter.py reads.
func (s step) command() string {
	return strings.Join(append([]string{s.call}, s.args...), " ")
}

// number returns the argument at the given index, which must be a number.
func (s step) number(index int) int {
	n, err := strconv.Atoi(s.args[index])
	if err != nil {
		panic(err)
	}
	return n
}

// has reports whether the word is an argument, or an item in an argument's list.
func (s step) has(word string) bool {
	return slices.Contains(strings.Split(strings.Join(s.args, ","), ","), word)
}
