package coordinator

import (
	"errors"
	"sync"
	"time"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/server/txn"
)

// errQueueFull and errQueuedTooLong are the reasons why a phase-two request was not sent. The transaction's next round
// retries the request.
var (
	errQueueFull     = errors.New("too many orders wait for this resource manager")
	errQueuedTooLong = errors.New("the resource manager did not get to this order in time")
)

// phaseTwoQueues isolates resource managers from each other, so that a slow resource manager delays only its own
// phase-two requests ("orders"). Each pair of resource and client has a separate queue, with a limited number of
// requests in flight.
type phaseTwoQueues struct {
	cfg Config
	mu  sync.Mutex
	// queues contains only the queues that have requests in flight.
	queues map[queueKey]*orderQueue
}

// maxHTTPInFlight limits the requests in flight to an HTTP resource, because each request needs a connection.
const maxHTTPInFlight = 128

type queueKey struct{ resource, client string }

type orderQueue struct {
	key      queueKey
	inFlight int
	waiting  []queuedRequest
}

// queuedRequest is a phase-two request, together with the round that collects its response.
type queuedRequest struct {
	order    *txn.Order
	round    *round
	queue    *orderQueue
	queuedAt time.Time
}

func (q *phaseTwoQueues) init(cfg Config) {
	q.cfg = cfg
	q.queues = make(map[queueKey]*orderQueue)
}

// send sends a phase-two request immediately if a slot is free, and otherwise queues it. r.onResponse is called exactly
// once, with the response or an error.
func (q *phaseTwoQueues) send(o *txn.Order, r *round) {
	key := queueKey{o.ResourceID, o.ClientID}
	q.mu.Lock()
	oq := q.queues[key]
	if oq == nil {
		oq = &orderQueue{key: key}
		q.queues[key] = oq
	}
	request := queuedRequest{order: o, round: r, queue: oq}
	hasFreeSlot := oq.inFlight < q.cfg.OrdersInFlight && (oq.inFlight < maxHTTPInFlight || !protocol.IsHTTPClient(o.ClientID))
	switch {
	case hasFreeSlot:
		oq.inFlight++
		q.mu.Unlock()
		q.dispatch(request)
	case len(oq.waiting) < q.cfg.OrdersQueued:
		request.queuedAt = q.cfg.Clock()
		oq.waiting = append(oq.waiting, request)
		q.mu.Unlock()
	default:
		q.mu.Unlock()
		r.onResponse(o, nil, errQueueFull)
	}
}

// dispatch passes a request that has a slot to the Dispatcher.
func (q *phaseTwoQueues) dispatch(request queuedRequest) {
	o := request.order
	r := request.round
	q.cfg.Dispatcher.Send(o.ResourceID, o.ClientID, o.Reach, phaseTwoMessage(o, r.answers.Rollback), q.cfg.AnswerTimeout,
		func(m protocol.Message, err error) {
			q.release(request.queue)
			r.onResponse(o, m, err)
		})
}

// release passes the slot of a completed request to the next waiting request. Requests that have waited longer than
// maxQueueTime fail instead.
func (q *phaseTwoQueues) release(oq *orderQueue) {
	q.mu.Lock()
	if len(oq.waiting) == 0 {
		q.releaseSlot(oq)
		q.mu.Unlock()
		return
	}
	cutoff := q.cfg.Clock().Add(-q.maxQueueTime())
	expiredCount := 0
	for expiredCount < len(oq.waiting) && oq.waiting[expiredCount].queuedAt.Before(cutoff) {
		expiredCount++
	}
	expired := oq.waiting[:expiredCount:expiredCount]
	oq.waiting = oq.waiting[expiredCount:]
	var next *queuedRequest
	if len(oq.waiting) > 0 {
		next = &oq.waiting[0]
		oq.waiting = oq.waiting[1:]
	} else {
		q.releaseSlot(oq)
	}
	q.mu.Unlock()
	for _, request := range expired {
		request.round.onResponse(request.order, nil, errQueuedTooLong)
	}
	if next != nil {
		q.dispatch(*next)
	}
}

// releaseSlot frees a slot for which no request is waiting. The caller must hold q.mu.
func (q *phaseTwoQueues) releaseSlot(oq *orderQueue) {
	oq.inFlight--
	if oq.inFlight == 0 {
		delete(q.queues, oq.key)
	}
}

// maxQueueTime returns how long a phase-two request may wait in the queue. The limit ensures that its response arrives
// before the due-loop sends the request again.
func (q *phaseTwoQueues) maxQueueTime() time.Duration {
	round := time.Duration(q.cfg.Current.Load().AnswerMillis) * time.Millisecond
	return max(round-q.cfg.AnswerTimeout-time.Second, time.Second)
}

// waiting counts the phase-two requests that are queued, not in flight.
func (q *phaseTwoQueues) waiting() int {
	q.mu.Lock()
	defer q.mu.Unlock()
	n := 0
	for _, oq := range q.queues {
		n += len(oq.waiting)
	}
	return n
}

func phaseTwoMessage(o *txn.Order, rollback bool) protocol.Message {
	if rollback {
		return (*protocol.BranchRollback)(&o.BranchCommit)
	}
	return &o.BranchCommit
}
