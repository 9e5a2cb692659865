//go:build linux

package faults

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"fmt"
	"net/http"

	"github.com/go-sql-driver/mysql"
	"github.com/jackc/pgx/v5/stdlib"
	"modernc.org/sqlite"

	qiaohttp "github.com/qiao-tx/qiao/client/http"
	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/rm"
	"github.com/qiao-tx/qiao/rm/compensation"
	"github.com/qiao-tx/qiao/rm/tcc"
	"github.com/qiao-tx/qiao/rm/tcc/fence"
)

// These are the steps of a resource manager. If phase two has a local commit, it is the second local commit that the
// process reaches.
const (
	beforeQueueing    = "before a restarted statement queues"
	afterReserve      = "after the rows are reserved"
	beforeRegister    = "before the branch is registered"
	afterRegister     = "after the branch is registered"
	beforeLocalCommit = "before the local commit"
	afterLocalCommit  = "after the local commit"
	orderReceived     = "before the order is carried out"
	orderDone         = "before the order is answered"
)

// Modes of a branch.
const (
	modeAT   = "AT"
	modeTCC  = "TCC"
	modeXA   = "XA"
	modeCall = "saga annotation" // a call with a compensation
	// modeMixed uses a different mode on each side.
	modeMixed = "mixed"
)

// move changes the balance of an account.
type move struct {
	Transfer int64
	Mode     string
	Account  int64
	Amount   int64
}

// participant is the process of a resource manager, with one database. It changes the database through AT, a TCC
// action, a call with a compensation, or XA if the database supports that. The TCC action and the call use the fence.
type participant struct {
	at, xa *sql.DB
	tcc    *tcc.Handle[move]
	call   *compensation.Handle[move, struct{}]
}

func newParticipant(ctx context.Context, c rm.Coordinator, cfg roleConfig, steps *failpoints) (http.Handler, error) {
	var inner driver.Connector
	var err error
	switch cfg.Driver {
	case "mysql":
		inner, err = mysql.MySQLDriver{}.OpenConnector(cfg.DSN)
	case "pgx":
		inner, err = stdlib.GetDefaultDriver().(driver.DriverContext).OpenConnector(cfg.DSN)
	default:
		inner = sqliteConnector{cfg.DSN}
	}
	if err != nil {
		return nil, err
	}
	inner = steppingConnector{inner, steps}
	coordinator := steppingCoordinator{c, steps, cfg.Silent}
	protected, err := datasource.Wrap(ctx, coordinator, inner, datasource.Config{Driver: cfg.Driver, DSN: cfg.DSN, BusyWait: patience, LockWait: patience})
	if err != nil {
		return nil, err
	}
	p := &participant{at: sql.OpenDB(protected)}
	p.at.SetMaxOpenConns(16)
	if cfg.Driver != "sqlite" {
		prepared, err := datasource.Wrap(ctx, coordinator, inner, datasource.Config{Driver: cfg.Driver, DSN: cfg.DSN, Mode: datasource.XA})
		if err != nil {
			return nil, err
		}
		p.xa = sql.OpenDB(prepared)
		p.xa.SetMaxOpenConns(16)
	}
	if cfg.Driver == "pgx" { // XA only, because the other modes' statements are written for MySQL and SQLite
		return qiaohttp.Middleware(jsonHandler(p.move), qiaohttp.Config{}), nil
	}
	plain := sql.OpenDB(inner)
	plain.SetMaxOpenConns(16)
	records, err := fence.New(plain, "")
	if err != nil {
		return nil, err
	}
	p.tcc, err = tcc.Register(ctx, coordinator, reservation("move-"+cfg.Name, records))
	if err != nil {
		return nil, err
	}
	p.call, err = compensation.Register(ctx, coordinator, booking(callPrefix+cfg.Name, records))
	if err != nil {
		return nil, err
	}
	return qiaohttp.Middleware(jsonHandler(p.move), qiaohttp.Config{}), nil
}

func (p *participant) move(ctx context.Context, m move) (struct{}, error) {
	switch m.Mode {
	case modeTCC:
		return struct{}{}, p.tcc.Try(ctx, m)
	case modeCall:
		return p.call.Call(ctx, m)
	}
	pool := p.at
	if m.Mode == modeXA {
		pool = p.xa
	}
	return struct{}{}, moveRows(ctx, pool, m)
}

// moveRows changes two tables in one local transaction. AT can undo that transaction later, and XA keeps it prepared.
func moveRows(ctx context.Context, pool *sql.DB, m move) error {
	tx, err := pool.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	defer func() { _ = tx.Rollback() }() // does nothing after Commit
	if _, err := tx.ExecContext(ctx, fmt.Sprintf("UPDATE account SET balance = balance + %d WHERE id = %d", m.Amount, m.Account)); err != nil {
		return err
	}
	if _, err := tx.ExecContext(ctx, fmt.Sprintf("INSERT INTO ledger (transfer, account, amount) VALUES (%d, %d, %d)", m.Transfer, m.Account, m.Amount)); err != nil {
		return err
	}
	return tx.Commit()
}

// callPrefix is the prefix of the names of calls with a compensation. Their records stay in the fence table unless the
// call is compensated.
const callPrefix = "book-"

