package txn

import (
	"cmp"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/storage"
)

// mode describes how the state machine treats the branches of one type, such as AT, TCC or XA.
type mode struct {
	// locks is true if a branch takes global row locks when it registers.
	locks bool
	// asynchronous is true if the caller of a commit need not wait for the branch's phase two, because that cannot fail
	// for a business reason.
	asynchronous bool
	// commitsInPhaseOne is true if phase one does all the work of a commit, so that no commit request is sent (Java:
	// org.apache.seata.server.transaction.saga.SagaAnnotationCore).
	commitsInPhaseOne bool
	// anyApplication is true if any process that serves the resource can run phase two, even if it belongs to another
	// application.
	anyApplication bool
}

var modes = [...]mode{
	protocol.TypeAT:             {locks: true, asynchronous: true, anyApplication: true},
	protocol.TypeTCC:            {},
	protocol.TypeSaga:           {},
	protocol.TypeXA:             {},
	protocol.TypeSagaAnnotation: {commitsInPhaseOne: true},
}

// modeOf returns the mode of a branch type. For a type that Seata does not define, it returns the zero mode and false.
func modeOf(t protocol.BranchType) (m mode, known bool) {
	if t < 0 || int(t) >= len(modes) {
		return mode{}, false
	}
	return modes[t], true
}

// isAsynchronous reports whether the branch commits asynchronously.
func isAsynchronous(b *storage.Branch) bool {
	m, _ := modeOf(b.Type)
	return m.asynchronous
}

// isAction reports whether t is the type of a TCC action or a compensable call.
func isAction(t protocol.BranchType) bool {
	return t == protocol.TypeTCC || t == protocol.TypeSagaAnnotation
}

// sagaNamePrefix begins the transaction name of a saga. It identifies a saga that has no branch yet (Java:
// org.apache.seata.common.Constants.SAGA_TRANS_NAME_PREFIX).
const sagaNamePrefix = "$Saga_"

// sagaBranchID is the branch id in a phase-two request that applies to a whole saga.
const sagaBranchID = protocol.WholeSaga

// IsSaga reports whether the transaction is a saga (Java: GlobalSession.isSaga). A saga's application runs phase two
// itself, so it gets one request for the whole transaction instead of one for each branch.
func IsSaga(s *storage.State) bool {
	if len(s.Branches) > 0 {
		return s.Branches[0].Type == protocol.TypeSaga
	}
	return strings.HasPrefix(s.Global.Name, sagaNamePrefix)
}

// MayBeLost reports whether an undecided transaction could be lost in a crash without leaving any work to undo or
// complete. The coordinator may then reply to the begin before it is durable (presumed abort).
//
// This excludes a saga, whose application has such work even before the first
// branch. It also excludes a transaction that was begun over HTTP, whose caller
// relies on its idempotency key being stored.
func MayBeLost(s *storage.State) bool {
	hasNoWork := phaseOf(s) == undecided && len(s.Branches) == 0 && !IsSaga(s)
	return hasNoWork && !s.Global.BegunOverHTTP()
}

// nothingToDo reports whether a branch needs no phase-two request, because its local transaction failed or was
// read-only.
func nothingToDo(b *storage.Branch) bool {
	switch b.Status {
	case protocol.BranchPhaseOneFailed:
		return !mayHaveCommitted(b)
	case protocol.BranchPhaseOneRDONLY, protocol.BranchPhaseOnePrepareFailed:
		return b.Type == protocol.TypeXA
	}
	return false
}

// NeedsPhaseTwo reports whether a branch may have work to commit or to roll back.
func NeedsPhaseTwo(b *storage.Branch) bool { return !nothingToDo(b) }

// mayHaveCommitted reports whether a branch may have committed locally although its client reported a failure.
//
// The Java and seata-go clients report a failure for every COMMIT that does not return success, for example because the
// connection broke. Only the AT branch's undo record shows whether it committed, so the phase-two request must be sent.
// Qiao's SDK checks the outcome before it reports a failure.
//
// A failed XA branch gets no phase-two request, although its PREPARE may have succeeded in the same way. The reason is
// that seata-go reports every local rollback as a failure, and never responds to a request for a branch that its
// database does not have.
func mayHaveCommitted(b *storage.Branch) bool { return b.Type == protocol.TypeAT && !byGoSDK(b) }

// byGoSDK reports whether an AT or XA branch was registered by Qiao's SDK. Only that
// SDK sets RequestKey, the registration's idempotency key. Other clients put their
// request key, if they have one, in the application data.
func byGoSDK(b *storage.Branch) bool { return b.RequestKey != "" }

// requestKeyOf returns the request key of a branch, whichever client has registered it.
func requestKeyOf(b *storage.Branch) string {
	return cmp.Or(b.RequestKey, ext.RequestKeyIn(b.Type, b.ApplicationData))
}

