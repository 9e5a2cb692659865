package links

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"sync/atomic"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/qiao-tx/qiao/internal/backoff"
	"github.com/qiao-tx/qiao/storage/quorum"
)

// link is the outgoing connection to one other node, with its queues of messages. Links.Follow creates it and starts
// its goroutine (run), which reconnects whenever the connection fails.
type link struct {
	of *Links
	// end stops the link's goroutine.
	end context.CancelFunc
	// queue holds the messages for the node, and queuedBytes is their total size. Messages that do not fit are dropped,
	// and Raft resends them.
	waiting chan quorum.Message
	bytes   atomic.Int64
	// beats queues the leader's heartbeats separately, so that they overtake other messages.
	beats chan quorum.Message
	// aside is true while heartbeats have a separate connection (see sendHeartbeats).
	aside atomic.Bool
	// again cuts the backoff before the next dial short. It is signaled when the other node has just connected to this
	// node. Its capacity is 1.
	again chan struct{}

	// Guarded by owner.mu.
	peer   Peer
	places []string // addresses at which the node may be
}

const (
	// maxWaiting and maxWaitingBytes limit the queue of a link. Both exceed the amount that the Raft library sends to a
	// node that does not respond. The queue can still fill up: a node that was frozen replies to many heartbeats at
	// once, and each reply may make the library resend the same entries.
	maxWaiting      = 1024
	maxWaitingBytes = 128 << 20
	// togetherBytes is the size up to which queued messages are combined into one write.
	togetherBytes = 1 << 20
	// maxBeats limits the queued heartbeats. A few are enough: if a heartbeat is dropped, the next one follows soon.
	maxBeats = 4
	// minRedialDelay and maxRedialDelay bound the backoff between two dials.
	pause    = 50 * time.Millisecond
	maxPause = time.Second
)

// enqueue queues a message, and reports whether there was room for it. The caller must hold owner.mu.
func (k *link) put(m quorum.Message) bool {
	if m.Type == raftpb.MsgHeartbeat {
		select {
		case k.beats <- m:
			return true
		default:
			return false
		}
	}
	if k.bytes.Load() >= maxWaitingBytes {
		return false
	}
	select {
	case k.waiting <- m:
		k.bytes.Add(int64(m.Size()))
		return true
	default:
		return false
	}
}

// run dials the node and sends the queued messages until ctx ends. When the connection fails, it reconnects with
// backoff. It logs one warning if the node stays unreachable.
func (k *link) run(ctx context.Context) {
	answered := time.Now()
	told := false
	place := 0
	for attempt := 0; ctx.Err() == nil; attempt++ {
		k.selectAddress(place)
		mine := k.of.hello(k.peer.Name)
		nc, theirs, err := k.of.dialPeer(ctx, k.peer.Member, &mine)
		k.recordStatus(&theirs, err)
		connected := err == nil
		if connected {
			if told {
				k.of.logger.Info("another node of the cluster answers again", "node", k.peer.Name, "address", k.peer.Address)
			}
			err = k.write(ctx, nc) // blocks until the connection ends
			k.recordStatus(&theirs, errEnded)
			k.of.drop(nc)
			k.of.node.Unreachable(theirs.ID)
			answered = time.Now()
			told = false
			attempt = 0
		} else if theirs.Name != k.peer.Name { // try the next address, unless the right node has refused
			place++
		}

		if !told && time.Since(answered) > patience && ctx.Err() == nil {
			told = true
			what := "another node of the cluster does not answer"
			if errors.Is(err, ErrRefused) {
				what = "another node of the cluster refuses this one"
			}
			k.of.logger.Warn(what, "node", k.peer.Name, "address", k.peer.Address, "reason", err)
		}
		select {
		case <-time.After(backoff.Delay(attempt, pause, maxPause)):
		case <-k.again:
		case <-ctx.Done():
		}
	}
}

// selectAddress sets the address to dial to the candidate at addressIndex, wrapping around. The candidates are
// k.addresses and the address that the node has announced, if it is connected to this node.
func (k *link) selectAddress(place int) {
	k.of.mu.Lock()
	defer k.of.mu.Unlock()
	places := k.places
	if c := k.of.callers[k.peer.Name]; c != nil {
		places = append(slices.Clone(places), c.says)
	}
	k.peer.Address = places[place%len(places)]
}

var errEnded = errors.New("the connection has ended")

