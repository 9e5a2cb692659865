package schedules

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/qiao-tx/qiao/internal/sqlerr"
	"github.com/qiao-tx/qiao/tm"
)

// party is one transaction: a global one, or a plain one if global is nil. After an error it runs no more statements.
type party struct {
	name   string
	stage  *stage
	style  style
	ctx    context.Context
	global *tm.Tx
	link   link
	// release ends the context, and returns the connection to its pool.
	release func()

	inLocal, committed bool
	results            []string
	err                error
}

// begin begins a local transaction, unless one is open.
func (p *party) begin() {
	if p.err == nil && !p.inLocal {
		p.err = p.link.begin(p.ctx, p.style.level)
		p.inLocal = p.err == nil
	}
}

// endBranch commits the local transaction of a global transaction. A plain transaction stays open.
func (p *party) endBranch() {
	if p.global != nil {
		p.endLocal(true)
	}
}

func (p *party) endLocal(commit bool) {
	if p.inLocal {
		p.inLocal = false
		p.err = cmp.Or(p.err, p.link.end(p.ctx, commit && p.err == nil))
	}
}

// run runs a statement, and returns its result.
func (p *party) run(text string) (lines []string) {
	if p.global == nil {
		p.begin()
	}
	if p.err != nil {
		return nil
	}
	query, args := bindValues(p.stage.server, p.stage.withRole(text), p.style.arguments)
	if !hasRows(text) || strings.HasPrefix(text, "SET ") {
		n, err := p.link.exec(p.ctx, query, args)
		p.err = err
		return []string{fmt.Sprint(n, " changed")}
	}
	columns, rows, err := p.link.query(p.ctx, query, args)
	p.err = err
	if !isOrdered(text) {
		slices.Sort(rows)
	}
	return append([]string{"columns " + strings.Join(columns, ", ")}, rows...)
}

// record runs a statement whose result is part of the outcome.
func (p *party) record(text string) {
	for _, line := range p.run(text) {
		p.results = append(p.results, p.name+": "+line)
	}
}

// change runs a change in the notation of A's lines, which may be empty.
func (p *party) change(text string) {
	for branch := range strings.SplitSeq(text, "; ") {
		if branch == "" {
			continue
		}
		if strings.Contains(branch, " && ") {
			p.begin()
		}
		for statement := range strings.SplitSeq(branch, " && ") {
			p.record(statement)
		}
		p.endBranch()
	}
}

// ask runs B's statement, after the work that the style puts before it.
func (p *party) ask(t trial) {
	if t.style.place.local {
		p.begin()
	}
	if t.style.place.later {
		p.run("SELECT n FROM ledger WHERE id = 1") // begins the snapshot
	}
	if t.style.place.own {
		for _, own := range t.topic.values("own") {
			p.record(own)
		}
	}
	p.record(t.statement.sql)
}

// decide ends the transaction. It rolls back after an error. A global rollback may still be under way when it returns.
func (p *party) decide(commit bool) {
	defer p.release()
	p.endLocal(commit)
	switch {
	case p.global == nil:
	case commit && p.err == nil:
		p.err = p.global.Commit(p.ctx)
		p.committed = p.err == nil
	default:
		_ = p.global.Rollback(p.ctx) // stage.awaitEnd finds out whether it succeeds
	}
}

// outcome returns the transaction's results, or the class of its error.
func (p *party) outcome() []string {
	if p.err == nil {
		return p.results
	}
	lines := []string{p.name + " fails: " + errorClass(p.err)}
	detail, _ := errors.AsType[*pgconn.PgError](p.err)
	if strings.Contains(fmt.Sprintf("%v %#v", p.err, detail), "s3cret") {
		lines = append(lines, "the error quotes a hidden value")
	}
	return lines
}

const (
	conflictClass   = "lock conflict"
	unexpectedClass = "unexpected error"
)

func errorClass(err error) string {
	const sqliteCheck, sqliteForeignKey = 275, 787
	switch code := sqlerr.SQLiteCode(err); {
	case isRetryable(err), errors.Is(err, tm.ErrLockConflict):
		return conflictClass
	case sqlerr.Duplicate(err):
		return "duplicate key"
	case sqlerr.SQLState(err) == "23P01":
		return "exclusion violated"
	case sqlerr.SQLState(err) == "22012", sqlerr.MySQLNumber(err) == 1690:
		return "arithmetic error"
	case sqlerr.SQLState(err) == "21000", sqlerr.MySQLNumber(err) == 1242:
		return "too many rows"
	case code == sqliteCheck:
		return "check violated"
	case code == sqliteForeignKey:
		return "foreign key violated"
	}
	return cmp.Or(violationOf(err), unexpectedClass)
}

