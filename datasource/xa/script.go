package xa

import (
	"context"
	"database/sql/driver"
	"errors"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/datasource/internal/pipeline"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/datasource/wrap"
	"github.com/qiao-tx/qiao/protocol"
)

// This file saves round trips to MySQL by sending several statements in one query,
// called a script. For example, XA START is sent together with the branch's first
// write. A script cannot have placeholders, so that write is bound first: its
// arguments are included in the script, and stay in user variables of the session.
// After an error, the server skips the rest of a script, and does not say which
// statement failed. See "Round trips" in DESIGN.md.

// checkScripts tests whether scripts reach the server intact, and sets r.useScripts if they can be used.
func (r *Resource) checkScripts(ctx context.Context) {
	c, err := r.pool.Conn(ctx)
	if err != nil {
		return
	}
	defer c.Close()
	_ = c.Raw(func(conn any) error {
		if _, ok := conn.(pipeline.Scripter); !ok {
			return nil
		}
		if err := pipeline.Check(ctx, conn); err != nil {
			r.cfg.Log.Warn("a query of two statements failed, as it does behind some proxies; XA sends its statements one at a time",
				"resource", protocol.HideCredentials(r.ID()), "err", err)
			return driver.ErrBadConn // the session may be in a transaction, and must leave the pool
		}
		r.useScripts = conn.(pipeline.Scripter).CanBind(ctx)
		return nil
	})
}

// bind combines a write statement and its arguments into a form that can be part of a script. It returns false if the
// session or the statement does not allow that.
func (s *session) bind(ctx context.Context, st *statement) (pipeline.Bound, bool) {
	if s.scripter == nil || !st.unprepared || strings.Contains(st.query, ";") {
		return pipeline.Bound{}, false
	}
	switch sqlparse.Verb(schema.MySQL, st.query) {
	case "INSERT", "UPDATE", "DELETE", "REPLACE":
		return s.scripter.Bind(ctx, st.query, st.args)
	}
	return pipeline.Bound{}, false
}

// execBound runs a bound write, preceded by XA START in the same round trip if the branch has not started yet. If the
// session turns out not to support binding, execBound calls runUnbound, which runs the write separately.
func (t *localTx) execBound(ctx context.Context, st *statement, write pipeline.Bound, runUnbound func() error) (err error) {
	var start []string
	if !t.started {
		start = []string{startStatement(t.branch.name)}
	}
	st.result, err = t.conn.scripter.ExecBound(ctx, start, write)
	unbound := errors.Is(err, errors.ErrUnsupported)
	if err == nil || unbound {
		t.started = true
	}
	if unbound {
		return runUnbound()
	}
	return err
}

// confirmStart makes sure that the session is in the branch after a script that began with XA START has failed. MySQL
// does not say which statement failed. If it was XA START, the application's next statement would run in autocommit
// mode.
//
// So confirmStart repeats XA START, which either starts the branch or fails because the session is already in it. Any
// other error closes the session and ends the branch.
func (t *localTx) confirmStart(ctx context.Context) error {
	ctx, cancel := cleanupContext(ctx)
	defer cancel()
	err := t.conn.session.exec(ctx, startStatement(t.branch.name))
	if err != nil && wrap.MySQLNumber(err) != mysqlWrongState {
		t.conn.broken = true
		return t.abortAndReport(ctx, err)
	}
	t.started = true
	return nil
}

// prepareByScript sends XA END and XA PREPARE in one round trip. If the server may
// have replicas, the script also checks that it is still writable, because the new
// primary may lack a branch that was prepared during a failover.
func (d *mysqlDatabase) prepareByScript(ctx context.Context, s *session, n branchName, id *sessionID) (prepareResult, error) {
	var err error
	if d.replicated {
		var row []any
		row, err = s.scripter.QueryScript(ctx, endStatement(n), prepareStatement(n), readOnlyQuery)
		if err == nil && text(row[0]) != "0" {
			return classifyPrepare(id, errReadOnly)
		}
	} else {
		_, err = s.scripter.ExecScript(ctx, endStatement(n), prepareStatement(n))
	}
	switch {
	case errors.Is(err, driver.ErrBadConn): // the driver guarantees that nothing took effect
		return prepareRefused, err
	case wrap.RefusedByMySQL(err): // perhaps only the query after XA PREPARE failed, so look for the branch in XA RECOVER
		if names, listErr := d.listPrepared(ctx, s); listErr == nil && !slices.Contains(names, n) {
			return prepareRefused, err
		}
	}
	return classifyPrepare(id, err)
}

// scriptRunner is a querier that may be able to send several statements in one round trip.
type scriptRunner interface {
	// execScript runs the statements in one round trip. If it returns errors.ErrUnsupported, it has sent nothing.
	execScript(ctx context.Context, statements ...string) error
}

func (s *session) execScript(ctx context.Context, statements ...string) error {
	if s.scripter == nil {
		return errors.ErrUnsupported
	}
	_, err := s.scripter.ExecScript(ctx, statements...)
	return err
}

func (p pooledQuerier) execScript(ctx context.Context, statements ...string) error {
	return p.conn.Raw(func(conn any) error {
		scripter, ok := conn.(pipeline.Scripter)
		if !ok || !p.useScripts {
			return errors.ErrUnsupported
		}
		_, err := scripter.ExecScript(ctx, statements...)
		return err
	})
}

// assertWritable is a query that fails with an integer overflow on a read-only
// server, in every sql_mode: ~0 is the largest unsigned integer, and isReadOnly is 1
// there. The server then skips the rest of the script.
const assertWritable = "SELECT ~0 + " + isReadOnly + onPrimary

// commitByScript sends XA COMMIT in one round trip with the checks before and after it that the server is writable. It
// returns errors.ErrUnsupported if s cannot run scripts.
func (d *mysqlDatabase) commitByScript(ctx context.Context, s querier, n branchName) error {
	runner, ok := s.(scriptRunner)
	if !ok {
		return errors.ErrUnsupported
	}
	err := runner.execScript(ctx, assertWritable, "XA COMMIT "+n.text(schema.MySQL), assertWritable)
	switch wrap.MySQLNumber(err) {
	case mysqlOverflow:
		return errReadOnly
	case mysqlNotFound:
		if err := d.checkWritable(ctx, s); err != nil {
			return err
		}
		return errNotFound
	}
	return err
}
