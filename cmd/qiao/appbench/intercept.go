package appbench

import (
	"context"
	"crypto/rand"
	"net"
	"syscall"

	"github.com/go-sql-driver/mysql"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/stdlib"
)

// intercept returns a DSN whose connections are wrapped by wrap. The DSN is valid only in this process, and only until
// release is called. A wrapper costs almost nothing, whereas a proxy would add to the measured latencies.
//
// On PostgreSQL, wrap sits above TLS and sees plain text. On MySQL, it sits below TLS and sees the encrypted bytes.
func (s Server) intercept(wrap func(net.Conn) net.Conn) (dsn string, release func(), err error) {
	if s.Driver == "pgx" {
		cfg, err := pgx.ParseConfig(s.DSN)
		if err != nil {
			return "", nil, errInvalidURL
		}
		cfg.AfterNetConnect = func(_ context.Context, _ *pgconn.Config, conn net.Conn) (net.Conn, error) { return wrap(conn), nil }
		dsn = stdlib.RegisterConnConfig(cfg)
		return dsn, func() { stdlib.UnregisterConnConfig(dsn) }, nil
	}

	// The driver is MySQL. Register a dialer under a unique network name, so that only the returned DSN uses it.
	cfg, err := mysql.ParseDSN(s.DSN)
	if err != nil {
		return "", nil, err
	}
	network := cfg.Net
	cfg.Net += "-" + rand.Text()
	mysql.RegisterDialContext(cfg.Net, func(ctx context.Context, address string) (net.Conn, error) {
		conn, err := new(net.Dialer).DialContext(ctx, network, address)
		if err != nil {
			return nil, err
		}
		return connWithSyscall{wrap(conn), conn.(syscall.Conn)}, nil
	})
	return cfg.FormatDSN(), func() { mysql.DeregisterDialContext(cfg.Net) }, nil
}

// connWithSyscall adds the SyscallConn method back to a wrapped connection. The MySQL driver needs that method to check a pooled
// connection before using it, as it does in a real application.
type connWithSyscall struct {
	net.Conn
	raw syscall.Conn
}

func (s connWithSyscall) SyscallConn() (syscall.RawConn, error) { return s.raw.SyscallConn() }