// link runs statements through database/sql or native pgx. Unlike conn, it returns whole rows with their Go types.
type link interface {
	begin(context.Context, sql.IsolationLevel) error
	end(ctx context.Context, commit bool) error
	exec(ctx context.Context, query string, args []any) (int64, error)
	query(ctx context.Context, query string, args []any) (columns, rows []string, err error)
}

func formatRow(values []any) string {
	texts := make([]string, len(values))
	for i, value := range values {
		if bytes, ok := value.([]byte); ok {
			texts[i] = fmt.Sprintf("[]byte(%q)", bytes)
		} else {
			texts[i] = fmt.Sprintf("%T(%[1]v)", value)
		}
	}
	return strings.Join(texts, " ")
}

type sqlRunner interface {
	ExecContext(context.Context, string, ...any) (sql.Result, error)
	QueryContext(context.Context, string, ...any) (*sql.Rows, error)
}

// sqlLink implements link with a *sql.DB or a *sql.Conn.
type sqlLink struct {
	on interface {
		sqlRunner
		BeginTx(context.Context, *sql.TxOptions) (*sql.Tx, error)
	}
	tx *sql.Tx
}

func (l *sqlLink) runner() sqlRunner {
	if l.tx != nil {
		return l.tx
	}
	return l.on
}

func (l *sqlLink) begin(ctx context.Context, level sql.IsolationLevel) (err error) {
	l.tx, err = l.on.BeginTx(ctx, &sql.TxOptions{Isolation: level})
	return err
}

func (l *sqlLink) end(_ context.Context, commit bool) error {
	tx := l.tx
	l.tx = nil
	if commit {
		return tx.Commit()
	}
	return tx.Rollback()
}

func (l *sqlLink) exec(ctx context.Context, query string, args []any) (int64, error) {
	result, err := l.runner().ExecContext(ctx, query, args...)
	if err != nil {
		return 0, err
	}
	return result.RowsAffected()
}

func (l *sqlLink) query(ctx context.Context, query string, args []any) (columns, lines []string, err error) {
	rows, err := l.runner().QueryContext(ctx, query, args...)
	if err != nil {
		return nil, nil, err
	}
	defer rows.Close()
	columns, err = rows.Columns()
	if err != nil {
		return nil, nil, err
	}
	values := make([]any, len(columns))
	targets := make([]any, len(columns))
	for i := range values {
		targets[i] = &values[i]
	}
	for rows.Next() {
		if err := rows.Scan(targets...); err != nil {
			return nil, nil, err
		}
		lines = append(lines, formatRow(values))
	}
	return columns, lines, rows.Err()
}

type pgxRunner interface {
	Exec(context.Context, string, ...any) (pgconn.CommandTag, error)
	Query(context.Context, string, ...any) (pgx.Rows, error)
}

// pgxSource is a pool or a connection, of pgxpool or of Qiao.
type pgxSource interface {
	pgxRunner
	BeginTx(context.Context, pgx.TxOptions) (pgx.Tx, error)
}

// pgxLink implements link with native pgx.
type pgxLink struct {
	on pgxSource
	tx pgx.Tx
}

func (l *pgxLink) runner() pgxRunner {
	if l.tx != nil {
		return l.tx
	}
	return l.on
}

func (l *pgxLink) begin(ctx context.Context, level sql.IsolationLevel) (err error) {
	l.tx, err = l.on.BeginTx(ctx, pgx.TxOptions{IsoLevel: pgx.TxIsoLevel(strings.ToLower(level.String()))})
	return err
}

func (l *pgxLink) end(ctx context.Context, commit bool) error {
	tx := l.tx
	l.tx = nil
	if commit {
		return tx.Commit(ctx)
	}
	return tx.Rollback(ctx)
}

func (l *pgxLink) exec(ctx context.Context, query string, args []any) (int64, error) {
	tag, err := l.runner().Exec(ctx, query, args...)
	return tag.RowsAffected(), err
}

func (l *pgxLink) query(ctx context.Context, query string, args []any) (columns, lines []string, err error) {
	rows, err := l.runner().Query(ctx, query, args...)
	if err != nil {
		return nil, nil, err
	}
	for _, field := range rows.FieldDescriptions() {
		columns = append(columns, field.Name)
	}
	lines, err = pgx.CollectRows(rows, func(row pgx.CollectableRow) (string, error) {
		values, err := row.Values()
		return formatRow(values), err
	})
	return columns, lines, err
}
