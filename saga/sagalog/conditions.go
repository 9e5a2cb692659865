package sagalog

import (
	"errors"
	"fmt"
	"slices"
	"strings"
)

// condition requires that the row with a key exists, or that it does not. A request is written only if all of its
// conditions hold.
type condition struct {
	kind conditionKind
	key  []any
}

type conditionKind uint8

// The kinds of conditions, in the order in which a transaction checks them.
const (
	// instanceUnchanged: no other run has restarted the instance. It locks the instance until the commit.
	instanceUnchanged conditionKind = iota
	instanceRunning
	instanceIsNew
	keyIsNew
	shortKeyIsNew
	rowIsNew
	rowExists
	noUndoRequest
	// nodeInEpoch: this process still has its node's name and lease. It keeps a takeover waiting until the commit. It comes
	// last, so that a transaction which waits for an instance does not hold up the heartbeat.
	nodeInEpoch
	conditionKinds
)

// rule describes a kind of condition.
type rule struct {
	table string
	key   []string
	// exists is whether the row must exist.
	exists bool
	// implied means that a unique index enforces the condition. It is then evaluated only to explain a failure.
	implied bool
	// subject and refusal make the error for a condition that does not hold.
	subject string
	refusal error
}

var rules = [conditionKinds]rule{
	instanceUnchanged: {table: instanceTable, key: []string{"id", "gmt_updated"}, exists: true, subject: "instance", refusal: ErrTaken},
	instanceRunning:   {table: instanceTable, key: []string{"id", "is_running"}, exists: true, subject: "instance", refusal: ErrTaken},
	instanceIsNew:     {table: instanceTable, key: []string{"id"}, implied: true, subject: "instance", refusal: ErrExists},
	keyIsNew:          {table: instanceTable, key: []string{"business_key", "tenant_id"}, implied: true, subject: "business key", refusal: ErrExists},
	shortKeyIsNew:     {table: instanceTable, key: []string{"business_key", "tenant_id"}, subject: "business key", refusal: ErrExists},
	rowIsNew:          {table: rowTable, key: []string{"id", "machine_inst_id"}, implied: true, subject: "state row", refusal: ErrExists},
	rowExists:         {table: rowTable, key: []string{"id", "machine_inst_id"}, exists: true, subject: "state row", refusal: ErrNotFound},
	noUndoRequest:     {table: ownerTable, key: []string{"machine_inst_id"}, refusal: ErrUndoRequested},
	nodeInEpoch:       {table: "qiao_saga_node", key: []string{"node", "epoch"}, exists: true, subject: "node", refusal: ErrFenced},
}

// errCondition means that a condition of some request in a group did not hold, and that nothing was written.
var errCondition = errors.New("a condition of the write does not hold")

// refusal returns the error of a request for which the condition does not hold.
func (c condition) refusal() error {
	r := rules[c.kind]
	if r.subject == "" {
		return r.refusal
	}
	return fmt.Errorf("saga log: %s %v: %w", r.subject, c.key[0], r.refusal)
}

// conditionsOf returns the conditions that a transaction has to check for a group. Instances are sorted, so that
// concurrent transactions lock them in the same order.
func (s *SQL) conditionsOf(group []request, epoch int64) []condition {
	var all []condition
	for _, r := range group {
		for _, c := range r.conditions {
			if !rules[c.kind].implied {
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

// A statement that waits for the lock of an instance still reads the other tables as they were when it began. It would miss
// a request to undo that the holder of the lock has stored. So either the instances are locked by a statement of their own,
// or the one statement does not wait: a locked instance then fails its condition, and the group is sent again in stages.
const (
	waitForLocks = ""
	skipLocked   = " SKIP LOCKED"
)

// stages splits sorted conditions into those that lock instances, and the others.
func stages(conditions []condition) [][]condition {
	n := slices.IndexFunc(conditions, func(c condition) bool { return c.kind > instanceRunning })
	if n <= 0 {
		return [][]condition{conditions}
	}
	return [][]condition{conditions[:n], conditions[n:]}
}

// lockClause returns the clause with which a transaction reads the row of a condition. ifLocked is waitForLocks or skipLocked.
func (s *SQL) lockClause(kind conditionKind, ifLocked string) string {
	switch kind {
	case instanceUnchanged, instanceRunning:
		return s.forUpdate() + ifLocked
	case nodeInEpoch:
		return s.forShare()
	}
	return ""
}

// predicate returns the SQL expression that is true if a condition of the kind holds.
func predicate(kind conditionKind, lockClause string) string {
	r := rules[kind]
	text := "EXISTS (SELECT 1 FROM " + r.table + " WHERE " + equalities(r.key, " AND ") + lockClause + ")"
	if !r.exists {
		return "NOT " + text
	}
	return text
}

// maxConditions bounds the conditions of one statement. SQLite limits the depth of an expression.
const maxConditions = 400

// conjunction returns the expression that locks the rows of the conditions, and is true if they all hold.
func (s *SQL) conjunction(conditions []condition, ifLocked string) statement {
	var predicates []string
	var args []any
	for _, c := range conditions {
		predicates = append(predicates, predicate(c.kind, s.lockClause(c.kind, ifLocked)))
		args = append(args, c.key...)
	}
	return statement{strings.Join(predicates, " AND "), args}
}
