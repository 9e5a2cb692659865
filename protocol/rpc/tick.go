package rpc

import (
	"cmp"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/qiao-tx/qiao/protocol/frame"
)

// tickEvery is the ticker's interval, and therefore the resolution of all timeouts of a connection.
const tickEvery = 200 * time.Millisecond

// tick runs the ticker goroutine, which fails calls that have timed out, sends heartbeats, and detects a silent peer.
func (c *Conn) tick() {
	t := time.NewTicker(tickEvery)
	defer t.Stop()
	started := time.Now()
	read := idle{since: started}
	written := idle{since: started}
	pinged := started
	// unheard is the time since anything was received. unanswered is the part of that time during which calls have been
	// pending. Both are counted in ticks instead of by the clock. A process that gets no CPU time misses ticks, so it
	// does not mistake its own stall for a silent peer.
	var unheard, owing time.Duration
	for {
		select {
		case <-c.done:
			return
		case now := <-t.C:
			waiting := c.failOverdue(now)

			silent := read.elapsed(&c.bytesRead, now)
			heard := silent == 0 // bytes have arrived since the previous tick
			unheard += tickEvery
			if heard {
				unheard = 0
			}
			owing += tickEvery
			if heard || !waiting {
				owing = 0
			}
			c.checkLiveness(heard, owing)
			c.unheard.Store(int64(unheard))

			limit := cmp.Or(time.Duration(c.readIdle.Load()), c.o.ReadIdle)
			if limit > 0 && unheard >= limit {
				c.Close(fmt.Errorf("%w: %v, the limit is %v", ErrIdle, silent.Round(time.Millisecond), limit))
				return
			}

			// Send a heartbeat also if this side is writing but receives nothing. Otherwise responses that take longer
			// than ReadIdle would make the connection look dead.
			quiet := max(written.elapsed(&c.bytesWritten, now), silent)
			sincePing := now.Sub(pinged)
			heartbeatDue := c.o.WriteIdle > 0 && min(quiet, sincePing) >= c.o.WriteIdle
			probeDue := c.o.AnswerIdle > 0 && min(owing, sincePing) >= c.o.AnswerIdle/livenessProbes
			if heartbeatDue || probeDue {
				c.ping()
				pinged = now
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
	begun chan struct{} // closed when the silence begins
	now   bool          // true once begun is closed; only the ticker uses it
}

// checkLiveness updates the state that Silent reports. heard is true if anything was received since the last tick.
// unanswered is how long calls have been pending without anything being received.
func (c *Conn) checkLiveness(heard bool, owing time.Duration) {
	s := c.silence.Load()
	switch {
	case s.now && heard:
		c.silence.Store(&silence{begun: make(chan struct{})})
	case !s.now && c.o.AnswerIdle > 0 && owing >= c.o.AnswerIdle:
		s.now = true
		close(s.begun)
	}
}

// Silent returns a channel that is closed when calls are pending and the peer has sent nothing for Options.AnswerIdle.
// This means that the peer's process or machine is stalled or gone. The pending requests may still be carried out, and
// their responses may still arrive. As soon as something is received, the silence ends, and Silent returns a new
// channel.
func (c *Conn) Silent() <-chan struct{} { return c.silence.Load().begun }

// Unheard returns the time since anything was last received, excluding time during which this process was stalled.
func (c *Conn) Unheard() time.Duration { return time.Duration(c.unheard.Load()) }

// LimitReadIdle lowers Options.ReadIdle to d, or sets it if there is none.
func (c *Conn) LimitReadIdle(d time.Duration) {
	if c.o.ReadIdle != 0 {
		d = min(d, c.o.ReadIdle)
	}
	c.readIdle.Store(int64(d))
}

// idle tracks how long a byte counter has been unchanged. The ticker samples the counter, so the clock need not be read
// for every message. The price is that the result is only as precise as the ticker.
type idle struct {
	count uint64
	since time.Time
}

// elapsed returns the time since the counter was last seen to change.
func (i *idle) elapsed(counter *atomic.Uint64, now time.Time) time.Duration {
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
	request := frame.Frame{MessageType: frame.HeartbeatRequest, Codec: c.own.Load().codec, ID: c.nextID()}
	_ = c.enqueue(&request, nil, 0)
}

// pong responds to the heartbeat f. If the queue is full, the response is dropped.
func (c *Conn) pong(f *frame.Frame) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	answer := frame.Frame{MessageType: frame.HeartbeatResponse, Codec: f.Codec, ID: f.ID, IDHigh: f.IDHigh}
	if err := c.enqueue(&answer, nil, 0); err != nil && !errors.Is(err, ErrOverloaded) {
		return err
	}
	return nil
}
