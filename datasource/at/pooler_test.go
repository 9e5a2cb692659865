package at_test

import (
	"bytes"
	"context"
	"database/sql/driver"
	"io"
	"net"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgproto3"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource/at"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

// pooled simulates a connection through a pooler that loses its server after the next COMMIT. The pooler then reports
// the loss instead of the server's replies, or closes the connection.
type pooled struct {
	net.Conn
	loses   *atomic.Bool
	hangsUp bool
	// committing is true once the server has received the COMMIT. It is atomic because pgx also reads during a long
	// write.
	committing atomic.Bool
	told       bool // whether the loss has been reported to the client
}

func (c *pooled) Write(p []byte) (int, error) {
	if bytes.Contains(bytes.ToUpper(p), []byte("COMMIT")) && c.loses.Load() {
		c.committing.Store(true)
	}
	return c.Conn.Write(p)
}

func (c *pooled) Read(p []byte) (int, error) {
	if c.told {
		return 0, io.EOF
	}
	n, err := c.Conn.Read(p)
	if err != nil || !c.committing.Load() {
		return n, err
	}
	c.told = true
	ready := []byte{'Z', 0, 0, 0, 5, 'I'}
	for answers := bytes.Clone(p[:n]); !bytes.HasSuffix(answers, ready); answers = append(answers, p[:n]...) {
		n, err = c.Conn.Read(p)
		if err != nil {
			return 0, err
		}
	}
	if c.hangsUp {
		return 0, io.EOF
	}
	text, err := (&pgproto3.ErrorResponse{Severity: "FATAL", Code: "08P01", Message: "server conn crashed?"}).Encode(nil)
	return copy(p, text), err
}

// The undo record and COMMIT are sent together. If the first reply says that the server is lost, both may still have
// been executed. The same is true if no reply arrives, although pgx then marks its error as safe to retry.
func TestAPoolerLosesTheServer(t *testing.T) {
	wrapped := func(c driver.Connector) driver.Connector { return &faulty{Connector: c} } // With a wrapper, COMMIT is sent separately.
	t.Run("says so", func(t *testing.T) { losesTheServer(t, false, nil) })
	t.Run("hangs up", func(t *testing.T) { losesTheServer(t, true, nil) })
	t.Run("hangs up on a wrapped driver", func(t *testing.T) { losesTheServer(t, true, wrapped) })
}

func losesTheServer(t *testing.T, hangsUp bool, wrap func(driver.Connector) driver.Connector) {
	cfg, err := pgx.ParseConfig(testenv.PostgreSQL(t) + "&default_query_exec_mode=exec")
	require.NoError(t, err)
	plain := stdlib.GetConnector(*cfg)
	var loses atomic.Bool
	cfg.DialFunc = func(ctx context.Context, network, address string) (net.Conn, error) {
		c, err := new(net.Dialer).DialContext(ctx, network, address)
		return &pooled{Conn: c, loses: &loses, hangsUp: hangsUp}, err
	}
	e := open(t, schema.PostgreSQL, stdlib.GetConnector(*cfg), plain, settings{asWritten: true, wrap: wrap}, stock)
	before := e.dump(allStock)
	ctx, x := e.global()
	loses.Store(true)
	_, err = e.db.ExecContext(ctx, "UPDATE stock SET n = 0")
	loses.Store(false)
	require.ErrorIs(t, err, at.ErrOutcomeUnknown)
	require.NotEqual(t, before, e.dump(allStock), "it was committed")
	require.Empty(t, e.tc.reported(), "a branch that is reported as failed is not rolled back")
	e.tc.rollback(x)
	require.Equal(t, before, e.dump(allStock))
}
