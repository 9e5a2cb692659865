package client

import (
	"context"
	"time"

	"github.com/qiao-tx/qiao/internal/txlabel"
	"github.com/qiao-tx/qiao/protocol"
)

// abandoned is the Cause of a protocol.Unavailable whose caller has stopped waiting while nothing was wrong.
type abandoned struct{ attempt, ended error }

func (a abandoned) Error() string   { return a.ended.Error() }
func (a abandoned) Unwrap() []error { return []error{a.ended, a.attempt} }
func (abandoned) Abandoned()        {}

// rollBackLateBegin ends the transaction of an abandoned begin, which would otherwise stay until its time-out.
func (c *Client) rollBackLateBegin(late <-chan attemptResult, wait time.Duration) {
	select {
	case h := <-late:
		if begun, ok := h.answer.Message.(*protocol.GlobalBeginResult); ok && begun.XID != "" {
			ctx, cancel := context.WithTimeout(context.Background(), preventCommitWait)
			defer cancel()
			_, _ = transactions{c}.Rollback(txlabel.Cause.With(ctx, "its caller did not wait for the begin"), begun.XID) // it is empty
		}
	case <-time.After(wait):
	case <-c.stopped:
	}
}
