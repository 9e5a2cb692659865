//go:build linux

package contract

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os/signal"
	"syscall"
	"time"

	_ "github.com/go-sql-driver/mysql"
	_ "github.com/jackc/pgx/v5/stdlib"
	_ "modernc.org/sqlite"

	"github.com/qiao-tx/qiao"
	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/rm/tcc"
	"github.com/qiao-tx/qiao/saga"
	"github.com/qiao-tx/qiao/saga/sagalog"
	"github.com/qiao-tx/qiao/tm"
)

// goService is the contract's Go service, which runs in a child process. It uses Qiao as the manual recommends.
type goService struct {
	config  serviceConfig
	app     *qiao.App
	db, xa  *sql.DB
	action  *tcc.Handle[tccHandlers]
	sagas   *saga.Engine
	clients clients
}

// tccHandlers names the handlers that implement one call of the TCC action.
type tccHandlers struct{ Try, Confirm, Cancel string }

// runGoService serves requests until the process gets SIGTERM.
func runGoService(config string) error {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	s := &goService{clients: clients{byURL: map[string]stub{}}}
	if err := json.Unmarshal([]byte(config), &s.config); err != nil {
		return err
	}
	if err := s.open(context.Background()); err != nil {
		return err
	}
	fmt.Println(readyLine)
	err := s.serve(ctx)
	return errors.Join(err, s.sagas.Close(context.Background()), s.app.Close(context.Background()))
}

func (s *goService) open(ctx context.Context) (err error) {
	cfg := qiao.Config{ApplicationID: s.config.Name, Addresses: s.config.Coordinators}
	if !s.config.Checked {
		cfg.Without = client.CheckedCommits
	}
	s.app, err = qiao.ConnectWith(ctx, cfg)
	if err != nil {
		return err
	}
	s.db, err = s.app.OpenDBWith(ctx, qiao.DBConfig{Driver: s.config.Driver, DSN: s.config.DSN, Counters: s.config.Counters})
	if err != nil {
		return err
	}
	s.db.SetMaxOpenConns(s.config.MaxOpenConns)
	if s.config.XADSN != "" {
		s.xa, err = s.app.OpenDBWith(ctx, qiao.DBConfig{Driver: s.config.Driver, DSN: s.config.XADSN, Mode: datasource.XA})
		if err != nil {
			return err
		}
	}
	s.action, err = tcc.Register(ctx, s.app.Client().RM(), tcc.Action[tccHandlers]{
		Name:    s.config.Name + "-action",
		Try:     func(ctx context.Context, h tccHandlers) error { return s.handle(ctx, h.Try) },
		Confirm: func(ctx context.Context, h tccHandlers) error { return s.handle(ctx, h.Confirm) },
		Cancel:  func(ctx context.Context, h tccHandlers) error { return s.handle(ctx, h.Cancel) },
	})
	if err != nil {
		return err
	}
	s.sagas, err = saga.Open(ctx, saga.Config{Store: sagalog.NewMemory(), Coordinator: s.app.Client().Saga()})
	return err
}

// handle carries out the test's commands for the request with the given id.
func (s *goService) handle(ctx context.Context, id string) error {
	conn, err := net.Dial("tcp", s.config.Director)
	if err != nil {
		return err
	}
	defer conn.Close()
	i := interpreter{goService: s, id: id, commands: json.NewDecoder(conn), responses: json.NewEncoder(conn), lastErr: errDeclined}
	return i.block(ctx, s.db)
}

// interpreter holds the state of one request.
type interpreter struct {
	*goService
	id        string
	commands  *json.Decoder
	responses *json.Encoder
	lastErr   error
}

// block carries out commands until one of them ends the block.
func (i *interpreter) block(ctx context.Context, db statements) error {
	r := response{Entered: i.id, XID: xid.FromContext(ctx)}
	for {
		if err := i.responses.Encode(r); err != nil {
			return err
		}
		var c command
		if err := i.commands.Decode(&c); err != nil {
			return err
		}
		switch c.Op {
		case opReturn:
			return nil
		case opDecline:
			return errDeclined
		case opRethrow:
			return i.lastErr
		}
		value, err := i.perform(ctx, db, c)
		r = response{Value: value}
		if err != nil {
			i.lastErr = err
			r = failedResponse(err)
		}
	}
}