// booking returns an action that makes the change of moveRows immediately, with a compensation that undoes it.
func booking(name string, records *fence.Fence) compensation.Action[move, struct{}] {
	return fence.GuardCall(records, fence.Call[move, struct{}]{
		Name: name,
		Call: func(ctx context.Context, tx *sql.Tx, m move) (struct{}, error) {
			if err := execute(ctx, tx, "UPDATE account SET balance = balance + ? WHERE id = ?", m.Amount, m.Account); err != nil {
				return struct{}{}, err
			}
			return struct{}{}, execute(ctx, tx, "INSERT INTO ledger (transfer, account, amount) VALUES (?, ?, ?)", m.Transfer, m.Account, m.Amount)
		},
		Compensate: func(ctx context.Context, tx *sql.Tx, m move) error {
			if err := execute(ctx, tx, "UPDATE account SET balance = balance - ? WHERE id = ?", m.Amount, m.Account); err != nil {
				return err
			}
			return execute(ctx, tx, "DELETE FROM ledger WHERE transfer = ?", m.Transfer)
		},
	})
}

// reservation returns a TCC action that makes the change of moveRows in two steps. Try marks the amount as pending, and
// Confirm books it.
func reservation(name string, records *fence.Fence) tcc.Action[move] {
	return fence.Guard(records, fence.Action[move]{
		Name: name,
		Try: func(ctx context.Context, tx *sql.Tx, m move) error {
			return execute(ctx, tx, "UPDATE account SET pending = pending + ? WHERE id = ?", m.Amount, m.Account)
		},
		Confirm: func(ctx context.Context, tx *sql.Tx, m move) error {
			if err := execute(ctx, tx, "UPDATE account SET balance = balance + ?, pending = pending - ? WHERE id = ?", m.Amount, m.Amount, m.Account); err != nil {
				return err
			}
			return execute(ctx, tx, "INSERT INTO ledger (transfer, account, amount) VALUES (?, ?, ?)", m.Transfer, m.Account, m.Amount)
		},
		Cancel: func(ctx context.Context, tx *sql.Tx, m move) error {
			return execute(ctx, tx, "UPDATE account SET pending = pending - ? WHERE id = ?", m.Amount, m.Account)
		},
	})
}

func execute(ctx context.Context, tx *sql.Tx, query string, args ...any) error {
	_, err := tx.ExecContext(ctx, query, args...)
	return err
}

// steppingCoordinator reports the steps before and after each reservation and registration. For the resources that are
// registered through it, it also reports the steps around each phase-two request.
type steppingCoordinator struct {
	rm.Coordinator
	steps  *failpoints
	silent bool
}

func (c steppingCoordinator) Unwrap() rm.Coordinator { return c.Coordinator }

func (c steppingCoordinator) ReserveLocks(ctx context.Context, r rm.Reservation) error {
	if r.Wait > 0 && !r.HoldsLocks {
		c.steps.reach(beforeQueueing)
	}
	err := c.Coordinator.(rm.LockReserver).ReserveLocks(ctx, r)
	if err == nil {
		c.steps.reach(afterReserve)
	}
	return err
}

func (c steppingCoordinator) ReleaseLocks(ctx context.Context, r rm.Reservation) {
	c.Coordinator.(rm.LockReserver).ReleaseLocks(ctx, r)
}

func (c steppingCoordinator) RegisterBranch(ctx context.Context, r rm.Registration) (int64, error) {
	c.steps.reach(beforeRegister)
	id, err := c.Coordinator.RegisterBranch(ctx, r)
	if err == nil {
		c.steps.reach(afterRegister)
	}
	return id, err
}

func (c steppingCoordinator) RegisterResource(ctx context.Context, r rm.Resource) error {
	return c.Coordinator.RegisterResource(ctx, steppingResource{r, c.steps, c.silent && r.BranchType() == protocol.TypeTCC})
}

type steppingResource struct {
	rm.Resource
	steps  *failpoints
	silent bool
}

func (r steppingResource) Commit(ctx context.Context, b rm.Branch) (protocol.BranchStatus, error) {
	return r.step(ctx, b, r.Resource.Commit)
}

func (r steppingResource) Rollback(ctx context.Context, b rm.Branch) (protocol.BranchStatus, error) {
	return r.step(ctx, b, r.Resource.Rollback)
}

func (r steppingResource) step(ctx context.Context, b rm.Branch, obey func(context.Context, rm.Branch) (protocol.BranchStatus, error)) (protocol.BranchStatus, error) {
	if r.silent {
		select {} // until the process is killed
	}
	r.steps.reach(orderReceived)
	status, err := obey(ctx, b)
	if err != nil {
		return status, fmt.Errorf("as the process under test sees it: %w", err)
	}
	r.steps.reach(orderDone)
	return status, nil
}

// sqliteConnector is a driver.Connector for SQLite, whose driver does not provide one.
type sqliteConnector struct{ dsn string }

func (c sqliteConnector) Connect(context.Context) (driver.Conn, error) { return c.Driver().Open(c.dsn) }
func (c sqliteConnector) Driver() driver.Driver                        { return &sqlite.Driver{} }
