// Package sqlite is AT's dialect for SQLite. It supplies the SQL syntax, the capabilities and the error classes that
// the planner, the executor and the rollback need for this database.
//
// SQLite has no row locks: a writer locks the whole database. It also has no stored functions and few session settings,
// so many methods return constants. Start with [Dialect]; package dialect documents the interfaces that it implements.
package sqlite

import (
	"context"
	"fmt"
	"path/filepath"
	"strings"

	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/meta"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/internal/sqlerr"
)

// Dialect implements dialect.Dialect and dialect.KeyFinder.
type Dialect struct {
	dialect.Codec
	tables *meta.Cache
	// driverParsesTimes is true if the driver converts any text that looks like a time into a time value. Open detects this,
	// and SelectList works around it.
	driverParsesTimes bool
}

// New returns a Dialect for one database, with an empty table cache.
func New() *Dialect {
	return &Dialect{Codec: dialect.Codec{Dialect: schema.SQLite}, tables: meta.New(schema.SQLite)}
}

func (*Dialect) Capabilities() dialect.Capabilities {
	return dialect.Capabilities{
		RollbackProves: true, BareReturning: true, DynamicTypes: true, ReplaceDefaultsNull: true, TransactionalDDL: true,
		InsertReturns: true, TriggersAssignLate: true, Embedded: true, MaxKeys: 300, // SQLite limits the depth of expressions
	}
}

func (d *Dialect) Tables() *meta.Cache  { return d.tables }
func (*Dialect) ResourceIDForm() string { return "" }

// idEscaper percent-encodes commas, because the protocol uses them to separate resource IDs.
var idEscaper = strings.NewReplacer("%", "%25", ",", "%2C")

// Open checks that the database is a file, and returns its resource ID. If resourceID is empty, Open derives it from
// the file's path and from the ID stored in the table qiao_resource. The stored ID distinguishes databases with the
// same path on two hosts. The path distinguishes a copy of a file from its original.
func (d *Dialect) Open(ctx context.Context, s dialect.Session, resourceID string) (string, error) {
	// If the driver fails on this text or changes it, the driver has tried to parse it as a time.
	const day = "2000-01-01"
	echo, err := dialect.QueryText(ctx, s, "SELECT '"+day+"'")
	d.driverParsesTimes = err != nil || echo != day

	path, err := dialect.QueryText(ctx, s, "SELECT file FROM pragma_database_list WHERE name = 'main'")
	switch {
	case err != nil:
		return "", fmt.Errorf("ask for the database's file: %w", err)
	case path == "":
		return "", dialect.ErrInMemory
	case resourceID != "":
		return resourceID, nil
	}
	if resolved, err := filepath.EvalSymlinks(path); err == nil {
		path = resolved
	}
	id, err := readStoredID(ctx, s)
	if err != nil {
		return "", fmt.Errorf("%w: %w; %s", dialect.ErrNoUndoTable, err, dialect.CreateTables)
	}
	return "jdbc:sqlite:" + idEscaper.Replace(filepath.ToSlash(path)) + "?id=" + id, nil
}

// readStoredID returns the database's ID from the table qiao_resource, which must have exactly one row.
func readStoredID(ctx context.Context, s dialect.Session) (string, error) {
	rows, err := s.Query(ctx, "SELECT id FROM qiao_resource")
	if err != nil {
		return "", err
	}
	if len(rows) != 1 || dialect.Text(rows[0][0]) == "" {
		return "", fmt.Errorf("the table qiao_resource has %d rows, want one with an id", len(rows))
	}
	return dialect.Text(rows[0][0]), nil
}

func (*Dialect) Fingerprint(ctx context.Context, s dialect.Session) dialect.Fingerprint {
	return dialect.Fingerprint{
		Server:  dialect.HashAnswer(ctx, s, "SELECT d.file || r.id FROM pragma_database_list AS d, qiao_resource AS r WHERE d.name = 'main'"),
		Lineage: dialect.HashAnswer(ctx, s, "SELECT id FROM qiao_resource"),
	}
}

// SQLite's primary result codes. They are the low byte of an extended result code.
const (
	codeError      = 1
	codeBusy       = 5
	codeLocked     = 6
	codeTooBig     = 18
	codeConstraint = 19
	codeMismatch   = 20
	codeRange      = 25
)

func (*Dialect) Classify(err error) dialect.Class {
	switch sqlerr.SQLiteCode(err) & 0xff {
	case codeConstraint:
		return dialect.StatementOnly | dialect.Duplicate | dialect.Constraint
	case codeError, codeTooBig, codeMismatch, codeRange:
		return dialect.StatementOnly
	case codeBusy, codeLocked:
		return dialect.Busy
	case 0: // the driver provides no result codes
		if err != nil && strings.Contains(err.Error(), "database is locked") {
			return dialect.Busy
		}
	}
	return 0
}
