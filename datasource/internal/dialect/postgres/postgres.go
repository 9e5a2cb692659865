// Package postgres implements dialect.Dialect for PostgreSQL. Package dialect documents the methods; the comments here
// explain the reasons that are specific to PostgreSQL.
//
// Start with [Dialect.Open], which checks the server's version and settings. returning.go and cte.go make statements
// return their own images. session.go handles roles and search paths. The phasetwo files have the SQL for the undo log
// and the rollback.
package postgres

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"math"

	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/meta"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/internal/shardproxy"
)

// Dialect implements dialect.Dialect and dialect.ImageReturner.
type Dialect struct {
	dialect.Codec
	tables   *meta.Cache
	caps     dialect.Capabilities
	internal internalSession
}

// New returns a Dialect for one database. Call its Open method before use.
func New() *Dialect {
	return &Dialect{
		Codec: dialect.Codec{Dialect: schema.PostgreSQL}, tables: meta.New(schema.PostgreSQL),
		caps: dialect.Capabilities{
			RowLocks: true, Schemas: true, ErrorAborts: true, ExactSavepoints: true, XA: true, ReturnsImages: true, ShortRows: true,
			TransactionalDDL: true, TransactionalSettings: true, Pipelining: true, AtomicScripts: true, InsertReturns: true, StatementTriggers: true,
			MaxKeys: math.MaxInt32, // keys are passed as arrays, so there is no limit
		},
	}
}

func (d *Dialect) Capabilities() dialect.Capabilities { return d.caps }
func (d *Dialect) Tables() *meta.Cache                { return d.tables }
func (*Dialect) ResourceIDForm() string               { return "jdbc:postgresql://host:port/database" }

// oldestVersion is the oldest major version of PostgreSQL whose catalogue package meta can read.
const oldestVersion = 12

func (d *Dialect) Open(ctx context.Context, s dialect.Session, resourceID string) (string, error) {
	rows, err := s.Query(ctx, "SELECT current_setting('server_version_num'), current_setting('standard_conforming_strings'), "+
		"current_setting('server_encoding'), "+meta.PostgresSession)
	if err != nil {
		return "", fmt.Errorf("ask for the server's settings: %w", err)
	}
	version, err := dialect.Int(rows[0][0])
	version /= 10000 // for example, 160004 is major version 16
	switch {
	case err != nil:
		return "", fmt.Errorf("ask for the server's version: %w", err)
	case version < oldestVersion:
		return "", fmt.Errorf("the server is PostgreSQL %d: AT needs %d at least", version, oldestVersion)
	case dialect.Text(rows[0][1]) != "on":
		return "", errors.New("standard_conforming_strings is off, so strings end elsewhere than SQL says: " +
			"set it to on, for the database or in the DSN")
	case dialect.Text(rows[0][2]) != "UTF8":
		return "", fmt.Errorf("the database is encoded in %s: AT needs UTF8", dialect.Text(rows[0][2]))
	}
	d.internal = newInternalSession(dialect.Text(rows[0][3]), version)
	d.caps.MergeReturns = version >= 17
	d.caps.ReturnsOld = version >= 18
	// Turn pipelining off behind Pgpool-II, which routes the statements of a batch to different servers and may then
	// hang. Only Pgpool-II accepts this command.
	_, showErr := s.Exec(ctx, "SHOW pool_version")
	behindPgpool := showErr == nil
	d.caps.Pipelining = !behindPgpool
	d.caps.CountChecks = d.caps.Pipelining
	return resourceID, nil
}

// Fingerprint returns hashes that identify the database independently of its
// address. Server changes with a restart, and Lineage does not.
func (*Dialect) Fingerprint(ctx context.Context, s dialect.Session) dialect.Fingerprint {
	return dialect.Fingerprint{
		// The start time is included because it is the only difference between a server and a copy of its files.
		Server: dialect.HashAnswer(ctx, s, "SELECT concat_ws(' ', "+
			"extract(epoch FROM pg_postmaster_start_time()), current_database(), current_schema(), to_regclass('undo_log')::oid)"),
		Lineage: dialect.HashAnswer(ctx, s,
			"SELECT concat_ws(' ', system_identifier, to_regclass('undo_log')::oid) FROM pg_catalog.pg_control_system()"),
	}
}

var _ dialect.ProxyDetector = (*Dialect)(nil)

func (*Dialect) ShardingProxy(ctx context.Context, conn *sql.Conn) (string, error) {
	return shardproxy.Detect(ctx, conn, true /* postgres */)
}
