package machine

import (
	"math"
	"slices"
	"strings"
	"time"

	"github.com/qiao-tx/qiao/saga/statelang"
)

// Network records whether a failed call may have reached its service.
type Network uint8

// The values of Network. NoNetwork means that the error is not a network error.
const (
	NoNetwork Network = iota
	// NotSent means that no connection could be made, so the service did nothing.
	NotSent
	// NoAnswer means that the request was sent but no response arrived, so the service may have done its work.
	NoAnswer
)

// Failure is an error in the form in which the saga log stores it and state machines
// match it. Like a Java exception it has class names. A state's Catch and Retry
// clauses and its $Exception{…} conditions refer to errors by these names.
type Failure struct {
	// Class is the error's main name. Also lists further names that it matches, such as its base classes.
	Class   string
	Also    []string
	Message string
	Network Network
	// Expired is set if the saga as a whole has timed out, as opposed to a single call.
	Expired bool
}

// Error returns the class and the message.
func (f *Failure) Error() string {
	if f.Class == "" {
		return f.Message
	}
	return f.Class + ": " + f.Message
}

// Matches reports whether the error matches a class name. The name may be the error's Class, a name in Also, or a name
// that matches every error, such as java.lang.Throwable.
func (f *Failure) Matches(name string) bool {
	name = strings.TrimSpace(name)
	return name == f.Class || slices.Contains(f.Also, name) || statelang.IsAnyError(name)
}

// CaughtBy returns the next state of the first Catch clause of s that matches the error, or "" if no clause matches.
func (f *Failure) CaughtBy(s *statelang.State) string {
	for _, c := range s.Catch {
		if f.matchesAny(c.Exceptions) {
			return c.Next
		}
	}
	return ""
}

// IsFault reports whether the error comes from the engine, such as for a mistake in the machine's definition, and not
// from a service.
func (f *Failure) IsFault() bool { return f.Class == engineError }

func (f *Failure) matchesAny(names []string) bool { return slices.ContainsFunc(names, f.Matches) }

// engineError is the class of the errors that Seata's engine itself throws.
const engineError = "org.apache.seata.saga.engine.exception.EngineExecutionException"

// fault returns the Failure for an error that the engine itself raises, such as an expression that cannot be evaluated.
func fault(message string) *Failure {
	return &Failure{Class: engineError, Also: []string{"java.lang.RuntimeException"}, Message: message}
}

// Attempts counts the retries of one call, separately for each rule of the state's Retry. The zero value is ready to
// use.
type Attempts []int

// maxRetryWaitSeconds caps the wait before a retry, at about 11 days.
const maxRetryWaitSeconds = 1e6

// Next reports whether to retry the call after the error f, and how long to wait first. The first rule that matches f
// decides.
//
// As in Seata's SpringBeanServiceInvoker.doInvoke, the backoff is linear, not exponential. With IntervalSeconds 1 and
// BackoffRate 2, the waits are 1, 2, 4, 6 and 8 seconds.
func (a *Attempts) Next(rules []statelang.Retry, f *Failure) (wait time.Duration, again bool) {
	for i, r := range rules {
		if !matchesRetry(r, f) {
			continue
		}
		for len(*a) <= i {
			*a = append(*a, 0)
		}
		retries := (*a)[i]
		if retries >= r.MaxAttempts {
			return 0, false
		}
		(*a)[i]++
		seconds := r.IntervalSeconds
		if retries > 0 {
			seconds *= r.BackoffRate * float64(retries)
		}
		return time.Duration(math.Min(seconds, maxRetryWaitSeconds) * float64(time.Second)), true
	}
	return 0, false
}

// matchesRetry reports whether a Retry rule applies to f. A rule without Exceptions applies to network errors.
func matchesRetry(r statelang.Retry, f *Failure) bool {
	if len(r.Exceptions) == 0 {
		return f.Network != NoNetwork
	}
	return f.matchesAny(r.Exceptions)
}
