package sim

import (
	"context"
	"database/sql/driver"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"modernc.org/sqlite"

	"github.com/qiao-tx/qiao/saga/sagalog"
)

// database is an in-memory SQLite database. One connection serves all processes, because a transaction runs within one
// turn of the scheduler.
type database struct {
	conn       driver.Conn
	statements map[string]driver.Stmt
}

func openDatabase() (*database, error) {
	conn, err := new(sqlite.Driver).Open(":memory:")
	if err != nil {
		return nil, err
	}
	tables, err := sagalog.DDL("sqlite")
	if err != nil {
		return &database{conn, map[string]driver.Stmt{}}, err
	}
	_, err = conn.(driver.ExecerContext).ExecContext(context.Background(), tables+triggers, nil)
	return &database{conn, map[string]driver.Stmt{}}, err
}

func (d *database) close() error {
	var errs []error
	for _, s := range d.statements {
		errs = append(errs, s.Close())
	}
	return errors.Join(append(errs, d.conn.Close())...)
}

// run executes a statement, and reads all of its result.
func (d *database) run(text string, args []driver.NamedValue) (*result, error) {
	s := d.statements[text]
	if s == nil {
		var err error
		s, err = d.conn.Prepare(text)
		if err != nil {
			return nil, err
		}
		d.statements[text] = s
	}
	if !isQuery(text) {
		r, err := s.(driver.StmtExecContext).ExecContext(context.Background(), args)
		return &result{Result: r}, err
	}
	rows, err := s.(driver.StmtQueryContext).QueryContext(context.Background(), args)
	if err != nil {
		return nil, err
	}
	r := &result{columns: rows.Columns()}
	for {
		row := make([]driver.Value, len(r.columns))
		if err := rows.Next(row); err == io.EOF {
			return r, rows.Close()
		} else if err != nil {
			return nil, errors.Join(err, rows.Close())
		}
		r.rows = append(r.rows, row)
	}
}

func isQuery(text string) bool { return strings.HasPrefix(text, "SELECT") }

// result implements driver.Result and driver.Rows.
type result struct {
	driver.Result
	columns []string
	rows    [][]driver.Value
}

func (r *result) Columns() []string { return r.columns }
func (r *result) Close() error      { return nil }

func (r *result) Next(into []driver.Value) error {
	if len(r.rows) == 0 {
		return io.EOF
	}
	copy(into, r.rows[0])
	r.rows = r.rows[1:]
	return nil
}

var (
	errLogDown = errors.New("the database refuses connections")
	errReset   = errors.New("the connection was reset")
)

// connector implements driver.Connector for a process.
type connector struct{ p *process }

func (c connector) Connect(context.Context) (driver.Conn, error) { return &connection{p: c.p}, nil }
func (c connector) Driver() driver.Driver                        { return nil }

// connection is a process's connection to the log, and injects the log's faults. A statement outside of a transaction
// takes one turn of the scheduler, and so does a whole transaction. On a slow log, the response is then delayed by one
// round trip for each statement.
type connection struct {
	p             *process
	inTransaction bool
	// wrote is set if the current transaction has written anything other than a lease.
	wrote bool
	// roundTrips counts the statements since the last turn. writes counts all statements of this connection that have
	// written anything other than a lease.
	roundTrips, writes int
}

func (c *connection) run(ctx context.Context, text string, args []driver.NamedValue) (*result, error) {
	w := c.p.world
	name := func() string { return "log " + text + describeArgs(args) }
	if !c.inTransaction {
		if err := c.reachDatabase(ctx, name); err != nil {
			return nil, err
		}
		c.roundTrips = 0
	}
	c.roundTrips++
	switch {
	case strings.HasPrefix(text, "BEGIN"):
		c.inTransaction = true
		c.wrote = false
	case text == "ROLLBACK":
		c.inTransaction = false
	case text == "COMMIT":
		return &result{}, c.commit(ctx, name)
	case !isQuery(text) && !strings.Contains(text, " qiao_saga_node "):
		c.wrote = true
		c.countWrite()
	}
	r, err := w.db.run(text, args)
	if c.inTransaction {
		return r, err
	}
	if !isQuery(text) && text != "ROLLBACK" {
		w.readChanges(c.p)
	}
	return r, errors.Join(err, c.deliverResponse(ctx, name))
}

func (c *connection) countWrite() {
	c.writes++
	if busiest := c.p.busiestWriter; busiest == nil || c.writes > busiest.writes {
		c.p.busiestWriter = c
	}
}

