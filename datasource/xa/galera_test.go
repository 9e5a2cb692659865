package xa

import (
	"context"
	"io"
	"testing"

	"github.com/go-sql-driver/mysql"
	"github.com/stretchr/testify/require"
)

// galeraNode is a fake Galera node on which every statement returns err.
type galeraNode struct{ err error }

func (n galeraNode) exec(context.Context, string) error { return n.err }

func (galeraNode) query(context.Context, string) ([][]any, error) {
	return [][]any{{"wsrep_on", "ON"}}, nil
}

func TestOnlyOneRefusalOfTheTrialBranchMeansGalera(t *testing.T) {
	check := func(err error) error { return checkGalera(t.Context(), galeraNode{err}) }
	require.NoError(t, check(nil))
	require.ErrorIs(t, check(&mysql.MySQLError{Number: mysqlNotSupported}), errGalera)
	require.NoError(t, check(&mysql.MySQLError{Number: 1047}), "the node is not ready yet")
	require.ErrorIs(t, check(io.EOF), io.EOF)
}
