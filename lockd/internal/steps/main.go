// Command steps applies workloads that fill the replicated state and empty it again, and prints
// their cost in steps: the number of code blocks that the state machine executes, according to Go's
// coverage counters. Unlike time, steps do not depend on the machine, and no loop can escape being
// counted. The test in this directory builds the command with coverage enabled and checks the
// figures.
//
// Usage: steps LOAD SIZE. It prints three numbers: the total for all entries, the maximum for an
// entry that only continues a deadlock search, and the maximum for any other entry.
package main

import (
	"fmt"
	"log"
	"os"
	"slices"
	"strconv"

	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

func main() {
	if len(os.Args) != 3 || loads[os.Args[1]].run == nil {
		log.Fatal("usage: steps LOAD SIZE")
	}
	size, err := strconv.Atoi(os.Args[2])
	if err != nil {
		log.Fatal(err)
	}
	c := &cluster{state: state.New(), seqs: map[uint64]uint64{}}
	c.send(0, &statepb.Command{Op: &statepb.Command_RaiseLevel{RaiseLevel: &statepb.RaiseLevel{Level: state.NewestLevel}}})
	loads[os.Args[1]].run(c, size)
	fmt.Println(c.totalSteps, c.mostSearchSteps, c.mostSteps)
}

// cluster drives the replicated state in place of real hosts and their leader: it assigns sequence
// numbers, resends commands, and continues deferred work.
type cluster struct {
	state *state.State
	index uint64
	seqs  map[uint64]uint64 // the last sequence number of each session
	now   int64             // the leader's clock

	expected state.Code // an additional result code that does not count as a failure

	totalSteps, mostSearchSteps, mostSteps uint64
}

// commandsPerEntry is the largest number of commands that a host puts into an entry.
const commandsPerEntry = 1024

// send applies commands on behalf of a session, or without a session if session is 0. It then
// applies all the deferred work that they cause, and returns the changes that the commands
// produced.
func (c *cluster) send(session uint64, cmds ...*statepb.Command) (changes []state.Change) {
	for _, cmd := range cmds {
		cmd.Session = session
		if session != 0 {
			c.seqs[session]++
			cmd.Seq = c.seqs[session]
		}
	}

	for len(cmds) > 0 {
		applied := min(len(cmds), commandsPerEntry)
		more := c.apply(cmds[:applied])
		if i := slices.IndexFunc(more, func(x state.Change) bool { return x.Kind == state.SeqGap }); i >= 0 {
			applied = int(more[i].NextSeq - cmds[0].Seq)
		}
		cmds, changes = cmds[applied:], append(changes, more...)
	}

	for v := c.state.View(); v.HasDeferredWork() || v.HasDeferredSearch(); v = c.state.View() {
		next := &statepb.Command{Op: &statepb.Command_Barrier{Barrier: &statepb.Barrier{}}}
		if v.HasDeferredDelays() {
			next = c.renewal()
		}
		c.apply([]*statepb.Command{next})
	}
	return changes
}

func (c *cluster) renewal() *statepb.Command {
	return &statepb.Command{Op: &statepb.Command_Renew{Renew: &statepb.Renew{Clock: 1, Now: c.now}}}
}

// apply applies one entry and counts its steps. No command may fail.
func (c *cluster) apply(cmds []*statepb.Command) (changes []state.Change) {
	entry := state.EncodeEntry(cmds)
	c.index++
	most := &c.mostSteps
	if cmds[0].GetBarrier() != nil && !c.state.View().HasDeferredWork() {
		most = &c.mostSearchSteps
	}

	steps, err := countSteps(func() {
		var err error
		if changes, err = c.state.Apply(c.index, entry); err != nil {
			log.Fatal(err)
		}
		c.state.View()
	})
	if err != nil {
		log.Fatal(err)
	}

	for _, x := range changes {
		if x.Code != state.OK && x.Code != state.Waiting && x.Code != c.expected {
			log.Fatalf("entry %d: %v", c.index, x)
		}
	}
	c.totalSteps, *most = c.totalSteps+steps, max(*most, steps)
	return changes
}
