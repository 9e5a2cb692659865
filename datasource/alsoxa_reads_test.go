package datasource_test

import (
	"context"
	"database/sql"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/datasource/internal/capability"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/rm"
	"github.com/qiao-tx/qiao/server/servertest"
	"github.com/qiao-tx/qiao/tm"
)

// hybridBank has a table of accounts, which two services open with AlsoXA and otherwise default settings.
type hybridBank struct {
	*testing.T
	tm        *tm.Manager
	db, other *sql.DB
	// gate, if set, delays the phase two of XA branches.
	gate atomic.Pointer[commitGate]
	// untracked makes queries lock their rows, as with a coordinator that does not track reads.
	untracked atomic.Bool
}

// commitGate holds back a commit until a query has had to wait for it.
type commitGate struct {
	reached, open chan struct{}
	reach, opens  sync.Once
}

func (g *commitGate) release() { g.opens.Do(func() { close(g.open) }) }

func onHybridBanks(t *testing.T, tests map[string]func(*hybridBank)) {
	on := func(t *testing.T, driver, dsn string) {
		prepared(t, driver, dsn)
		plain, err := sql.Open(driver, dsn)
		require.NoError(t, err)
		defer plain.Close()
		_, err = plain.Exec("CREATE TABLE account (id INT PRIMARY KEY, owner INT, n INT)")
		require.NoError(t, err)
		for name, test := range tests {
			t.Run(name, func(t *testing.T) {
				for _, statement := range []string{"DELETE FROM account", "INSERT INTO account VALUES (1, 7, 100), (2, 7, 100)"} {
					_, err := plain.Exec(statement)
					require.NoError(t, err)
				}
				b := &hybridBank{T: t}
				address := servertest.Start(t)
				b.tm, b.db = b.openService(address, driver, dsn)
				_, b.other = b.openService(address, driver, dsn)
				test(b)
			})
		}
	}
	testenv.Together(t, map[string]func(*testing.T){
		"PostgreSQL": func(t *testing.T) { on(t, "pgx", testenv.PostgreSQL(t)) },
		"MariaDB":    func(t *testing.T) { on(t, "mysql", testenv.MariaDB(t)) },
	})
}

func (b *hybridBank) openService(address, driver, dsn string) (*tm.Manager, *sql.DB) {
	t := b.T
	c, err := client.Open(t.Context(), client.Config{Addresses: []string{address}, ApplicationID: "bank"})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, c.Close(context.Background())) })
	db, err := datasource.Open(t.Context(), gatedCoordinator{c.RM(), b}, datasource.Config{Driver: driver, DSN: dsn, AlsoXA: true})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, db.Close()) })
	return c.TM(), db
}

// gatedCoordinator operates the bank's gate.
type gatedCoordinator struct {
	rm.Coordinator
	bank *hybridBank
}

func (c gatedCoordinator) Unwrap() rm.Coordinator { return c.Coordinator }

func (c gatedCoordinator) RegisterResource(ctx context.Context, r rm.Resource) error {
	if r.BranchType() == protocol.TypeXA {
		r = gatedResource{r, c.bank}
	}
	return c.Coordinator.RegisterResource(ctx, r)
}

func (c gatedCoordinator) TracksReads(ctx context.Context) (bool, error) {
	if c.bank.untracked.Load() {
		return false, nil
	}
	return c.Coordinator.(capability.ReadTracker).TracksReads(ctx)
}

func (c gatedCoordinator) CheckWrites(ctx context.Context, xid, resource string, w ext.CheckWrites) (*ext.StaleWrite, error) {
	return c.Coordinator.(capability.ReadTracker).CheckWrites(ctx, xid, resource, w)
}

func (c gatedCoordinator) CheckRead(
	ctx context.Context, xid, resource, lockKey string, rows ext.CheckDecided, read ext.CheckRead,
) (ext.Decided, ext.ReadChecked, error) {
	decided, checked, err := c.Coordinator.(capability.ReadTracker).CheckRead(ctx, xid, resource, lockKey, rows, read)
	if gate := c.bank.gate.Load(); gate != nil && err != nil {
		gate.release()
	}
	return decided, checked, err
}

type gatedResource struct {
	rm.Resource
	bank *hybridBank
}

func (r gatedResource) Commit(ctx context.Context, b rm.Branch) (protocol.BranchStatus, error) {
	if gate := r.bank.gate.Load(); gate != nil {
		gate.reach.Do(func() { close(gate.reached) })
		<-gate.open
	}
	return r.Resource.Commit(ctx, b)
}

func (b *hybridBank) run(work func(context.Context) error) error {
	return b.tm.Run(b.Context(), tm.Options{}, work)
}

