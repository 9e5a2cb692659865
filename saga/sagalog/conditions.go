package sagalog

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/internal/ownsql"
)

// This file defines the checks that guard each write. For example, before a node logs the step "charge card", it checks
// that no other process has restarted the saga, that nobody has asked to undo it, and that its epoch is unchanged.

// condition is a precondition of a write: the row with the given key must exist, or must not exist, depending on the
// kind. A request is written only if all of its conditions hold. The table conditionRules describes each kind.
type condition struct {
	kind conditionKind
	key  []any
}

type conditionKind uint8

// The kinds of conditions, in the order in which a transaction checks them.
const (
	// instanceUnchanged requires that no other run has restarted the instance. Checking it locks the instance's row
	// until the commit.
	instanceUnchanged conditionKind = iota
	// instanceRunning requires that the instance has not ended. It also locks the
	// instance's row.
	instanceRunning
	// instanceIsNew and keyIsNew require that the instance's id and its business key
	// are unused.
	instanceIsNew
	keyIsNew
	// shortKeyIsNew requires that the shortened form of a long business key is unused.
	shortKeyIsNew
	// rowIsNew and rowExists concern the row of one step.
	rowIsNew
	rowExists
	// noUndoRequest requires that the log has no request to undo the saga. Such
	// requests are stored as rows of the owner table.
	noUndoRequest
	// nodeInEpoch requires that this process still holds its node's name and lease. Checking it locks the node's row,
	// so a takeover must wait until the commit. It is checked last, so that a transaction that is waiting for an
	// instance's lock does not block the heartbeat.
	nodeInEpoch
	conditionKinds // the number of kinds
)

// conditionRule describes how a kind of condition is checked, and which error is returned if it does not hold.
type conditionRule struct {
	table string
	key   []string
	// mustExist is true if the row must exist, and false if it must not.
	mustExist bool
	// enforcedByIndex is true if a unique index enforces the condition. The condition is then evaluated only to diagnose a
	// failed write.
	enforcedByIndex bool
	// subject names the row in the error message. refusal is the error for a condition that does not hold.
	subject string
	refusal error
}

var conditionRules = [conditionKinds]conditionRule{
	instanceUnchanged: {table: instanceTable, key: []string{"id", "gmt_updated"}, mustExist: true, subject: "instance", refusal: ErrTaken},
	instanceRunning:   {table: instanceTable, key: []string{"id", "is_running"}, mustExist: true, subject: "instance", refusal: ErrTaken},
	instanceIsNew:     {table: instanceTable, key: []string{"id"}, enforcedByIndex: true, subject: "instance", refusal: ErrExists},
	keyIsNew:          {table: instanceTable, key: []string{"business_key", "tenant_id"}, enforcedByIndex: true, subject: "business key", refusal: ErrExists},
	shortKeyIsNew:     {table: instanceTable, key: []string{"business_key", "tenant_id"}, subject: "business key", refusal: ErrExists},
	rowIsNew:          {table: rowTable, key: []string{"id", "machine_inst_id"}, enforcedByIndex: true, subject: "state row", refusal: ErrExists},
	rowExists:         {table: rowTable, key: []string{"id", "machine_inst_id"}, mustExist: true, subject: "state row", refusal: ErrNotFound},
	noUndoRequest:     {table: ownerTable, key: []string{"machine_inst_id"}, refusal: ErrUndoRequested},
	nodeInEpoch:       {table: "qiao_saga_node", key: []string{"node", "epoch"}, mustExist: true, subject: "node", refusal: ErrFenced},
}

// errCondition means that a condition of some request in a group did not hold, and that nothing was written.
var errCondition = errors.New("a condition of the write does not hold")

// refusal returns the error to report to the caller when the condition does not hold.
func (c condition) refusal() error {
	r := conditionRules[c.kind]
	if r.subject == "" {
		return r.refusal
	}
	return fmt.Errorf("saga log: %s %v: %w", r.subject, c.key[0], r.refusal)
}

