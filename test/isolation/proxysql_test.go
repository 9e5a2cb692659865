package isolation

import (
	"bytes"
	"context"
	"encoding/binary"
	"net"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/go-sql-driver/mysql"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/server/servertest"
	"github.com/qiao-tx/qiao/tm"
)

// splittingConn models ProxySQL with a rule that routes SELECT to read replicas. After a SET with a variable, it
// rejects every SELECT outside of a transaction.
type splittingConn struct {
	net.Conn
	rejected      *atomic.Int32
	pinned, inTxn bool
	answer        bytes.Buffer
}

func (c *splittingConn) Write(packet []byte) (int, error) {
	const comQuery, comPrepare, errLocked = 3, 22, 9006
	if len(packet) < 5 || packet[3] != 0 || packet[4] != comQuery && packet[4] != comPrepare {
		return c.Conn.Write(packet)
	}
	text, hinted := strings.CutPrefix(string(packet[5:]), "/* hostgroup=10 */ ")
	if c.pinned && !c.inTxn && !hinted && strings.HasPrefix(text, "SELECT") && !strings.Contains(text, "FOR UPDATE") {
		c.rejected.Add(1)
		body := append(binary.LittleEndian.AppendUint16([]byte{0xff}, errLocked), "#Y0000connection is locked to hostgroup 10"...)
		c.answer.Write(append([]byte{byte(len(body)), 0, 0, 1}, body...))
		return len(packet), nil
	}
	c.pinned = c.pinned || strings.HasPrefix(text, "SET") && strings.Contains(text, "@")
	c.inTxn = (c.inTxn || strings.HasPrefix(text, "START") || strings.HasPrefix(text, "BEGIN")) &&
		!strings.HasSuffix(text, "COMMIT") && text != "ROLLBACK"
	return c.Conn.Write(packet)
}

func (c *splittingConn) Read(p []byte) (int, error) {
	if c.answer.Len() > 0 {
		return c.answer.Read(p)
	}
	return c.Conn.Read(p)
}

func TestATWorksOnSessionsThatProxySQLHasPinned(t *testing.T) {
	dsn := strings.Replace(testenv.MariaDB(t), "@tcp(", "@tcp4(", 1)
	var rejected atomic.Int32
	mysql.RegisterDialContext("tcp4", func(ctx context.Context, address string) (net.Conn, error) {
		conn, err := new(net.Dialer).DialContext(ctx, "tcp4", address)
		return &splittingConn{Conn: conn, rejected: &rejected}, err
	})
	s := openShop(t, testDatabase{"MariaDB", "mysql", dsn}, servertest.Start(t))
	for _, outcome := range []error{errDeclined, nil, errDeclined} {
		require.Equal(t, outcome, s.services[0].client.TM().Run(t.Context(), tm.Options{Timeout: patience}, func(ctx context.Context) error {
			require.NoError(t, inTx(0, sell, count)(ctx, s.services[0].dbs[0]))
			return outcome
		}))
	}
	require.Equal(t, 1, s.sold(t))
	require.Positive(t, rejected.Load())
}
