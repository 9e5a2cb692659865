package testenv

import (
	"context"
	"regexp"
	"testing"
	"time"
)

// timedOut matches the errors of a request that got no answer in time. gRPC and the clients of registries pass on only their text.
var timedOut = regexp.MustCompile(`deadline exceeded|DeadlineExceeded|i/o timeout`)

// Answer repeats a request until its result is something other than a time-out, for at most five minutes. The clients of registries and
// configuration centres give a request a few seconds, which a busy machine may need for a handshake alone.
func Answer[T any](t testing.TB, request func(context.Context) (T, error)) (T, error) {
	for end := time.Now().Add(5 * time.Minute); ; {
		answer, err := request(t.Context())
		if err == nil || !timedOut.MatchString(err.Error()) || time.Now().After(end) {
			return answer, err
		}
	}
}
