// Package exectest runs transcripts of AT's executor against a scripted database and a scripted coordinator. The
// parser, the planner, the dialects and the executor are the real ones. Time is virtual, so waits cost nothing.
//
// A transcript file begins with the directive "schema", whose input is DDL in SQLite's syntax. Each further directive
// is one story, which starts with a new data source:
//
//	mysql tx=first
//	UPDATE stock SET n = n - ? WHERE id = ? -- args: 3 5
//	> FOR UPDATE => 5 10
//	> UPDATE stock => affected 1
//	> FOR UPDATE => 5 7
//	----
//
// The command names the database: mysql, mariadb, postgres (version 17), postgres18 or sqlite. The input has the
// application's statements, one on each line, and the replies.
//
// # Replies
//
// "> TEXT => REPLY" answers the next request whose line in the output contains TEXT. These replies are used in order,
// and the test fails if one is left over. ">> TEXT => REPLY" answers all matching requests that get no other reply.
// Without a reply, the database returns no rows, and the coordinator reports that the rows are free and have long had
// only committed values.
//
//	5 10 | 6 NULL          two rows; PostgreSQL's RETURNING adds the table's OID, which is 100, and the row's xmax
//	none                   no rows
//	affected 2 id 7        the count of affected rows, and optionally the last insert ID
//	error 1062 TEXT        an error with MySQL's number, PostgreSQL's SQLSTATE or SQLite's result code
//	undo stock 5 10 -> 5 7 another transaction's undo record; leave one side empty for an INSERT or a DELETE
//	free, held             the coordinator reports no conflict, or that the transaction "other" holds the rows
//	rolling-back, deadlock the holder is rolling back, or is waiting for this transaction
//	dirty, unknown         the rows are free, but were just rolled back, or the coordinator does not know their past
//	open, committed, undone   the rows are free, and a branch of "other" in this state has changed the tables
//	queue                  the coordinator advises a query to reserve its rows
//	unreachable            the request to the coordinator fails
//
// # Options
//
//	tx=first, tx=later     run in an explicit transaction, as its first statement or after others; it ends with COMMIT
//	isolation=LEVEL        read-committed or repeatable-read, in place of the server's default
//	pipelined              let statements share a round trip
//	batch                  send the statements as one pgx batch
//	locks-only             respect global locks outside of a global transaction
//	reads=MODE             lock (the setting LockReads), or unprotected (without the safeguard CommittedReads)
//	untracked              use a coordinator that does not track reads, so that queries lock their rows
//	found-rows             make MySQL count matched rows instead of changed rows
//	counter=TABLE          declare the table's column n as a counter
//	partitioned=TABLE, policies=TABLE   give a PostgreSQL table partitions, or row-level security
//
// # Output
//
// Each request is printed with its receiver: "db" (the application's connection), "side", "spare" or "tc" (the
// coordinator). "db+" shares the round trip of the previous request. "app" shows the result that the application gets,
// and "undo" shows the images in the undo record. Reads of the catalogue, schema probes, and BEGIN and COMMIT on side
// connections are not part of a transcript. "LIMIT ∞" stands for the largest limit, which overrides a session's default.
package exectest

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"log/slog"
	"runtime/debug"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/datadriven"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource/internal/capability"
	"github.com/qiao-tx/qiao/datasource/internal/exec"
	"github.com/qiao-tx/qiao/datasource/internal/poolwatch"
	"github.com/qiao-tx/qiao/datasource/internal/sidepool"
	"github.com/qiao-tx/qiao/datasource/internal/undolog"
	"github.com/qiao-tx/qiao/datasource/wrap"
	"github.com/qiao-tx/qiao/internal/errdoc"
	"github.com/qiao-tx/qiao/internal/hazard"
	"github.com/qiao-tx/qiao/protocol/xid"
)

// Run checks the transcripts in dir. With the flag -rewrite, it updates their expected output instead.
func Run(t *testing.T, dir string) {
	datadriven.Walk(t, dir, func(t *testing.T, path string) {
		var ddl string
		datadriven.RunTest(t, path, func(t *testing.T, d *datadriven.TestData) (output string) {
			if d.Cmd == "schema" {
				ddl = d.Input
				return ""
			}
			synctest.Test(t, func(t *testing.T) { output = tell(t, d, ddl) })
			return output
		})
	})
}

// story holds the state of one directive.
type story struct {
	script
	t       *testing.T
	options map[string]string
	catalog *catalog
	source  *exec.Source
	// remembersReads is true once a query has sent the coordinator values to remember.
	remembersReads bool
}

func (s *story) has(option string) bool {
	_, ok := s.options[option]
	return ok
}

