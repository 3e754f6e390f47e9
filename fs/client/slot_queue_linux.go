package client

import (
	"context"
	"errors"
	"path/filepath"
	"time"

	"github.com/lockfs/lockfs/fs/ioc"
)

// A queuePlace is the lock on DIR/.queue, which makes its holder the head of a semaphore's queue.
type queuePlace struct {
	fd        int
	renewedAt time.Time
	hasLeft   bool
}

// awaitQueueHead waits until the caller is first in line for a slot. If the queue stalls, it can
// return the lock of a slot instead; see slotLookout.
func awaitQueueHead(ctx context.Context, dir string, terms slotTerms) (*queuePlace, *HeldLock, error) {
	for {
		fd, err := openSlot(ctx, filepath.Join(dir, queueName))
		if err != nil {
			return nil, nil, err
		}

		var slot *HeldLock
		granted, err := sendRequest(fd, ioc.Request{Mode: uint32(EX), Flags: terms.queueFlags | ioc.Async, TTL: queuePlaceTTL})
		if err == nil && granted.Mode == 0 {
			slot, err = waitInQueue(ctx, fd, dir, terms)
		}
		if err == nil && slot == nil {
			return &queuePlace{fd: fd, renewedAt: time.Now()}, nil, nil
		}

		release(fd)
		if !shouldRetry(err) {
			return nil, slot, err
		}
	}
}

// waitInQueue returns nil once the request on fd is granted, or else a slot that it was offered.
func waitInQueue(ctx context.Context, fd int, dir string, terms slotTerms) (*HeldLock, error) {
	answered := make(chan uint32, 1)
	w, err := newWatch(fd, func(events uint32) { answered <- events })
	if err != nil {
		return nil, err
	}
	defer w.stop()
	offers := make(chan slotOffer, 1)
	for _, stallTime := range stallTimesFor(ctx) {
		leave := lookouts.join(lookoutKey{dir: dir, maxSlots: terms.maxSlots, stallTime: stallTime}, offers)
		defer leave()
	}

	err = w.arm(pollResult)
	for err == nil {
		select {
		case <-ctx.Done():
			err = ctx.Err()
		case events := <-answered:
			if _, err := readResult(fd, events); !errors.Is(err, errWaiting) {
				return nil, err
			}
			err = w.arm(pollResult)
		case offer := <-offers:
			search := slotSearch{slotTerms: terms, dir: dir, survey: offer.survey}
			if slot, err := search.takeOutOfTurn(ctx, offer); err == nil {
				return slot, nil
			}
		}
	}
	return nil, err
}

// renew extends the TTL of the lock on DIR/.queue, which marks this process as first in line for a
// slot. It does so only after a third of the TTL has passed.
//
// Errors are ignored, because losing the lock is harmless. The slot requests that this process has
// already made stay ahead of any later ones.
func (p *queuePlace) renew() {
	if p != nil && !p.hasLeft && time.Since(p.renewedAt) >= queuePlaceTTL/3 {
		_, _ = ioc.Convert(p.fd, ioc.Request{Mode: uint32(EX), TTL: queuePlaceTTL})
		p.renewedAt = time.Now()
	}
}

func (p *queuePlace) leave() {
	if !p.hasLeft {
		p.hasLeft = true
		release(p.fd)
	}
}
