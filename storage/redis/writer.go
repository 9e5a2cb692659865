package redis

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/qiao-tx/qiao/internal/backoff"
	"github.com/qiao-tx/qiao/storage"
	"github.com/qiao-tx/qiao/storage/shared"
)

const (
	// maxPipeline limits the number of Batches in one pipeline, and maxPipelineBytes their total size.
	maxPipeline      = 128
	maxPipelineBytes = 4 << 20
	// maxRun limits the Batches in one run of the script, because Redis serves no other client meanwhile.
	maxRun = 32
	// purgeEvery is the interval between deletions of expired tombstones, in milliseconds of Batch time (Batch.At).
	// purgeMany is the most tombstones that are deleted at once.
	purgeEvery = 1000
	purgeMany  = 1000
)

// request is a planned Batch that waits for its result. Writer goroutines take requests from Store.queue, and send many
// of them in one pipeline.
type request struct {
	*plan
	// at is the Batch's time (Batch.At).
	at int64
	// done receives the result. It is called on the writer's goroutine.
	done func(error)
	// began is the time of the first attempt.
	began time.Time
	// uncertain is true if an attempt got no reply, so that the Batch may have been applied. Resending it is safe:
	// apply.lua recognizes the Batch by its mark, and applies it only once.
	uncertain bool
}

// minParallelPipeline is the number of waiting requests that justifies starting a pipeline while another is in flight.
// Small pipelines cost both Redis and this process a third more.
const minParallelPipeline = 16

// queueLimits sets how many requests the queue puts into one pipeline.
var limits = shared.Limits[*request]{
	Requests: maxPipeline, Size: maxPipelineBytes, Of: func(r *request) int { return len(r.words.buf) }, Beside: minParallelPipeline,
}

// writeAll sends the requests, and retries with backoff until each has its result.
func (s *Store) writeAll(requests []*request) {
	for tries := 1; ; tries++ {
		client := s.server.client.Load()
		again, why := s.send(client, requests, tries)
		if len(again) == 0 {
			return
		}
		ctx, cancel := context.WithTimeout(context.Background(), s.cfg.Timeout)
		switch why {
		case forgotten:
			_ = loadScripts(ctx, client) // if this fails, the next attempt reports the error
		case moved:
			s.server.relocate(ctx, client)
		}
		cancel()
		requests = again
		if tries > 1 {
			s.pause(backoff.Delay(tries-2, time.Millisecond, 200*time.Millisecond))
		}
	}
}

// pause waits for d, or until the store closes.
func (s *Store) pause(d time.Duration) {
	select {
	case <-time.After(d):
	case <-s.stopping:
	}
}

// send sends the requests in one pipeline, and calls done for each request that has a final result. It returns the
// requests that must be resent, and the reason.
func (s *Store) send(client *goredis.Client, requests []*request, tries int) (again []*request, why failure) {
	ctx, cancel := context.WithTimeout(context.Background(), s.cfg.Timeout+s.cfg.WaitTimeout)
	defer cancel()
	pipe := client.Pipeline()
	clock := int64(0)
	for _, r := range requests {
		if r.began.IsZero() {
			r.began = time.Now()
		}
		clock = max(clock, r.at)
	}

	all := runs(ctx, requests)
	for _, one := range all {
		_ = pipe.Process(ctx, one.cmd) // only queues
	}
	purge := s.purge(ctx, pipe, clock)
	counted := s.counts(ctx, pipe)
	enough := s.awaitReplicas(ctx, client, pipe)
	execute(ctx, pipe)
	short := enough()

	applied := false
	for _, one := range all {
		for i, r := range one.requests {
			reply, err := one.answer(i)
			f, sendAgain, err := s.outcome(r, reply, err, tries)
			if sendAgain {
				again = append(again, r)
				why = f
				continue
			}
			if err != nil {
				r.done(err)
				continue
			}

			// Update the statistics before the caller learns the result.
			s.counted.Batches.Add(1)
			if !applied {
				s.counted.Entries.Add(1) // the whole pipeline counts as one entry
			}
			applied = true
			s.pending.Add(r.count)
			if short != nil {
				s.cache.drop(r.next.XID)
			}
			r.done(short)
		}
	}
	s.purgedUpTo(purge, clock)
	counted()
	return again, why
}

// run is one execution of apply.lua for several requests.
type run struct {
	requests []*request
	cmd      *goredis.Cmd
}

// runs groups the requests into runs of the script. Requests that add nothing come first, because they free rows and
// memory. They are followed by the requests that Redis refuses when it is out of memory.
func runs(ctx context.Context, requests []*request) (all []run) {
	for _, adds := range []bool{false, true} {
		var some []*request
		for _, r := range requests {
			if r.adds == adds {
				some = append(some, r)
			}
		}
		for part := range slices.Chunk(some, maxRun) {
			all = append(all, run{part, applyCommand(ctx, part)})
		}
	}
	return all
}

// answer returns the script's result for r.requests[i].
func (r *run) answer(i int) (any, error) {
	reply, err := r.cmd.Result()
	if err != nil {
		return nil, err
	}
	return answerTo(reply, i)
}

