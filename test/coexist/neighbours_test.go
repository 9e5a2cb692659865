//go:build linux

package coexist

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"net"
	"os/exec"
	"strings"
	"sync/atomic"

	"github.com/go-sql-driver/mysql"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

// dump runs mysqldump or pg_dump. Without options, mysqldump takes read locks on all tables.
func (s *shop) dump(ctx context.Context, options ...string) error {
	program := "pg_dump"
	args := []string{s.dsn}
	if s.driver == "mysql" {
		cfg, err := mysql.ParseDSN(s.dsn)
		require.NoError(s, err)
		host, port, _ := net.SplitHostPort(cfg.Addr)
		program = "mysqldump"
		args = []string{"--no-defaults", "--host=" + host, "--port=" + port, "--user=" + cfg.User, "--password=" + cfg.Passwd, cfg.DBName}
	}
	if _, err := exec.LookPath(program); err != nil {
		testenv.Missing(s, program, "apt-get install mariadb-client postgresql-client")
	}
	out, err := exec.CommandContext(ctx, program, append(args, options...)...).CombinedOutput()
	if err != nil || !strings.Contains(string(out), "张三") {
		return fmt.Errorf("%s has not dumped the orders: %w: %.200s", program, errors.Join(err, ctx.Err()), out)
	}
	return nil
}

var migrations atomic.Int64

// migrate adds a column to the table stock, and drops it again. It waits for the table's lock.
func (s *shop) migrate(ctx context.Context) error {
	column := fmt.Sprint("extra", migrations.Add(1))
	if _, err := s.admin.ExecContext(ctx, "ALTER TABLE stock ADD "+column+" INT"); err != nil {
		return err
	}
	_, err := s.admin.ExecContext(ctx, "ALTER TABLE stock DROP "+column)
	return err
}

// migrateWithoutWaiting changes a column's default, or fails if another session holds a lock on the table. MySQL has no
// NOWAIT for this statement, so it waits for the minimum of one second.
func (s *shop) migrateWithoutWaiting(ctx context.Context) error {
	change := fmt.Sprintf("ALTER buyer SET DEFAULT '%d'", migrations.Add(1))
	statement := map[string]string{
		"MariaDB":    "ALTER TABLE stock NOWAIT " + change,
		"MySQL":      "ALTER TABLE stock " + change,
		"PostgreSQL": "DO $$ BEGIN LOCK TABLE stock NOWAIT; ALTER TABLE stock " + change + "; END $$",
	}[s.name]
	if s.name == "MySQL" {
		s.exec("SET lock_wait_timeout = 1")
		defer s.exec("SET lock_wait_timeout = DEFAULT")
	}
	_, err := s.admin.ExecContext(ctx, statement)
	return err
}

// takeMost opens 70 % of the connections that the server allows. On MySQL and MariaDB, these connections also prepare
// 95 % of the allowed statements. It calls meanwhile, and then releases everything.
func (s *shop) takeMost(ctx context.Context, meanwhile func()) error {
	connections := s.maxConnections * 70 / 100
	dsn, script := s.dsn, "SELECT 1"
	if s.driver == "mysql" {
		var limit int
		require.NoError(s, s.admin.QueryRow("SELECT @@max_prepared_stmt_count").Scan(&limit))
		dsn = testenv.WithParameters(dsn, "multiStatements=true")
		for i := range limit * 95 / 100 / connections {
			script += fmt.Sprintf("; PREPARE s%d FROM 'SELECT 1'", i)
		}
	}
	db, err := sql.Open(s.driver, dsn)
	require.NoError(s, err)
	defer db.Close()
	for i := range connections {
		conn, err := db.Conn(ctx)
		if err != nil {
			return fmt.Errorf("connection %d of %d: %w", i+1, connections, err)
		}
		defer conn.Close()
		if _, err := conn.ExecContext(ctx, script); err != nil {
			return fmt.Errorf("connection %d of %d: %w", i+1, connections, err)
		}
	}
	meanwhile()
	return nil
}