// Key returns the request key of the registration, whichever client has sent it.
func (e *Register) Key() string {
	return cmp.Or(e.RequestKey, ext.RequestKeyIn(e.Type, e.ApplicationData))
}

// nothingToCommit reports whether a branch needs no phase-two request when its transaction commits.
func nothingToCommit(b *storage.Branch) bool {
	m, _ := modeOf(b.Type)
	return (m.commitsInPhaseOne && !IsFailedTry(b)) || nothingToDo(b)
}

// commitOrders returns the next round of orders (phase-two requests) for a
// transaction that commits. The orders of one round are sent together.
//
// Synchronous branches go first, one at a time in the order of registration. With Parallel, a round includes the first
// branch of each resource. Failed tries follow, so that a cancel that keeps failing does not delay the confirm of its
// fallback. When only asynchronous branches remain, they all go in one round.
func (m *Machine) commitOrders(s *storage.State) []Order {
	if IsSaga(s) {
		return []Order{sagaOrder(s, sagaBranchID)}
	}
	var orders []Order
	for i := range s.Branches {
		if b := &s.Branches[i]; !isAsynchronous(b) && !IsFailedTry(b) && m.mayJoinRound(orders, b) {
			orders = append(orders, branchOrder(s, b))
		}
	}
	if len(orders) > 0 {
		return orders
	}
	for i := len(s.Branches) - 1; i >= 0; i-- { // in the order of a rollback
		if b := &s.Branches[i]; IsFailedTry(b) && m.mayJoinRound(orders, b) {
			orders = append(orders, branchOrder(s, b))
		}
	}
	if len(orders) > 0 {
		return orders
	}
	orders = make([]Order, len(s.Branches))
	for i := range s.Branches {
		orders[i] = branchOrder(s, &s.Branches[i])
	}
	return orders
}

// rollbackOrders returns the next round of phase-two requests for a transaction that rolls back. The round consists of
// the branch that was registered last or, with Parallel, the last branch of each resource.
func (m *Machine) rollbackOrders(s *storage.State) []Order {
	if IsSaga(s) {
		return []Order{sagaOrder(s, sagaBranchID)}
	}
	var orders []Order
	for i := len(s.Branches) - 1; i >= 0; i-- {
		if b := &s.Branches[i]; m.mayJoinRound(orders, b) {
			orders = append(orders, branchOrder(s, b))
		}
	}
	return orders
}

// mayJoinRound reports whether the request for b may be sent in the same round as orders.
func (m *Machine) mayJoinRound(orders []Order, b *storage.Branch) bool {
	if len(orders) > 0 && !m.Parallel {
		return false
	}
	for i := range orders {
		if orders[i].ResourceID == b.ResourceID {
			return false
		}
	}
	return true
}

// branchOrder builds the phase-two request for a branch. If the rollback of an AT branch has failed permanently before, the
// request is marked as a retry.
func branchOrder(s *storage.State, b *storage.Branch) Order {
	data := b.ApplicationData
	if b.Type == protocol.TypeAT && !Commits(s) && hasFailedPermanently(s, b) {
		data = ext.BranchRetried.AddTo(data)
	}
	return Order{
		BranchCommit: protocol.BranchCommit{BranchOrder: protocol.BranchOrder{
			XID: s.XID, BranchID: b.ID, Type: b.Type,
			ResourceID: b.ResourceID, ApplicationData: data,
		}},
		ClientID: b.ClientID,
		Reach:    reachOf(s, b),
	}
}

// hasFailedPermanently reports whether the transaction's stored failures include a
// permanent failure of branch b.
func hasFailedPermanently(s *storage.State, b *storage.Branch) bool {
	return slices.ContainsFunc(Problems(s), func(p Problem) bool { return p.Branch == b.ID && p.Final() })
}

// sagaOrder builds the phase-two request that asks a saga's application to continue
// or to compensate. branch is normally sagaBranchID. A real branch id says that an
// operator has performed or undone that step by hand (see protocol.WholeSaga).
func sagaOrder(s *storage.State, branch int64) Order {
	return Order{BranchCommit: protocol.BranchCommit{BranchOrder: protocol.BranchOrder{
		XID: s.XID, BranchID: branch, Type: protocol.TypeSaga,
		ResourceID:      s.Global.ApplicationID + "#" + s.Global.Group,
		ApplicationData: resumedStatus(s.Global.Status).String(),
	}}}
}

// Receiver returns the destination of a branch's phase-two requests, as arguments for coordinator.Dispatcher.
func Receiver(s *storage.State, b *storage.Branch) (resourceID, clientID string, reach Reach) {
	o := branchOrder(s, b)
	if IsSaga(s) {
		o = sagaOrder(s, sagaBranchID)
	}
	return o.ResourceID, o.ClientID, o.Reach
}