// interpretReply interprets the reply or error for one request, and updates the cache. It returns either the request's
// final result, or resend as true with the reason.
func (s *Store) outcome(r *request, reply any, err error, tries int) (f failure, again bool, _ error) {
	if err != nil {
		f = classifyError(err)
		return s.failed(r, err, f, tries)
	}
	switch reply {
	case int64(answerDone):
		if r.next.Finished() {
			s.cache.drop(r.next.XID)
		} else {
			s.cache.put(r.next)
		}
		return 0, false, nil
	case int64(answerMoved):
		s.cache.drop(r.next.XID)
		return 0, false, storage.ErrMoved // possibly changed by this request's unanswered attempt
	case int64(answerFenced):
		err = s.fenced()
		if tries < fencedTries && s.node.Fit() == nil {
			return absent, true, nil
		}
	default:
		if err := keyTaken(reply); err != nil {
			return 0, false, err
		}
		held, bad := lockHeld(reply, r.wanted)
		if bad == nil {
			// This result is certain, because apply.lua checks the rows only if no earlier attempt was applied.
			return 0, false, held
		}
		err = bad
	}
	if r.uncertain { // The earlier attempt without a reply may have been applied after all.
		s.cache.drop(r.next.XID)
		// Use %v, not %w: a wrapped refusal would tell the caller that nothing was written.
		err = fmt.Errorf("%w: the step was sent again, and refused: %v", storage.ErrUnknown, err)
	}
	return 0, false, err
}

// failed decides whether to resend a request after an error, and otherwise returns its final error. A missing script or
// a changed primary allows maxTries attempts. A request that hit a slot migration, or that may already have been
// applied, is resent until Config.Timeout has passed.
func (s *Store) failed(r *request, err error, f failure, tries int) (failure, bool, error) {
	if f == unknownFailure {
		r.uncertain = true
	}
	if (f == forgotten || f == moved) && tries < maxTries {
		return f, true, nil
	}
	retryUntilTimeout := f == moving || r.uncertain
	if retryUntilTimeout && !s.closed.Load() && time.Since(r.began) < s.cfg.Timeout {
		return f, true, nil
	}

	s.cache.drop(r.next.XID)
	if r.uncertain {
		return f, false, fmt.Errorf("%w: %w", storage.ErrUnknown, err)
	}
	return f, false, f.storeError(err)
}

// fencedTries limits the attempts for a request that Redis refuses because this node has no lease. Retrying is
// worthwhile, because the lease is renewed quickly after an outage of Redis.
const fencedTries = 8

// fenced triggers a renewal of the lease, and returns the error for a write that Redis refused because the lease was
// missing.
func (s *Store) fenced() error {
	s.node.Hurry()
	return fmt.Errorf("%w: Redis has lost this node's lease, which the node is renewing; ask again", storage.ErrUnavailable)
}

// purge adds the deletion of expired tombstones to a pipeline if purgeEvery has passed. It returns the command, or nil.
func (s *Store) purge(ctx context.Context, pipe goredis.Pipeliner, clock int64) *goredis.Cmd {
	if since := clock - s.purged.Load(); -purgeEvery < since && since < purgeEvery {
		// Compare in both directions, because the clock may have been set back.
		return nil
	}
	scoreLimit := (clock + 1) << tombstoneBits // tombstones with lower scores have expired
	args := []string{strconv.FormatInt(scoreLimit, 10), strconv.Itoa(purgeMany), strconv.Itoa(1 << tombstoneBits)}
	cmd := purgeScript.call(ctx, s.keys.tombstones(), args)
	_ = pipe.Process(ctx, cmd) // only queues
	return cmd
}

// counts adds the pending change of the counter keys.counts to a pipeline. Call sent after the pipeline has been sent.
// If the command failed, sent keeps the change for the next pipeline.
func (s *Store) counts(ctx context.Context, pipe goredis.Pipeliner) (sent func()) {
	n := s.pending.Swap(0)
	if n == 0 {
		return func() {}
	}
	cmd := pipe.IncrBy(ctx, s.keys.counts(), n)
	return func() {
		if cmd.Err() != nil {
			s.pending.Add(n)
		}
	}
}

// purgedUpTo records that all tombstones that expired by clock are deleted, if the purge command has completed that.
// Otherwise the next pipeline purges again.
func (s *Store) purgedUpTo(cmd *goredis.Cmd, clock int64) {
	if cmd == nil {
		return
	}
	if n, err := cmd.Int(); err == nil && n < purgeMany {
		s.purged.Store(clock)
	}
}

// failedRead wraps an error of a command that only reads.
func (s *Store) failedRead(attempted string, err error) error {
	if s.closed.Load() {
		return storage.ErrClosed
	}
	if errors.Is(err, ErrDamaged) || errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded) {
		return fmt.Errorf("%s: %w", attempted, err)
	}
	if f := classifyError(err); f == denied || f == broken {
		return fmt.Errorf("%s: %w: %w: %w", attempted, storage.ErrUnavailable, errRefused, explain(err))
	}
	return fmt.Errorf("%s: %w: %w", attempted, storage.ErrUnavailable, err)
}
