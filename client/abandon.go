package client

import (
	"context"
	"time"

	"github.com/qiao-tx/qiao/internal/txlabel"
	"github.com/qiao-tx/qiao/protocol"
)

// abandoned is the Cause of a protocol.Unavailable if the caller's context ended while the request was waiting for a
// healthy node. It distinguishes an impatient caller from a coordinator failure. attemptErr is the error of the
// interrupted attempt, and contextErr is the context's error.
type abandoned struct{ attemptErr, contextErr error }

func (a abandoned) Error() string   { return a.contextErr.Error() }
func (a abandoned) Unwrap() []error { return []error{a.contextErr, a.attemptErr} }

// Abandoned is a marker method, by which other packages recognize this error.
func (abandoned) Abandoned() {}

// rollBackLateBegin waits for the response to a begin request whose caller has stopped waiting, and rolls the new
// transaction back. The application never learns the XID, so the transaction would otherwise stay open until its
// timeout.
func (c *Client) rollBackLateBegin(late <-chan attemptResult, wait time.Duration) {
	select {
	case result := <-late:
		begun, ok := result.response.Message.(*protocol.GlobalBeginResult)
		if !ok || begun.XID == "" {
			return
		}
		ctx, cancel := context.WithTimeout(context.Background(), ownRollbackTimeout)
		defer cancel()
		// The transaction has no branches, so a failure is harmless.
		_, _ = transactions{c}.Rollback(txlabel.Cause.With(ctx, "its caller did not wait for the begin"), begun.XID)
	case <-time.After(wait):
	case <-c.stopped:
	}
}