func (i *interpreter) perform(ctx context.Context, db statements, c command) (value int64, err error) {
	for n, arg := range c.Args {
		if number, ok := arg.(float64); ok {
			c.Args[n] = int64(number)
		}
	}
	block := func(ctx context.Context) error { return i.block(ctx, db) }
	switch c.Op {
	case opExec:
		return execute(ctx, db, i.config.Driver, c.SQL, c.Args)
	case opQuery:
		return querySum(ctx, db, i.config.Driver, c.SQL, c.Args)
	case opCall:
		err = i.call(ctx, c.URL, c.ID)
	case opStartCall:
		go func() { _ = i.call(ctx, c.URL, c.ID) }() // the scenario is about code that ignores the result
	case opStartTask:
		err = tm.Go(ctx, func(ctx context.Context) error { return i.handle(ctx, c.ID) })
	case opTry:
		err = i.action.Try(ctx, tccHandlers{c.Args[0].(string), c.Args[1].(string), c.Args[2].(string)})
	case opGlobal:
		err = i.app.RunWith(ctx, optionsOf(c), block)
	case opOnce:
		err = i.runOnce(ctx, c, block)
	case opLocal, opReadOnly:
		err = i.inLocalTransaction(ctx, &sql.TxOptions{ReadOnly: c.Op == opReadOnly})
	case opIgnoreCancel:
		err = block(context.WithoutCancel(ctx))
	case opLoseContext:
		err = block(context.Background())
	case opAllowDirty:
		err = block(datasource.AllowDirty(ctx))
	case opAllowLocal:
		err = block(qiao.AllowLocal(ctx))
	case opSuspend:
		outside, _ := tm.Suspend(ctx)
		err = block(outside)
	case opForge:
		err = block(xid.WithBranchType(xid.NewContext(ctx, c.XID), c.BranchType))
	case opXA:
		err = i.block(ctx, i.xa)
	case opSagaStep:
		err = i.inSagaStep(ctx, block, c.ID)
	default:
		err = fmt.Errorf("the Go service has no operation %q", c.Op)
	}
	return 0, err
}

func optionsOf(c command) qiao.Options {
	o := qiao.Options{Name: c.Name, Timeout: time.Duration(c.TimeoutMillis) * time.Millisecond, Retries: c.Retries, RepeatableRead: c.Repeatable}
	if c.RequiresNew {
		o.Propagation = tm.RequiresNew
	}
	return o
}

func (i *interpreter) runOnce(ctx context.Context, c command, fn func(context.Context) error) error {
	once, err := qiao.SetupOnceWith[bool](ctx, i.app, i.db, qiao.OnceConfig{Options: optionsOf(c)})
	if err != nil {
		return err
	}
	_, err = once.RunWith(ctx, c.Key, c.Fingerprint, func(ctx context.Context) (bool, error) { return true, fn(ctx) })
	return err
}

func (i *interpreter) inLocalTransaction(ctx context.Context, opts *sql.TxOptions) error {
	tx, err := i.db.BeginTx(ctx, opts)
	if err != nil {
		return err
	}
	defer tx.Rollback()
	if err := i.block(ctx, tx); err != nil {
		return err
	}
	return tx.Commit()
}

// inSagaStep runs fn as the only step of a saga. If fn fails, the step reports that it has done nothing.
func (i *interpreter) inSagaStep(ctx context.Context, fn func(context.Context) error, compensation string) error {
	undo := func(ctx context.Context, _ int) error {
		if compensation == "" {
			return nil
		}
		return i.handle(ctx, compensation)
	}
	step := func(ctx context.Context) (int, error) {
		if err := fn(ctx); err != nil {
			return 0, saga.NotDone(err)
		}
		return 0, nil
	}
	definition := saga.Code("saga-"+i.id, "1", func(c *saga.Context, _ int) (int, error) {
		return saga.Step(c, "step", step, undo)
	})
	if err := i.sagas.Register(ctx, definition); err != nil {
		return err
	}
	_, err := definition.Run(ctx, i.sagas, 0, saga.StartOptions{})
	return err
}
