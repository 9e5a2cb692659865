package outbox

import (
	"context"
	"sync"
)

// event happens at most once. fire may be repeated.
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

// cancels calls cancel when the event happens, unless ctx ends first.
func (e event) cancels(ctx context.Context, cancel context.CancelFunc) {
	select {
	case <-e.done:
		cancel()
	case <-ctx.Done():
	}
}
