// Package session is the application's connection as the executor sees it: the driver, the work that is deferred on it,
// what is known of its settings, and the reads that must stay out of its transaction.
package session

import (
	"context"

	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/internal/exec/config"
	"github.com/qiao-tx/qiao/datasource/internal/pipeline"
	"github.com/qiao-tx/qiao/datasource/meta"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// Session is one connection. BEGIN and schema checks are deferred on it. They share the round trip of the next image
// where they can, and otherwise go out before anything else does.
type Session struct {
	Source  *config.Source
	Driver  Driver
	Dialect dialect.Dialect
	Caps    dialect.Capabilities
	// ServesWrite means that AT's queries are a part of a statement that writes.
	ServesWrite bool

	settings Settings
	tx       transaction
	begin    beginState
	checks   []Check
	// writes counts the statements that AT has sent to change rows.
	writes int
}

// beginState is how far a deferred BEGIN has got.
type beginState uint8

const (
	notDeferred beginState = iota
	beginDue
	// beginInDoubt: it may have failed, so it is due again, but the transaction must also be ended.
	beginInDoubt
	begun
)

// Check is a deferred probe of a table's schema.
type Check struct {
	Probe meta.Probe
	// Confirm judges the answers to the probe's queries.
	Confirm func(ctx context.Context, answers [][][]any) error
}

// New returns the session of a new connection.
func New(source *config.Source, driver Driver) Session {
	return Session{Source: source, Driver: driver, Dialect: source.Dialect, Caps: source.Dialect.Capabilities()}
}

// Pipeline returns nil if statements cannot share a round trip.
func (s *Session) Pipeline() pipeline.Pipeline {
	if !s.Source.Pipelining {
		return nil
	}
	return s.Driver.Pipeline()
}

// Query runs a query of AT.
func (s *Session) Query(ctx context.Context, query string, args ...any) ([][]any, error) {
	if err := s.Flush(ctx); err != nil {
		return nil, err
	}
	return s.Driver.Query(ctx, s.OwnText(query), args...)
}

// OwnText frees a query of AT's own from a time limit that the application's statement does not have.
func (s *Session) OwnText(query string) string {
	if d, ok := s.Dialect.(dialect.SelectTimer); ok && s.ServesWrite {
		return d.Untimed(query, s.QuoteMode())
	}
	return query
}

// Exec runs a statement of AT.
func (s *Session) Exec(ctx context.Context, query string, args ...any) (int64, error) {
	if err := s.Flush(ctx); err != nil {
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

// Run sends a statement of the application.
func (s *Session) Run(ctx context.Context, cmd Command) (Result, error) {
	if err := s.Flush(ctx); err != nil {
		return Result{}, err
	}
	result, err := s.Driver.Run(ctx, cmd)
	if cmd.Fetch == Buffer {
		result.Summary = Affected(len(result.Extra))
	}
	return result, err
}

// NoteWrite counts a statement that changes rows, so that CountWrites does not take it for a trigger's.
func (s *Session) NoteWrite() { s.writes++ }

// CountWrites returns the rows that the server has written during work, and the statements that triggers and functions
// have run for that.
func (s *Session) CountWrites(ctx context.Context, work func() error) (dialect.Writes, error) {
	counter, counts := s.Dialect.(dialect.WriteCounter)
	if !counts {
		return dialect.Writes{}, work()
	}
	before, err := counter.Written(ctx, s)
	before.Statements -= s.writes
	if err == nil {
		err = work()
	}
	if err != nil {
		return dialect.Writes{}, err
	}
	after, err := counter.Written(ctx, s)
	after.Statements -= s.writes
	return after.Plus(-1, before), err
}

// Replaced records that the driver has closed the connection, and will open another.
func (s *Session) Replaced() {
	s.begin = notDeferred
	s.settings.quoting.known = false
	s.DoubtPath()
}