// tell runs one story, and returns its output.
func tell(t *testing.T, d *datadriven.TestData, ddl string) string {
	s := &story{t: t, options: map[string]string{}}
	for _, arg := range d.CmdArgs {
		require.Contains(t, []string{"tx", "isolation", "pipelined", "batch", "locks-only", "reads", "untracked", "found-rows",
			"counter", "partitioned", "policies"}, arg.Key, d.Pos)
		s.options[arg.Key] = strings.Join(arg.Vals, "")
	}
	s.open(d.Cmd, ddl)
	statements := s.load(d.Input)
	defer func() { // A row with too few columns makes the executor panic. Show which request got that row.
		failure := recover()
		if failure != nil {
			t.Errorf("%s: %v, after:\n%s%s", d.Pos, failure, s.output(), debug.Stack())
		}
	}()

	ctx := hazard.NewContext(t.Context(), &hazard.Client{Logger: s.source.Warnings})
	if !s.has("locks-only") {
		ctx = xid.NewContext(ctx, "this")
	}
	s.runApplication(ctx, statements)
	synctest.Wait()
	if len(s.replies) > 0 {
		t.Errorf("%s: no request has used the reply %q:\n%s", d.Pos, s.replies[0], s.output())
	}
	return s.output()
}

// open creates the data source as package at does. The requests that it sends are not printed.
func (s *story) open(database, ddl string) {
	t := s.t
	d := s.newDialect(database, ddl)
	tc := coordinator{story: s}
	reads := s.options["reads"]
	require.Contains(t, []string{"", "lock", "unprotected"}, reads)
	s.source = &exec.Source{Config: exec.Config{
		ResourceID: "shop", Dialect: d, Coordinator: tc, Optional: capability.Of(tc), Watch: new(poolwatch.Watch),
		Side: sidepool.New(sideConnection{story: s}, d, sidepool.Options{AsApplication: true}),
		Log:  slog.New(slog.DiscardHandler), Warnings: slog.New(warnings{slog.DiscardHandler, s}),
		LockWait: 4 * time.Second, QueueWait: 4 * time.Second, HoldWait: 300 * time.Millisecond, LockPoll: 100 * time.Millisecond,
		Pipelining: s.has("pipelined") || s.has("batch"), GlobalLocks: s.has("locks-only"),
		LockReads: reads == "lock", CommittedReads: reads != "unprotected",
		OnlyAT: true, // keeps the advice to use XA out of every refusal
	}}
	t.Cleanup(func() { require.NoError(t, s.source.Side.Close()) })

	s.load(s.serverFacts(database))
	_, err := d.Open(t.Context(), connection{story: s}, "shop")
	require.NoError(t, err)
	s.source.UndoLog, err = undolog.Open(t.Context(), s.source.Side, d, undolog.Options{Compressor: "none"})
	require.NoError(t, err)
	t.Cleanup(s.source.UndoLog.Close)
	_, err = s.source.CountsFound(t.Context()) // cached from now on; the trial has a random key
	require.NoError(t, err)
	s.lines = nil
}

// runApplication runs the statements as an application would, through the calls that an adapter makes.
func (s *story) runApplication(ctx context.Context, statements []exec.Request) {
	conn := s.source.NewConn(connection{story: s, name: "db"})
	if s.has("tx") {
		var options exec.TxOptions
		if s.options["isolation"] == "read-committed" {
			options.Isolation = sql.LevelReadCommitted
		}
		tx, err := conn.Begin(ctx, options)
		require.NoError(s.t, err)
		if s.options["tx"] == "later" {
			require.NoError(s.t, tx.Expose(ctx)) // the transaction cannot restart from here on
		}
		defer func() { s.printCommit(tx.Commit(ctx)) }()
	}
	for _, statement := range statements {
		scope, err := conn.Enter(ctx, statement.SQL)
		require.NoError(s.t, err)
		if s.has("batch") {
			results, err := conn.ExecuteBatch(ctx, scope, statements)
			s.printResults(results, err)
			return
		}
		result, err := conn.Execute(ctx, scope, statement)
		if err != nil {
			s.printResults(nil, err)
			continue
		}
		s.printResults([]exec.Result{result}, nil)
	}
}

func (s *story) printResults(results []exec.Result, err error) {
	for _, result := range results {
		if rows, ok := result.Rows.(*resultRows); ok {
			s.print("app", "rows: "+formatRows(*rows))
			continue
		}
		count, err := result.RowsAffected()
		require.NoError(s.t, err)
		text := fmt.Sprint("affected ", count)
		id, err := result.LastInsertId()
		if err == nil && id != 0 {
			text += fmt.Sprint(" id ", id)
		}
		s.print("app", text)
	}
	if err != nil {
		s.print("app", "error: "+errdoc.Strip(err.Error()))
	}
}

func (s *story) printCommit(err error) {
	if errors.Is(err, wrap.ErrMustRollBack) { // the rest of the message repeats the statement's error
		err = wrap.ErrMustRollBack
	}
	if err != nil {
		s.print("app", "COMMIT fails: "+errdoc.Strip(err.Error()))
	}
}

// warnings is a slog.Handler that prints messages with their reasons, and leaves out the lengthy remedies.
type warnings struct {
	slog.Handler
	story *story
}

func (warnings) Enabled(context.Context, slog.Level) bool { return true }

func (w warnings) Handle(_ context.Context, r slog.Record) error {
	text := r.Message
	r.Attrs(func(a slog.Attr) bool {
		if a.Key == "reason" || a.Key == "cause" {
			text += ": " + a.Value.String()
		}
		return true
	})
	w.story.print("warn", errdoc.Strip(text))
	return nil
}
