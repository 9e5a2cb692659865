package http_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	nethttp "net/http"
	"net/http/httptest"
	"regexp"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	_ "modernc.org/sqlite"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/client/carry"
	qiaohttp "github.com/qiao-tx/qiao/client/http"
	"github.com/qiao-tx/qiao/client/internal/carrytest"
	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/rm/tcc"
	"github.com/qiao-tx/qiao/tm"
)

// ledger is a test application with a single operation, which adds an entry.
type ledger struct {
	app     *client.Client
	address string // the coordinator's address
	db      *sql.DB
	add     carrytest.Func
	entries func() int64
	hazard  atomic.Value // the kind of the last hazard that was logged
	// logged receives a value when a hazard is logged.
	logged chan struct{}
}

var loggedKind = regexp.MustCompile(`kind=(\S+)`)

func (l *ledger) Write(line []byte) (int, error) {
	if m := loggedKind.FindSubmatch(line); m != nil {
		l.hazard.Store(string(m[1]))
		select {
		case l.logged <- struct{}{}:
		default:
		}
	}
	return len(line), nil
}

// openLedger opens a ledger whose client has the safeguard CheckedCommits only if checked is true.
func openLedger(t *testing.T, mode string, checked bool) *ledger {
	var settings client.Config
	if !checked {
		settings.Without = client.CheckedCommits
	}
	l := &ledger{logged: make(chan struct{}, 1)}
	l.hazard.Store("")
	cfg := datasource.Config{Driver: "sqlite", DSN: testenv.SQLite(t)}
	if mode == "LockReads" {
		mode = "AT"
		cfg.Isolation = datasource.LockReads
	}
	if mode == "XA" {
		cfg = datasource.Config{Driver: "mysql", DSN: testenv.MariaDB(t), Mode: datasource.XA}
	}
	var err error
	l.address = startCoordinator(t)
	settings.Addresses = []string{l.address}
	settings.ApplicationID = "ledger"
	settings.Logger = slog.New(slog.NewTextHandler(l, nil))
	l.app, err = client.Open(t.Context(), settings)
	require.NoError(t, err)
	t.Cleanup(func() { assert.NoError(t, l.app.Close(context.Background())) })
	var n atomic.Int64
	if mode == "TCC" {
		by := func(d int64) func(context.Context, struct{}) error {
			return func(context.Context, struct{}) error { n.Add(d); return nil }
		}
		action, err := tcc.Register(t.Context(), l.app.RM(), tcc.Action[struct{}]{Name: "add", Try: by(1), Confirm: by(0), Cancel: by(-1)})
		require.NoError(t, err)
		l.add = func(ctx context.Context) error { return action.Try(ctx, struct{}{}) }
		l.entries = n.Load
		return l
	}
	plain, err := sql.Open(cfg.Driver, cfg.DSN)
	require.NoError(t, err)
	_, err = plain.Exec("CREATE TABLE entry (id BIGINT NOT NULL PRIMARY KEY, state VARCHAR(10))")
	require.NoError(t, err)
	if mode == "AT" {
		require.NoError(t, datasource.CreateUndoTable(t.Context(), plain, datasource.SQLite))
	}
	db, err := datasource.Open(t.Context(), l.app.RM(), cfg)
	require.NoError(t, err)
	t.Cleanup(func() { assert.NoError(t, errors.Join(db.Close(), plain.Close())) })
	l.db = db
	l.add = func(ctx context.Context) error {
		_, err := db.ExecContext(ctx, "INSERT INTO entry (id) VALUES (?)", n.Add(1))
		return err
	}
	l.entries = func() (count int64) {
		assert.NoError(t, plain.QueryRow("SELECT COUNT(*) FROM entry").Scan(&count))
		return count
	}
	return l
}

// scenario is a flow of calls that commits the given number of entries. If it has a hazard, it must fail and leave no
// entries. Only an orphan is committed by a transaction that is not checked.
type scenario struct {
	entries         int64
	hazard, refusal string
	flow            func(t *testing.T, add carrytest.Func) carrytest.Func
}

func (s scenario) run(t *testing.T, mode string) {
	for _, checked := range []bool{false, true} {
		t.Run(fmt.Sprint(mode, " checked=", checked), func(t *testing.T) {
			l := openLedger(t, mode, checked)
			want := s.entries
			err := l.app.TM().Run(t.Context(), tm.Options{Name: "flow"}, s.flow(t, l.add))
			if s.hazard != "" && (checked || s.hazard != "orphan-branch") {
				require.ErrorContains(t, err, s.refusal)
				want = 0
			} else {
				require.NoError(t, err)
			}
			hazard := s.hazard
			if errors.Is(err, tm.ErrMismatch) {
				hazard = "refused-commit"
			}
			assert.Equal(t, hazard, l.hazard.Load())
			require.Eventually(t, func() bool { return l.entries() == want }, time.Minute, time.Millisecond)
		})
	}
}

