package cluster

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"
)

// removal is a source patch that disables one of our corrections to raft.
type removal struct {
	name  string
	file  string
	edits []string // pairs of old text, which must occur exactly once, and new text
}

const adapter = "internal/raftadapter/"

var removals = []removal{
	{"late snapshot", adapter + "install_snapshot.go", []string{
		"case req.LastLogIndex <= committed, err == nil && last.Term == req.LastLogTerm:", "case false:"}},
	{"own snapshot", adapter + "install_snapshot.go", []string{
		"takeTurn(t.running, t.snapshotTurn)", "error(nil)", "defer func() { <-t.snapshotTurn }()", ""}},
	{"stalled snapshot", adapter + "install_snapshot.go", []string{"r.limit, r.stalled", "time.Hour, r.stalled"}},
	{"failed configuration", adapter + "log_store.go", []string{"s.isChangingConfiguration(entries)", "false"}},
	{"failed cut", adapter + "log_store.go", []string{"s.wasCut.Store(true)", ""}},
	{"failed read", adapter + "log_store.go", []string{"errors.Is(err, raft.ErrLogNotFound)", "!errors.Is(err, nil)"}},
	{"old end of the log", adapter + "log_store.go", []string{"err != nil && s.isEmpty()", "false && s.isEmpty()"}},
	{"hanging disk", adapter + "append_entries.go", []string{"case t.log.hangs():", "case false:"}},
	{"commit index", adapter + "append_entries.go", []string{"if r.LeaderCommitIndex <= last {", "if true {"}},
	{"committed entries", adapter + "append_entries.go", []string{"if r.PrevLogEntry > committed {", "if true {"}},
	{"rolled-back disk", adapter + "contradiction.go", []string{"if index == 0 {", "if true {"}},
	{"overlapping entry", adapter + "overlap.go", []string{"if req.PrevLogEntry <= 1 || (", "if true || ("}},
	{"applied before a restart", adapter + "applied_index.go", []string{"return min(applied, end), nil", "return 0 * applied, nil"}},
	{"applied in another term", adapter + "contradiction.go", []string{
		"own.Term != entry.term", "false",
		// checkLeaderHasApplied would detect the same thing a moment later.
		"if !t.isContradicted.Swap(true) {", `if !strings.Contains(err.Error(), "lacks entry") && !t.isContradicted.Swap(true) {`,
		`"fmt"`, `"fmt"; "strings"`}},
	{"pause after errors", adapter + "append_entries.go", []string{"if err == nil || len(req.Entries) == 0", "if true || len(req.Entries) == 0"}},
	{"later term", adapter + "append_entries.go", []string{"if term > t.raft().CurrentTerm() {", "if false {"}},
	{"vote taken early", adapter + "append_entries.go", []string{"t.takesVoteEarly(to, req);", "false;"}},
	{"follower behind", adapter + "pipeline.go", []string{"len(req.Entries) == MaxAppendEntries", "false"}},
	{"broken pipeline", adapter + "pipeline.go", []string{"r.Barrier(p.trans.config.Timeout)", ""}},
	{"heartbeats", adapter + "heartbeat.go", []string{
		"SetHeartbeatHandler(func(raft.RPC)) {}", "SetHeartbeatHandler(f func(raft.RPC)) { go func() { t.pause(1); t.NetworkTransport.SetHeartbeatHandler(f) }() }"}},
	{"vote by address", adapter + "vote.go", []string{"r.Addr, r.ID = r.ID, nil", "r.Addr, r.ID = (*voteRequest)(r).Candidate, nil"}},
	{"old configuration", adapter + "vote.go", []string{"r.Addr, r.ID = r.ID, nil", "r.Addr = r.ID"}},
	{"follower that stores nothing", adapter + "heartbeat.go", []string{"t.log.isFailing(t.config.HangTime)", "false"}},
	{"unreached leader", "unreached_leader.go", []string{"linked > len(voters)/2", "linked > 0"}},
	{"broken connection", adapter + "transport.go", []string{"if !isStaleConn(err) {", "if true {"}},
	{"verified leader", adapter + "raft.go", []string{"r.Await(r.Barrier(0))", "r.Await(r.Raft.VerifyLeader())"}},
	{"majority of a read", adapter + "read_index.go", []string{"c.missing <= 0 {", "true {"}},
	{"last entry of a read", "linearizable_reads.go", []string{"r.raft.LastCommand(l.term)", "0"}},
	{"transfer", adapter + "transfer.go", []string{"go transfer(ctx)", "r.Raft.LeadershipTransfer()"}},
	{"late transfer", adapter + "requests.go", []string{"t.checkTransfer(r)", "error(nil)"}},
	{"working majority", adapter + "writers.go", []string{"if count <= 0 {", "if true {"}},
	{"several addresses", adapter + "address_book.go", []string{"[]string{s.heard, s.told, s.listed}", "[]string{cmp.Or(s.told, s.listed, s.heard)}"}},
	{"failing leader", "election.go", []string{"len(voters) == 1 ||", "true ||"}},
	{"unknown vote", "election.go", []string{"&clusterpb.VacantAnswer{Missed: missed}", "&clusterpb.VacantAnswer{Missed: missed && slices.Contains(e.roster.voters(), raft.ServerID(e.id()))}"}},
	{"vote before removal", "member_removal.go", []string{
		"m.demoteLocked(raft.ServerID(op.Id))", "checkQuorumWithout(raft.ServerID(op.Id), m.roster.voters(), func(v raft.ServerID) bool { return !m.roster.isGone(v) })"}},
	{"recovered entries", "storage/disk_log.go", []string{"s.end > 0 || s.torn", "s.torn"}},
	{"whole vote", "storage/vote_store.go", []string{
		"v.term = value\n\t\treturn nil", "v.term = value", "if term <= voted {", "if term < voted {",
		"if v.checkNotVoted(term) != nil {", "if true {"}},
}

