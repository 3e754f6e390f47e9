// Command steps applies logs that fill the replicated state and empty it again, and prints their
// cost in steps: the blocks of code that the state machine runs, as Go's coverage counters count
// them. Unlike time, steps do not depend on the machine, and no loop can escape them. The test
// beside it builds it with the counters and judges the figures.
//
// Usage: steps LOAD SIZE. It prints the steps of all entries, those of the most expensive one that
// only continues searches for deadlocks, and those of the most expensive other one.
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

// cluster stands for the hosts and their leader: it numbers commands, sends them again, and
// continues deferred work.
type cluster struct {
	state *state.State
	index uint64
	seqs  map[uint64]uint64 // the last sequence number of each session
	now   int64             // the leader's clock

	expected state.Code // a further answer that is no failure

	totalSteps, mostSearchSteps, mostSteps uint64
}

// commandsPerEntry is the largest number of commands that a host puts into an entry.
const commandsPerEntry = 1024

// send applies commands of a session, or of none, and all work that follows from them. It returns
// the changes of the commands.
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
