package sagalog

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"strings"

	"github.com/qiao-tx/qiao/internal/sqlerr"
	"github.com/qiao-tx/qiao/saga/machine"
)

// maxGroup bounds how many Batches share a transaction.
const maxGroup = 512

// entry is a Batch on its way into the log.
type entry struct {
	changes   []change
	heartbeat bool
	// epoch is the node's epoch when the entry was submitted.
	epoch int64
	done  chan error
	// until cancels the wait for an entry that writes nothing.
	until <-chan struct{}
}

// Write implements Store.
func (s *SQL) Write(ctx context.Context, b *machine.Batch) error {
	changes, err := s.changesOf(b)
	if err != nil {
		return fmt.Errorf("saga log: %w", err)
	}
	err = s.submit(ctx, &entry{changes: changes, done: make(chan error, 1)})
	if errors.Is(err, ErrTaken) {
		s.disown(ctx, b)
	}
	return err
}

// disown keeps Interrupted from returning an instance that a Java engine has taken over, which leaves it under this
// node's name. A row with an older time was not taken over: the database has lost what was written last.
func (s *SQL) disown(ctx context.Context, b *machine.Batch) {
	i, known := b.Instance(), b.Instance().Updated
	if b.Restart != nil {
		known = b.Before
	}
	if log, err := s.Load(ctx, i.ID); err == nil && log.Instance.Updated.After(known) {
		_ = s.submit(ctx, &entry{changes: []change{{kind: disown, args: []any{i.ID, s.cfg.Node}}}, done: make(chan error, 1)})
	}
}

// Check implements Checker.
func (s *SQL) Check(b *machine.Batch) error {
	if _, err := s.changesOf(b); err != nil {
		return fmt.Errorf("saga log: %w", err)
	}
	return nil
}

// submit hands an entry to the writer and waits until it is durable. It does not
// give up with ctx once the writer has the entry.
func (s *SQL) submit(ctx context.Context, e *entry) error {
	e.epoch = s.epoch.Load()
	if ctx.Err() != nil { // looked at after the epoch: what ended before Return writes nothing in the new one
		return nothingWritten(ctx)
	}
	select {
	case s.entries <- e:
	case <-s.closing:
		return errClosed
	case <-ctx.Done():
		return nothingWritten(ctx)
	}
	select {
	case err := <-e.done:
		return err
	case <-e.until:
		return fmt.Errorf("saga log: %w", context.Cause(ctx))
	case <-s.closing:
		return errClosed
	}
}

var errClosed = errors.New("the saga log is closed")

func nothingWritten(ctx context.Context) error {
	return fmt.Errorf("saga log: nothing was written: %w", context.Cause(ctx))
}

// writeLoop is the group commit: all waiting entries share the next transaction.
func (s *SQL) writeLoop(ctx context.Context) {
	w := &connection{store: s, prepared: map[string]*sql.Stmt{}}
	defer w.drop()
	for {
		var group []*entry
		select {
		case e := <-s.entries:
			group = append(group, e)
		case <-ctx.Done():
			return
		}
		for len(group) < maxGroup {
			select {
			case e := <-s.entries:
				group = append(group, e)
				continue
			default:
			}
			break
		}
		s.writeGroup(ctx, w, group)
	}
}

// writeGroup writes the entries in one transaction. If that has certainly failed it writes them one by one, so that a
// bad entry does not fail the others.
func (s *SQL) writeGroup(ctx context.Context, w *connection, group []*entry) {
	err := w.write(ctx, group)
	if err == nil || len(group) == 1 || errors.Is(err, ErrUnanswered) || ctx.Err() != nil {
		for _, e := range group {
			e.done <- err
		}
		return
	}
	for _, e := range group {
		e.done <- w.write(ctx, []*entry{e})
	}
}

// connection is the writer's own, with its prepared statements.
type connection struct {
	store    *SQL
	conn     *sql.Conn
	prepared map[string]*sql.Stmt
}

func (w *connection) drop() {
	for text, statement := range w.prepared {
		_ = statement.Close()
		delete(w.prepared, text)
	}
	if w.conn != nil {
		discard(w.conn)
		_ = w.conn.Close()
		w.conn = nil
	}
}

// write makes the entries durable in one transaction. A connection that fails is
// given up.
func (w *connection) write(ctx context.Context, group []*entry) error {
	if w.conn == nil {
		conn, err := w.store.cfg.DB.Conn(ctx)
		if err != nil {
			return fmt.Errorf("saga log: no connection to write on: %w", err)
		}
		w.conn = conn
		if w.store.dialect == mysql { // which otherwise cuts what is too long, and says nothing
			if _, err := conn.ExecContext(ctx, "SET SESSION sql_mode = CONCAT(@@sql_mode, ',STRICT_ALL_TABLES')"); err != nil {
				w.drop()
				return fmt.Errorf("saga log: %w", err)
			}
		}
	}
	err := w.store.onConn(ctx, w.conn, func(ctx context.Context, _ *sql.Conn) error { return w.apply(ctx, group) })
	if errors.Is(err, ErrUnanswered) {
		w.store.pending.Store(true)
	}
	if err == nil || errors.Is(err, ErrFenced) || errors.Is(err, ErrTaken) {
		w.store.pending.Store(false)
		return err
	}
	if sqlerr.Duplicate(err) {
		return fmt.Errorf("saga log: %w: %w", ErrExists, err)
	}
	w.drop()
	if sqlerr.BadValue(err) {
		return fmt.Errorf("saga log: %w: %w", ErrValue, err)
	}
	return fmt.Errorf("saga log: %w", err)
}

