package sim

import (
	"testing"

	"github.com/anishathalye/porcupine"
	"github.com/stretchr/testify/require"
)

// transactionModel is the sequential specification of a transaction as its clients see it: it is decided once, and the
// decision never changes.
var transactionModel = porcupine.Model{
	Partition: func(all []porcupine.Operation) [][]porcupine.Operation {
		byXID := make(map[string][]porcupine.Operation)
		for _, o := range all {
			x := o.Input.(*operation).xid
			if byXID[x] == nil { // A timeout may roll the transaction back at any time.
				byXID[x] = append(byXID[x], porcupine.Operation{Input: &operation{requested: rollback}, Return: never})
			}
			byXID[x] = append(byXID[x], o)
		}
		parts := make([][]porcupine.Operation, 0, len(byXID))
		for _, part := range byXID {
			parts = append(parts, part)
		}
		return parts
	},
	Init: func() any { return undecided },
	Step: func(state, input, _ any) (bool, any) {
		is := state.(decision)
		o := input.(*operation)
		next := is
		if is == undecided {
			next = o.requested
		}
		switch {
		case !o.answered:
			return true, next
		case o.registers:
			return is == undecided, next
		case o.forgotten:
			return next != undecided, next
		}
		return o.reported == next, next
	},
}

// requireLinearizable fails the test if no sequential order of the operations explains the responses that the clients
// saw.
func requireLinearizable(t *testing.T, seed uint64, history []*operation) {
	var operations []porcupine.Operation
	for _, o := range history {
		// An unanswered operation that requests no decision fits anywhere, and would only double the number of orders
		// to try.
		if o.answered || o.requested != undecided {
			operations = append(operations, porcupine.Operation{Input: o, Call: o.called, Return: o.returned})
		}
	}
	if !porcupine.CheckOperations(transactionModel, operations) {
		for _, o := range history {
			t.Logf("%+v", *o)
		}
		require.Fail(t, "clients were told what cannot be", "replay: go test ./server/sim -run %s -seed %d -v", t.Name(), seed)
	}
}

// The linearizability check detects a response that contradicts an earlier response about the outcome.
func TestContradictingAnswersAreSeen(t *testing.T) {
	told := func(said decision, called, returned int64) porcupine.Operation {
		return porcupine.Operation{Input: &operation{xid: "x", reported: said, answered: true}, Call: called, Return: returned}
	}
	asked := porcupine.Operation{Input: &operation{xid: "x", requested: commit}, Call: 1, Return: never}
	require.True(t, porcupine.CheckOperations(transactionModel, []porcupine.Operation{asked, told(undecided, 2, 3), told(commit, 3, 5)}))
	require.False(t, porcupine.CheckOperations(transactionModel, []porcupine.Operation{asked, told(commit, 2, 3), told(undecided, 4, 5)}))
	require.False(t, porcupine.CheckOperations(transactionModel, []porcupine.Operation{asked, told(commit, 2, 3), told(rollback, 4, 5)}))
}
