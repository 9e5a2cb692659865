package carry

import (
	"context"
	"crypto/rand"
	"net/url"
	"strings"
	"time"

	"github.com/qiao-tx/qiao/internal/inflight"
	"github.com/qiao-tx/qiao/protocol/ext"
)

// KeyCallID is the request header that identifies a call outside of a transaction. All attempts of the call have the
// same ID, so that the transactions that their handlers begin commit only once. See [NewCallID] and [WithCallID].
const KeyCallID = "qiao-call-id"

// NewCallID returns the ID for a new call of the named method. Send its String under [KeyCallID] with every attempt, and
// set its field Repeat once an attempt may have reached a handler. via is the result of [Via] for Dubbo, and "" otherwise.
func NewCallID(method, via string) ext.CallID {
	return ext.CallID{ID: rand.Text(), Address: addressOf(method, via)}
}

// WithCallID returns the context for a handler of the named method whose request has the given value of [KeyCallID].
// It ignores a value that is invalid, or that was meant for another call and has been forwarded. Remove the header from
// the request, so that the handler cannot forward it.
//
// via is as for [NewCallID]. repeat is true if the framework itself says that the call was sent before. deadline is the
// time at which the caller gives up on this attempt, or zero if that is unknown.
func WithCallID(ctx context.Context, value, method, via string, repeat bool, deadline time.Time) context.Context {
	id, ok := ext.ParseCallID(value)
	if !ok || id.Address != addressOf(method, via) {
		return ctx
	}
	id.Repeat = id.Repeat || repeat
	return inflight.WithAttempt(ctx, id, time.Until(deadline))
}

// addressOf returns the Address of a call's ID. It is the same for gRPC and Dubbo's Triple, which can call each other.
func addressOf(method, via string) string {
	to := ";to=" + url.PathEscape(strings.ToLower(strings.TrimPrefix(method, "/")))
	if via == viaParameter { // The sender has no name.
		return to
	}
	return to + via
}
