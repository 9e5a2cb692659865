package datasource_test

import (
	"log/slog"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/internal/testing/syncbuf"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/protocol/xid"
)

func TestXAIsRefusedWhereGaleraRefusesIt(t *testing.T) {
	t.Parallel()
	dsn := testenv.Galera(t)
	prepared(t, "mysql", dsn)
	ctx := xid.NewContext(t.Context(), "127.0.0.1:8091:1")

	for _, without := range []client.Safeguard{0, client.CommittedReads} {
		c := connect(t, client.Config{Without: without}).RM()
		_, err := datasource.Open(t.Context(), c, datasource.Config{Driver: "mysql", DSN: dsn, Mode: datasource.XA})
		require.ErrorIs(t, err, datasource.ErrNotSupported)
		require.ErrorContains(t, err, "use the mode AT")

		_, err = datasource.Open(t.Context(), c, datasource.Config{Driver: "mysql", DSN: dsn + "?wsrep_on=0", Mode: datasource.XA})
		require.ErrorIs(t, err, datasource.ErrNotSupported, "the node refuses XA even in a session that it does not replicate")
	}

	var log syncbuf.Buffer
	hybrid, err := datasource.Open(t.Context(), new(coordinator), datasource.Config{
		Driver: "mysql", DSN: dsn, AlsoXA: true, Log: slog.New(slog.NewTextHandler(&log, nil)),
	})
	require.NoError(t, err, "its statements under AT work")
	defer hybrid.Close()
	require.Contains(t, log.String(), "Galera")
	_, err = hybrid.Exec("CREATE TABLE sale (id INT PRIMARY KEY)")
	require.NoError(t, err)
	_, err = hybrid.ExecContext(ctx, "INSERT INTO sale VALUES (1)")
	require.NoError(t, err)
	_, err = hybrid.ExecContext(datasource.WithXA(ctx), "INSERT INTO sale VALUES (2)")
	require.ErrorIs(t, err, datasource.ErrNotSupported)
}
