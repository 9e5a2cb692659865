package callfault

import (
	"context"
	"sync"

	"github.com/qiao-tx/qiao/protocol/xid"
)

// This file lets txtest wait for the messages of a flow, and tell the transactions that they cause from the flow's own.

// MessageWatcher holds the callbacks of a test.
type MessageWatcher struct {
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

// Unsent counts the messages that a relay has yet to send for the transactions of the coordinator at address.
type Unsent func(ctx context.Context, address string) (int, error)

var relays sync.Map // a set of *Unsent

// AddRelay makes a running relay known to HasUnsent, until remove is called.
func AddRelay(count Unsent) (remove func()) {
	relays.Store(&count, nil)
	return func() { relays.Delete(&count) }
}

// HasUnsent reports whether a relay of this process has yet to send a message for the coordinator at address. It ignores
// a relay that cannot count, because that relay may belong to another test.
func HasUnsent(ctx context.Context, address string) bool {
	for count := range relays.Range {
		if n, err := (*count.(*Unsent))(ctx, address); err == nil && n > 0 {
			return true
		}
	}
	return false
}
