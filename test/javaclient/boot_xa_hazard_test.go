//go:build linux

package javaclient

import (
	"context"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/server/servertest"
	"github.com/qiao-tx/qiao/tm"
)

// The coordinator has its default settings, and Java's insert of an order violates a deferred foreign key at PREPARE.
func TestAFailedXABranchOfSpringBoot(t *testing.T) {
	eachBootVersion(t, func(t *testing.T, version string) {
		// Each case has its own pool: after an XA branch, Java may get a connection that it cannot use.
		strict, lenient := new(mixed), new(mixed)
		for _, m := range []*mixed{strict, lenient} {
			m.dsn, m.url, m.plain = postgreSQL(t)
			execAll(t, m.plain, "CREATE TABLE orders (code INT REFERENCES code DEFERRABLE INITIALLY DEFERRED)")
		}
		tc := testenv.Qiao(t)
		startBoot(t, tc, version, "XA", strict, lenient)
		order := func(m *mixed, initiator *client.Client) error {
			return runInGo(t, initiator, "order", func(ctx context.Context) error {
				require.Empty(t, m.inJava(xid.FromContext(ctx), "INSERT INTO orders VALUES (2)").Error)
				_, err := m.goDB.ExecContext(ctx, "UPDATE account SET money = money - 1 WHERE owner = 'ann'")
				return err
			})
		}

		assert.ErrorIs(t, order(strict, strict.goApp), tm.ErrRolledBack)
		assert.Equal(t, 100, accounts(t, strict.plain)["ann"])
		assert.Empty(t, servertest.Hazards(t, tc.Address()))

		initiator, err := client.Open(t.Context(), client.Config{Addresses: []string{tc.Address()}, ApplicationID: "lenient", Without: client.PreparedBranches})
		require.NoError(t, err)
		require.NoError(t, order(lenient, initiator))
		require.NoError(t, initiator.Close(t.Context()))
		assert.Equal(t, 99, accounts(t, lenient.plain)["ann"])
		hazards := servertest.Hazards(t, tc.Address())
		require.Len(t, hazards, 1)
		assert.Equal(t, "failed-xa-branch", hazards[0].Kind)
		assert.Equal(t, "boot-service", hazards[0].Examples[0].Service)
	})
}
