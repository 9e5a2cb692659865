package undolog

import (
	"context"
	"sync"
	"time"

	"github.com/qiao-tx/qiao/internal/phasetwo"
)

const (
	// maxBatch is the maximum number of rows that one statement deletes, and deleteTimeout is the statement's timeout.
	maxBatch      = 1000
	deleteTimeout = 5 * time.Second
	// The deleter "lingers" for up to maxLinger to collect up to lingerBatch records for one statement. With many more
	// records, the statement would have to be prepared.
	maxLinger   = 200 * time.Millisecond
	lingerBatch = 40
	// lingerBackoff is how long lingering is disabled after it has brought no
	// benefit, and after the deleter starts.
	lingerBackoff = 20 * maxLinger
	// closeGrace is how long a running statement may continue after close is called.
	closeGrace = time.Second
)

// deletion is a request to delete one undo record.
type deletion struct {
	key Key
	// writtenAt is when this process committed the record, or zero if the record is
	// not expected to exist. If an expected record is absent, the database has lost
	// a commit, and the caller reports that.
	writtenAt time.Time
	// absent is set if the record is known not to have existed. absent and err may be read only after done is closed.
	absent bool
	err    error
	done   chan struct{}
}

func keysOf(batch []*deletion) []Key {
	keys := make([]Key, len(batch))
	for i, request := range batch {
		keys[i] = request.key
	}
	return keys
}

// deleter deletes the undo records of committed branches. A single goroutine collects the requests, and deletes each
// batch with one statement.
type deleter struct {
	deleteBatch func(context.Context, []*deletion) error
	queue       chan *deletion
	closed      chan struct{}
	cancel      context.CancelFunc
	once        sync.Once
	done        sync.WaitGroup
	// lingerAllowedAt is the time from which collectBatch may wait for further records again. Only the goroutine of run
	// uses it.
	lingerAllowedAt time.Time
}

func newDeleter(del func(context.Context, []*deletion) error) *deleter {
	ctx, cancel := context.WithCancel(context.Background())
	d := &deleter{deleteBatch: del, queue: make(chan *deletion, maxBatch), closed: make(chan struct{}), cancel: cancel}
	d.lingerAllowedAt = time.Now().Add(lingerBackoff)
	d.done.Go(func() { d.run(ctx) })
	return d
}

// remove queues a deletion, and waits until it has been committed. After an error the record may still exist, and it is
// safe to remove it again.
func (d *deleter) remove(ctx context.Context, request *deletion) error {
	request.done = make(chan struct{})
	select {
	case d.queue <- request:
		// Stop counting towards the client's limit on concurrent requests, or a waiting batch would delay rollbacks.
		phasetwo.Park(ctx)
	case <-d.closed:
		return ErrClosed
	case <-ctx.Done():
		return ctx.Err()
	}
	select {
	case <-request.done:
		return request.err
	case <-d.closed:
		return ErrClosed
	case <-ctx.Done():
		return ctx.Err()
	}
}

// close stops the goroutine. It waits for the running statement, which it cancels after closeGrace. The coordinator
// retries the requests that were not completed.
func (d *deleter) close() {
	d.once.Do(func() { close(d.closed) })
	defer d.cancel()
	graceTimer := time.AfterFunc(closeGrace, d.cancel)
	defer graceTimer.Stop()
	d.done.Wait()
}

func (d *deleter) run(ctx context.Context) {
	for {
		batch := d.collectBatch()
		if batch == nil {
			return
		}
		ctx, cancel := context.WithTimeout(ctx, deleteTimeout)
		err := d.deleteBatch(ctx, batch)
		cancel()
		for _, request := range batch {
			request.err = err
			close(request.done)
		}
	}
}

// collectBatch returns the next batch, or nil after close. It waits for one record, and then briefly for more. The delay also
// keeps the DELETE from competing with the next writer of a hot row, who starts at the same moment.
func (d *deleter) collectBatch() (batch []*deletion) {
	var linger <-chan time.Time // fires when lingering ends; it is nil unless the deleter lingers
	var first, last time.Time   // the arrival times of the first and the latest record
	want := 1                   // the number of records to wait for
	// Wait for the wanted number of records. Beyond that, take only records that are already queued.
	for len(batch) < want || (len(batch) < maxBatch && len(d.queue) > 0) {
		select {
		case <-d.closed:
			return nil
		case now := <-linger:
			// The time is up, so stop waiting. If all records arrived early in the
			// wait, the application may have no more transactions open. Waiting
			// would then only slow it down, so disable lingering for a while.
			want = 0
			if last.Sub(first) < maxLinger/3 {
				d.lingerAllowedAt = now.Add(lingerBackoff)
			}
		case request := <-d.queue:
			batch = append(batch, request)
			last = time.Now()
			if len(batch) == 1 && last.After(d.lingerAllowedAt) {
				first = last
				want = lingerBatch
				linger = time.After(maxLinger)
			}
		}
	}
	return batch
}