// meanwhile commits another transaction. It uses a goroutine, so that it does not run inside the caller's transaction.
func (b *hybridBank) meanwhile(mode func(context.Context) context.Context, statement string) {
	done := make(chan error)
	go func() { done <- b.run(func(ctx context.Context) error { return execute(mode(ctx), b.db, statement) }) }()
	require.NoError(b, <-done)
}

// whileCommitting calls observe between the decision to commit work, and the commit of its XA branch.
func (b *hybridBank) whileCommitting(work func(context.Context) error, observe func()) {
	gate := &commitGate{reached: make(chan struct{}), open: make(chan struct{})}
	b.gate.Store(gate)
	defer b.gate.Store(nil)
	done := make(chan error, 1)
	go func() { done <- b.run(work) }()
	select {
	case <-gate.reached:
	case err := <-done:
		require.FailNow(b, "the transaction has ended without committing an XA branch", "%v", err)
	}
	func() {
		defer gate.release()
		observe()
	}()
	require.NoError(b, <-done)
}

func (b *hybridBank) load(ctx context.Context, query string) (n int) {
	b.Helper()
	require.NoError(b, b.db.QueryRowContext(ctx, query).Scan(&n))
	return n
}

func execute(ctx context.Context, db *sql.DB, statement string) error {
	_, err := db.ExecContext(ctx, statement)
	return err
}

func underAT(ctx context.Context) context.Context { return ctx }
func underXA(ctx context.Context) context.Context { return datasource.WithXA(ctx) }

const (
	loadFirst  = "SELECT n FROM account WHERE id = 1"
	debitFirst = "UPDATE account SET n = n - 30 WHERE id = 1"
	saveFirst  = "UPDATE account SET n = 110 WHERE id = 1"
)

// A transaction loads 100, another commits a debit of 30, and the first saves 110.
func TestAlsoXALosesNoUpdate(t *testing.T) {
	tests := map[string]func(*hybridBank){}
	modes := map[string]func(context.Context) context.Context{"AT": underAT, "XA": underXA}
	for debitName, debitMode := range modes {
		for saveName, saveMode := range modes {
			for variant, between := range map[string]func(*hybridBank, context.Context) *sql.DB{
				"at once":             func(b *hybridBank, _ context.Context) *sql.DB { return b.db },
				"in another service":  func(b *hybridBank, _ context.Context) *sql.DB { return b.other },
				"after a second load": func(b *hybridBank, ctx context.Context) *sql.DB { b.load(ctx, loadFirst); return b.db },
			} {
				tests["debit under "+debitName+", save under "+saveName+" "+variant] = func(b *hybridBank) {
					err := b.run(func(ctx context.Context) error {
						assert.Equal(b, 100, b.load(ctx, loadFirst))
						b.meanwhile(debitMode, debitFirst)
						return execute(saveMode(ctx), between(b, ctx), saveFirst)
					})
					require.ErrorIs(b, err, tm.ErrLockConflict)
					assert.Equal(b, 70, b.load(b.Context(), loadFirst))
				}
			}
		}
	}
	onHybridBanks(t, tests)
}

// The load sees the value from before an XA branch that is already prepared, so a global lock does not protect it.
func TestAlsoXALosesNoUpdateOfAPreparedBranch(t *testing.T) {
	tests := map[string]func(*hybridBank){}
	for saveName, saveMode := range map[string]func(context.Context) context.Context{"AT": underAT, "XA": underXA} {
		for readName, untracked := range map[string]bool{"tracked": false, "locking": true} {
			tests[readName+" load, save under "+saveName] = func(b *hybridBank) {
				b.untracked.Store(untracked)
				err := b.run(func(ctx context.Context) error {
					b.whileCommitting(func(ctx context.Context) error { return execute(underXA(ctx), b.db, debitFirst) }, func() {
						assert.Equal(b, 100, b.load(ctx, loadFirst))
					})
					return execute(saveMode(ctx), b.db, saveFirst)
				})
				require.ErrorIs(b, err, tm.ErrLockConflict)
				assert.Equal(b, 70, b.load(b.Context(), loadFirst))
			}
		}
	}
	onHybridBanks(t, tests)
}