// recordStatus records the result of a handshake or the end of a connection, and discards the messages in k.queue. away
// is nil if the node is connected.
func (k *link) recordStatus(theirs *Hello, away error) {
	l := k.of
	l.mu.Lock()
	defer l.mu.Unlock()
	k.peer.Away = away
	k.peer.Excludes = theirs.Stranger
	if theirs.ID != 0 && theirs.Refused == "" {
		k.peer.ID = theirs.ID
		k.peer.Log = theirs.Log
		k.peer.Duty = theirs.Duty
		k.peer.SharedLocks = theirs.SharedLocks
		k.peer.LockGroups = theirs.LockGroups
		k.peer.TracksReads = theirs.TracksReads
	}
	for len(k.waiting) > 0 {
		l.reportLostSnapshot(<-k.waiting)
	}
	k.bytes.Store(0)
}

// write sends queued messages over nc until the connection or ctx ends.
func (k *link) write(ctx context.Context, nc net.Conn) error {
	open := untilItEnds(ctx, nc)
	// Copy the Member for the goroutines started below, because run may change the address while they are running.
	to := k.peer.Member
	var buffer []byte
	var sent entries
	for {
		var m quorum.Message
		repeated := false
		select {
		case m = <-k.beats:
		case m = <-k.waiting:
			k.bytes.Add(-int64(m.Size()))
			repeated = sent.isDuplicate(&m)
		case <-open.Done():
			return nil
		}

		if m.Type == raftpb.MsgSnap {
			k.of.running.Go(func() { k.of.node.Sent(m.To, k.of.sendSnapshot(ctx, to, &m)) })
		} else if !repeated {
			var err error
			buffer, err = appendFrame(buffer, k.of.node.Hello().Log, &m)
			if err != nil {
				return fmt.Errorf("encode a message: %w", err)
			}
		}

		if len(k.waiting) > 0 && len(buffer) < togetherBytes {
			continue // add the next message to the same write
		}
		if len(buffer) > 2*togetherBytes && k.aside.CompareAndSwap(false, true) {
			// The buffer holds a large entry (up to 32 MiB), which must not delay heartbeats.
			k.of.running.Go(func() {
				defer k.aside.Store(false)
				k.sendHeartbeats(open, to)
			})
		}
		if err := writeAll(nc, buffer); err != nil {
			return err
		}
		sent.queued = len(k.waiting)
		buffer = buffer[:0]
		if cap(buffer) > 4*togetherBytes {
			buffer = nil // do not keep the memory of a large entry
		}
	}
}

// sendHeartbeats sends heartbeats over a separate connection until ctx or that connection ends.
//
// On a slow network, a heartbeat behind a large entry could be delayed beyond the election timeout. The followers would
// then elect a leader that lacks the entry, and this could repeat forever.
func (k *link) sendHeartbeats(ctx context.Context, to Member) {
	mine := k.of.hello(to.Name)
	nc, _, err := k.of.dialPeer(ctx, to, &mine)
	if err != nil {
		return // the next large entry tries again
	}
	defer k.of.drop(nc)
	open := untilItEnds(ctx, nc)
	for {
		select {
		case m := <-k.beats:
			frame, err := appendFrame(nil, k.of.node.Hello().Log, &m)
			if err != nil {
				return
			}
			if err := writeAll(nc, frame); err != nil {
				return
			}
		case <-open.Done():
			return
		}
	}
}

// untilItEnds returns a context that is canceled when nc is closed or fails. It discards all input from nc, so use it
// only for a connection on which no more data is expected.
func untilItEnds(ctx context.Context, nc net.Conn) context.Context {
	open, ended := context.WithCancel(ctx)
	go func() {
		defer ended()
		_, _ = io.Copy(io.Discard, nc)
	}()
	return open
}

// entries identifies the most recently written append message (MsgApp), so that duplicates can be skipped. While a slow
// write is in progress, the Raft library may queue the same entries again for each heartbeat response.
type entries struct {
	// term and prevIndex are the message's term and the index that precedes its entries.
	term, after uint64
	// queued counts the remaining messages that were already in the queue when the write finished. Only these messages
	// can count as duplicates.
	queued int
}

// isDuplicate reports whether m repeats the last append message and was queued before that message's write finished. It
// must be called for each message taken from the queue.
func (e *entries) isDuplicate(m *quorum.Message) bool {
	early := e.queued > 0
	e.queued = max(0, e.queued-1)
	if m.Type != raftpb.MsgApp || len(m.Entries) == 0 {
		return false
	}
	if early && m.Term == e.term && m.Index == e.after {
		return true
	}
	e.term, e.after = m.Term, m.Index
	return false
}

// writeAll writes b in chunks, with a separate timeout for each chunk. On a slow network, all of b may take longer than
// one timeout.
func writeAll(nc net.Conn, b []byte) error {
	for len(b) > 0 {
		n := min(len(b), piece)
		if err := nc.SetWriteDeadline(time.Now().Add(patience)); err != nil {
			return err
		}
		if _, err := nc.Write(b[:n]); err != nil {
			return err
		}
		b = b[n:]
	}
	return nil
}
