package xa

import (
	"context"
	"testing"

	"github.com/go-sql-driver/mysql"
	"github.com/stretchr/testify/require"
)

// shortAnswers simulates a proxy that returns only the first column of each row.
type shortAnswers struct{ querier }

func (shortAnswers) query(context.Context, string) ([][]any, error) { return [][]any{{int64(7)}}, nil }

func TestProxiesThatAnswerForMySQLAreRefused(t *testing.T) {
	_, err := new(mysqlDatabase).identifySession(t.Context(), shortAnswers{})
	require.ErrorContains(t, err, "connect to the database itself")
}

func TestALockTimeoutDoesNotAssumeASelfDeadlock(t *testing.T) {
	timeout := &mysql.MySQLError{Number: mysqlLockTimeout}
	err := new(mysqlDatabase).explain(timeout)
	require.ErrorIs(t, err, timeout)
	require.NotErrorIs(t, err, ErrSelfDeadlock)
	require.ErrorContains(t, err, "qiao tx list")
}
