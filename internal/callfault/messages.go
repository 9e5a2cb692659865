package callfault

import (
	"context"
	"sync"
	"sync/atomic"

	"github.com/qiao-tx/qiao/protocol/xid"
)

// This file lets txtest wait for the messages of a flow, and tell the transactions that they cause from the flow's own.

// MessageWatcher holds the callbacks of a test.
type MessageWatcher struct {
	// Put is called when a transaction puts a message into box.
	Put func(box Outbox)
	// Delivering is called before a relay sends a message of transaction x.
	Delivering func(x string)
	// Begun is called when transaction x has begun, with the context of its begin.
	Begun func(ctx context.Context, x string)
}

var messageWatchers sync.Map // keyed by the coordinator's address

// WatchMessages registers w for the transactions of the coordinator at address, until remove is called.
func WatchMessages(address string, w MessageWatcher) (remove func()) {
	messageWatchers.Store(address, w)
	installed.Store(true)
	return func() { messageWatchers.Delete(address) }
}

func messageWatcherOf(x string) (MessageWatcher, bool) {
	if !installed.Load() {
		return MessageWatcher{}, false
	}
	address, _, _ := xid.Parse(x)
	w, ok := messageWatchers.Load(address)
	if !ok {
		return MessageWatcher{}, false
	}
	return w.(MessageWatcher), true
}

// Delivering records that a relay is about to send a message of transaction x.
func Delivering(x string) {
	if w, ok := messageWatcherOf(x); ok {
		w.Delivering(x)
	}
}

// Begun records that transaction x was begun with ctx.
func Begun(ctx context.Context, x string) {
	if w, ok := messageWatcherOf(x); ok {
		w.Begun(ctx, x)
	}
}

// Outbox is an outbox that a test can wait for. Its values are comparable.
type Outbox interface {
	// Unsent counts the messages that have yet to be sent for the transactions of the coordinator at address.
	Unsent(ctx context.Context, address string) (int, error)
}

// Put records that transaction x puts a message into box.
func Put(x string, box Outbox) {
	if w, ok := messageWatcherOf(x); ok {
		w.Put(box)
	}
}

// Relays counts the running relays of the process. Without a relay, a test does not wait for messages.
var Relays atomic.Int32