func (w *connection) apply(ctx context.Context, group []*entry) error {
	s := w.store
	var epoch int64
	fence, err := w.statement(ctx, "SELECT epoch FROM qiao_saga_node WHERE node = ?"+s.forUpdate())
	if err != nil {
		return err
	}
	// If Purge has deleted the row, the epoch is 0, which fences every entry off.
	if err := fence.QueryRowContext(ctx, s.cfg.Node).Scan(&epoch); err != nil && !errors.Is(err, sql.ErrNoRows) {
		return err
	}
	var byKind [changeKinds][]change
	for _, e := range group {
		if e.epoch != epoch {
			return fmt.Errorf("node %s: %w", s.cfg.Node, ErrFenced)
		}
		if e.heartbeat {
			if err := w.exec(ctx, change{args: []any{s.aliveUntil(), s.cfg.Node}}, "UPDATE qiao_saga_node SET alive_until = ? WHERE node = ?"); err != nil {
				return err
			}
		}
		for _, c := range e.changes {
			byKind[c.kind] = append(byKind[c.kind], c)
		}
	}
	return w.applyKinds(ctx, &byKind)
}

func (w *connection) applyKinds(ctx context.Context, byKind *[changeKinds][]change) error {
	if err := w.guard(ctx, byKind[guardInstance]); err != nil {
		return err
	}
	for kind := guardInstance + 1; kind < changeKinds; kind++ {
		if templates[kind].inserts() {
			if err := w.insert(ctx, templates[kind], byKind[kind]); err != nil {
				return err
			}
			continue
		}
		for _, c := range byKind[kind] {
			if err := w.exec(ctx, c, templates[kind].text(1)); err != nil {
				return err
			}
		}
	}
	return nil
}

// maxRows bounds the rows of one INSERT or SELECT.
const maxRows = 32

// guard checks that no other engine has restarted the instances, and locks them until the transaction ends.
func (w *connection) guard(ctx context.Context, changes []change) error {
	const one = "id = ? AND gmt_updated = ?"
	for n := maxRows; len(changes) > 0; n /= 2 {
		for ; len(changes) >= n; changes = changes[n:] {
			args := make([]any, 0, 2*n)
			for _, c := range changes[:n] {
				args = append(args, c.args...)
			}
			where := strings.TrimSuffix(strings.Repeat(one+" OR ", n), " OR ")
			statement, err := w.statement(ctx, "SELECT id FROM {p}state_machine_inst WHERE "+where+w.store.forUpdate())
			if err != nil {
				return err
			}
			found, err := scanStrings(statement.QueryContext(ctx, args...))
			if err != nil {
				return err
			}
			if len(found) < n {
				return changes[0].unmatched // the group is written one by one then
			}
		}
	}
	return nil
}

// insert writes rows with few statements.
func (w *connection) insert(ctx context.Context, f template, rows []change) error {
	for len(rows) > 0 {
		n := w.store.rowsPerInsert(rows)
		args := make([]any, 0, n*len(f.columns))
		for _, r := range rows[:n] {
			args = append(args, r.args...)
		}
		if err := w.exec(ctx, change{args: args}, f.text(n)); err != nil {
			return err
		}
		rows = rows[n:]
	}
	return nil
}

// rowsPerInsert is how many of the rows one INSERT takes: a power of two, so that few different statements are
// prepared, and no more than a packet has space for.
func (s *SQL) rowsPerInsert(rows []change) int {
	n := maxRows
	for ; n > 1; n /= 2 {
		if n > len(rows) {
			continue
		}
		all := 0
		for _, r := range rows[:n] {
			all += size(r.args)
		}
		if all <= s.limits.packet {
			break
		}
	}
	return n
}

func (w *connection) exec(ctx context.Context, c change, text string) error {
	statement, err := w.statement(ctx, text)
	if err != nil {
		return err
	}
	result, err := statement.ExecContext(ctx, c.args...)
	if err != nil || c.unmatched == nil {
		return err
	}
	n, err := result.RowsAffected()
	if err == nil && n == 0 && !w.rowExists(ctx, c) {
		return c.unmatched
	}
	return err
}

// rowExists reports whether the row of an UPDATE exists: MySQL counts one whose values were the same already as not
// changed.
func (w *connection) rowExists(ctx context.Context, c change) bool {
	f := templates[c.kind]
	statement, err := w.statement(ctx, "SELECT 1 FROM "+f.table+f.where())
	if err != nil {
		return false
	}
	var one int
	return statement.QueryRowContext(ctx, c.args[len(f.columns):]...).Scan(&one) == nil
}

func (w *connection) statement(ctx context.Context, text string) (*sql.Stmt, error) {
	if statement := w.prepared[text]; statement != nil {
		return statement, nil
	}
	statement, err := w.conn.PrepareContext(ctx, w.store.q(text))
	if err != nil {
		return nil, err
	}
	w.prepared[text] = statement
	return statement, nil
}
