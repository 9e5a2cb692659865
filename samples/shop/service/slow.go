package service

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/qiao-tx/qiao"
	"github.com/qiao-tx/qiao/protocol/xid"
)

// slowReplyDelay is the delay of a slow reply. It is well above the one second after which Dubbo in Java retries a call.
const slowReplyDelay = 3 * time.Second

// slowTransport delays some replies after their work is done, to show the effect of a caller's retry. The flag
// --slow-every turns it on.
type slowTransport struct {
	Transport
	every       uint64
	replies     atomic.Uint64
	delayedXIDs sync.Map // XIDs that were delayed once, so that the retry gets a timely reply
}

// Serve implements Transport.
func (s *slowTransport) Serve(ctx context.Context, q *qiao.App, address string, own Calls) error {
	own.Take = withDelay(s, own.Take)
	own.Debit = withDelay(s, own.Debit)
	own.Award = withDelay(s, own.Award)
	return s.Transport.Serve(ctx, q, address, own)
}

// withDelay wraps the handler do, so that s may delay its reply. It returns nil if do is nil.
func withDelay[T any](s *slowTransport, do func(context.Context, T) error) func(context.Context, T) error {
	if do == nil {
		return nil
	}
	return func(ctx context.Context, argument T) error {
		defer s.delay(ctx)
		return do(ctx, argument)
	}
}

// delay sleeps before every s.every-th reply, but at most once in a global transaction.
func (s *slowTransport) delay(ctx context.Context) {
	if s.replies.Add(1)%s.every != 0 {
		return
	}
	if _, alreadyDelayed := s.delayedXIDs.LoadOrStore(xid.FromContext(ctx), true); alreadyDelayed {
		return
	}
	select {
	case <-time.After(slowReplyDelay):
	case <-ctx.Done():
	}
}
