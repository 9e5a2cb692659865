package protocol

import (
	"errors"
	"fmt"
)

// ErrUnavailable means that no coordinator responded, or that the coordinator's store has failed. An error that matches
// it is an [*Unavailable].
var ErrUnavailable = errors.New("no coordinator is available")

// Unavailable is the error of a request to which no coordinator responded, or which no coordinator could carry out
// because the store has failed or is full. It is also returned if the caller stopped waiting for the response.
type Unavailable struct {
	// Op names the request, such as "begin", "commit" or "register branch".
	Op string
	// SafeToRetry is true if the request was certainly not carried out. If it is false, the request may have been
	// carried out and only the response lost.
	SafeToRetry bool
	Cause       error
}

func (e *Unavailable) Error() string {
	outcome := "it may have been carried out"
	if e.SafeToRetry {
		outcome = "it was not carried out"
	}
	// The SDK's client gives Cause a method Abandoned if the caller's context ended
	// while it waited for a healthy node.
	if _, ok := e.Cause.(interface{ Abandoned() }); ok { // the caller gave up, so the coordinators are not at fault
		return fmt.Sprintf("%s: %v; %s", e.Op, e.Cause, outcome)
	}
	return fmt.Sprintf("%s: %v; %s: %v", e.Op, ErrUnavailable, outcome, e.Cause)
}

// Is makes errors.Is(err, ErrUnavailable) true.
func (e *Unavailable) Is(target error) bool { return target == ErrUnavailable }

func (e *Unavailable) Unwrap() error { return e.Cause }