// reachDatabase simulates the way of a request to the database. It waits for the turn, and waits or fails during a
// stall or an outage.
func (c *connection) reachDatabase(ctx context.Context, name func() string) error {
	if err := ctx.Err(); err != nil { // Fail without taking a turn, because a select may have chosen this call at random.
		return err
	}
	p := c.p
	for p.turn(name) {
		o := p.world.logOutage.affecting(p)
		switch {
		case ctx.Err() != nil:
			return ctx.Err()
		case p.stall != nil && p.stall.connection == c:
			p.await(ctx, p.stall.over)
			continue
		case o == nil:
			return nil
		case !o.silent:
			p.logErrors++
			return errLogDown
		}
		p.logErrors++
		p.await(ctx, o.over)
	}
	return errDead
}

// deliverResponse simulates the way of a response back to the process, on which it may be lost. Most responses arrive
// within the turn of their request, which is cheaper to simulate.
func (c *connection) deliverResponse(ctx context.Context, name func() string) error {
	p, w := c.p, c.p.world
	lost := w.faultHappens(w.plan.lostAnswers)
	if lost {
		p.logErrors++
		w.note(p, "loses an answer of the log")
	}
	if w.roundTrip > 0 {
		if err := c.awaitRoundTrips(ctx, name); err != nil {
			return err
		}
	} else if (p.dead() || p.frozen || w.chance(0.1)) && !p.turn(name) {
		return errDead
	}
	if lost {
		return errReset
	}
	return nil
}

// awaitRoundTrips charges the time of the statements that ran in the last turn. As with a real driver, a caller whose
// context ends meanwhile gets an error, although the statements have taken effect.
func (c *connection) awaitRoundTrips(ctx context.Context, name func() string) error {
	p := c.p
	p.sleep(ctx, time.Duration(c.roundTrips)*p.world.roundTrip)
	if !p.turn(name) {
		return errDead
	}
	return ctx.Err()
}

func (c *connection) commit(ctx context.Context, name func() string) error {
	p, w := c.p, c.p.world
	c.inTransaction = false
	if c.wrote && w.faultHappens(2*w.plan.lostAnswers) {
		return c.breakAtCommit()
	}
	if _, err := w.db.run("COMMIT", nil); err != nil {
		return err
	}
	if c.wrote {
		w.readChanges(p)
		w.springTrap(p)
	}
	return c.deliverResponse(ctx, name)
}

// breakAtCommit simulates a connection that breaks during a commit. The transaction commits or rolls back at random,
// and the caller gets the same error in both cases.
func (c *connection) breakAtCommit() error {
	p, w := c.p, c.p.world
	end := pick(w.scheduler, "COMMIT", "ROLLBACK")
	p.logErrors++
	w.note(p, "loses its connection to the log at a commit, which ends in %s", end)
	_, err := w.db.run(end, nil)
	w.readChanges(p)
	return errors.Join(errReset, err)
}

// describeArgs formats the arguments of a statement. It sorts them, because some argument lists come in the random
// order of a map.
func describeArgs(args []driver.NamedValue) string {
	var all []string
	for _, a := range args {
		all = append(all, fmt.Sprint(a.Value))
	}
	slices.Sort(all)
	return strings.Join(all, " ")
}

func (c *connection) ExecContext(ctx context.Context, text string, args []driver.NamedValue) (driver.Result, error) {
	return c.run(ctx, text, args)
}

func (c *connection) QueryContext(ctx context.Context, text string, args []driver.NamedValue) (driver.Rows, error) {
	return c.run(ctx, text, args)
}

func (c *connection) Prepare(text string) (driver.Stmt, error) {
	return statement{c: c, text: text}, nil
}

func (c *connection) Begin() (driver.Tx, error) { return nil, errors.ErrUnsupported }

func (c *connection) Close() (err error) {
	if c.inTransaction {
		_, err = c.run(context.Background(), "ROLLBACK", nil)
	}
	return err
}

type statement struct {
	driver.Stmt // This supplies the methods without a context, which database/sql does not call.
	c           *connection
	text        string
}

func (s statement) Close() error  { return nil }
func (s statement) NumInput() int { return -1 }

func (s statement) ExecContext(ctx context.Context, args []driver.NamedValue) (driver.Result, error) {
	return s.c.run(ctx, s.text, args)
}

func (s statement) QueryContext(ctx context.Context, args []driver.NamedValue) (driver.Rows, error) {
	return s.c.run(ctx, s.text, args)
}