// scenarios names the simulation that detects a removal, where random faults cannot: after them, the
// comparison of states stops the same host, and only the arranged order of events shows that it has
// stopped too late.
var scenarios = map[string]string{
	"rolled-back disk":        "TestContradictedHostSavesItsOwnHistory",
	"overlapping entry":       "TestSplitEndsWhereverTheLogsMeet",
	"applied in another term": "TestHostNoticesAShorterHistoryWithTheSameTerm",
}

// TestRemovedCorrections checks that the simulation would notice if one of our workarounds for the
// raft library were missing. Each element of the removals list is a patch that disables one
// workaround.
//
// By default, the test checks only that every patch still applies. If a patch's name matches
// LOCKFS_CLUSTER_REMOVE, the test also builds the simulation with that patch, and runs seeds until
// one fails. LOCKFS_CLUSTER_SEEDS limits the number of seeds. If they all pass, the test fails,
// because the simulation lacks a fault that exercises the workaround. A removal that is listed in
// scenarios must fail that simulation instead.
func TestRemovedCorrections(t *testing.T) {
	pattern := os.Getenv("LOCKFS_CLUSTER_REMOVE")
	for _, r := range removals {
		source := r.apply(t)
		if pattern != "" && regexp.MustCompile(pattern).MatchString(r.name) {
			t.Run(r.name, func(t *testing.T) {
				program := r.build(t, source)
				if scenario := scenarios[r.name]; scenario != "" {
					r.runScenario(t, program, scenario)
				} else {
					r.runUntilNoticed(t, program)
				}
			})
		}
	}
}

// apply returns the contents of r.file with r.edits applied.
func (r removal) apply(t *testing.T) string {
	b, err := os.ReadFile(r.file)
	must(t, err)
	for i := 0; i < len(r.edits); i += 2 {
		if n := strings.Count(string(b), r.edits[i]); n != 1 {
			t.Errorf("%s: %s has %q %d times", r.name, r.file, r.edits[i], n)
		}
	}
	return strings.NewReplacer(r.edits...).Replace(string(b))
}

// build compiles the test binary, substituting the given source code for r.file. It returns the
// path of the binary.
func (r removal) build(t *testing.T, source string) string {
	dir := t.TempDir()
	changed, overlay, program := filepath.Join(dir, "changed.go"), filepath.Join(dir, "overlay.json"), filepath.Join(dir, "test")
	replace, err := json.Marshal(map[string]any{"Replace": map[string]string{r.file: changed}})
	must(t, err)
	must(t, os.WriteFile(overlay, replace, 0o600))
	must(t, os.WriteFile(changed, []byte(source), 0o600))
	if out, err := exec.Command("go", "test", "-c", "-vet=off", "-ldflags=-w", "-overlay", overlay, "-o", program).CombinedOutput(); err != nil {
		t.Fatalf("build without the correction: %v\n%s", err, out)
	}
	return program
}

func (r removal) runScenario(t *testing.T, program, scenario string) {
	log, err := exec.CommandContext(t.Context(), program, "-test.run=^"+scenario+"$", "-test.timeout="+seedTimeout.String()).CombinedOutput()
	if err == nil {
		t.Fatalf("%s passes without the correction", scenario)
	}
	path := keepLog(t, "without "+r.name, log)
	if hasTimedOut(log) {
		t.Fatalf("%s has timed out; the log is in %s", scenario, path)
	}
	fmt.Printf("without %q: %s: %s\n", r.name, scenario, firstFailure(log))
}

func (r removal) runUntilNoticed(t *testing.T, program string) {
	ctx, notice := context.WithCancel(t.Context())
	defer notice()
	var once sync.Once
	first, count := numberOf(t, "LOCKFS_CLUSTER_FIRST", 1), numberOf(t, "LOCKFS_CLUSTER_SEEDS", 1000)
	runSeeds(ctx, program, first, count, func(seed uint64, log []byte) {
		if hasTimedOut(log) {
			t.Logf("seed %d has timed out, and does not count", seed)
			return
		}
		once.Do(func() {
			notice()
			keepLog(t, "without "+r.name, log)
			fmt.Printf("without %q: seed %d: %s\n", r.name, seed, firstFailure(log))
		})
	})
	if ctx.Err() == nil {
		t.Errorf("%d seeds pass without the correction", count)
	}
}

// hasTimedOut reports whether a log ends because seedTimeout has passed. That proves nothing about a
// removal, because a busy machine can cause it too.
func hasTimedOut(log []byte) bool { return bytes.Contains(log, []byte("panic: test timed out")) }
