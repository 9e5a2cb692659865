package protocol

import (
	"errors"
	"fmt"
)

// ErrUnavailable: no coordinator answered, or its store failed; the error is an *Unavailable.
var ErrUnavailable = errors.New("no coordinator is available")

// Unavailable is the error of a request that no coordinator answered, or none could
// carry out because their store failed or was full. That includes a request whose caller has stopped waiting.
type Unavailable struct {
	// Op names the request, such as "begin", "commit" or "register branch".
	Op string
	// SafeToRetry: the request was certainly not carried out. Otherwise it may
	// have been, with the answer lost.
	SafeToRetry bool
	Cause       error
}

func (e *Unavailable) Error() string {
	carried := "it may have been carried out"
	if e.SafeToRetry {
		carried = "it was not carried out"
	}
	if _, ok := e.Cause.(interface{ Abandoned() }); ok { // the coordinators are not to blame
		return fmt.Sprintf("%s: %v; %s", e.Op, e.Cause, carried)
	}
	return fmt.Sprintf("%s: %v; %s: %v", e.Op, ErrUnavailable, carried, e.Cause)
}

// Is makes errors.Is(err, ErrUnavailable) true.
func (e *Unavailable) Is(target error) bool { return target == ErrUnavailable }

func (e *Unavailable) Unwrap() error { return e.Cause }
