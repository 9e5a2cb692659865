//go:build linux

package tenants

import (
	"context"
	"database/sql"
	"flag"
	"fmt"
	"net/url"
	"sync"
	"testing"
	"time"

	"github.com/go-sql-driver/mysql"
	_ "github.com/jackc/pgx/v5/stdlib"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/internal/sleep"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

var long = flag.Bool("long", false, "open 500 tenants on servers with their default max_connections (make tenants)")

// server is a database server with a database or schema for each tenant.
type server struct {
	driver         string
	maxConnections int
	// dsns has the DSN of each tenant.
	dsns []string
	// admin keeps one connection, so that it works while the server is full.
	admin *sql.DB
}

func tenantName(i int) string { return fmt.Sprint("tenant_", i) }

func startServer(t *testing.T, driver string) *server {
	s := &server{driver: driver, maxConnections: 40}
	tenants := 42
	if *long {
		s.maxConnections = map[string]int{"mysql": 151, "pgx": 100}[driver]
		tenants = 500
	}
	var dsn string
	if driver == "mysql" {
		_, dsn = testenv.OwnMariaDB(t, fmt.Sprint("--max-connections=", s.maxConnections))
	} else {
		_, dsn = testenv.OwnPostgreSQL(t, "-c", fmt.Sprint("max_connections=", s.maxConnections))
	}
	var err error
	s.admin, err = sql.Open(driver, dsn)
	require.NoError(t, err)
	t.Cleanup(func() { s.admin.Close() })
	s.admin.SetMaxOpenConns(1)
	for i := range tenants {
		s.addTenant(t, dsn, tenantName(i))
	}
	return s
}

func (s *server) addTenant(t *testing.T, serverDSN, name string) {
	s.exec(t, "CREATE SCHEMA "+name)
	if s.driver == "mysql" {
		cfg, err := mysql.ParseDSN(serverDSN)
		require.NoError(t, err)
		cfg.DBName = name
		s.dsns = append(s.dsns, cfg.FormatDSN())
		s.exec(t, "USE "+name)
	} else {
		address, err := url.Parse(serverDSN)
		require.NoError(t, err)
		address.RawQuery += "&search_path=" + name
		s.dsns = append(s.dsns, address.String())
		s.exec(t, "SET search_path = "+name)
	}
	s.exec(t, "CREATE TABLE account (id INT PRIMARY KEY, balance INT NOT NULL)")
	s.exec(t, "INSERT INTO account VALUES (1, 0)")
}

// createUndoTables creates the undo tables that are missing.
func (s *server) createUndoTables(t *testing.T) {
	dialect, err := datasource.DialectOf(s.driver)
	require.NoError(t, err)
	for i := range s.dsns {
		s.exec(t, map[string]string{"mysql": "USE ", "pgx": "SET search_path = "}[s.driver]+tenantName(i))
		require.NoError(t, datasource.CreateUndoTable(t.Context(), s.admin, dialect))
	}
}

func (s *server) exec(t *testing.T, statement string) {
	t.Helper()
	_, err := s.admin.Exec(statement)
	require.NoError(t, err)
}

func (s *server) number(t *testing.T, query string) (n int) {
	assert.NoError(t, s.admin.QueryRow(query).Scan(&n))
	return n
}

func (s *server) connections(t *testing.T) int {
	if s.driver == "mysql" {
		return s.number(t, "SELECT COUNT(*) FROM information_schema.processlist")
	}
	return s.number(t, "SELECT COUNT(*) FROM pg_stat_activity WHERE backend_type = 'client backend'")
}

// staysAvailable runs work, and fails the test if the server reaches its connection limit at any time.
func (s *server) staysAvailable(t *testing.T, name string, work func()) {
	ctx, stop := context.WithCancel(t.Context())
	var sampling sync.WaitGroup
	peak := 0
	began := time.Now()
	sampling.Go(func() {
		for sleep.For(ctx, 50*time.Millisecond) == nil {
			peak = max(peak, s.connections(t))
		}
	})
	defer func() {
		stop()
		sampling.Wait()
		t.Logf("%s: %v, at most %d of %d connections", name, time.Since(began).Round(time.Millisecond), peak, s.maxConnections)
		assert.Less(t, peak, s.maxConnections, name)
	}()
	work()
}
