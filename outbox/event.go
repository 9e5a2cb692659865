package outbox

import (
	"context"
	"sync"
)

// event is a one-time signal. Calling fire closes done; further calls have no effect.
type event struct {
	done <-chan struct{}
	fire func()
}

func newEvent() event {
	done := make(chan struct{})
	return event{done, sync.OnceFunc(func() { close(done) })}
}

func (e event) fired() bool {
	select {
	case <-e.done:
		return true
	default:
		return false
	}
}

// cancelOnFire blocks until the event fires, and then calls cancel. It returns without calling cancel if ctx ends first.
func (e event) cancelOnFire(ctx context.Context, cancel context.CancelFunc) {
	select {
	case <-e.done:
		cancel()
	case <-ctx.Done():
	}
}
