package client

import (
	"context"
	"iter"
	"path/filepath"
	"sync"

	"github.com/lockfs/lockfs/lockd/boottime"
)

// follow implements keySource. It leaves all system calls to a keyFollower, so that it can report
// an unknown state, or end, while the daemon is frozen.
func (d *keyDirectory) follow(ctx context.Context, name string, s subject) iter.Seq2[keyState, error] {
	return func(yield func(keyState, error) bool) {
		reports := make(latestReport, 1)
		group := joinFollowGroup(d, followedKey{file: filepath.Join(d.path, name), subject: s}, reports)
		defer group.leave(reports)

		r := reports.await(ctx, boottime.Now()+maxAnswerTime)
		for yield(r.state, r.err) && r.err == nil {
			r = reports.await(ctx, 0)
		}
	}
}

type followedKey struct {
	file    string
	subject subject
}

// A followGroup lets all of the process's iterators for one key share a keyFollower. It wakes them
// only when the state changes.
type followGroup struct {
	follower *keyFollower
	stop     context.CancelFunc

	// These fields are guarded by followGroups.mu.
	state   keyState
	members map[latestReport]bool // have been sent the state
	// newcomers wait for the read with this number. An earlier one could miss a value that their
	// caller has just set.
	newcomers map[latestReport]uint64
}

var followGroups = struct {
	mu    sync.Mutex
	byKey map[followedKey]*followGroup
}{byKey: map[followedKey]*followGroup{}}

func joinFollowGroup(d *keyDirectory, key followedKey, reports latestReport) *followGroup {
	followGroups.mu.Lock()
	defer followGroups.mu.Unlock()
	if g := followGroups.byKey[key]; g != nil {
		g.newcomers[reports] = g.follower.requestRead()
		return g
	}

	ctx, stop := context.WithCancel(context.Background())
	g := &followGroup{
		follower:  newKeyFollower(d, key),
		stop:      stop,
		members:   map[latestReport]bool{},
		newcomers: map[latestReport]uint64{reports: 0},
	}
	followGroups.byKey[key] = g
	go g.follower.run(ctx)
	go g.run(ctx)
	return g
}

func (g *followGroup) leave(reports latestReport) {
	followGroups.mu.Lock()
	defer followGroups.mu.Unlock()
	delete(g.members, reports)
	delete(g.newcomers, reports)
	if len(g.members)+len(g.newcomers) == 0 {
		g.close()
	}
}

// close makes later iterators start a new group. The caller must hold followGroups.mu.
func (g *followGroup) close() {
	g.stop()
	if key := g.follower.followedKey; followGroups.byKey[key] == g {
		delete(followGroups.byKey, key)
	}
}

func (g *followGroup) run(ctx context.Context) {
	var r keyReport
	for r.err == nil {
		r = g.follower.reports.await(ctx, r.expiry)
		g.publish(r)
	}
}

func (g *followGroup) publish(r keyReport) {
	followGroups.mu.Lock()
	defer followGroups.mu.Unlock()
	hasFailed := r.err != nil
	if hasFailed {
		g.close()
	}

	r.expiry = 0 // the group watches that for its members
	if !r.state.equals(g.state) || hasFailed {
		g.state = r.state
		for reports := range g.members {
			reports.replace(r)
		}
	}
	for reports, firstRead := range g.newcomers {
		if r.read >= firstRead || hasFailed {
			reports.replace(r)
			delete(g.newcomers, reports)
			g.members[reports] = true
		}
	}
}
