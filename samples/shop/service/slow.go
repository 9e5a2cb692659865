package service

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/qiao-tx/qiao/protocol/xid"
)

// slowReply is well beyond the second after which Dubbo in Java repeats a call.
const slowReply = 3 * time.Second

// slowTransport delays some replies after their work is done, to show what a caller's retry does.
type slowTransport struct {
	Transport
	every   uint64
	replies atomic.Uint64
	delayed sync.Map // by XID: the repetition is answered in time
}

// Serve implements Transport.
func (s *slowTransport) Serve(ctx context.Context, address string, own Calls) error {
	own.Take, own.Debit, own.Award = slowed(s, own.Take), slowed(s, own.Debit), slowed(s, own.Award)
	return s.Transport.Serve(ctx, address, own)
}

func slowed[T any](s *slowTransport, do func(context.Context, T) error) func(context.Context, T) error {
	if do == nil {
		return nil
	}
	return func(ctx context.Context, argument T) error {
		defer s.delay(ctx)
		return do(ctx, argument)
	}
}

func (s *slowTransport) delay(ctx context.Context) {
	if s.replies.Add(1)%s.every != 0 {
		return
	}
	if _, again := s.delayed.LoadOrStore(xid.FromContext(ctx), true); again {
		return
	}
	select {
	case <-time.After(slowReply):
	case <-ctx.Done():
	}
}
