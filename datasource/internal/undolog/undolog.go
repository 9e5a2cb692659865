// Package undolog reads, writes and deletes AT's undo records in the table undo_log. Phase one inserts a record, a
// commit deletes it, and package rollback takes it to restore the rows.
//
// Records are stored as Java Seata stores them: compressed if they are long, and split over several rows if they do not
// fit into one packet. Start reading at [Log].
package undolog

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/internal/sidepool"
	"github.com/qiao-tx/qiao/datasource/meta"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/datasource/undo"
	"github.com/qiao-tx/qiao/protocol/compress"
)

// Key identifies the record of a branch.
type Key = dialect.UndoKey

// ErrClosed means that the data source was closed. The coordinator retries the request elsewhere.
var ErrClosed = errors.New("the data source is closed")

// Values of the column log_status.
const (
	statusNormal int64 = iota
	// statusTombstone marks a tombstone, the row that a rollback inserts when it finds no record. If phase one tries to
	// commit later, its record violates the unique key.
	statusTombstone
)

// Options configure how records are written and purged.
type Options struct {
	// Zone and JavaPackage are passed to undo.Codec, as its fields Zone and Package.
	Zone        *time.Location
	JavaPackage string
	// Compressor names the compression algorithm for records that are longer than Threshold bytes.
	Compressor string
	Threshold  int
	// Warnings is the logger to which Purge reports old records.
	Warnings *slog.Logger
}

// Log gives access to the undo_log table of one database. It is safe for concurrent use.
type Log struct {
	dialect     dialect.Dialect
	table       dialect.UndoTable
	restoration dialect.Restoration
	pool        *sidepool.Pool
	options     Options
	codec       undo.Codec
	deleter     *deleter
	expected    expectedRecords

	compressor  byte
	compressors compress.Pool
	// privileged is set once the user is known to have all privileges on the table.
	privileged atomic.Bool
}

// Open checks that undo_log is usable, and returns a Log for it. The dialect d must have been opened already. The error
// is dialect.ErrNoUndoTable if the table is missing, incomplete or inaccessible.
func Open(ctx context.Context, pool *sidepool.Pool, d dialect.Dialect, options Options) (_ *Log, err error) {
	l := &Log{dialect: d, pool: pool, options: options}
	l.codec = undo.Codec{Zone: options.Zone, Dialect: d.ID(), Package: options.JavaPackage}
	l.compressor, err = compress.ByName(options.Compressor)
	if err != nil {
		return nil, fmt.Errorf("datasource: UndoCompressor: %w", err)
	}
	err = pool.Do(ctx, func(s *sidepool.Session) (err error) {
		l.table, err = openTable(ctx, s, d)
		return err
	})
	if err != nil {
		return nil, err
	}
	l.restoration = d.Restoration()
	l.deleter = newDeleter(l.deleteCommitted)
	return l, nil
}

// Close stops deleting records, and leaves the pool open. It blocks while the driver ignores cancellation.
func (l *Log) Close() { l.deleter.close() }

// TableName returns the name of undo_log for use in SQL.
func (l *Log) TableName() string { return l.table.Name() }

// CheckPrivileges returns an error if the database user cannot write, read and delete undo records. AT refuses changes
// in that case. A successful check is cached.
func (l *Log) CheckPrivileges(ctx context.Context, q meta.Queryer) error {
	if l.privileged.Load() {
		return nil
	}
	missing, err := l.table.MissingPrivileges(ctx, q)
	if err != nil {
		return fmt.Errorf("ask for the rights on undo_log: %w", Explain(err))
	}
	if len(missing) > 0 {
		return sqlparse.Refuse("table undo_log: "+missing[0].Reason, missing[0].Remedy)
	}
	l.privileged.Store(true)
	return nil
}

// CheckRestorable returns an error if a before image has a row that a rollback could not send to the database.
func (l *Log) CheckRestorable(table *schema.Table, before image.Image) error {
	if l.restoration.CheckRow == nil {
		return nil
	}
	for _, row := range before.Rows {
		if err := l.restoration.CheckRow(table, row); err != nil {
			return err
		}
	}
	return nil
}

// CountsFound reports whether an UPDATE on the pool's connections counts all matched rows, including rows that it
// leaves unchanged. It tests this on undo_log, because in any other table a trigger could change the row. The error may
// be of class dialect.Denied.
func (l *Log) CountsFound(ctx context.Context, pool *sidepool.Pool) (bool, error) {
	keys := []Key{{XID: "how rows are counted", BranchID: rand.Int64()}}
	affected := int64(0)
	err := pool.Try(ctx, func(s dialect.Session) (err error) {
		if err := l.insertTombstone(ctx, s, keys[0]); err != nil {
			return err
		}
		where, args := l.table.Where(keys)
		affected, err = s.Exec(ctx, "UPDATE undo_log SET xid = xid WHERE "+where, args...)
		if err != nil {
			return err
		}
		return l.deleteRows(ctx, s, keys)
	})
	if err != nil {
		return false, fmt.Errorf("find out how rows are counted: %w", err)
	}
	return affected > 0, nil
}
