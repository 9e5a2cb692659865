package exec

import (
	"github.com/qiao-tx/qiao/datasource/internal/exec/config"
	"github.com/qiao-tx/qiao/datasource/internal/exec/journal"
	"github.com/qiao-tx/qiao/datasource/internal/exec/session"
	"github.com/qiao-tx/qiao/datasource/internal/exec/txstate"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/internal/lru"
)

// These aliases let an adapter (for database/sql or pgx) import this package alone. The subpackages document the types.
type (
	Config    = config.Source
	Scope     = txstate.Scope
	Driver    = session.Driver
	Pooled    = session.Pooled
	Sparer    = session.Sparer
	Batcher   = session.Batcher
	DriverTx  = session.DriverTx
	TxOptions = session.TxOptions
	Request   = session.Request
	Command   = session.Command
	Result    = session.Result
	Summary   = session.Summary
	Rows      = session.Rows
	Tail      = session.Tail

	RowTail[Row any] = session.RowTail[Row]
)

// Values of Command.Fetch.
const (
	Discard = session.Discard
	Stream  = session.Stream
)

// ErrRowsMoved means that a statement changed rows that are missing from its before and after images.
var ErrRowsMoved = journal.ErrRowsMoved

// ErrTooManyRows means that a result exceeds Command.MaxRows.
var ErrTooManyRows = session.ErrTooManyRows

// IsPlain reports whether a text is a single statement that changes no setting.
func IsPlain(d schema.Dialect, query string) bool { return session.IsPlain(d, query) }

// LeavesState reports whether a SQL text may change the database session in a way that outlasts the transaction, for
// example by setting a variable or creating a temporary table.
func (c *Conn) LeavesState(query string) bool { return c.session.LeavesState(query) }

// SessionCache holds a Conn's cached knowledge of its database session: the settings and the parsed statements. An
// adapter uses it to keep that knowledge with a physical connection that outlives the Conn.
type SessionCache struct {
	session.Settings
	parsed lru.Cache[*sqlparse.Statement]
}

// Swap exchanges the settings and parsed statements of c with the contents of cache. An adapter calls it when it takes
// a physical connection, and again when it returns that connection.
func (c *Conn) Swap(cache *SessionCache) {
	c.session.Swap(&cache.Settings)
	c.parsed, cache.parsed = cache.parsed, c.parsed
}
