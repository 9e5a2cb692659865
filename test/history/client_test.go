//go:build linux

package history

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/rm"
	"github.com/qiao-tx/qiao/tm"
)

const (
	// timeout is the timeout of a transaction whose client may be killed.
	timeout = 3 * time.Second
	// shortTimeout is the timeout of a transaction that is meant to time out.
	shortTimeout = 200 * time.Millisecond
)

var errOnPurpose = errors.New("rolled back on purpose")

// now returns the time of the monotonic clock, which all processes of the machine share, and which cannot be set.
func now() int64 {
	var t unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_MONOTONIC, &t); err != nil {
		panic(err)
	}
	return t.Nano()
}

// database describes one of the databases that the transactions span.
type database struct{ Name, Driver, DSN string }

// session holds a client's connections to the coordinator and to the databases.
type session struct {
	client    *client.Client
	databases []database
	handles   []*sql.DB
	isolation datasource.Isolation
	// checksReads makes a plain read select two lists, and records it as a CheckedRead.
	checksReads bool
}

// run executes a plan, and returns the client's observations.
func (s *session) run(ctx context.Context, p plan) (t Transaction, err error) {
	t = Transaction{ID: p.ID, Begin: now()}
	defer func() { t.End = now() }()
	if p.Local {
		err = s.part(datasource.WithGlobalLocks(datasource.AllowLocal(ctx)), p.Parts[0], &t)
		t.Outcome = outcomeOfLocal(err)
		return t, err
	}
	parts := func(ctx context.Context) error {
		for _, part := range p.Parts {
			if err := s.part(ctx, part, &t); err != nil {
				return err
			}
		}
		return nil
	}
	options := tm.Options{Name: "history", Timeout: timeout}
	asked := int64(0)
	defer func() {
		// After its timeout, a transaction holds no locks and cannot commit, so a later read counts only as a plain
		// read. The margin is needed because the coordinator counts whole milliseconds.
		for i, step := range t.Steps {
			protected := s.isolation == datasource.LockReads && step.Kind == KeptRead || s.checksReads && step.Kind > PlainRead
			if protected && step.End-t.Begin > int64(options.Timeout-2*time.Millisecond) {
				t.Steps[i].Kind = PlainRead
				t.Steps[i].SameQuery = false
			}
		}
	}()
	switch p.Ending {
	case forgets:
		options.Timeout = shortTimeout
		begun, err := s.client.TM().Begin(ctx, options)
		if err != nil {
			t.Outcome = RolledBack
			return t, err
		}
		ctx, cancel := begun.Bind(ctx)
		defer cancel()
		err = parts(ctx)
		t.Asked = 0
		t.Outcome = RolledBack
		return t, err
	case waits:
		options.Timeout = shortTimeout
	case commits, givesUp:
	}
	err = s.client.TM().Run(ctx, options, func(ctx context.Context) error {
		if err := parts(ctx); err != nil {
			return err
		}
		switch p.Ending {
		case givesUp:
			return errOnPurpose
		case waits:
			<-ctx.Done()
			return context.Cause(ctx)
		case commits, forgets:
		}
		asked = now()
		return nil
	})
	t.Asked = asked
	t.Outcome = outcomeOf(asked != 0, err)
	return t, err
}

// outcomeOf derives the outcome of a global transaction from its error. asked is true if the client requested the
// commit.
func outcomeOf(asked bool, err error) Outcome {
	switch {
	case err == nil:
		return Committed
	case !asked, errors.Is(err, tm.ErrRolledBack) && !errors.Is(err, tm.ErrOutcomeUnknown):
		return RolledBack
	}
	return Unknown
}

func outcomeOfLocal(err error) Outcome {
	switch {
	case err == nil:
		return Committed
	case errors.Is(err, rm.ErrLockConflict):
		return RolledBack
	}
	return Unknown
}

// querier is a database, or a local transaction.
type querier interface {
	ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error)
	QueryContext(ctx context.Context, query string, args ...any) (*sql.Rows, error)
	QueryRowContext(ctx context.Context, query string, args ...any) *sql.Row
}

// part runs one local transaction, and adds its steps to t. It records the time just before the local commit in
// t.Asked. A step that failed may still have taken effect, so it is recorded with an End of 0.
func (s *session) part(ctx context.Context, p part, t *Transaction) error {
	first := len(t.Steps)
	w := work{database: s.databases[p.Database], querier: s.handles[p.Database], began: now()}
	w.locksReads = s.isolation == datasource.LockReads && xid.FromContext(ctx) != ""
	w.checksReads = s.checksReads && xid.FromContext(ctx) != ""
	err := func() error {
		if p.Explicit || !w.locksReads && (p.Actions[0].Kind == rewrites || p.Actions[0].Kind == keeps) {
			local, err := s.handles[p.Database].BeginTx(ctx, nil)
			if err != nil {
				return err
			}
			defer func() { _ = local.Rollback() }() // fails after the commit
			w.querier = local
			for _, a := range p.Actions {
				if err := w.act(ctx, a, t); err != nil {
					return err
				}
			}
			t.Asked = now()
			return local.Commit()
		}
		t.Asked = now()
		return w.act(ctx, p.Actions[0], t)
	}()
	if err == nil {
		end := now()
		for i := range t.Steps[first:] {
			if step := &t.Steps[first+i]; step.Kind <= Pay {
				step.End = end
			}
		}
	}
	return err
}

// work represents an open local transaction.
type work struct {
	database database
	querier  querier
	began    int64
	// locksReads is true if every read keeps its row locked, even without FOR UPDATE or a change.
	locksReads bool
	// checksReads is true if plain reads are checked with the coordinator, as they are by default.
	checksReads bool
}

