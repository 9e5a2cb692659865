package xa

import (
	"context"
	"database/sql/driver"
	"errors"
	"sync"
	"sync/atomic"

	"github.com/qiao-tx/qiao/datasource/internal/pipeline"
	"github.com/qiao-tx/qiao/datasource/wrap"
)

// sessionClosed is the value that session.refs gets when the session is closed.
const sessionClosed = -1

// session is a physical connection to the database. It is separate from conn, the pool's connection, because it may
// outlive the conn: when it has prepared a branch that only it can finish, it is detached from the conn and kept for
// phase two.
type session struct {
	// mu is held during every call of the driver. Phase two takes it to roll back the session's branch between calls.
	mu    sync.Mutex
	inner driver.Conn
	// scripter is inner if several statements can be sent in one query, and nil otherwise.
	scripter pipeline.Scripter
	// refs counts the references to a detached session. Its conn holds one until it is closed, and its prepared branch
	// holds one until it is finished. refs is negative once the session is closed.
	refs atomic.Int32
	// staleStmts holds the statements that the application closed while the session was detached; see closeStale. Only the
	// session's conn uses the list.
	staleStmts []driver.Stmt
	// id caches the session's identity on the server. It is nil until the first branch needs it.
	id *sessionID
	// openRows counts the open result sets. While there are any, no other statement can run on the session.
	openRows int
	// broken is set if the session is in an unknown state and must be closed.
	broken bool
}

// exec runs an internal statement. The caller holds mu.
func (s *session) exec(ctx context.Context, text string) error {
	_, err := wrap.ExecText(ctx, s.inner, text, nil)
	if !errors.Is(err, driver.ErrSkip) {
		return err
	}
	stmt, err := wrap.Prepare(ctx, s.inner, text)
	if err != nil {
		return err
	}
	_, err = wrap.ExecStmt(ctx, stmt, nil)
	return wrap.Also(err, stmt.Close())
}

// query runs an internal query. The caller holds mu.
func (s *session) query(ctx context.Context, text string) ([][]any, error) { return s.Query(ctx, text) }

// Query runs an internal query with arguments, and returns all its rows. It implements meta.Queryer.
func (s *session) Query(ctx context.Context, text string, values ...any) ([][]any, error) {
	return wrap.QueryAll(ctx, s.inner, text, values)
}

// close ends the session at the database.
func (s *session) close() error {
	s.refs.Store(sessionClosed)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.broken = true
	return s.inner.Close()
}
