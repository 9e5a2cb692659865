// Package session wraps the application's database connection for the executor.
//
// A [Session] sends statements through the adapter's [Driver]. It defers BEGIN and schema checks to save round trips,
// and caches the session's settings. It also provides access to other connections, for reads that must stay out of the
// application's transaction.
package session

import (
	"context"
	"time"

	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/internal/exec/config"
	"github.com/qiao-tx/qiao/datasource/internal/pipeline"
	"github.com/qiao-tx/qiao/datasource/meta"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/internal/lru"
)

// Session represents one connection of the application. It is not safe for concurrent use.
//
// BEGIN and schema checks can be deferred on it. A schema check verifies that a
// table's cached definition is current. If possible, both are sent in the same round
// trip as AT's next query for the rows that a statement changes. Otherwise they are
// sent before any other statement.
type Session struct {
	Source  *config.Source
	Driver  Driver
	Dialect dialect.Dialect
	Caps    dialect.Capabilities
	// ServesWrite is true if AT's queries are currently running on behalf of a statement that writes; see OwnText.
	ServesWrite bool
	// CallBegan is when the application's current call began. A call may be a batch of statements.
	CallBegan time.Time
	// Broken is set if the connection should be closed, for example because a ROLLBACK has failed.
	Broken bool

	settings Settings
	tx       transaction
	begin    beginState
	checks   []Check
	// expectsOpen is true while only the server can have ended the database's transaction. See abort.go.
	expectsOpen bool
	// writesSent counts the statements that AT has sent to change rows.
	writesSent int
	found      foundRows
	trees      lru.Cache[*sqlparse.Tree]
	// rewrite is set during Rewriting.
	rewrite Rewrite
}

// beginState is the progress of a deferred BEGIN.
type beginState uint8

const (
	notDeferred beginState = iota
	beginDue
	// beginInDoubt means that BEGIN was sent but may have failed. It must be sent again, and the transaction must still
	// be ended with COMMIT or ROLLBACK.
	beginInDoubt
	begun
)

// Check is a deferred schema check. Its probe holds cheap queries whose results
// change with the table's schema.
type Check struct {
	Probe meta.Probe
	// Confirm evaluates the results of the probe's queries. It returns an error if the check fails.
	Confirm func(ctx context.Context, answers [][][]any) error
}

// New returns the session of a new connection.
func New(source *config.Source, driver Driver) Session {
	return Session{Source: source, Driver: driver, Dialect: source.Dialect, Caps: source.Dialect.Capabilities()}
}

// Pipeline returns the connection's pipeline, or nil if statements cannot share a round trip.
func (s *Session) Pipeline() pipeline.Pipeline {
	if !s.Source.Pipelining {
		return nil
	}
	return s.Driver.Pipeline()
}

// Query runs one of AT's own queries, after sending any deferred work.
func (s *Session) Query(ctx context.Context, query string, args ...any) ([][]any, error) {
	if err := s.Flush(ctx); err != nil {
		return nil, err
	}
	st, _, err := s.rewritten(dialect.Statement{SQL: query, Args: args})
	if err != nil {
		return nil, err
	}
	s.found.displaced = true
	return s.query(ctx, s.OwnText(st.SQL), st.Args)
}

// OwnText returns the text to send for one of AT's own queries. A session may have a time limit that applies to queries
// but not to writes. If the query serves a write, OwnText exempts it from that limit. It also adapts the locking clauses.
func (s *Session) OwnText(query string) string {
	if s.Caps.NamesLockedTables {
		query = sqlparse.WithLockedTablesNamed(s.QuoteMode(), query)
	}
	if d, ok := s.Dialect.(dialect.SelectTimer); ok && s.ServesWrite {
		return d.Untimed(query, s.QuoteMode())
	}
	return query
}

// Exec runs one of AT's own statements, after sending any deferred work.
func (s *Session) Exec(ctx context.Context, query string, args ...any) (int64, error) {
	if err := s.Flush(ctx); err != nil {
		return 0, err
	}
	if err := s.DetectAbort(ctx, query); err != nil {
		return 0, err
	}
	s.noteIfWrite(query)
	return s.Driver.Exec(ctx, query, args...)
}

func (s *Session) noteIfWrite(query string) {
	if verb := sqlparse.Verb(s.Dialect.ID(), query); verb == "INSERT" || verb == "UPDATE" || verb == "DELETE" {
		s.NoteWrite()
	}
}

// Run runs a statement of the application, after sending any deferred work.
func (s *Session) Run(ctx context.Context, cmd Command) (Result, error) {
	if err := s.Flush(ctx); err != nil {
		return Result{}, err
	}
	if err := s.DetectAbort(ctx, cmd.SQL); err != nil {
		return Result{}, err
	}
	st, changed, err := s.rewritten(cmd.Statement)
	if err != nil {
		return Result{}, err
	}
	cmd.Statement, cmd.Rebuilt = st, cmd.Rebuilt || changed
	s.found = foundRows{}
	result, err := s.Driver.Run(ctx, cmd)
	if cmd.Fetch == Buffer {
		result.Summary = Affected(len(result.Extra))
	}
	return result, err
}

// NoteWrite counts a write statement that AT has sent, so that CountWrites does not attribute it to a trigger.
func (s *Session) NoteWrite() { s.writesSent++ }

// CountWrites runs work, and returns how the server's write counters have changed. The row counts include all writes.
// The statement count excludes the statements that AT has sent, so it shows only the writes of triggers and functions.
// The result is zero if the database has no such counters.
func (s *Session) CountWrites(ctx context.Context, work func() error) (dialect.Writes, error) {
	counter, hasCounters := s.Dialect.(dialect.WriteCounter)
	if !hasCounters {
		return dialect.Writes{}, work()
	}

	before, err := counter.Written(ctx, s)
	if err != nil {
		return dialect.Writes{}, err
	}
	before.Statements -= s.writesSent

	if err := work(); err != nil {
		return dialect.Writes{}, err
	}

	after, err := counter.Written(ctx, s)
	after.Statements -= s.writesSent
	return after.Plus(-1, before), err // after minus before
}

// Replaced records that the driver has closed the connection, and will open another.
func (s *Session) Replaced() {
	s.begin = notDeferred
	s.settings.quoting.known = false
	s.DoubtPath()
}