// losingFirstReply returns a handler that runs fn. After the first run, it breaks the connection instead of replying.
func losingFirstReply(fn carrytest.Func) nethttp.HandlerFunc {
	var lost atomic.Bool
	return handle(func(ctx context.Context) error {
		err := fn(ctx)
		if !lost.Swap(true) {
			panic(nethttp.ErrAbortHandler)
		}
		return err
	}, "ok")
}

func TestCheckedTransactions(t *testing.T) {
	type fn = carrytest.Func
	service := func(t *testing.T, f fn) string { return listen(t, joined(handle(f, "ok"))) }
	threeHops := func(last nethttp.RoundTripper) func(*testing.T, fn) fn {
		return func(t *testing.T, add fn) fn {
			return put(ours, service(t, put(ours, service(t, put(last, service(t, add))))))
		}
	}
	const orphan = "orphan-branch"
	mismatch := tm.ErrMismatch.Error()
	for name, s := range map[string]scenario{
		"three hops":         {1, "", "", threeHops(ours)},
		"third hop repeated": {2, orphan, mismatch, threeHops(&qiaohttp.Transport{Base: twice(nethttp.DefaultTransport)})},
		"lost reply and fallback": {2, orphan, mismatch, func(t *testing.T, add fn) fn {
			call := put(ours, listen(t, joined(losingFirstReply(add))))
			return func(ctx context.Context) error {
				assert.Error(t, call(ctx))
				return add(ctx)
			}
		}},
		"middle without receipts": {1, "", "", func(t *testing.T, add fn) fn { return put(ours, listen(t, forwardTo(service(t, add)))) }},
		"202 without work": {0, "early-reply", "tm.Go", func(t *testing.T, _ fn) fn {
			return put(ours, listen(t, joined(func(w nethttp.ResponseWriter, _ *nethttp.Request) { w.WriteHeader(202) })))
		}},
		"202 with tm.Go": {1, "", "", func(t *testing.T, add fn) fn {
			return put(ours, listen(t, joined(func(w nethttp.ResponseWriter, r *nethttp.Request) {
				w.WriteHeader(202)
				assert.NoError(t, tm.Go(r.Context(), add))
			})))
		}},
	} {
		t.Run(name, func(t *testing.T) {
			for _, mode := range []string{"AT", "XA", "TCC"} {
				s.run(t, mode)
			}
		})
	}
}

// From about the tenth hop on, a call has the same path as its caller. A repeated call must still be detected.
func TestALongChain(t *testing.T) {
	chain := func(last nethttp.RoundTripper) func(*testing.T, carrytest.Func) carrytest.Func {
		return func(t *testing.T, add carrytest.Func) carrytest.Func {
			call := put(last, listen(t, joined(handle(add, "ok"))))
			for range 79 {
				next := call
				call = put(ours, listen(t, joined(handle(func(ctx context.Context) error { return errors.Join(add(ctx), next(ctx)) }, "ok"))))
			}
			return call
		}
	}
	scenario{80, "", "", chain(ours)}.run(t, "TCC")
	repeating := &qiaohttp.Transport{Base: twice(nethttp.DefaultTransport)}
	scenario{81, "orphan-branch", tm.ErrMismatch.Error(), chain(repeating)}.run(t, "TCC")
}

func get(via nethttp.RoundTripper, url string) carrytest.Func {
	return put(roundTripper(func(r *nethttp.Request) (*nethttp.Response, error) {
		r = r.Clone(r.Context())
		r.Method = nethttp.MethodGet
		return via.RoundTrip(r)
	}), url)
}

func TestAReadMayAnswerThatAJobIsStillRunning(t *testing.T) {
	scenario{0, "", "", func(t *testing.T, _ carrytest.Func) carrytest.Func {
		return get(ours, listen(t, joined(func(w nethttp.ResponseWriter, _ *nethttp.Request) { w.WriteHeader(202) })))
	}}.run(t, "TCC")
}

// caching returns a handler that replies to all requests with the first reply of next.
func caching(next nethttp.Handler) nethttp.HandlerFunc {
	first := httptest.NewRecorder()
	var once sync.Once
	return func(w nethttp.ResponseWriter, r *nethttp.Request) {
		once.Do(func() { next.ServeHTTP(first, r) })
		maps.Copy(w.Header(), first.Header())
		_, _ = w.Write(first.Body.Bytes())
	}
}

