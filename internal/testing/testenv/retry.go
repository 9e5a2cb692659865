package testenv

import (
	"context"
	"regexp"
	"testing"
	"time"
)

// timeoutPattern matches the error message of a request that has timed out. Matching the text is necessary, because gRPC and
// the registry clients do not wrap the original error.
var timeoutPattern = regexp.MustCompile(`deadline exceeded|DeadlineExceeded|i/o timeout`)

// Answer retries a request for as long as it times out, for at most five minutes, and returns its last result. The
// clients of registries and configuration centers allow only a few seconds for a request, and a busy machine may need
// that long just for the handshake.
func Answer[T any](t testing.TB, request func(context.Context) (T, error)) (T, error) {
	for deadline := time.Now().Add(5 * time.Minute); ; {
		result, err := request(t.Context())
		if err == nil || !timeoutPattern.MatchString(err.Error()) || time.Now().After(deadline) {
			return result, err
		}
	}
}
