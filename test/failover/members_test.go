package main

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

// One node becomes three, the lead changes, and two leave again: no caller sees an error.
func TestMembersChangeUnderLoad(t *testing.T) {
	testenv.Integration(t)
	tally, err := changeMembers(t.Context(), options{callers: 4, program: testenv.QiaoProgram(t), settings: steadyLeader}, t.TempDir(), t.Logf)
	require.NoError(t, err)
	t.Log(tally)
}
