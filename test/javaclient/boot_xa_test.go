//go:build linux

package javaclient

import (
	"context"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/javapeer"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/protocol/xid"
)

// Go debits an account, and Java inserts an order that a deferred foreign key refuses at PREPARE.
func TestSpringBootFailsToPrepare(t *testing.T) {
	eachBootVersion(t, func(t *testing.T, version string) {
		// Each case has its own pool: after an XA branch, Java may get a connection that it cannot use.
		all := []*mixed{{}, {}, {}}
		for _, m := range all {
			m.dsn, m.url, m.plain = postgreSQL(t)
			execAll(t, m.plain, "CREATE TABLE orders (code INT REFERENCES code DEFERRABLE INITIALLY DEFERRED)")
		}
		startBoot(t, testenv.Qiao(t, "--xa-failure-rolls-back"), version, "XA", all...)
		order := func(m *mixed, insert string) error {
			return runInGo(t, m.goApp, "order", func(ctx context.Context) error {
				_, err := m.goDB.ExecContext(ctx, "UPDATE account SET money = money - 1 WHERE owner = 'ann'")
				require.NoError(t, err)
				require.Empty(t, m.inJava(xid.FromContext(ctx), insert).Error, "Spring reports no error of PREPARE")
				return nil
			})
		}
		const valid, invalid = "INSERT INTO orders VALUES (1)", "INSERT INTO orders VALUES (2)"
		require.NoError(t, order(all[0], valid))
		assert.Equal(t, "1\n", all[0].dump(t, "SELECT code FROM orders"))
		assert.ErrorContains(t, order(all[1], invalid), "Rollback")
		assert.Equal(t, 100, accounts(t, all[1].plain)["ann"])
		byJava := all[2].java.Do(javapeer.Command{"op": "global", "datasource": all[2].source, "statements": []string{invalid}})
		assert.Contains(t, byJava.Error, "will be rollback[TC]", "a time-out is the only answer that Java takes for a rollback")
	})
}
