package members

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/lockfs/lockfs/lockd/state"
)

const (
	// questionTime is the limit of a question, which continues after its read has stopped waiting.
	questionTime = 5 * time.Second
	// maxQuestions limits the questions in flight, because each one needs a connection.
	maxQuestions = 256
	// maxFilesPerQuery keeps an answer far below the size limit of a message.
	maxFilesPerQuery = 16384
)

// A hostRecord describes the host of one session.
type hostRecord struct {
	pending  *question // at most one is in flight, which concurrent reads share
	isSilent bool      // a read has given up on it, and it has not answered since
	askedAt  int64
}

// A question asks one host about some of its files.
type question struct {
	number  uint64
	session uint64
	index   uint64
	nodes   []*state.Node
	host    *hostRecord
	done    chan struct{}
	err     error // set before done is closed
}

// hostOf returns the record of a session's host. The caller must hold mu.
func (c *Cache) hostOf(session uint64) *hostRecord {
	host := c.hosts[session]
	if host == nil {
		host = new(hostRecord)
		c.hosts[session] = host
	}
	return host
}

// startQuestion asks a host in the background. The caller must hold mu.
func (c *Cache) startQuestion(v *state.View, session uint64, nodes []*state.Node) *question {
	now := c.cfg.Now()
	for _, n := range nodes {
		if c.files[n.Ino] == nil {
			c.files[n.Ino] = &fileRecord{usedAt: now}
		}
	}
	c.startPruning()

	c.lastQuestion++
	q := &question{number: c.lastQuestion, session: session, index: v.Index(), nodes: nodes, host: c.hostOf(session), done: make(chan struct{})}
	q.host.pending = q
	q.host.askedAt = now

	hostName := v.HostOf(session)
	go func() {
		writers, err := c.ask(hostName, q)
		if err != nil {
			c.cfg.Logger.Debug("cannot ask for the members of a directory", "host", hostName, "err", err)
		}
		c.finishQuestion(q, writers, err)
	}()
	return q
}

func (c *Cache) ask(hostName string, q *question) (writers []Writer, err error) {
	ctx, cancel := context.WithTimeout(context.Background(), questionTime)
	defer cancel()
	go func() {
		select {
		case <-c.cfg.Stopped:
			cancel()
		case <-ctx.Done():
		}
	}()

	select {
	case c.turns <- struct{}{}:
		defer func() { <-c.turns }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}

	for nodes := range slices.Chunk(q.nodes, maxFilesPerQuery) {
		query := Query{Session: q.session, Index: q.index}
		for _, n := range nodes {
			query.Inos = append(query.Inos, n.Ino)
		}
		part, err := c.cfg.Ask(ctx, hostName, query)
		if err != nil {
			return nil, err
		}
		if len(part) != len(nodes) {
			return nil, fmt.Errorf("asked about %d files, but the answer has %d", len(nodes), len(part))
		}
		writers = append(writers, part...)
	}
	return writers, nil
}

func (c *Cache) finishQuestion(q *question, writers []Writer, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for i, writer := range writers {
		n := q.nodes[i]
		if record := c.files[n.Ino]; record != nil {
			record.answer = answer{writer: writer, session: q.session, generation: n.Generation, index: q.index, question: q.number}
		}
	}

	if err == nil {
		q.host.isSilent = false
	}
	q.host.pending = nil
	q.err = err
	close(q.done)
}

func (c *Cache) noteSilence(q *question) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if q.host.pending == q {
		q.host.isSilent = true
	}
}
