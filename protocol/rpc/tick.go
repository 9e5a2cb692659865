package rpc

import (
	"cmp"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/qiao-tx/qiao/protocol/frame"
)

// tickInterval is the ticker's interval, and therefore the resolution of all timeouts of a connection.
const tickInterval = 200 * time.Millisecond

// tick runs the ticker goroutine, which fails calls that have timed out, sends heartbeats, and detects a silent peer.
func (c *Conn) tick() {
	t := time.NewTicker(tickInterval)
	defer t.Stop()
	started := time.Now()
	reads := idleTracker{since: started}
	writes := idleTracker{since: started}
	lastPing := started
	// unheard is the time since anything was received. unanswered is the part of that time during which calls have been
	// pending. Both are counted in ticks instead of by the clock. A process that gets no CPU time misses ticks, so it
	// does not mistake its own stall for a silent peer.
	var unheard, unanswered time.Duration
	for {
		select {
		case <-c.done:
			return
		case now := <-t.C:
			callsPending := c.failOverdue(now)

			readIdleFor := reads.elapsed(&c.bytesRead, now)
			heard := readIdleFor == 0 // bytes have arrived since the previous tick
			unheard += tickInterval
			if heard {
				unheard = 0
			}
			unanswered += tickInterval
			if heard || !callsPending {
				unanswered = 0
			}
			c.checkLiveness(heard, unanswered)
			c.unheard.Store(int64(unheard))

			limit := cmp.Or(time.Duration(c.readIdleLimit.Load()), c.options.ReadIdle)
			if limit > 0 && unheard >= limit {
				c.Close(fmt.Errorf("%w: %v, the limit is %v", ErrIdle, readIdleFor.Round(time.Millisecond), limit))
				return
			}

			// Send a heartbeat also if this side is writing but receives nothing. Otherwise responses that take longer
			// than ReadIdle would make the connection look dead.
			idleFor := max(writes.elapsed(&c.bytesWritten, now), readIdleFor)
			sincePing := now.Sub(lastPing)
			// A ping is due only if both the idle time and the time since the last
			// ping have reached the interval. A heartbeat keeps an idle connection
			// open. A probe tests a peer that has left calls unanswered.
			heartbeatDue := c.options.WriteIdle > 0 && min(idleFor, sincePing) >= c.options.WriteIdle
			probeDue := c.options.AnswerIdle > 0 && min(unanswered, sincePing) >= c.options.AnswerIdle/livenessProbes
			if heartbeatDue || probeDue {
				c.ping()
				lastPing = now
			}
		}
	}
}

// livenessProbes is the number of heartbeats per Options.AnswerIdle that are sent to a peer while calls are pending and
// nothing is received.
const livenessProbes = 4

// silence represents a period in which the peer is unresponsive: either the current period, or the next period if the
// peer is responsive now. See Conn.Silent.
type silence struct {
	begun  chan struct{} // closed when the silence begins
	active bool          // true once begun is closed; only the ticker uses it
}

// checkLiveness updates the state that Silent reports. heard is true if anything was received since the last tick.
// unanswered is how long calls have been pending without anything being received.
func (c *Conn) checkLiveness(heard bool, unanswered time.Duration) {
	s := c.silence.Load()
	switch {
	case s.active && heard:
		c.silence.Store(&silence{begun: make(chan struct{})})
	case !s.active && c.options.AnswerIdle > 0 && unanswered >= c.options.AnswerIdle:
		s.active = true
		close(s.begun)
	}
}

// Silent returns a channel that is closed when calls are pending and the peer has sent nothing for Options.AnswerIdle.
// This means that the peer's process or machine is stalled or gone. The pending requests may still be carried out, and
// their responses may still arrive. As soon as something is received, the silence ends, and Silent returns a new
// channel.
func (c *Conn) Silent() <-chan struct{} { return c.silence.Load().begun }

// largeFrame is the size from which a frame may take seconds to cross a slow link.
const largeFrame = 8 << 10

// MayBeSending reports whether a large frame was queued within Options.ReadIdle. The peer may then be silent only because
// that frame is still on its way.
func (c *Conn) MayBeSending() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return time.Since(c.largeFrameAt) < c.options.ReadIdle
}

// Unheard returns the time since anything was last received, excluding time during which this process was stalled.
func (c *Conn) Unheard() time.Duration { return time.Duration(c.unheard.Load()) }

// LimitReadIdle lowers Options.ReadIdle to d, or sets it if there is none.
func (c *Conn) LimitReadIdle(d time.Duration) {
	if c.options.ReadIdle != 0 {
		d = min(d, c.options.ReadIdle)
	}
	c.readIdleLimit.Store(int64(d))
}

// idleTracker tracks how long a byte counter has been unchanged. The ticker samples the counter, so the clock need not be read
// for every message. The price is that the result is only as precise as the ticker.
type idleTracker struct {
	count uint64
	since time.Time
}

// elapsed returns the time since the counter was last seen to change.
func (i *idleTracker) elapsed(counter *atomic.Uint64, now time.Time) time.Duration {
	if n := counter.Load(); n != i.count {
		i.count = n
		i.since = now
	}
	return now.Sub(i.since)
}

// ping queues a heartbeat. It ignores errors: they occur only if the connection is closed or its queue is full, and a
// heartbeat is not needed in either case.
func (c *Conn) ping() {
	c.mu.Lock()
	defer c.mu.Unlock()
	request := frame.Frame{MessageType: frame.HeartbeatRequest, Codec: c.requestEncoding.Load().codec, ID: c.nextID()}
	_ = c.enqueue(&request, nil /* message */, 0 /* names */)
}

// pong responds to the heartbeat f. If the queue is full, the response is dropped.
func (c *Conn) pong(f *frame.Frame) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	response := frame.Frame{MessageType: frame.HeartbeatResponse, Codec: f.Codec, ID: f.ID, IDHigh: f.IDHigh}
	if err := c.enqueue(&response, nil /* message */, 0 /* names */); err != nil && !errors.Is(err, ErrOverloaded) {
		return err
	}
	return nil
}
