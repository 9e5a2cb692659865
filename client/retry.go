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
	// kindIdempotent is a request whose duplicate is harmless. This includes the registration of an AT branch, because
	// a branch without a local commit has no effect.
	kindIdempotent requestKind = iota
	kindBegin
	kindCommit
	kindRollback
	kindRegister // the registration of a branch that must not be duplicated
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

// retriesOnTimeout reports whether r may be sent again when a responsive Qiao node
// is slow to respond to it. That holds for lock queries, rollbacks, saga reports and
// any request with an idempotency key. It does not hold for a begin, or for a
// registration without an idempotency key, because the duplicate would create a
// second transaction or branch.
func (r request) retriesOnTimeout() bool {
	switch r.message.(type) {
	case *protocol.GlobalLockQuery, *protocol.GlobalRollback, *protocol.GlobalReport:
		return true
	}
	return r.idempotencyKey != ""
}

// attemptOutcome classifies the result of one attempt, for the retry policy.
type attemptOutcome int

const (
	// answered means that the response is final: every node would give the same response.
	answered attemptOutcome = iota
	// refused means that the node returned a failure that may be transient or specific to that node. The request may
	// have been executed.
	refused
	// refusedUnexecuted means that the node refused without executing the request, because another node is the leader,
	// or because the transaction or the node is busy.
	refusedUnexecuted
	// nodeLeaving means that the node refused without executing the request, because it accepts no new transactions.
	nodeLeaving
	// storeUnwritten means that the coordinator's store failed, and the request was not executed.
	storeUnwritten
	// storeUnconfirmed means that the coordinator's store failed, and the request may have been executed.
	storeUnconfirmed
	// unsent means that the request was not sent, because the connection is broken or overloaded.
	unsent
	// unanswered means that the request was sent, but the connection broke or the wait ended before a response came.
	unanswered
	// unsendable means that the request itself is at fault, so that no connection can send it.
	unsendable
)

// outcomeOf classifies the response or the transport error of an attempt.
func outcomeOf(answer rpc.Response, err error) attemptOutcome {
	if err != nil {
		transient := []error{rpc.ErrClosed, rpc.ErrOverloaded, rpc.ErrTimeout, context.Canceled, context.DeadlineExceeded}
		isTransient := slices.ContainsFunc(transient, func(cause error) bool { return errors.Is(err, cause) })
		switch {
		case !isTransient:
			return unsendable
		case rpc.SafeToRetry(err):
			return unsent
		}
		return unanswered
	}

	result, ok := protocol.ResultOf(answer.Message)
	exception := result.Exception
	failure := ext.ParseFailure(answer.Head)
	switch {
	case failure.Leaving:
		return nodeLeaving
	case !ok, result.Code == protocol.ResultSuccess:
		return answered
	case failure.Busy.Valid:
		return refusedUnexecuted
	case exception == protocol.ExceptionNotRaftLeader, exception == protocol.ExceptionFailedLockGlobalTransaction:
		return refusedUnexecuted
	case failure.Store == protocol.Unwritten:
		return storeUnwritten
	case failure.Store != "":
		return storeUnconfirmed
	case exception == protocol.ExceptionGlobalTransactionNotExist, exception == protocol.ExceptionTransactionTimeout:
		return answered
	}
	return refused
}

// retryState describes a request and its latest attempt. It is the input of the retry policy, retryState.next.
type retryState struct {
	kind    requestKind
	outcome attemptOutcome
	// hasKey is true if the request has an idempotency key, which only Qiao's nodes recognize.
	hasKey bool
	// fromQiao is true if the latest result came from a Qiao node.
	fromQiao bool
	// inDoubt is true if this attempt or an earlier attempt may have been executed.
	inDoubt bool
	// retries counts the earlier attempts.
	retries int
	// severalNodes is true if more than one node is connected. It is set only after a failed attempt to begin.
	severalNodes bool
}

// retryDecision is the action that Client.call takes after an attempt.
type retryDecision int

const (
	returnResponse  retryDecision = iota // return the response to the caller
	giveUp                               // fail with a protocol.Unavailable
	reject                               // fail with an error that blames the request
	retryAny                             // retry, on another node if there is one
	retryPreferQiao                      // like retryAny, but prefer a node with idempotency keys
	retryOnlyQiao                        // retry only on a node with idempotency keys, and wait for one
)

// maxRetries is the number of retries after which a transient refusal is returned to the caller.
const maxRetries = 4

// mayHaveExecuted reports whether an attempt with this outcome may have been executed.
func (o attemptOutcome) mayHaveExecuted() bool {
	return o == refused || o == storeUnconfirmed || o == unanswered
}

// next is the retry policy: it decides what to do after an attempt. A request
// without a response is retried until its deadline, unless it registers a branch
// whose duplicate the node would not recognize.
//
// Transient refusals are normally retried at most maxRetries times. Two kinds of request may be retried until their
// deadline:
//   - A commit, while the node or its store is unavailable, because the transaction has already done all its work.
//   - A request that has an idempotency key and may have been executed, because the next response settles its outcome.
func (s retryState) next() retryDecision {
	// A Qiao node recognizes the idempotency key, so its response to a retry shows whether the request was executed.
	resolvable := s.inDoubt && s.hasKey && s.fromQiao
	mayRetry := resolvable || s.retries < maxRetries
	// A refusal is retried only for a commit, a rollback, or a begin that another node may accept.
	isDecision := s.kind == kindCommit || s.kind == kindRollback
	beginElsewhere := s.kind == kindBegin && s.severalNodes
	retryRefusal := mayRetry && (isDecision || beginElsewhere)

	// Decide whether to stop.
	switch s.outcome {
	case answered:
		return returnResponse
	case refused:
		if !retryRefusal {
			return returnResponse
		}
	case refusedUnexecuted:
		if !mayRetry && s.kind != kindCommit {
			return returnResponse
		}
	case unsendable:
		return reject
	case storeUnwritten, storeUnconfirmed:
		if !retryRefusal && !resolvable && s.kind != kindCommit {
			return giveUp
		}
	case unanswered:
		if s.kind == kindRegister && !resolvable {
			return giveUp
		}
	case nodeLeaving, unsent: // These outcomes are always retried.
	}

	// Decide which nodes may get the retry. Only a Qiao node can recognize it as a duplicate.
	if s.inDoubt && s.hasKey {
		if s.kind == kindRegister {
			return retryOnlyQiao
		}
		return retryPreferQiao
	}
	return retryAny
}
