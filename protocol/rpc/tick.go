package rpc

import (
	"cmp"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/qiao-tx/qiao/protocol/frame"
)

// tickEvery is the resolution of all deadlines of a connection.
const tickEvery = 200 * time.Millisecond

// tick is the ticker goroutine.
func (c *Conn) tick() {
	t := time.NewTicker(tickEvery)
	defer t.Stop()
	started := time.Now()
	read, written, pinged := idle{since: started}, idle{since: started}, started
	// How long nothing was received, and how long calls have waited meanwhile. Both are counted in ticks, which a process that gets no
	// processor misses: then it is not the peer who is silent.
	var unheard, owing time.Duration
	for {
		select {
		case <-c.done:
			return
		case now := <-t.C:
			waiting := c.failOverdue(now)
			silent := read.elapsed(&c.bytesRead, now)
			if unheard += tickEvery; silent == 0 {
				unheard = 0
			}
			if owing += tickEvery; silent == 0 || !waiting {
				owing = 0
			}
			c.checkLiveness(silent == 0, owing)
			c.unheard.Store(int64(unheard))
			if limit := cmp.Or(time.Duration(c.readIdle.Load()), c.o.ReadIdle); limit > 0 && unheard >= limit {
				c.Close(fmt.Errorf("%w: %v, the limit is %v", ErrIdle, silent.Round(time.Millisecond), limit))
				return
			}
			// Who writes and hears nothing asks, too: answers may take longer than ReadIdle.
			quiet := max(written.elapsed(&c.bytesWritten, now), silent)
			if c.o.WriteIdle > 0 && min(quiet, now.Sub(pinged)) >= c.o.WriteIdle ||
				c.o.AnswerIdle > 0 && min(owing, now.Sub(pinged)) >= c.o.AnswerIdle/livenessProbes {
				c.ping()
				pinged = now
			}
		}
	}
}

// livenessProbes is how often a peer that owes an answer is asked for a sign of life before it counts as silent.
const livenessProbes = 4

// silence is a time in which the peer sends nothing, or the one that will come next.
type silence struct {
	begun chan struct{} // closed when it begins
	now   bool          // it has. Only the ticker reads and writes it.
}

// checkLiveness tells by Silent whether the peer is silent.
func (c *Conn) checkLiveness(heard bool, owing time.Duration) {
	switch s := c.silence.Load(); {
	case s.now && heard:
		c.silence.Store(&silence{begun: make(chan struct{})})
	case !s.now && c.o.AnswerIdle > 0 && owing >= c.o.AnswerIdle:
		s.now = true
		close(s.begun)
	}
}

// Silent returns a channel that is closed when the peer owes answers and has sent nothing for Options.AnswerIdle: its
// process or its machine stalls, or is gone. A request may still be carried out, and its answer may still come. When
// something is received, the peer is not silent any more, and there is another channel.
func (c *Conn) Silent() <-chan struct{} { return c.silence.Load().begun }

// Unheard returns for how long nothing has been received, without the time for which this process has stalled.
func (c *Conn) Unheard() time.Duration { return time.Duration(c.unheard.Load()) }

// LimitReadIdle lowers Options.ReadIdle to d, or sets it if there is none.
func (c *Conn) LimitReadIdle(d time.Duration) {
	c.readIdle.Store(int64(min(d, cmp.Or(c.o.ReadIdle, d))))
}

// idle watches a counter of bytes. Reading the clock here and not at every
// message is what makes its grain that of the ticker.
type idle struct {
	count uint64
	since time.Time
}

// elapsed returns how long the counter has stalled.
func (i *idle) elapsed(counter *atomic.Uint64, now time.Time) time.Duration {
	if n := counter.Load(); n != i.count {
		i.count, i.since = n, now
	}
	return now.Sub(i.since)
}

// ping sends a heartbeat. It fails only when the connection is closed or its
// queue is full, and then no heartbeat is missed.
func (c *Conn) ping() {
	c.mu.Lock()
	defer c.mu.Unlock()
	_ = c.enqueue(&frame.Frame{MessageType: frame.HeartbeatRequest, Codec: c.own.Load().codec, ID: c.nextID()}, nil, 0)
}

// pong answers the heartbeat f.
func (c *Conn) pong(f *frame.Frame) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	answer := frame.Frame{MessageType: frame.HeartbeatResponse, Codec: f.Codec, ID: f.ID, IDHigh: f.IDHigh}
	if err := c.enqueue(&answer, nil, 0); err != nil && !errors.Is(err, ErrOverloaded) {
		return err
	}
	return nil
}
