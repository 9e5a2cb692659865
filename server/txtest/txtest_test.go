package txtest_test

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/rm/tcc"
	"github.com/qiao-tx/qiao/server/txtest"
)

func TestCorrectFlowsPass(t *testing.T) {
	t.Parallel()
	for _, e := range engines {
		for name, mode := range map[string]datasource.Mode{"AT": datasource.AT, "TCC": datasource.AT, "XA": datasource.XA} {
			if e.name == "sqlite" && mode == datasource.XA || e.name == "mysql" && name != "AT" {
				continue // SQLite cannot prepare a transaction, and the tests with MariaDB also cover MySQL.
			}
			t.Run(e.name+"/"+name, func(t *testing.T) {
				t.Parallel()
				s := openShop(t, e, mode)
				w := take(s.db)
				if name == "TCC" {
					w = s.fenced(freeze, unfreeze)
				}
				for retries, remote := range []work{s.overGRPC(w), s.overHTTP(w)} {
					if retries == 0 && e.driver == "mysql" {
						continue // These databases are slow, so test only the harder case, with retries.
					}
					s.retries = retries
					o := s.atomic(s.flow(remote))
					assert.Empty(t, o.failures)
					assert.NotRegexp(t, "not tested|saw no call|shop.stock.n", o.log)
					for _, fault := range []string{"forced rollback", "failed registration", "lost reply"} {
						assert.Regexp(t, fault+".*: ok, the flow failed", o.log)
					}
					assert.Contains(t, o.log, "txtest: repeated phase two: ok, the flow succeeded")
					if mode != datasource.XA { // Under XA, the second execution is blocked by the locks of the first.
						assert.Regexp(t, "repeated call.*: ok, the flow "+[]string{"failed", "succeeded"}[retries], o.log)
					}
				}
			})
		}
	}
}

const (
	rolledBack = `forced rollback of transaction order: the flow failed, but left changes:\n(  .*\n)*`
	succeeded  = `: the flow succeeded, but .*\n(  .*\n)*`
	tea        = `  shop.stock, row \(item="tea"\): `
)

func TestAPlainPoolIsFoundOnEachDatabase(t *testing.T) {
	t.Parallel()
	for _, e := range engines {
		t.Run(e.name, func(t *testing.T) {
			s := openShop(t, e, datasource.AT)
			o := s.atomic(s.flow(take(s.plain)))
			assert.Regexp(t, rolledBack+tea+"n is 8, want 10", o.failures)
			assert.Regexp(t, rolledBack+`  shop.movement, row \(reference="\d+", n=2\): unexpected`, o.failures)
			assert.Contains(t, o.log, "saw no call")
		})
	}
}

func forget(w work) work {
	return func(_ context.Context, order string) error { return w(context.Background(), order) }
}

func statement(db execer, text string) work {
	return func(ctx context.Context, _ string) error { return exec(ctx, db, text) }
}

func (s *shop) unfenced() work {
	phase := func(set string) func(context.Context, reservation) error {
		return func(ctx context.Context, _ reservation) error { return exec(ctx, s.plain, updateStock(set)) }
	}
	return s.register(tcc.Action[reservation]{Name: "reserve", Try: phase(freeze), Confirm: phase(confirm), Cancel: phase(unfreeze)})
}

func TestMistakesAreFound(t *testing.T) {
	t.Parallel()
	const refusedWrite = "the flow fails without any fault: .*a write outside of any global transaction"
	for name, c := range map[string]struct {
		work func(*shop) work
		want string
	}{
		"a statement without the context": {func(s *shop) work { return forget(take(s.db)) }, refusedWrite},
		"a call without the context":      {func(s *shop) work { return forget(s.overHTTP(take(s.db))) }, refusedWrite},
		"a local delete": {func(s *shop) work { return statement(s.plain, "DELETE FROM stock WHERE item = 'tea'") },
			rolledBack + `  shop.stock, row \(item="tea", n=10.*: missing`},
		"a local write of only a time": {func(s *shop) work { return statement(s.plain, updateStock("n = n")) }, rolledBack + tea + "touched is"},
		"a local write to a locked row": {func(s *shop) work { return statement(s.plain, "UPDATE line SET price = 7") },
			`(?s)forced rollback.* has stopped for an operator.*line.*price`},
		"an incomplete cancel": {func(s *shop) work { return s.fenced(freeze, "n = n + 2") }, rolledBack + tea + "frozen is 2, want 0"},
		"a cancel that leaves a time": {func(s *shop) work { return s.fenced(freeze+", sold_out = CURRENT_TIMESTAMP", unfreeze) },
			rolledBack + tea + "sold_out is .*, want NULL"},
		"a confirm without a fence": {(*shop).unfenced, "txtest: repeated phase two" + succeeded + tea + "frozen is -2, want 0"},
		"a cancel without a fence":  {(*shop).unfenced, `with repeated phase two: the flow failed.*\n` + tea + "n is 12, want 10"},
		"an ignored error": {func(s *shop) work {
			return func(ctx context.Context, order string) error { _ = take(s.db)(ctx, order); return nil }
		}, `failed registration of branch stock \(AT, in shop\)` + succeeded + tea + "n is 10, want 8"},
	} {
		t.Run(name, func(t *testing.T) {
			s := openShop(t, sqlite, datasource.AT)
			assert.Regexp(t, c.want, s.atomic(s.flow(c.work(s))).failures)
		})
	}
}

