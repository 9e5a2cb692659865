//go:build unix

package databases

import (
	"net/url"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

func TestASynchronousStandbyTakesOver(t *testing.T) {
	onlyLong(t)
	server, primary, standby := testenv.SynchronousPostgreSQL(t)
	b := newBank(t, "pgx", primary, standby)
	both, err := url.Parse(primary)
	require.NoError(t, err)
	second, err := url.Parse(standby)
	require.NoError(t, err)
	both.Host += "," + second.Host
	cfg := datasource.Config{DSN: both.String() + "&target_session_attrs=read-write", ResourceID: "jdbc:postgresql://bank:5432/bank"}
	east := b.open("east", cfg)
	west := b.open("west", cfg)

	b.round(func() {
		server.Kill()
		b.exec(b.plain(standby), "SELECT pg_promote()")
	}, east, west)
	b.checkBooks(standby)
	require.NotContains(t, b.hazards(), "lost-branch")

	before := b.committed
	b.round(nil, east, west)
	b.checkBooks(standby)
	require.Greater(t, b.committed, before+*transfers/2, "two in three are to commit")
}

func TestPgBouncerInTransactionMode(t *testing.T) {
	onlyLong(t)
	direct := testenv.PostgreSQL(t)
	b := newBank(t, "pgx", direct)
	cfg := datasource.Config{DSN: testenv.PgBouncer(t, direct, "transaction") + "&default_query_exec_mode=exec", MaxConns: workers}
	b.round(nil, b.open("east", cfg), b.open("west", cfg))
	b.checkBooks(direct)
	require.Empty(t, b.failures)
	require.Empty(t, b.hazards())
}
