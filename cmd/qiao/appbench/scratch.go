package appbench

import (
	"context"
	"crypto/rand"
	"database/sql"
	"errors"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/qiao-tx/qiao/datasource"
)

// Server identifies the database server on which each measurement creates its scratch databases. The benchmark needs
// whole databases (schemas on PostgreSQL), not just tables, because undo_log has a fixed name and the undo_log of the
// user's own services must not be touched.
type Server struct {
	// Driver is mysql, pgx or sqlite. The caller must register the pgx and sqlite drivers.
	Driver string
	// DSN is the server's data source name; for SQLite, a directory.
	DSN string
}

// createDatabase makes an empty database with a random name, and returns its DSN and a function that drops it.
func (s Server) createDatabase(ctx context.Context) (dsn string, drop func() error, err error) {
	if s.Driver == "sqlite" {
		dir, err := os.MkdirTemp(s.DSN, "qiao-bench-")
		file := url.URL{Path: filepath.ToSlash(filepath.Join(dir, "bench.db"))}
		const options = "?_txlock=immediate&_pragma=busy_timeout(60000)&_pragma=journal_mode(WAL)&_pragma=synchronous(OFF)&_pragma=foreign_keys(1)"
		return "file:" + file.EscapedPath() + options, func() error { return os.RemoveAll(dir) }, err
	}

	name := "qiao_bench_" + strings.ToLower(rand.Text()[:12])
	dsn, err = s.dsnForDatabase(name)
	if err != nil {
		return "", nil, err
	}
	create := "CREATE DATABASE " + name + " CHARACTER SET utf8mb4"
	remove := "DROP DATABASE " + name
	grant := "ALL ON `qiao\\_bench\\_%`.*"
	if s.Driver == "pgx" {
		create = "CREATE SCHEMA " + name
		remove = "DROP SCHEMA " + name + " CASCADE"
		grant = "CREATE ON DATABASE"
	}
	if err := s.exec(ctx, create, "the benchmark works only in what it creates, so its user needs GRANT "+grant); err != nil {
		return "", nil, err
	}
	drop = func() error {
		if err := s.exec(ctx, remove, "drop it yourself"); err != nil {
			return fmt.Errorf("%s is left behind: %w", name, err)
		}
		return nil
	}
	return dsn, drop, nil
}

// exec runs an administrative statement on a new connection. If the statement fails, the advice in remedy is appended
// to the error. exec ignores the cancellation of ctx, so that an interrupted run leaves no database behind.
func (s Server) exec(ctx context.Context, statement, remedy string) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Minute)
	defer cancel()
	db, err := sql.Open(s.Driver, s.DSN)
	if err != nil {
		return err
	}
	defer db.Close()
	if err := db.PingContext(ctx); err != nil {
		return fmt.Errorf("connect to the database server: %w", err)
	}
	if _, err := db.ExecContext(ctx, statement); err != nil {
		return fmt.Errorf("%s: %w; %s", statement, err, remedy)
	}
	return nil
}

// populate creates the undo tables, and a workload's tables with their initial rows.
func (p Pools) populate(ctx context.Context, tables []table) error {
	dialect, err := datasource.DialectOf(p.driver)
	if err != nil {
		return err
	}
	for _, db := range p.DB {
		if p.driver == "pgx" {
			// A connection pooler may drop search_path. The benchmark would then write to the user's own tables.
			var schema string
			if err := db.QueryRowContext(ctx, "SELECT current_schema()").Scan(&schema); err != nil {
				return err
			}
			if !strings.HasPrefix(schema, "qiao_bench_") {
				return errors.New("the server ignores the search_path of a connection: connect to PostgreSQL directly")
			}
		}
		if err := datasource.CreateUndoTable(ctx, db, dialect); err != nil {
			return err
		}
	}
	for _, t := range tables {
		if p.driver == "pgx" {
			t.columns = strings.ReplaceAll(t.columns, "DATETIME", "TIMESTAMP")
		}
		if err := t.create(ctx, p.DB[t.database]); err != nil {
			return fmt.Errorf("create table %s: %w", t.name, err)
		}
	}
	return nil
}

// create creates the table, and inserts its initial rows in batches.
func (t table) create(ctx context.Context, db *sql.DB) error {
	const batch = 2000
	if _, err := db.ExecContext(ctx, "CREATE TABLE "+t.name+" ("+t.columns+")"); err != nil {
		return err
	}
	for first := int64(0); first < t.rows; first += batch {
		var rows []string
		for i := first; i < min(first+batch, t.rows); i++ {
			rows = append(rows, t.values(i))
		}
		insert := "INSERT INTO " + t.name + " VALUES (" + strings.Join(rows, "), (") + ")"
		if _, err := db.ExecContext(ctx, insert); err != nil {
			return err
		}
	}
	return nil
}
