package datasource_test

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/rm"
)

// While a changed key is undecided, other transactions can neither take the old key nor rely on the new one.
func TestOthersWaitForBothKeysOfAChangedRow(t *testing.T) {
	onShops(t, func(s *shop) {
		ctx, end := s.begin()
		var n int
		require.NoError(s, s.db.QueryRowContext(ctx, "SELECT n FROM other WHERE id = 1").Scan(&n))
		s.exec(ctx, "UPDATE other SET id = 4711 WHERE id = 1")
		require.NoError(s, s.db.QueryRowContext(ctx, "SELECT n FROM other WHERE id = 4711").Scan(&n))
		s.exec(ctx, "UPDATE other SET n = 11 WHERE id = 4711")

		s.execLocally("INSERT INTO other VALUES (2, 20)")
		second, endSecond := s.begin()
		for _, statement := range []string{
			"INSERT INTO other VALUES (1, 0)",
			"INSERT INTO other VALUES (4711, 0)",
			"UPDATE other SET n = 0 WHERE id = 4711",
			"UPDATE other SET id = 1 WHERE id = 2",
			"UPDATE other SET id = 4711 WHERE id = 2",
		} {
			_, err := s.db.ExecContext(second, statement)
			assert.ErrorIs(s, err, rm.ErrLockConflict, statement)
		}
		endSecond(true)
		end(false)
		assert.Equal(s, 10, s.number("SELECT n FROM other WHERE id = 1"))
		assert.Equal(s, 2, s.number("SELECT COUNT(*) FROM other"))
	})
}
