package sagalog

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"iter"
	"strings"

	"github.com/qiao-tx/qiao/internal/sqlerr"
)

// connection is one on which requests are written, with its prepared statements. It connects when it is used.
type connection struct {
	store    *SQL
	conn     *sql.Conn
	prepared map[string]*sql.Stmt
}

func (s *SQL) newConnection() *connection {
	return &connection{store: s, prepared: map[string]*sql.Stmt{}}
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

func (w *connection) connect(ctx context.Context) error {
	conn, err := w.store.session.connect(ctx, w.store.cfg.DB)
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
	return nil
}

// write makes the requests durable in one transaction.
func (w *connection) write(ctx context.Context, group []request) error {
	write := func(ctx context.Context) error {
		if err := w.fence(ctx, group); err != nil {
			return err
		}
		return w.apply(ctx, group)
	}
	reused := w.conn != nil
	err := w.transact(ctx, write)
	if reused && errors.Is(err, errNotBegun) { // the database has closed the idle connection
		return w.transact(ctx, write)
	}
	return err
}

// transact runs f in a transaction, and classifies its error. A connection that fails is given up.
func (w *connection) transact(ctx context.Context, f func(context.Context) error) error {
	if w.conn == nil {
		if err := w.connect(ctx); err != nil {
			return err
		}
	}
	err := w.store.session.onConn(ctx, w.conn, func(ctx context.Context, _ *sql.Conn) error { return f(ctx) })
	if errors.Is(err, ErrUnanswered) {
		w.store.doubts.Add(1)
	}
	if err == nil || sqlerr.IsAny(err, ErrFenced, ErrTaken, ErrUndoRequested) {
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

// fence checks that the node is still in the epoch of the requests, and locks its row until the transaction ends.
func (w *connection) fence(ctx context.Context, group []request) error {
	s := w.store
	var epoch int64
	statement, err := w.statement(ctx, "SELECT epoch FROM qiao_saga_node WHERE node = ?"+s.forUpdate())
	if err != nil {
		return err
	}
	// If Purge has deleted the row, the epoch is 0, which fences every request off.
	if err := statement.QueryRowContext(ctx, s.cfg.Node).Scan(&epoch); err != nil && !errors.Is(err, sql.ErrNoRows) {
		return err
	}
	for _, r := range group {
		if r.epoch != epoch {
			return fmt.Errorf("node %s: %w", s.cfg.Node, ErrFenced)
		}
	}
	return nil
}

func (w *connection) apply(ctx context.Context, group []request) error {
	s := w.store
	var byKind [changeKinds][]change
	for _, r := range group {
		if r.heartbeat {
			if err := w.exec(ctx, change{args: []any{s.aliveUntil(), s.cfg.Node}}, "UPDATE qiao_saga_node SET alive_until = ? WHERE node = ?"); err != nil {
				return err
			}
		}
		for _, c := range r.changes {
			byKind[c.kind] = append(byKind[c.kind], c)
		}
	}
	for kind, changes := range byKind {
		if err := w.applyKind(ctx, changeKind(kind), changes); err != nil {
			return err
		}
	}
	return nil
}

func (w *connection) applyKind(ctx context.Context, kind changeKind, changes []change) error {
	switch {
	case kind == guardInstance:
		return w.guard(ctx, changes)
	case kind == checkNotice:
		return w.checkNotices(ctx, changes)
	case kind == deleteNotice:
		return w.deleteNotices(ctx, changes)
	case templates[kind].inserts():
		return w.insert(ctx, kind, changes)
	}
	for _, c := range changes {
		if err := w.exec(ctx, c, templates[kind].text(1)); err != nil {
			return err
		}
	}
	return nil
}

// maxRows bounds the rows of one INSERT or SELECT.
const maxRows = 32

// chunks yields the changes in pieces whose lengths are powers of two, so that few different statements are prepared.
func chunks(changes []change) iter.Seq[[]change] {
	return func(yield func([]change) bool) {
		for n := maxRows; len(changes) > 0; n /= 2 {
			for ; len(changes) >= n; changes = changes[n:] {
				if !yield(changes[:n]) {
					return
				}
			}
		}
	}
}

func argsOf(changes []change) (args []any) {
	for _, c := range changes {
		args = append(args, c.args...)
	}
	return args
}

// repeat joins n copies of a text.
func repeat(text, separator string, n int) string {
	return strings.TrimSuffix(strings.Repeat(text+separator, n), separator)
}

func (w *connection) query(ctx context.Context, text string, args []any) ([]string, error) {
	statement, err := w.statement(ctx, text)
	if err != nil {
		return nil, err
	}
	return scanStrings(statement.QueryContext(ctx, args...))
}

// guard checks that no other engine has restarted the instances, and locks them until the transaction ends.
func (w *connection) guard(ctx context.Context, changes []change) error {
	for some := range chunks(changes) {
		where := repeat("id = ? AND gmt_updated = ?", " OR ", len(some))
		found, err := w.query(ctx, "SELECT id FROM {p}state_machine_inst WHERE "+where+w.store.forUpdate(), argsOf(some))
		if err != nil {
			return err
		}
		if len(found) < len(some) {
			return some[0].unmatched // the group is written one by one then
		}
	}
	return nil
}

// checkNotices fails if one of the notices is there. It comes after the instances are locked, so it sees every request
// to undo that RequestUndo has stored before.
func (w *connection) checkNotices(ctx context.Context, changes []change) error {
	for some := range chunks(changes) {
		found, err := w.query(ctx, "SELECT node FROM qiao_saga_owner WHERE machine_inst_id IN ("+repeat("?", ", ", len(some))+")", argsOf(some))
		if err != nil {
			return err
		}
		if len(found) > 0 {
			return some[0].unmatched
		}
	}
	return nil
}

func (w *connection) deleteNotices(ctx context.Context, changes []change) error {
	for some := range chunks(changes) {
		text := "DELETE FROM qiao_saga_owner WHERE machine_inst_id IN (" + repeat("?", ", ", len(some)) + ")"
		if err := w.exec(ctx, change{args: argsOf(some)}, text); err != nil {
			return err
		}
	}
	return nil
}

// insert writes rows with few statements.
func (w *connection) insert(ctx context.Context, kind changeKind, rows []change) error {
	for len(rows) > 0 {
		n := w.store.rowsPerInsert(rows)
		text := templates[kind].text(n)
		if kind == insertNotice {
			text += w.store.keepDuplicate()
		}
		if err := w.exec(ctx, change{args: argsOf(rows[:n])}, text); err != nil {
			return err
		}
		rows = rows[n:]
	}
	return nil
}

// keepDuplicate makes an INSERT into qiao_saga_owner leave a row that is there.
func (s *SQL) keepDuplicate() string {
	if s.dialect == mysql {
		return " ON DUPLICATE KEY UPDATE node = node"
	}
	return " ON CONFLICT DO NOTHING"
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