func (w work) act(ctx context.Context, a action, t *Transaction) error {
	list := w.database.list(a.Row)
	add := func(s Step) { t.Steps = append(t.Steps, s) }
	begin := now()
	switch a.Kind {
	case appends:
		add(Step{Kind: Append, Row: list, Number: a.Number, Begin: begin})
		return w.append(ctx, a)
	case pays:
		for _, s := range w.database.pay(a) {
			s.Begin = begin
			add(s)
		}
		if err := w.change(ctx, "UPDATE account SET balance = balance + ? WHERE id = ?", a.Amount, a.Row); err != nil {
			return err
		}
		return w.change(ctx, "INSERT INTO payment (number, account, amount) VALUES (?, ?, ?)", a.Number, a.Row, a.Amount)
	case reads:
		if w.checksReads {
			return w.readPair(ctx, a.Row, t)
		}
		if w.locksReads {
			break
		}
		_, read, err := w.read(ctx, a.Row, "")
		if err != nil && !errors.Is(err, sql.ErrNoRows) {
			return err
		}
		add(Step{Kind: PlainRead, Row: list, Read: read, Begin: w.began, End: now()})
		return nil
	case locks, keeps, rewrites:
	}
	suffix := " FOR UPDATE"
	if w.locksReads && a.Kind != locks {
		suffix = []string{"", " + 0"}[a.Number%2] // with "+ 0", the row's key is unknown until the query has run
	}
	text, read, err := w.read(ctx, a.Row, suffix)
	end := now()
	if errors.Is(err, sql.ErrNoRows) { // nothing is locked
		add(Step{Kind: PlainRead, Row: list, Begin: w.began, End: end})
		if a.Kind == rewrites {
			add(Step{Kind: Append, Row: list, Number: a.Number, Begin: begin})
			return w.append(ctx, a)
		}
		return nil
	}
	if err != nil {
		return err
	}
	if w.locksReads && a.Kind != rewrites {
		add(Step{Kind: KeptRead, Row: list, Read: read, Begin: begin, End: end})
		return nil
	}
	switch a.Kind {
	case keeps:
		add(Step{Kind: KeptRead, Row: list, Read: read, Begin: begin, End: end})
		return w.change(ctx, "UPDATE list SET items = items WHERE id = ?", a.Row)
	case rewrites:
		add(Step{Kind: KeptRead, Row: list, Read: read, Begin: begin, End: end})
		add(Step{Kind: Append, Row: list, Number: a.Number, Begin: begin})
		return w.change(ctx, "UPDATE list SET items = ? WHERE id = ?", fmt.Sprint(text, " ", a.Number), a.Row)
	case appends, pays, reads, locks:
	}
	add(Step{Kind: LockedRead, Row: list, Read: read, Begin: begin, End: end})
	return nil
}

// append changes a list without having read it.
func (w work) append(ctx context.Context, a action) error {
	item := fmt.Sprint(" ", a.Number)
	mysql := w.database.Driver == "mysql"
	switch {
	case exists(a.Row) && mysql:
		return w.change(ctx, "UPDATE list SET items = CONCAT(items, ?) WHERE id = ?", item, a.Row)
	case exists(a.Row):
		return w.change(ctx, "UPDATE list SET items = items || ? WHERE id = ?", item, a.Row)
	case mysql:
		return w.change(ctx, "INSERT INTO list (id, items) VALUES (?, ?) ON DUPLICATE KEY UPDATE items = CONCAT(items, VALUES(items))", a.Row, item)
	}
	return w.change(ctx, "INSERT INTO list (id, items) VALUES (?, ?) ON CONFLICT (id) DO UPDATE SET items = list.items || excluded.items", a.Row, item)
}

func (w work) read(ctx context.Context, row int, suffix string) (text string, items []int64, err error) {
	err = w.querier.QueryRowContext(ctx, w.bind("SELECT items FROM list WHERE id = ?"+suffix), row).Scan(&text)
	if err != nil {
		return "", nil, fmt.Errorf("read %s: %w", w.database.list(row), err)
	}
	items, err = itemsOf(text)
	return text, items, err
}

// readPair reads the list first and the next one in a single query.
func (w work) readPair(ctx context.Context, first int, t *Transaction) error {
	rows, err := w.querier.QueryContext(ctx, w.bind("SELECT id, items FROM list WHERE id IN (?, ?)"), first, first+1)
	if err != nil {
		return err
	}
	defer rows.Close()
	var items [2][]int64
	for rows.Next() {
		var id int
		var text string
		if err := rows.Scan(&id, &text); err != nil {
			return err
		}
		items[id-first], err = itemsOf(text)
		if err != nil {
			return err
		}
	}
	if err := rows.Err(); err != nil {
		return err
	}
	end := now()
	for i, read := range items {
		t.Steps = append(t.Steps, Step{Kind: CheckedRead, Row: w.database.list(first + i), Read: read, SameQuery: i > 0, Begin: w.began, End: end})
	}
	return nil
}

func itemsOf(text string) (items []int64, err error) {
	for _, word := range strings.Fields(text) {
		n, err := strconv.ParseInt(word, 10, 64)
		if err != nil {
			return nil, err
		}
		items = append(items, n)
	}
	return items, nil
}

func (w work) change(ctx context.Context, statement string, args ...any) error {
	_, err := w.querier.ExecContext(ctx, w.bind(statement), args...)
	if err != nil {
		return fmt.Errorf("%s: %s: %w", w.database.Name, statement, err)
	}
	return nil
}

// bind rewrites the placeholders of a statement in the database's syntax.
func (w work) bind(statement string) string {
	if w.database.Driver != "pgx" {
		return statement
	}
	for i := 1; strings.Contains(statement, "?"); i++ {
		statement = strings.Replace(statement, "?", "$"+strconv.Itoa(i), 1)
	}
	return statement
}
