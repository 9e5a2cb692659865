package session

import (
	"cmp"
	"context"
	"database/sql"
	"strings"
	"time"

	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/internal/exec/txstate"
)

// transaction holds the session's information about its open local transaction.
type transaction struct {
	// state is nil if no transaction is open.
	state txstate.View
	// requestedLevel is the isolation level that the application has requested.
	requestedLevel sql.IsolationLevel
	// readOnly is true if the database's transaction is read-only.
	readOnly bool
	// reportedLevel is the actual isolation level as PostgreSQL has reported it, or "" if it is unknown.
	reportedLevel string
	// readCatalog is true if a catalogue query by AT may have started the transaction's snapshot.
	readCatalog bool
	// usedSpare is true if a query has run on a spare connection, and so may have seen newer rows than the snapshot
	// has.
	usedSpare bool
	// snapshotBy is a time by which the database transaction had taken its snapshot, if it has one. It is zero until then.
	snapshotBy time.Time
	// customized is true if a setting may differ from those of a spare connection until the transaction ends.
	customized bool
	// savepoints counts the savepoints that AT has set, by name.
	savepoints map[string]int
}

// EnterTx records that a local transaction has begun.
func (s *Session) EnterTx(state txstate.View, isolation sql.IsolationLevel, readOnly bool) {
	s.tx = transaction{state: state, requestedLevel: isolation, readOnly: readOnly}
}

// LeaveTx records that the local transaction has ended.
func (s *Session) LeaveTx() { s.tx = transaction{} }

// NoteBegin must be called when the local transaction begins a database transaction.
func (s *Session) NoteBegin() { s.tx.snapshotBy = time.Time{} }

// NoteSnapshot records that a query has started the transaction's snapshot, unless an earlier one has.
func (s *Session) NoteSnapshot() {
	if s.tx.snapshotBy.IsZero() {
		s.tx.snapshotBy = time.Now()
	}
}

// SnapshotBy returns a time by which the transaction had taken its snapshot, or zero if that is unknown.
func (s *Session) SnapshotBy() time.Time { return s.tx.snapshotBy }

// StartSnapshot makes sure that the transaction's snapshot has begun.
func (s *Session) StartSnapshot(ctx context.Context) error {
	if !s.tx.snapshotBy.IsZero() {
		return nil
	}
	query := "SELECT 1"
	if s.Caps.ScanLocks || !s.Caps.RowLocks { // InnoDB and SQLite take a snapshot only to read a table.
		query += " FROM " + s.Source.UndoLog.TableName() + " WHERE xid = ''"
	}
	_, err := s.Query(ctx, query)
	s.NoteSnapshot()
	return err
}

// Savepoint sets a savepoint for AT's own use.
func (s *Session) Savepoint(ctx context.Context, name string) error {
	if s.tx.savepoints == nil {
		s.tx.savepoints = map[string]int{}
	}
	s.tx.savepoints[name]++
	_, err := s.Exec(ctx, "SAVEPOINT "+name)
	return err
}

// Savepoints returns how often AT has set a savepoint with this name in the open transaction.
func (s *Session) Savepoints(name string) int { return s.tx.savepoints[name] }

// Isolation returns the level that the transaction has asked for.
func (s *Session) Isolation() sql.IsolationLevel { return s.tx.requestedLevel }

// LearnLevel stores the isolation level that a schema probe has found. level is "" if the probe does not report it.
func (s *Session) LearnLevel(level string) {
	s.tx.reportedLevel = level
	if level != "" {
		s.NoteSnapshot()
	}
}

// KnowsOfSnapshot reports whether PostgreSQL has reported an isolation level at which all statements use the first
// statement's snapshot: REPEATABLE READ or SERIALIZABLE. Unlike UsesSnapshot, it never asks the server.
func (s *Session) KnowsOfSnapshot() bool {
	// The other two levels are "read committed" and "read uncommitted".
	return s.tx.reportedLevel != "" && !strings.HasPrefix(s.tx.reportedLevel, "read ")
}

// UsesSnapshot reports whether the transaction's writes and locking reads may miss changes that were committed after it
// began. This can be true only on PostgreSQL. It asks the server for the isolation level if necessary, and returns true
// if the level remains unknown.
func (s *Session) UsesSnapshot(ctx context.Context) bool {
	d, ok := s.Dialect.(dialect.ImageReturner)
	if !ok {
		return false
	}
	if s.tx.reportedLevel == "" && !s.tx.state.Failed() {
		s.tx.reportedLevel, _ = d.Isolation(ctx, s)
		s.NoteSnapshot()
	}
	return s.tx.reportedLevel == "" || s.KnowsOfSnapshot()
}

// PhantomLevel returns the name of the isolation level if that level lets other transactions insert rows that a locking
// read has not found. Otherwise it returns "".
func (s *Session) PhantomLevel(ctx context.Context) (string, error) {
	return s.Dialect.PhantomLevel(ctx, s, s.tx.requestedLevel)
}

// LocksGaps reports whether InnoDB keeps its locks on rows that a statement has not matched, and on the gaps where
// missing rows would be. The result may come from a cached default of the session, so it must not be used to prove that
// an image is complete.
func (s *Session) LocksGaps(ctx context.Context) bool {
	const withGaps = "REPEATABLE READ"
	if !s.Caps.ScanLocks {
		return false
	}
	byDefault := s.tx.requestedLevel == sql.LevelDefault
	if byDefault && s.settings.defaultLevel != "" {
		return s.settings.defaultLevel == withGaps
	}
	level, err := s.PhantomLevel(ctx) // "" for a level that locks gaps
	if byDefault && err == nil {
		s.settings.defaultLevel = cmp.Or(level, withGaps)
	}
	return level == ""
}
