package sagalog

import (
	"os/exec"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestBuildTagLeavesTheMySQLDriverOut(t *testing.T) {
	linked := func(tags string) string {
		out, err := exec.CommandContext(t.Context(), "go", "list", "-deps", "-tags="+tags, "../...", "../../client").CombinedOutput()
		require.NoError(t, err, "%s", out)
		return string(out)
	}
	assert.Contains(t, linked(""), "go-sql-driver/mysql")
	assert.NotRegexp(t, "go-sql-driver/mysql|pgx/v5/stdlib|modernc.org/sqlite", linked("qiao_no_mysql_driver"))
}
