//go:build unix

package main

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

// Two leaders are killed under load. Other nodes take over, and no acknowledged decision is lost. The test does not
// limit the downtime, which "make failover" measures.
func TestLeadersAreKilled(t *testing.T) {
	testenv.Integration(t)
	o := options{kills: 2, method: "kill", callers: 16, pause: 300 * time.Millisecond, program: testenv.QiaoProgram(t), serverFlags: testenv.Patient}
	r, err := run(t.Context(), o, t.TempDir(), t.Logf)
	require.NoError(t, err)
	require.Len(t, r.downtimes, 2)
	for failure := range r.tally.failed {
		require.NotContains(t, failure, "no node has been reachable")
	}
	t.Log(r)
}

// steadyLeader holds the server flags for tests in which no caller may see an error. Such tests must avoid elections,
// because by design an election may lose begins that were already acknowledged.
var steadyLeader = slices.Concat(testenv.Patient, testenv.SteadyLeader)

// All nodes are restarted under load, each as soon as the previous node is ready. No caller may see an error.
func TestRollingRestart(t *testing.T) {
	testenv.Integration(t)
	o := options{kills: 3, method: "roll", callers: 16, pause: 100 * time.Millisecond, program: testenv.QiaoProgram(t), serverFlags: steadyLeader}
	r, err := run(t.Context(), o, t.TempDir(), t.Logf)
	require.NoError(t, err)
	require.Empty(t, r.tally.failed)
	require.Zero(t, r.tally.unknown)
	t.Log(r)
}

// load.resultError must detect a phase-two request that is missing, or that contradicts the acknowledged decision.
func TestCheckSeesWhatIsLost(t *testing.T) {
	for _, test := range []struct {
		want, got decision
		err       string
	}{
		{committed, committed, ""},
		{rolledBack, rolledBack, ""},
		{unknownDecision, rolledBack, "nothing was committed"},
		{committed, unknownDecision, "ordered 0"},
		{committed, rolledBack, "ordered 2"},
		{rolledBack, committed, "ordered 1"},
	} {
		l := &load{acknowledged: map[string]decision{"x": test.want, "other": committed}, phaseTwo: map[string]decision{"x": test.got, "other": committed}}
		if test.want == unknownDecision {
			delete(l.acknowledged, "other")
		}
		_, err := l.check(t.Context())
		if test.err == "" {
			require.NoError(t, err)
			continue
		}
		require.ErrorContains(t, err, test.err)
	}
	l := &load{acknowledged: map[string]decision{"x": committed}, phaseTwo: make(map[string]decision)}
	fakeResource{l}.recordPhaseTwo("x", rolledBack)
	fakeResource{l}.recordPhaseTwo("x", committed)
	_, err := l.check(t.Context())
	require.ErrorContains(t, err, "to commit and to roll back")
}
