// Package fencetest holds the test cases that every fence implementation must pass, so that the SQL and Redis fences
// behave alike. A test gets the cases from [Sequences], and runs each with [Sequence.Play].
package fencetest

import (
	"testing"
	"unicode"

	"github.com/stretchr/testify/assert"

	"github.com/qiao-tx/qiao/rm/tcc/fence"
)

// Sequence is a series of calls for one branch, with their expected results: the error of each call, and the final
// amount and status of the fence record.
type Sequence struct {
	// Calls has one letter for each call: t is a try that adds 1 to the amount, c a confirm that adds 10, and x a
	// cancel that adds 100. A capital letter is a call that adds its amount and then fails.
	Calls          string
	Errors         []error
	Amount, Status int // Status: 0 is no record, 1 tried, 2 committed, 3 rolled back, 4 canceled without a try
}

// Sequences returns all cases. errBusiness is the error of a call that fails.
func Sequences(errBusiness error) []Sequence {
	return []Sequence{
		{"tc", []error{nil, nil}, 11, 2},
		{"tx", []error{nil, nil}, 101, 3},
		{"tcc", []error{nil, nil, nil}, 11, 2},
		{"txx", []error{nil, nil, nil}, 101, 3},
		{"x", []error{nil}, 0, 4},
		{"xx", []error{nil, nil}, 0, 4},
		{"xt", []error{nil, fence.ErrSuspended}, 0, 4},
		{"tt", []error{nil, fence.ErrSuspended}, 1, 1},
		{"txt", []error{nil, nil, fence.ErrSuspended}, 101, 3},
		{"c", []error{fence.ErrNotTried}, 0, 0},
		{"T", []error{errBusiness}, 0, 0},
		{"Tx", []error{errBusiness, nil}, 0, 4},
		{"Tc", []error{errBusiness, fence.ErrNotTried}, 0, 0},
		{"tCc", []error{nil, errBusiness, nil}, 11, 2},
		{"tXx", []error{nil, errBusiness, nil}, 101, 3},
		{"tcx", []error{nil, nil, fence.ErrContradiction}, 11, 2},
		{"txc", []error{nil, nil, fence.ErrContradiction}, 101, 3},
		{"xc", []error{nil, fence.ErrContradiction}, 0, 4},
	}
}

// amountByPhase is the amount that a try, a confirm and a cancel add; see Sequence.Calls.
var amountByPhase = map[rune]int{'t': 1, 'c': 10, 'x': 100}

// Play makes the calls and checks their errors.
func (s Sequence) Play(t *testing.T, call func(phase rune, amount int, fails bool) error) {
	t.Helper()
	for i, letter := range s.Calls {
		phase := unicode.ToLower(letter)
		amount := amountByPhase[phase]
		fails := unicode.IsUpper(letter)
		err := call(phase, amount, fails)
		assert.ErrorIs(t, err, s.Errors[i], "%s, call %d", s.Calls, i)
	}
}
