package txn

import (
	"cmp"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/storage"
)

// mode is what the machine knows of a branch type.
type mode struct {
	// locks: the branch takes row locks when it registers.
	locks bool
	// asynchronous: once commit is decided the branch cannot fail for a reason
	// of business, so the caller need not wait for it.
	asynchronous bool
	// final: phase one did all that a commit needs, so no phase-two request follows
	// (org.apache.seata.server.transaction.saga.SagaAnnotationCore).
	final bool
	// anyApplication: every process with the resource can finish the branch.
	anyApplication bool
}

var modes = [...]mode{
	protocol.TypeAT:             {locks: true, asynchronous: true, anyApplication: true},
	protocol.TypeTCC:            {},
	protocol.TypeSaga:           {},
	protocol.TypeXA:             {},
	protocol.TypeSagaAnnotation: {final: true},
}

// modeOf returns the zero mode for a type that Seata does not have.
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

// sagaNamePrefix marks a saga that has no branch yet
// (org.apache.seata.common.Constants.SAGA_TRANS_NAME_PREFIX).
const sagaNamePrefix = "$Saga_"

// sagaBranchID stands for the whole saga in the one phase-two request that drives it.
const sagaBranchID = protocol.WholeSaga

// IsSaga reports whether the client drives phase two of the transaction, which it does as a whole
// (GlobalSession.isSaga).
func IsSaga(s *storage.State) bool {
	if len(s.Branches) > 0 {
		return s.Branches[0].Type == protocol.TypeSaga
	}
	return strings.HasPrefix(s.Global.Name, sagaNamePrefix)
}

// MayBeLost reports whether an undecided transaction could be forgotten, and nobody would have to undo or to complete
// anything. A saga has a client who does, before it has any branch. And only the store knows whether an idempotency
// key is free.
func MayBeLost(s *storage.State) bool {
	return phaseOf(s) == undecided && len(s.Branches) == 0 && !IsSaga(s) && s.Global.Labels.Get(storage.LabelClaim) == ""
}

// nothingToDo reports whether a branch needs no phase-two request: its local part failed, or it only read.
func nothingToDo(b *storage.Branch) bool {
	return b.Status == protocol.BranchPhaseOneFailed && !mayHaveCommitted(b) ||
		b.Type == protocol.TypeXA && (b.Status == protocol.BranchPhaseOneRDONLY || b.Status == protocol.BranchPhaseOnePrepareFailed)
}

// NeedsPhaseTwo reports whether a branch may have work to commit or to roll back.
func NeedsPhaseTwo(b *storage.Branch) bool { return !nothingToDo(b) }

// mayHaveCommitted reports whether a branch may have committed locally although its client says that it failed. Clients
// of Java and seata-go say so of every COMMIT without a good answer, such as one whose connection broke. The branch's
// undo record tells what is true, so the phase-two request is sent. Our own clients look before they say so.
//
// A failed XA branch gets no phase-two request, although its PREPARE may have succeeded in the same way. seata-go
// reports every local rollback as a failure, and does not answer a request for a branch that its database does not
// have.
func mayHaveCommitted(b *storage.Branch) bool { return b.Type == protocol.TypeAT && !byGoSDK(b) }

// byGoSDK reports whether Qiao's SDK has registered an AT or XA branch. Other clients' keys are in the application data.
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
	return m.final || nothingToDo(b)
}

// commitOrders are the phase-two requests to send next for a committed transaction: the synchronous branches one at a
// time in the order of their registration, or with Parallel the first of each resource, and after them all the
// asynchronous ones at once.
func (m *Machine) commitOrders(s *storage.State) []Order {
	if IsSaga(s) {
		return []Order{sagaOrder(s, sagaBranchID)}
	}
	var orders []Order
	for i := range s.Branches {
		if b := &s.Branches[i]; !isAsynchronous(b) && m.mayJoin(orders, b) {
			orders = append(orders, order(s, b))
		}
	}
	if len(orders) > 0 {
		return orders
	}
	orders = make([]Order, len(s.Branches))
	for i := range s.Branches {
		orders[i] = order(s, &s.Branches[i])
	}
	return orders
}

// rollbackOrders are the phase-two requests to send next for a transaction that rolls back: the branch registered last,
// or with Parallel the last of each resource.
func (m *Machine) rollbackOrders(s *storage.State) []Order {
	if IsSaga(s) {
		return []Order{sagaOrder(s, sagaBranchID)}
	}
	var orders []Order
	for i := len(s.Branches) - 1; i >= 0; i-- {
		if b := &s.Branches[i]; m.mayJoin(orders, b) {
			orders = append(orders, order(s, b))
		}
	}
	return orders
}

// mayJoin reports whether a branch may be ordered at once with those before it.
func (m *Machine) mayJoin(orders []Order, b *storage.Branch) bool {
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

func order(s *storage.State, b *storage.Branch) Order {
	data := b.ApplicationData
	if b.Type == protocol.TypeAT && !Commits(s) &&
		slices.ContainsFunc(Problems(s), func(p Problem) bool { return p.Branch == b.ID && p.Final() }) {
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

// sagaOrder tells the saga's application to go on, or to compensate; see protocol.WholeSaga for branch.
func sagaOrder(s *storage.State, branch int64) Order {
	return Order{BranchCommit: protocol.BranchCommit{BranchOrder: protocol.BranchOrder{
		XID: s.XID, BranchID: branch, Type: protocol.TypeSaga,
		ResourceID:      s.Global.ApplicationID + "#" + s.Global.Group,
		ApplicationData: continued(s.Global.Status).String(),
	}}}
}

// Receiver reports who gets a phase-two request to a branch, in the terms of coordinator.Dispatcher.
func Receiver(s *storage.State, b *storage.Branch) (resourceID, clientID string, reach Reach) {
	o := order(s, b)
	if IsSaga(s) {
		o = sagaOrder(s, sagaBranchID)
	}
	return o.ResourceID, o.ClientID, o.Reach
}
