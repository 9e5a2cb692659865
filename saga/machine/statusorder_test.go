package machine

import (
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/saga/statelang"
)

func stateWithStatus(t *testing.T, rules ...string) *state {
	m, err := statelang.Parse([]byte("\ufeff{\r\n" + `"Name": "m", "StartState": "A", "States": {"A": {"Type": "ServiceTask", "Status": {` +
		strings.Join(rules, ",\r\n") + `}}}}`))
	require.NoError(t, err)
	p, err := Compile(m)
	require.NoError(t, err)
	return p.states["A"]
}

func statusOfRun(t *testing.T, s *state, r Row) Status {
	r.Status = Running
	require.Nil(t, new(Execution).decideTask(&task{state: s, row: &r}))
	return r.Status
}

func TestStatusInEveryOrder(t *testing.T) {
	const noMoney, anyError = `"$Exception{NoMoney}": "FA"`, `"$Exception{java.lang.Throwable}": "UN"`
	for _, success := range []string{"true", "$.true", "1 == 1", "#root != false"} {
		rules := []string{`"#root == false": "FA"`, noMoney, anyError, `"` + success + `": "SU"`}
		var permute func(from int)
		permute = func(from int) {
			for i := from; i < len(rules); i++ {
				rules[from], rules[i] = rules[i], rules[from]
				permute(from + 1)
				rules[from], rules[i] = rules[i], rules[from]
			}
			s := stateWithStatus(t, rules...)
			require.Equal(t, Succeeded, statusOfRun(t, s, Row{Output: true}), rules)
			require.Equal(t, Failed, statusOfRun(t, s, Row{Output: false}), rules)
			declined := Failed
			if slices.Index(rules, anyError) < slices.Index(rules, noMoney) {
				declined = Unknown
			}
			require.Equal(t, declined, statusOfRun(t, s, Row{Failure: &Failure{Class: "NoMoney"}}), rules)
			require.Equal(t, Unknown, statusOfRun(t, s, Row{Failure: &Failure{Class: "Timeout"}}), rules)
		}
		permute(0)
	}
}

func TestStatusKeepsAnOrderThatMayBeMeant(t *testing.T) {
	failure := &Failure{Class: "A", Also: []string{"B"}}
	for want, rules := range map[Status]string{
		Failed:    `"#root == null": "FA", "$Exception{java.lang.Throwable}": "UN"`,
		Unknown:   `"$Exception{B}": "UN", "$Exception{A}": "FA"`,
		Succeeded: `"$Exception{java.lang.Throwable}": "SU", "true": "FA"`,
	} {
		assert.Equal(t, want, statusOfRun(t, stateWithStatus(t, rules), Row{Failure: failure}), rules)
	}
	assert.Equal(t, Succeeded, statusOfRun(t, stateWithStatus(t, `"true": "SU", "#root.ok": "SU"`), Row{}))
}

// A run that the written order of the Status rules would compensate must still be compensated. That requires the status
// UN, because a run with the status FA is not compensated.
func TestStatusKeepsACompensationOfTheWrittenOrder(t *testing.T) {
	for _, rules := range []string{
		`"$Exception{java.lang.Throwable}": "UN", "$Exception{Gateway}": "FA"`,
		`"$Exception{java.lang.Exception}": "UN", "$Exception{Gateway}": "SU"`,
		`"#root == true": "SU", "true": "UN", "$Exception{Gateway}": "FA"`,
		`"true": "UN", "$Exception{Gateway}": "FA"`,
		`"$Exception{java.lang.Throwable}": "FA", "$Exception{Gateway}": "UN"`, // Here the reordering adds a compensation.
	} {
		assert.Equal(t, Unknown, statusOfRun(t, stateWithStatus(t, rules), Row{Failure: &Failure{Class: "Gateway"}}), rules)
	}
	assert.Equal(t, Unknown, statusOfRun(t, stateWithStatus(t, `"#root == true": "SU", "true": "UN", "#root == false": "FA"`), Row{Output: false}))
	// If its rules were tried in the written order, this state could never succeed.
	assert.Equal(t, Succeeded, statusOfRun(t, stateWithStatus(t, `"true": "UN", "#root == true": "SU"`), Row{Output: true}))
}

// A status that the written order of the rules explains must not be taken for an operator's decision. Otherwise
// recovery would skip the state's Catch, and continue as if the call had succeeded.
func TestStatusByTheWrittenOrderIsNotAnOperators(t *testing.T) {
	s := stateWithStatus(t, `"true": "SU", "$Exception{NoMoney}": "FA"`)
	assert.False(t, s.resolvedManually(&Row{Status: Succeeded, Failure: &Failure{Class: "NoMoney"}}))
	assert.True(t, s.resolvedManually(&Row{Status: Skipped, Failure: &Failure{Class: "NoMoney"}}))
}

// In the written order, an earlier rule hides the rule for the failure, so the charge counts as succeeded and would be
// refunded. Only the status UN both keeps that refund and stops the saga.
func TestAHiddenFailureIsStillCompensated(t *testing.T) {
	declined := Row{Failure: &Failure{Class: "X"}}
	for _, c := range []struct {
		rules string
		run   Row
		want  Status
	}{
		{`"true": "SU", "$Exception{X}": "FA"`, declined, Unknown},
		{`"#root != false": "SU", "$Exception{X}": "FA"`, declined, Unknown},
		{`"true": "UN", "#root == true": "SU", "$Exception{X}": "FA"`, declined, Unknown},
		{`"true": "SU", "#root == false": "FA"`, Row{Output: false}, Unknown},
		{`"true": "SU", "$Exception{X}": "FA"`, Row{Output: true}, Succeeded},
		{`"$Exception{X}": "FA", "true": "SU"`, declined, Failed},
	} {
		s := stateWithStatus(t, c.rules)
		s.CompensateState = "Refund"
		assert.Equal(t, c.want, statusOfRun(t, s, c.run), c.rules)
	}
}