func TestOnlyAReadMayComeFromACache(t *testing.T) {
	l := openLedger(t, "TCC", true)
	demanding := &qiaohttp.Transport{RequireReceipt: true}
	cached := func() string {
		return listen(t, caching(joined(handle(func(context.Context) error { return nil }, "ok"))))
	}

	read := get(demanding, cached())
	require.NoError(t, l.app.TM().Run(t.Context(), tm.Options{}, read), "a miss")
	require.NoError(t, l.app.TM().Run(t.Context(), tm.Options{}, read), "a hit")
	require.Empty(t, l.hazard.Load())

	write := put(demanding, cached())
	require.NoError(t, l.app.TM().Run(t.Context(), tm.Options{}, write))
	require.ErrorIs(t, l.app.TM().Run(t.Context(), tm.Options{}, write), carry.ErrNoReceipt)

	withoutMiddleware := get(demanding, listen(t, handle(func(context.Context) error { return nil }, "ok")))
	require.ErrorIs(t, l.app.TM().Run(t.Context(), tm.Options{}, withoutMiddleware), carry.ErrNoReceipt)
}

func TestOnlyAWriteJustifiesStatus202(t *testing.T) {
	for _, mode := range []string{"AT", "LockReads"} {
		l := openLedger(t, mode, true)
		require.NoError(t, l.add(datasource.AllowLocal(t.Context())))
		for statement, refused := range map[string]bool{"SELECT id FROM entry WHERE id = 1": true, "DELETE FROM entry WHERE id > 5": false} {
			err := l.app.TM().Run(t.Context(), tm.Options{}, put(ours, listen(t, joined(func(w nethttp.ResponseWriter, r *nethttp.Request) {
				_, err := l.db.ExecContext(r.Context(), statement)
				assert.NoError(t, err)
				w.WriteHeader(202)
			}))))
			assert.Equal(t, refused, err != nil, "%s, %s: %v", mode, statement, err)
		}
	}
}

func TestARepeatedCallThatOnlyReadsCommits(t *testing.T) {
	for _, mode := range []string{"AT", "LockReads", "XA"} {
		l := openLedger(t, mode, true)
		require.NoError(t, l.add(datasource.AllowLocal(t.Context())))
		read := func(ctx context.Context) error {
			tx, err := l.db.BeginTx(ctx, nil)
			if err != nil {
				return err
			}
			const query = "SELECT id FROM entry"
			return errors.Join(tx.QueryRowContext(ctx, query).Scan(new(int)), tx.Commit(), l.db.QueryRowContext(ctx, query).Scan(new(int)))
		}
		call := put(&qiaohttp.Transport{Base: twice(nethttp.DefaultTransport)}, listen(t, joined(handle(read, "ok"))))
		assert.NoError(t, l.app.TM().Run(t.Context(), tm.Options{}, call), mode)
	}
}

func TestAFailedCallIsAnOrphanOnlyIfItsXABranchWrote(t *testing.T) {
	for statement, hazard := range map[string]string{
		"SELECT id FROM entry": "", "SELECT id FROM entry FOR UPDATE": "", "INSERT INTO entry (id) VALUES (7)": "orphan-branch",
	} {
		l := openLedger(t, "XA", false)
		call := put(ours, listen(t, joined(func(w nethttp.ResponseWriter, r *nethttp.Request) {
			tx, err := l.db.BeginTx(r.Context(), nil)
			if assert.NoError(t, err) {
				_, err = tx.Exec(statement)
				assert.NoError(t, errors.Join(err, tx.Commit()))
			}
			nethttp.NotFound(w, r)
		})))
		require.NoError(t, l.app.TM().Run(t.Context(), tm.Options{}, func(ctx context.Context) error {
			assert.ErrorContains(t, call(ctx), "404")
			return nil
		}))
		assert.Equal(t, hazard, l.hazard.Load(), statement)
	}
}

// Seata's client sends the transaction with every call, also with those that are meant to outlast it.
func TestSeatasCallerGetsStatus202(t *testing.T) {
	request := httptest.NewRequest(nethttp.MethodPost, "/export", nil)
	request.Header.Set(xid.Key, "127.0.0.1:8091:42")
	ctx, reports := collectHazards(t.Context())
	reply := httptest.NewRecorder()
	joined(func(w nethttp.ResponseWriter, _ *nethttp.Request) { w.WriteHeader(202) }).ServeHTTP(reply, request.WithContext(ctx))
	assert.Equal(t, 202, reply.Code)
	found := reports.Take()
	require.Len(t, found, 1)
	assert.Equal(t, ext.HazardEarlyReply, found[0].Kind)
}