func TestMistakesThatATurnedOffSafeguardPermitsAreFound(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		without client.Safeguard
		work    func(*shop) work
		want    string
	}{
		"a statement without the context": {client.StrictWrites, func(s *shop) work { return forget(take(s.db)) }, rolledBack + tea + "n is 8, want 10"},
		"a call without the context": {client.StrictWrites, func(s *shop) work { return forget(s.overHTTP(take(s.db))) },
			rolledBack + tea + "n is 8, want 10"},
		"a repeated HTTP call": {client.CheckedCommits, func(s *shop) work { return s.overHTTP(take(s.db)) },
			"repeated call POST .*/take/.*" + succeeded + tea + "n is 6, want 8"},
		"a repeated gRPC call, second hop": {client.CheckedCommits, func(s *shop) work { return s.overHTTP(s.overGRPC(take(s.db))) },
			"repeated call .*Health/Check" + succeeded + "  shop.movement, .*: unexpected"},
		"a retried call": {client.CheckedCommits, func(s *shop) work {
			remote := s.overGRPC(take(s.db))
			return func(ctx context.Context, order string) error {
				if remote(ctx, order) == nil {
					return nil
				}
				return remote(ctx, order)
			}
		}, "lost reply of call .*" + succeeded + tea + "n is 6, want 8"},
	} {
		t.Run(name, func(t *testing.T) {
			s := openShopWith(t, sqlite, datasource.AT, client.Config{Without: c.without})
			assert.Regexp(t, c.want, s.atomic(s.flow(c.work(s))).failures)
		})
	}
}

func TestAFlowThatProvesNothingFails(t *testing.T) {
	t.Parallel()
	s := openShop(t, sqlite, datasource.AT)
	for want, change := range map[string]func(*txtest.Flow){
		"set Flow.Run and Flow.Reset": func(f *txtest.Flow) { f.Reset = nil },
		"changed nothing":             func(f *txtest.Flow) { f.Ignore = []string{"*"} },
		"without any fault: no":       func(f *txtest.Flow) { f.Run = func(context.Context) error { return errors.New("no") } },
		"no global transaction":       func(f *txtest.Flow) { f.Run = func(ctx context.Context) error { return take(s.plain)(ctx, "1") } },
		`does not restore.*\n.*movement.*\n` + tea + "n is 8, want 10": func(f *txtest.Flow) {
			assert.NoError(t, f.Reset(datasource.AllowLocal(t.Context())))
			f.Reset = func(ctx context.Context) error { return exec(ctx, s.db, "DELETE FROM line", "DELETE FROM orders") }
		},
	} {
		f := s.flow(take(s.db))
		change(&f)
		assert.Regexp(t, want, s.atomic(f).failures)
	}
}

func TestIgnoreSkipAndState(t *testing.T) {
	t.Parallel()
	s := openShop(t, sqlite, datasource.AT)
	var mails atomic.Int64
	f := s.flow(func(ctx context.Context, order string) error { mails.Add(1); return take(s.plain)(ctx, order) })
	f.Ignore = []string{"move*", "stock.n", "*.touched"}
	assert.Empty(t, s.atomic(f).failures)

	reset := f.Reset
	f.Reset = func(ctx context.Context) error { mails.Store(0); return reset(ctx) }
	f.State = func(context.Context) (map[string]any, error) { return map[string]any{"mails": mails.Load()}, nil }
	assert.Regexp(t, rolledBack+`  Flow.State, row \(key="mails"\): value is 1, want 0`, s.atomic(f).failures)

	f.Skip = append(f.Skip, "forced rollback")
	assert.Empty(t, s.atomic(f).failures)
}

// impatient replaces the test's context, so that the test can make a run time out.
type impatient struct {
	testing.TB
	context func() context.Context
}

func (i impatient) Context() context.Context { return i.context() }

func TestAPhaseTwoThatNeverEndsIsReported(t *testing.T) {
	t.Parallel()
	s := openShop(t, sqlite, datasource.AT)
	ctx, timeOut := context.WithCancel(t.Context())
	defer timeOut()
	var attempts atomic.Int32
	nothing := func(context.Context, reservation) error { return nil }
	broken := func(context.Context, reservation) error {
		if attempts.Add(1) == 3 {
			timeOut()
		}
		return errors.New("out of order")
	}
	o := &output{TB: impatient{t, func() context.Context { return ctx }}}
	s.coordinator.Atomic(o, s.flow(s.register(tcc.Action[reservation]{Name: "reserve", Try: nothing, Confirm: nothing, Cancel: broken})))
	assert.Regexp(t, `(?s)forced rollback.* has not ended within Flow.Timeout.*out of order`, o.failures)
}

// A row is compared even if its key is generated, and even if table and column names need quotes.
func TestAGeneratedKeyDoesNotHideItsRow(t *testing.T) {
	t.Parallel()
	s := openShop(t, sqlite, datasource.AT)
	assert.NoError(t, exec(t.Context(), s.plain, `CREATE TABLE "an ""order""" ("select" BLOB)`))
	s.retries = 1
	remote := s.overHTTP(take(s.db))
	price := 0
	f := s.flow(func(ctx context.Context, order string) error {
		price += 5 // The variable keeps its value in a retry.
		_, err := s.db.ExecContext(ctx, "UPDATE line SET price = ? WHERE pos = 1", price)
		return errors.Join(err, remote(ctx, order))
	})
	run := f.Run
	f.Run = func(ctx context.Context) error { price = 0; return run(ctx) }
	assert.Regexp(t, "repeated call .*"+succeeded+`  shop.line, row \(order_id=2, pos=1\): price is 10, want 5\nThe flow ran`, s.atomic(f).failures)
}