// conditionsOf returns the distinct conditions that a transaction must check for a group of requests, ending with the check of
// the node's epoch. The conditions are sorted by kind and key, so that concurrent transactions lock instances in the
// same order.
func (s *SQL) conditionsOf(group []request, epoch int64) []condition {
	var all []condition
	seen := map[exclusiveKey]bool{}
	for _, r := range group {
		for _, c := range r.conditions {
			id := exclusiveKey{c.kind, c.key[0], c.key[len(c.key)-1]}
			if !conditionRules[c.kind].enforcedByIndex && !seen[id] {
				seen[id] = true
				all = append(all, c)
			}
		}
	}
	slices.SortFunc(all, func(a, b condition) int {
		if a.kind != b.kind {
			return int(a.kind) - int(b.kind)
		}
		return strings.Compare(a.key[0].(string), b.key[0].(string))
	})
	return append(all, condition{nodeInEpoch, []any{s.cfg.Node, epoch}})
}

// These constants select how a statement treats an instance that another transaction has locked.
//
// A statement that waits for an instance's lock still reads the other tables from the snapshot taken when it began. It
// would miss an undo request that the lock's holder has stored in the meantime. There are two safe options:
//   - With waitForLocks, a separate statement first locks the instances. See splitIntoStages.
//   - With skipLocked, one statement checks all conditions and does not wait. A locked instance then fails its
//     condition, and the group is sent again in stages.
const (
	waitForLocks = ""
	skipLocked   = " SKIP LOCKED"
)

// splitIntoStages splits sorted conditions into at most two lists, to be checked by separate statements: first the conditions
// that lock instances, and then the rest.
func splitIntoStages(conditions []condition) [][]condition {
	n := slices.IndexFunc(conditions, func(c condition) bool { return c.kind > instanceRunning })
	if n <= 0 {
		return [][]condition{conditions}
	}
	return [][]condition{conditions[:n], conditions[n:]}
}

// lockClause returns the SQL locking clause, such as FOR UPDATE, for reading the row of a condition. ifLocked is
// waitForLocks or skipLocked.
func (s *SQL) lockClause(kind conditionKind, ifLocked string) string {
	switch kind {
	case instanceUnchanged, instanceRunning:
		return s.dialect.ForUpdate() + ifLocked
	case nodeInEpoch:
		return s.dialect.ForShare()
	}
	return ""
}

// predicate returns the SQL expression that is true if n different conditions of the kind hold. Only on MySQL may n exceed 1.
func predicate(kind conditionKind, n int, lockClause string) string {
	r := conditionRules[kind]
	from := r.table
	if n > 1 {
		from += mysql.IndexHint(ownsql.Primary)
	}
	from += " WHERE " + ownsql.Repeat(equalities(r.key, " AND "), " OR ", n) + lockClause
	switch {
	case !r.mustExist:
		return "NOT EXISTS (SELECT 1 FROM " + from + ")"
	case n > 1:
		return fmt.Sprintf("(SELECT COUNT(*) FROM %s) = %d", from, n)
	}
	return "EXISTS (SELECT 1 FROM " + from + ")"
}

// maxConditions limits the number of conditions in one statement, because SQLite limits the depth of an expression.
const maxConditions = 400

// conjunction returns the expression that locks the rows of the conditions, and is true if they all hold.
func (s *SQL) conjunction(conditions []condition, ifLocked string) statement {
	var predicates []string
	var args []any
	for len(conditions) > 0 {
		kind := conditions[0].kind
		n := 1
		// MySQL needs much memory for each subquery, so conditions of one kind share one if it can use the primary key.
		combines := s.dialect == mysql && s.traits.standard && kind != shortKeyIsNew
		for combines && n < len(conditions) && conditions[n].kind == kind {
			n++
		}
		predicates = append(predicates, predicate(kind, n, s.lockClause(kind, ifLocked)))
		for _, c := range conditions[:n] {
			args = append(args, c.key...)
		}
		conditions = conditions[n:]
	}
	return statement{strings.Join(predicates, " AND "), args}
}
