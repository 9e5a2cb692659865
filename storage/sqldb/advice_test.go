package sqldb

import (
	"testing"

	"github.com/go-sql-driver/mysql"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/storage"
)

func TestErrLoginDependsOnTheCodeAndNotOnTheAdvice(t *testing.T) {
	for _, cause := range []error{
		&mysql.MySQLError{Number: 1045}, &mysql.MySQLError{Number: 1698},
		&pgconn.PgError{Code: "28P01"}, &pgconn.PgError{Code: "28000"},
	} {
		require.ErrorContains(t, postgresqlDialect.explain(cause), adviceUser)
		require.ErrorIs(t, explained{cause, "other advice"}, storage.ErrLogin)
	}
	require.NotErrorIs(t, explained{&mysql.MySQLError{Number: 1049}, adviceUser}, storage.ErrLogin)
}