func TestAlsoXAAcceptsWritesThatLoseNothing(t *testing.T) {
	// afterLoad loads account 1, lets another transaction run a statement, and then runs its own under XA.
	afterLoad := func(others, own string, want int) func(*hybridBank) {
		return func(b *hybridBank) {
			require.NoError(b, b.run(func(ctx context.Context) error {
				b.load(ctx, loadFirst)
				b.meanwhile(underXA, others)
				return execute(underXA(ctx), b.db, own)
			}))
			assert.Equal(b, want, b.load(b.Context(), loadFirst))
		}
	}
	onHybridBanks(t, map[string]func(*hybridBank){
		"another row has changed":    afterLoad("UPDATE account SET n = 0 WHERE id = 2", saveFirst, 110),
		"another column has changed": afterLoad("UPDATE account SET owner = 8 WHERE id = 1", saveFirst, 110),
		"a relative change":          afterLoad(debitFirst, debitFirst, 40),
		"an insert":                  afterLoad(debitFirst, "INSERT INTO account VALUES (3, 7, 0)", 70),
		"the transaction's own change": func(b *hybridBank) {
			require.NoError(b, b.run(func(ctx context.Context) error {
				b.load(ctx, loadFirst)
				require.NoError(b, execute(ctx, b.other, debitFirst))
				return execute(underXA(ctx), b.db, "UPDATE account SET n = 130 WHERE id = 2")
			}))
			assert.Equal(b, 200, b.load(b.Context(), "SELECT SUM(n) FROM account"))
		},
		"a save in another service": func(b *hybridBank) {
			require.NoError(b, b.run(func(ctx context.Context) error {
				b.load(ctx, loadFirst)
				return execute(underXA(ctx), b.other, saveFirst)
			}))
			assert.Equal(b, 110, b.load(b.Context(), loadFirst))
		},
	})
}

func TestATQueriesSeeXABranchesAsOneDatabaseWould(t *testing.T) {
	repeatable := tm.Options{RepeatableRead: true}
	onHybridBanks(t, map[string]func(*hybridBank){
		"a list is not replaced after an insert": func(b *hybridBank) {
			err := b.run(func(ctx context.Context) error {
				rows, err := b.db.QueryContext(ctx, "SELECT id, n FROM account WHERE owner = 7")
				require.NoError(b, err)
				require.NoError(b, rows.Close())
				b.meanwhile(underXA, "INSERT INTO account VALUES (3, 7, 5)")
				if err := execute(ctx, b.db, "DELETE FROM account WHERE owner = 7"); err != nil {
					return err
				}
				return execute(ctx, b.db, "INSERT INTO account VALUES (1, 7, 200)")
			})
			require.ErrorIs(b, err, tm.ErrLockConflict)
			assert.Equal(b, 205, b.load(b.Context(), "SELECT SUM(n) FROM account"))
		},
		"a repeatable read is invalidated": func(b *hybridBank) {
			require.ErrorIs(b, b.tm.Run(b.Context(), repeatable, func(ctx context.Context) error {
				b.load(ctx, loadFirst)
				b.meanwhile(underXA, debitFirst)
				return nil
			}), tm.ErrLockConflict)
		},
		"a repeatable read waits for a commit": func(b *hybridBank) {
			b.whileCommitting(func(ctx context.Context) error { return execute(underXA(ctx), b.db, debitFirst) }, func() {
				require.NoError(b, b.tm.Run(b.Context(), repeatable, func(ctx context.Context) error {
					assert.Equal(b, 70, b.load(ctx, loadFirst))
					return nil
				}))
			})
		},
		"a sum does not show half of a transfer": func(b *hybridBank) {
			transfer := func(ctx context.Context) error {
				if err := execute(ctx, b.db, debitFirst); err != nil {
					return err
				}
				return execute(underXA(ctx), b.db, "UPDATE account SET n = n + 30 WHERE id = 2")
			}
			b.whileCommitting(transfer, func() {
				require.NoError(b, b.run(func(ctx context.Context) error {
					assert.Equal(b, 200, b.load(ctx, "SELECT SUM(n) FROM account"))
					return nil
				}))
			})
		},
		"a plain query does not wait for a commit": func(b *hybridBank) {
			b.whileCommitting(func(ctx context.Context) error { return execute(underXA(ctx), b.db, debitFirst) }, func() {
				require.NoError(b, b.run(func(ctx context.Context) error {
					assert.Equal(b, 200, b.load(ctx, "SELECT SUM(n) FROM account"))
					return nil
				}))
			})
		},
		"concurrent loads and saves add up": func(b *hybridBank) {
			const workers, rounds = 4, 10
			var all sync.WaitGroup
			for range workers {
				all.Go(func() {
					for range rounds {
						assert.NoError(b, b.tm.Run(b.Context(), tm.Options{Retries: workers * rounds}, func(ctx context.Context) error {
							var n int
							if err := b.db.QueryRowContext(ctx, "SELECT n FROM account WHERE id = 2").Scan(&n); err != nil {
								return err
							}
							return execute(underXA(ctx), b.db, fmt.Sprintf("UPDATE account SET n = %d WHERE id = 2", n+1))
						}))
					}
				})
			}
			all.Wait()
			assert.Equal(b, 100+workers*rounds, b.load(b.Context(), "SELECT n FROM account WHERE id = 2"))
		},
	})
}
