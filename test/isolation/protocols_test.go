package isolation

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/server/servertest"
)

// randomValues has, for each numeric and temporal type, an expression that makes a value from the random number #.
var randomValues = map[string]string{
	"DOUBLE(10,2)": "# * 10", "DOUBLE(20,6) UNSIGNED ZEROFILL": "# * 100", "DOUBLE(30,17)": "# * 3 - 1", "DOUBLE(20,0)": "# * 1e19",
	"DOUBLE": "POW(10, # * 600 - 300)", "FLOAT(7,3)": "# * 10 - 5", "FLOAT": "POW(10, # * 60 - 30)", "DECIMAL(40,20) ZEROFILL": "# * 1e9",
	"TINYINT(1)": "# * 4 - 2", "INT(9) ZEROFILL": "# * 1e4", "BIGINT UNSIGNED": "# * 1.8e19", "BIT(17)": "FLOOR(# * 1e5)", "YEAR": "FLOOR(1901 + # * 250)",
	"TIME(3)": "SEC_TO_TIME(# * 1e6 - 5e5)", "DATETIME(6)": "FROM_UNIXTIME(# * 2e9)", "TIMESTAMP(2) NULL": "FROM_UNIXTIME(1e5 + # * 2e9)",
}

// MySQL's driver sends a statement with arguments over the binary protocol, and any other over the text protocol.
func TestValuesCompareEqualOverBothProtocols(t *testing.T) {
	for name, dsn := range map[string]func(testing.TB) string{"MariaDB": testenv.MariaDB, "MySQL": testenv.MySQL} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b := openBank(t, testDatabase{name, "mysql", dsn(t)}, servertest.Start(t))
			b.usePreset2(t)
			tables := 0
			for columnType, expression := range randomValues {
				tables++
				t.Run(columnType, func(t *testing.T) { b.compareProtocols(t, fmt.Sprint("typed", tables), columnType, expression) })
			}
		})
	}
}

func (b *bank) compareProtocols(t *testing.T, table, columnType, expression string) {
	random := rand.New(rand.NewPCG(1, 1))
	value := func() string { return strings.ReplaceAll(expression, "#", fmt.Sprintf("%.17e", random.Float64())) }
	var rows []string
	for id := range 100 {
		rows = append(rows, fmt.Sprintf("(%d, 1, %s, %s)", id, value(), value()))
	}
	run(t.Context(), t, b.usual, fmt.Sprintf("CREATE TABLE %s (id INT PRIMARY KEY, k INT, v %s, other %[2]s)", table, columnType))
	run(t.Context(), t, b.usual, "INSERT INTO "+table+" VALUES "+strings.Join(rows, ", "))
	exactValues := func() string { return resultOf(b.usual.Query("SELECT v FROM "+table+" WHERE k = ? ORDER BY id", 1)) }
	want := exactValues()

	protocols := map[string][]any{" WHERE k = 1": nil, " WHERE k = ?": {1}}
	for readWhere, readArgs := range protocols {
		for writeWhere, writeArgs := range protocols {
			global := b.hold(t)
			ctx := xid.NewContext(t.Context(), global.XID())
			_, err := b.db.ExecContext(ctx, "SELECT v FROM "+table+readWhere, readArgs...)
			require.NoError(t, err)
			for _, write := range []string{"UPDATE " + table + " SET v = other", "DELETE FROM " + table} {
				_, err = b.db.ExecContext(ctx, write+writeWhere, writeArgs...)
				assert.NoError(t, err, "read with%s, written with%s", readWhere, writeWhere)
			}
			require.NoError(t, global.Rollback(t.Context()))
			require.Equal(t, want, exactValues())
		}
	}
}
