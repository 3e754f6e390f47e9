package client

import (
	"context"
	"errors"
	"time"

	"github.com/lockfs/lockfs/fs/ioc"
)

// A queuePlace is the lock on DIR/.queue, which makes its holder the head of a semaphore's queue.
type queuePlace struct {
	request   slotRequest
	renewedAt time.Time
	hasLeft   bool
}

// awaitQueueHead waits until the caller is first in line for a slot. If the queue stalls, it can
// return the lock of a slot instead; see slotLookout.
func awaitQueueHead(ctx context.Context, dir string, terms slotTerms) (*queuePlace, *grantedSlot, error) {
	answered := make(chan struct{}, 1)
	r := ioc.Request{Mode: uint32(EX), Flags: terms.queueFlags, TTL: queuePlaceTTL}
	for {
		request, err := terms.requester.request(ctx, queueName, r, func() { signal(answered) })
		if err != nil {
			return nil, nil, err
		}

		var slot *grantedSlot
		if err = request.result(); errors.Is(err, errWaiting) {
			slot, err = waitInQueue(ctx, request, answered, dir, terms)
		}
		if err == nil && slot == nil {
			return &queuePlace{request: request, renewedAt: time.Now()}, nil, nil
		}

		request.release()
		if !errors.Is(err, errStartOver) {
			return nil, slot, err
		}
	}
}

// waitInQueue returns nil once the request is granted, or else a slot that it was offered.
func waitInQueue(ctx context.Context, request slotRequest, answered <-chan struct{}, dir string, terms slotTerms) (*grantedSlot, error) {
	offers := make(chan slotOffer, 1)
	for _, stallTime := range stallTimesFor(ctx) {
		leave := lookouts.join(lookoutKey{dir: dir, maxSlots: terms.maxSlots, stallTime: stallTime}, offers)
		defer leave()
	}

	for {
		select {
		case <-ctx.Done():
			return nil, ctx.Err()
		case <-answered:
			if err := request.result(); !errors.Is(err, errWaiting) {
				return nil, err
			}
		case offer := <-offers:
			search := slotSearch{slotTerms: terms, dir: dir, survey: offer.survey}
			if slot, err := search.takeOutOfTurn(ctx, offer); err == nil {
				return slot, nil
			}
		}
	}
}

// renew extends the TTL of the lock on DIR/.queue, which marks this process as first in line for a
// slot. It does so only after a third of the TTL has passed.
//
// Errors are ignored, because losing the lock is harmless. The slot requests that this process has
// already made stay ahead of any later ones.
func (p *queuePlace) renew() {
	if p != nil && !p.hasLeft && time.Since(p.renewedAt) >= queuePlaceTTL/3 {
		_ = p.request.convert(ioc.Request{Mode: uint32(EX), TTL: queuePlaceTTL})
		p.renewedAt = time.Now()
	}
}

func (p *queuePlace) leave() {
	if !p.hasLeft {
		p.hasLeft = true
		p.request.release()
	}
}
