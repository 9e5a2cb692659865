//go:build unix

package main

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

// A cluster grows from one node to three, changes its leader, and shrinks to one node again. No caller may see an
// error.
func TestMembersChangeUnderLoad(t *testing.T) {
	testenv.Integration(t)
	tally, err := changeMembers(t.Context(), options{callers: 4, program: testenv.QiaoProgram(t), serverFlags: steadyLeader}, t.TempDir(), t.Logf)
	require.NoError(t, err)
	t.Log(tally)
}
