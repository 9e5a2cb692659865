package client

import (
	"context"
	"errors"
	"slices"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/protocol/rpc"
)

// requestKind classifies a request by when it may be retried.
type requestKind int

const (
	kindIdempotent requestKind = iota // or a duplicate is harmless, as an AT branch whose local transaction fails
	kindBegin
	kindCommit
	kindRollback
	kindRegister // a branch that must not be there twice
)

func kindOf(m protocol.Message) requestKind {
	switch m := m.(type) {
	case *protocol.GlobalBegin:
		return kindBegin
	case *protocol.GlobalCommit:
		return kindCommit
	case *protocol.GlobalRollback:
		return kindRollback
	case *protocol.BranchRegister:
		if m.Type != protocol.TypeAT && m.Type != protocol.TypeSaga {
			return kindRegister
		}
	}
	return kindIdempotent
}

// repeatsAfterSilence reports whether r is sent again when a responsive node of Qiao is slow to answer it. A second
// begin, or a second registration without a key, would create a second transaction or branch.
func (r request) repeatsAfterSilence() bool {
	switch r.message.(type) {
	case *protocol.GlobalLockQuery, *protocol.GlobalRollback, *protocol.GlobalReport:
		return true
	}
	return r.key != ""
}

// outcome is the result of one attempt.
type outcome int

const (
	answered    outcome = iota // with what every node would answer
	refused                    // for a reason that may be transient, or local to that node; it may have been carried out
	notHere                    // refused, nothing was done: another node leads, or the transaction or the node is busy
	leaving                    // refused, nothing was done: the node begins no transactions any more
	unwritten                  // the coordinators' store failed, and nothing was done
	unconfirmed                // the coordinators' store failed, and it may have been carried out
	unsent                     // the request did not leave: the connection is broken or overloaded
	unanswered                 // it left, and no answer came: the connection broke, or there is silence
	unsendable                 // no connection can carry the request
)

func outcomeOf(answer rpc.Response, err error) outcome {
	is := func(cause error) bool { return errors.Is(err, cause) }
	transient := []error{rpc.ErrClosed, rpc.ErrOverloaded, rpc.ErrTimeout, context.Canceled, context.DeadlineExceeded}
	result, ok := protocol.ResultOf(answer.Message)
	why, failure := result.Exception, ext.ParseFailure(answer.Head)
	switch {
	case err != nil && !slices.ContainsFunc(transient, is):
		return unsendable
	case err != nil && rpc.SafeToRetry(err):
		return unsent
	case err != nil:
		return unanswered
	case failure.Leaving:
		return leaving
	case !ok, result.Code == protocol.ResultSuccess:
		return answered
	case failure.Busy.Valid:
		return notHere
	case why == protocol.ExceptionNotRaftLeader, why == protocol.ExceptionFailedLockGlobalTransaction:
		return notHere
	case failure.Store == protocol.Unwritten:
		return unwritten
	case failure.Store != "":
		return unconfirmed
	case why == protocol.ExceptionGlobalTransactionNotExist, why == protocol.ExceptionTransactionTimeout:
		return answered
	}
	return refused
}

// retryState is the input of the retry policy.
type retryState struct {
	kind    requestKind
	outcome outcome
	// key: the request has an idempotency key, which only Qiao's nodes recognise. qiao: this node is one of them.
	key, qiao bool
	// inDoubt: this attempt or an earlier one may have been executed.
	inDoubt bool
	// retries counts the earlier attempts.
	retries int
	// several nodes are connected.
	several bool
}

// retryDecision is what to do after an attempt.
type retryDecision int

const (
	returnResponse  retryDecision = iota // to the caller
	giveUp                               // with a protocol.Unavailable
	reject                               // with an error that says that the request is at fault
	retryAny                             // another node if there is one
	retryPreferQiao                      // the same, rather a node that knows keys
	retryOnlyQiao                        // a node that knows keys, or wait for one
)

// maxRetries is how many transient refusals are retried before the caller sees one.
const maxRetries = 4

// leavesDoubt reports whether the request may have been carried out.
func (e outcome) leavesDoubt() bool { return e == refused || e == unconfirmed || e == unanswered }

// next is the retry policy. A commit is retried until the deadline, because its transaction has done all its work. So
// is a request in doubt that has an idempotency key: the next response resolves the doubt.
func (s retryState) next() retryDecision {
	resolvable := s.inDoubt && s.key && s.qiao
	mayRetry := resolvable || s.retries < maxRetries
	retryRefusal := mayRetry && (s.kind == kindCommit || s.kind == kindRollback || s.kind == kindBegin && s.several)
	switch e := s.outcome; {
	case e == answered, e == refused && !retryRefusal, e == notHere && !mayRetry && s.kind != kindCommit:
		return returnResponse
	case e == unsendable:
		return reject
	case (e == unwritten || e == unconfirmed) && !retryRefusal && !resolvable && s.kind != kindCommit,
		e == unanswered && s.kind == kindRegister && !resolvable:
		return giveUp
	case s.inDoubt && s.key && s.kind == kindRegister:
		return retryOnlyQiao
	case s.inDoubt && s.key:
		return retryPreferQiao
	}
	return retryAny
}
