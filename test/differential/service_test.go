//go:build unix

package differential

// This file is also compiled on its own against earlier releases, so it may use only the API of these releases.

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"io"
	"net/rpc"
	"os"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-sql-driver/mysql"
	_ "github.com/jackc/pgx/v5/stdlib"
	"github.com/stretchr/testify/require"
	_ "modernc.org/sqlite"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/server/servertest"
	"github.com/qiao-tx/qiao/tm"
)

// Service is a user's program with its own coordinator. Another process calls it by net/rpc.
type Service struct {
	client *client.Client
	db     *sql.DB
	logged atomic.Value
}

// Connection says how a Service opens its database.
type Connection struct {
	Driver, DSN string
	MaxOpen     int
}

// Transaction is a global transaction.
type Transaction struct {
	Statements []Statement
	// Explicit runs the statements in a local transaction. Abandoned ends that local transaction by cancelling its
	// context, instead of committing it.
	Explicit, Abandoned bool
	Isolation           sql.IsolationLevel
	// Independent lists statements that run in a separate global transaction, while the local transaction is open.
	Independent []Statement
	Commits     bool
	Timeout     time.Duration
}

// Statement is run with Query or with Exec.
type Statement struct {
	Text  string
	Args  []any
	Query bool
}

// Answer holds the result rows of a query. For other statements, it has one row with the number of affected rows.
type Answer [][]any

// duplex joins two pipes.
type duplex struct {
	io.Reader
	io.WriteCloser
}

// serve serves RPC calls until its standard input ends. It reads requests from standard input, and writes replies to
// file descriptor 3.
func serve(t *testing.T) {
	c, err := client.Open(t.Context(), client.Config{Addresses: []string{servertest.Start(t)}, ApplicationID: "comparison"})
	require.NoError(t, err)
	s, server := &Service{client: c}, rpc.NewServer()
	require.NoError(t, errors.Join(mysql.SetLogger(s), server.Register(s)))
	server.ServeConn(duplex{os.Stdin, os.NewFile(3, "answers")})
	require.NoError(t, c.Close(t.Context()))
}

// Print implements mysql.Logger.
func (s *Service) Print(v ...any) { s.logged.Store(fmt.Sprint(v...)) }

// Logged returns the driver's last message.
func (s *Service) Logged(_ bool, message *string) error {
	*message, _ = s.logged.Load().(string)
	return nil
}

// Open opens the service's database. It must be called before Run.
func (s *Service) Open(c Connection, _ *bool) (err error) {
	s.db, err = datasource.Open(context.Background(), s.client.RM(), datasource.Config{Driver: c.Driver, DSN: c.DSN})
	if err == nil {
		s.db.SetMaxOpenConns(c.MaxOpen)
	}
	return err
}

// Run runs a global transaction, and returns when it has ended.
func (s *Service) Run(tx Transaction, answers *[]Answer) error {
	ctx, cancel := context.WithTimeout(context.Background(), 5*tx.Timeout)
	defer cancel()
	var x string
	intended := errors.New("the case rolls back")
	err := s.client.TM().Run(ctx, tm.Options{Name: "case"}, func(ctx context.Context) (err error) {
		x = xid.FromContext(ctx)
		*answers, err = s.work(ctx, tx)
		if err == nil && !tx.Commits {
			return intended
		}
		return err
	})
	_, unfinished := s.client.TM().Wait(ctx, x)
	if errors.Is(err, intended) {
		return unfinished
	}
	return errors.Join(err, unfinished)
}

func (s *Service) work(ctx context.Context, tx Transaction) ([]Answer, error) {
	ctx, cancel := context.WithTimeout(ctx, tx.Timeout)
	defer cancel()
	if !tx.Explicit {
		return answersOf(ctx, s.db, tx.Statements)
	}
	local, err := s.db.BeginTx(ctx, &sql.TxOptions{Isolation: tx.Isolation})
	if err != nil {
		return nil, err
	}
	answers, err := answersOf(ctx, local, tx.Statements)
	if err != nil {
		return nil, errors.Join(err, local.Rollback())
	}
	if tx.Independent != nil {
		err := s.client.TM().Run(ctx, tm.Options{Name: "independent", Propagation: tm.RequiresNew}, func(ctx context.Context) error {
			_, err := answersOf(ctx, s.db, tx.Independent)
			return err
		})
		if err != nil {
			return nil, errors.Join(err, local.Rollback())
		}
	}
	if tx.Abandoned {
		return answers, nil
	}
	return answers, local.Commit()
}

// executor is a *sql.DB or a *sql.Tx.
type executor interface {
	ExecContext(context.Context, string, ...any) (sql.Result, error)
	QueryContext(context.Context, string, ...any) (*sql.Rows, error)
}

func answersOf(ctx context.Context, on executor, statements []Statement) (answers []Answer, err error) {
	answers = make([]Answer, len(statements))
	for i := 0; i < len(statements) && err == nil; i++ {
		answers[i], err = answerOf(ctx, on, statements[i])
	}
	return answers, err
}

func answerOf(ctx context.Context, on executor, s Statement) (answer Answer, err error) {
	if !s.Query {
		result, err := on.ExecContext(ctx, s.Text, s.Args...)
		if err != nil {
			return nil, err
		}
		n, err := result.RowsAffected()
		return Answer{{n}}, err
	}
	rows, err := on.QueryContext(ctx, s.Text, s.Args...)
	if err != nil {
		return nil, err
	}
	defer rows.Close()
	columns, err := rows.Columns()
	for err == nil && rows.Next() {
		values := make([]any, len(columns))
		targets := make([]any, len(columns))
		for i := range values {
			targets[i] = &values[i]
		}
		err = rows.Scan(targets...)
		for i, value := range values {
			if at, ok := value.(time.Time); ok { // gob would lose the name of its zone
				values[i] = at.String()
			}
		}
		answer = append(answer, values)
	}
	return answer, errors.Join(err, rows.Err())
}
