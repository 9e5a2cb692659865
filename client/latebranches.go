package client

import (
	"slices"
	"sync"
	"time"

	"github.com/qiao-tx/qiao/internal/aging"
	"github.com/qiao-tx/qiao/protocol"
)

// maxBranchLists bounds lateBranches, which cannot delete a list if phase two goes to another process.
const maxBranchLists = 4096

// lateBranches detects the AT branches that Seata's server leaves out of a rollback.
//
// With a database or Redis store, that server can register a branch after the rollback has loaded the transaction. It
// undoes that branch only minutes later. If an earlier branch has locked the same row, the lock is released with the
// earlier branch, so others change the row in the meantime, and it can never be restored.
//
// A process that has both branches prevents that. If it gets the rollback first, it does not commit the late branch.
// Otherwise it asks for a retry of the rollback, for which the server loads the branches again.
type lateBranches struct {
	mu    sync.Mutex
	lists aging.Map[branchListKey, branchList]
}

type branchListKey struct{ xid, resource string }

// branchList has the unfinished branches of a transaction on one resource, in the order of their confirmation.
type branchList struct {
	branches    []registeredBranch
	rollingBack bool
}

type registeredBranch struct {
	id                   int64
	requested, confirmed time.Time
}

// admit records a branch that Seata's server has just confirmed. It returns false if the rollback has begun.
func (l *lateBranches) admit(key branchListKey, id int64, requested time.Time) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	list := l.lists.Get(key)
	if list.rollingBack {
		return false
	}
	list.branches = append(list.branches, registeredBranch{id, requested, time.Now()})
	l.lists.PutBounded(key, list, maxBranchLists)
	return true
}

// forget removes a branch that has failed in phase one, and therefore gets no rollback.
func (l *lateBranches) forget(key branchListKey, id int64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if list := l.lists.Get(key); len(list.branches) > 0 {
		list.remove(id)
		l.lists.PutBounded(key, list, maxBranchLists)
	}
}

// observe records a phase-two request, and reports whether it is a rollback that has skipped a later branch.
func (l *lateBranches) observe(request protocol.Message) (skipped bool) {
	branch, _ := branchOf(request)
	key := branchListKey{branch.XID, branch.ResourceID}
	l.mu.Lock()
	defer l.mu.Unlock()
	list := l.lists.Get(key)
	if len(list.branches) == 0 {
		return false
	}
	if request.TypeCode() == protocol.TypeBranchCommit {
		l.lists.Delete(key)
		return false
	}
	list.rollingBack = true
	skipped = list.remove(branch.BranchID)
	if skipped {
		list.branches = nil // ask only once, because another process may have rolled the later branch back
	}
	l.lists.PutBounded(key, list, maxBranchLists)
	return skipped
}

// remove deletes a branch, and reports whether the list has a later one. Branches whose registrations overlapped have no
// order.
func (l *branchList) remove(id int64) (hasLater bool) {
	for i, b := range slices.Backward(l.branches) {
		if b.id == id {
			l.branches = slices.Delete(l.branches, i, i+1)
			return slices.ContainsFunc(l.branches[i:], func(next registeredBranch) bool { return !next.requested.Before(b.confirmed) })
		}
	}
	return false
}
