package sqlerr

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"fmt"
	"io"
	"net"
	"testing"

	"github.com/go-sql-driver/mysql"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/assert"
)

func TestTransientErrorsDifferFromRefusals(t *testing.T) {
	my := func(n uint16, message string) error { return &mysql.MySQLError{Number: n, Message: message} }
	pg := func(code string) error { return &pgconn.PgError{Code: code} }
	for _, err := range []error{
		context.Canceled, context.DeadlineExceeded, driver.ErrBadConn, sql.ErrConnDone, io.EOF, mysql.ErrInvalidConn,
		&net.OpError{Op: "read", Err: errors.New("connection reset by peer")},
		my(1317, ""), my(1927, ""), my(1969, ""), my(3024, ""), my(1040, ""), my(1205, ""), my(2013, ""), my(9001, ""),
		my(1047, "WSREP has not yet prepared node for application use"), pg("57014"), pg("57P01"), pg("53300"), pg("40001"),
	} {
		assert.True(t, Transient(fmt.Errorf("probe: %w", err)), "%v", err)
	}
	for _, err := range []error{
		nil, sql.ErrNoRows, errors.New("call to Query was not expected"), my(1193, "Unknown system variable 'invalid connection'"),
		my(1064, ""), my(1105, ""), my(1227, ""), my(1235, ""), my(1047, "Unknown command"), pg("42704"), pg("42501"), pg("0A000"),
	} {
		assert.False(t, Transient(err), "%v", err)
	}
}
