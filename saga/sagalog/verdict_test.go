package sagalog

import (
	"errors"
	"fmt"
	"os/exec"
	"testing"

	driver "github.com/go-sql-driver/mysql"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// MySQLError is the error of a fork of the driver.
type MySQLError struct{ Number uint16 }

func (*MySQLError) Error() string { return "in another language" }

func TestErrorsOfAnyMySQLDriver(t *testing.T) {
	for _, c := range []struct {
		err              error
		duplicate, value bool
	}{
		{&driver.MySQLError{Number: 1062}, true, false},
		{&driver.MySQLError{Number: 1406, Message: "Duplicate entry"}, false, true},
		{&driver.MySQLError{Number: 1213}, false, false},
		{driver.ErrPktTooLarge, false, true},
		{driver.ErrInvalidConn, false, false},
		{&MySQLError{1062}, true, false},
		{&MySQLError{1406}, false, true},
		{errors.New("ERROR 1062 (23000): Duplicate entry 'a' for key 'PRIMARY'"), true, false},
	} {
		err := errors.Join(errors.New("other"), fmt.Errorf("write: %w", c.err))
		assert.Equal(t, c.duplicate, isDuplicate(err), "%#v", c.err)
		assert.Equal(t, c.value, isValue(err), "%#v", c.err)
	}
}

func TestBuildTagLeavesTheMySQLDriverOut(t *testing.T) {
	linked := func(tags string) string {
		out, err := exec.CommandContext(t.Context(), "go", "list", "-deps", "-tags="+tags, "../...", "../../client").CombinedOutput()
		require.NoError(t, err, "%s", out)
		return string(out)
	}
	assert.Contains(t, linked(""), "go-sql-driver/mysql")
	assert.NotRegexp(t, "go-sql-driver/mysql|pgx/v5/stdlib|modernc.org/sqlite", linked("qiao_no_mysql_driver"))
}
