package datasource_test

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/go-sql-driver/mysql"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

// failingProbe is a connector on which every statement that contains text fails with err.
type failingProbe struct {
	driver.Connector
	text     string
	err      error
	failures atomic.Int32
}

func (p *failingProbe) Connect(ctx context.Context) (driver.Conn, error) {
	conn, err := p.Connector.Connect(ctx)
	if err != nil {
		return nil, err
	}
	return failingProbeConn{conn, p}, nil
}

func (p *failingProbe) check(query string) error {
	if !strings.Contains(query, p.text) {
		return nil
	}
	p.failures.Add(1)
	return p.err
}

type failingProbeConn struct {
	driver.Conn
	probe *failingProbe
}

func (c failingProbeConn) QueryContext(ctx context.Context, query string, args []driver.NamedValue) (driver.Rows, error) {
	if err := c.probe.check(query); err != nil {
		return nil, err
	}
	return c.Conn.(driver.QueryerContext).QueryContext(ctx, query, args)
}

func (c failingProbeConn) ExecContext(ctx context.Context, query string, args []driver.NamedValue) (driver.Result, error) {
	if err := c.probe.check(query); err != nil {
		return nil, err
	}
	return c.Conn.(driver.ExecerContext).ExecContext(ctx, query, args)
}

// If a server rejects a probe, it lacks the feature. An interrupted probe proves nothing, so opening must fail.
// Otherwise the data source would lack the protection that depends on the probe's result.
func TestInterruptedProbesFailOpening(t *testing.T) {
	dsn := testenv.MySQL(t)
	prepared(t, "mysql", dsn)
	settings, err := mysql.ParseDSN(dsn)
	require.NoError(t, err)
	inner, err := mysql.NewConnector(settings)
	require.NoError(t, err)
	plain := sql.OpenDB(inner)
	defer plain.Close()
	_, killed := plain.Exec("KILL QUERY CONNECTION_ID()")
	require.Error(t, killed)
	_, unknownVariable := plain.Exec("SELECT @@no_such_variable")
	require.Error(t, unknownVariable)

	// Every MySQL server answers the first of these probes, and rejects the second with a syntax error. Any other error
	// leaves open whether the server is safe.
	mustAnswer := map[string]bool{"tidb_enable_noop_functions": true, "SHOW VITESS_TARGET": true}
	for _, probe := range []struct {
		mode datasource.Mode
		text string
	}{
		{datasource.AT, "SELECT @@group_replication_group_name"},
		{datasource.AT, "SELECT @@wsrep_on"},
		{datasource.AT, "SELECT @@completion_type"},
		{datasource.AT, "SELECT @@innodb_native_foreign_keys"},
		{datasource.AT, "select @@version_comment"},
		{datasource.AT, "SET wsrep_sync_wait"},
		{datasource.AT, "SET group_replication_consistency"},
		{datasource.AT, "SELECT NOT @@log_bin"},
		{datasource.AT, "SET SESSION transaction_isolation"},
		{datasource.AT, "SET max_execution_time"},
		{datasource.AT, "UNIX_TIMESTAMP(create_time)"},
		{datasource.AT, "tidb_enable_noop_functions"},
		{datasource.AT, "SHOW NODES"},
		{datasource.AT, "SHOW VITESS_TARGET"},
		{datasource.XA, "SELECT @@group_replication_group_name"},
		{datasource.XA, "SHOW NODES"},
	} {
		t.Run(probe.text, func(t *testing.T) {
			open := func(failure error) error {
				connector := &failingProbe{Connector: inner, text: probe.text, err: failure}
				cfg := datasource.Config{Driver: "mysql", DSN: dsn, Mode: probe.mode, Log: slog.New(slog.DiscardHandler)}
				wrapped, err := datasource.Wrap(t.Context(), &coordinator{}, connector, cfg)
				if err == nil {
					require.NoError(t, sql.OpenDB(wrapped).Close())
				}
				require.Positive(t, connector.failures.Load(), "the probe was not sent: %v", err)
				return err
			}
			for _, refusal := range []error{unknownVariable, errors.New("the mock does not expect this statement")} {
				if mustAnswer[probe.text] {
					require.ErrorIs(t, open(refusal), refusal)
					continue
				}
				require.NoError(t, open(refusal))
			}
			for _, transient := range []error{killed, mysql.ErrInvalidConn, context.DeadlineExceeded} {
				require.ErrorIs(t, open(transient), transient)
			}
		})
	}
}
