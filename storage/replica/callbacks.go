package replica

import (
	"hash/maphash"
	"runtime"
	"sync"
)

// This file reports the results of writes to their callers. A Request holds one
// write (a Batch, which is an atomic change of one transaction) and its callback. A
// Flight is a log entry that this node has proposed, together with the requests that
// it contains.

// callbacksPerWorker is the number of callbacks that justifies starting another goroutine.
const callbacksPerWorker = 32

var workerSeed = maphash.MakeSeed()

// runCallbacks runs the callbacks of completed proposals until s.completed is closed. It has its own goroutine, so that
// the Raft loop can write the next entry meanwhile. It uses at most half of the CPUs, and leaves the rest to the loop
// and to new requests.
func (s *Store) runCallbacks() {
	maxWorkers := runtime.GOMAXPROCS(0) / 2
	for f := range s.completed {
		f.completeOn(min(maxWorkers, len(f.requests)/callbacksPerWorker))
	}
}

// Answer completes the proposal: it calls each request's callback with its result.
func (f *Flight) Answer() { f.completeOn(1) }

// completeOn implements Answer, spreading the callbacks over the given number of goroutines. It returns when all
// callbacks have run.
//
// The callbacks of one transaction run in order. The coordinator does not wait for a begin to be written, and it must
// learn the outcome of that begin before the outcome of the transaction's next Batch.
func (f *Flight) completeOn(workers int) {
	// A request's Batch may be logged in several parts, and f.results has one result
	// for each part of each request. A request gets the result of its first part.
	firstPart := 0
	written := uint64(0)
	for _, r := range f.requests {
		r.result = f.err
		if f.err == nil {
			r.result = f.results[firstPart]
		}
		firstPart += len(r.parts)
		if r.result == nil {
			written++
		}
	}
	f.machine.batches.Add(written)

	if workers <= 1 {
		complete(f.requests)
	} else {
		var others sync.WaitGroup
		shares := byTransaction(f.requests, workers)
		for _, share := range shares[1:] {
			others.Go(func() { complete(share) })
		}
		complete(shares[0])
		others.Wait()
	}
	f.machine.lastLatency.Store(f.machine.roundStart.Load() - int64(f.began))
}

// complete recycles each request and calls its callback with its result.
func complete(requests []*Request) {
	for _, r := range requests {
		done := r.done
		result := r.result
		r.recycle()
		done(result)
	}
}

// byTransaction divides requests into n shares. All requests of one transaction go into the same share, in their
// original order.
func byTransaction(requests []*Request, n int) [][]*Request {
	shares := make([][]*Request, n)
	for i := range shares {
		shares[i] = make([]*Request, 0, 2*len(requests)/n)
	}
	for _, r := range requests {
		i := maphash.String(workerSeed, r.submitted[0].XID) % uint64(n)
		shares[i] = append(shares[i], r)
	}
	return shares
}
