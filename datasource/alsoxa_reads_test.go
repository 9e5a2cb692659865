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
	driver    string
	// gate, if set, delays the commit of the latest XA branch.
	gate         atomic.Pointer[commitGate]
	lastXABranch atomic.Int64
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
	testenv.Together(t, map[string]func(*testing.T){
		"PostgreSQL": func(t *testing.T) { onHybridBank(t, "pgx", testenv.PostgreSQL(t), tests) },
		"MariaDB":    func(t *testing.T) { onHybridBank(t, "mysql", testenv.MariaDB(t), tests) },
	})
}

// onHybridBank runs each test on fresh accounts, and with a coordinator that has learned nothing about its queries.
func onHybridBank(t *testing.T, driver, dsn string, tests map[string]func(*hybridBank)) {
	prepared(t, driver, dsn)
	plain, err := sql.Open(driver, dsn)
	require.NoError(t, err)
	defer plain.Close()
	require.NoError(t, execute(t.Context(), plain, "CREATE TABLE account (id INT PRIMARY KEY, owner INT, n INT)"))
	require.NoError(t, execute(t.Context(), plain, "CREATE TABLE note (id INT PRIMARY KEY)"))
	for name, test := range tests {
		t.Run(name, func(t *testing.T) {
			for _, statement := range []string{"DELETE FROM note", "DELETE FROM account", "INSERT INTO account VALUES (1, 7, 100), (2, 7, 100)"} {
				require.NoError(t, execute(t.Context(), plain, statement))
			}
			b := &hybridBank{T: t, driver: driver}
			address := servertest.Start(t)
			b.tm, b.db = b.openService(address, driver, dsn)
			_, b.other = b.openService(address, driver, dsn)
			test(b)
		})
	}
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

func (c gatedCoordinator) RegisterBranch(ctx context.Context, r rm.Registration) (int64, error) {
	id, err := c.Coordinator.RegisterBranch(ctx, r)
	if r.Type == protocol.TypeXA {
		c.bank.lastXABranch.Store(id)
	}
	return id, err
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
	if gate := r.bank.gate.Load(); gate != nil && b.ID == r.bank.lastXABranch.Load() {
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

func (b *hybridBank) loadList(ctx context.Context) {
	rows, err := b.db.QueryContext(ctx, "SELECT id, n FROM account WHERE owner = 7")
	require.NoError(b, err)
	require.NoError(b, rows.Close())
}

func (b *hybridBank) inXABranch(ctx context.Context, statements ...string) error {
	tx, err := b.db.BeginTx(underXA(ctx), nil)
	require.NoError(b, err)
	for _, statement := range statements {
		_, err := tx.ExecContext(ctx, statement)
		require.NoError(b, err)
	}
	return tx.Commit()
}

// upsertAfterInsert finds no account 3, lets another transaction run an insert, and then upserts account 3 under XA.
func (b *hybridBank) upsertAfterInsert(insert string) error {
	onConflict := map[string]string{"pgx": "ON CONFLICT (id) DO UPDATE SET n = 9", "mysql": "ON DUPLICATE KEY UPDATE n = 9"}[b.driver]
	return b.run(func(ctx context.Context) error {
		require.ErrorIs(b, b.db.QueryRowContext(ctx, "SELECT n FROM account WHERE id = 3").Scan(new(int)), sql.ErrNoRows)
		b.meanwhile(underXA, insert)
		return execute(underXA(ctx), b.db, "INSERT INTO account VALUES (3, 7, 9) "+onConflict)
	})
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

func TestAlsoXALosesNoUpdateOfAJSONMember(t *testing.T) {
	onHybridBank(t, "pgx", testenv.PostgreSQL(t), map[string]func(*hybridBank){"a patch": func(b *hybridBank) {
		local := datasource.AllowLocal(b.Context())
		require.NoError(b, execute(local, b.db, "CREATE TABLE wallet (id INT PRIMARY KEY, doc JSONB)"))
		require.NoError(b, execute(local, b.db, `INSERT INTO wallet VALUES (1, '{"n": 100}')`))
		err := b.run(func(ctx context.Context) error {
			assert.Equal(b, 100, b.load(ctx, "SELECT (doc->>'n')::int FROM wallet WHERE id = 1"))
			b.meanwhile(underAT, `UPDATE wallet SET doc = '{"n": 70}' WHERE id = 1`)
			return execute(underXA(ctx), b.db, `UPDATE wallet SET doc = doc || '{"n": 110}' WHERE id = 1`)
		})
		require.ErrorIs(b, err, tm.ErrLockConflict)
	}})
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
		"a relative change beside a delete in another table": func(b *hybridBank) {
			require.NoError(b, b.run(func(ctx context.Context) error {
				b.load(ctx, loadFirst)
				b.meanwhile(underXA, debitFirst)
				return b.inXABranch(ctx, debitFirst, "DELETE FROM note WHERE id = 1")
			}))
			assert.Equal(b, 40, b.load(b.Context(), loadFirst))
		},
		"another key has appeared": func(b *hybridBank) {
			require.NoError(b, b.upsertAfterInsert("INSERT INTO account VALUES (4, 7, 5)"))
			assert.Equal(b, 9, b.load(b.Context(), "SELECT n FROM account WHERE id = 3"))
		},
		"a list with the transaction's own insert": func(b *hybridBank) {
			require.NoError(b, b.run(func(ctx context.Context) error {
				b.loadList(ctx)
				b.meanwhile(underXA, "INSERT INTO account VALUES (4, 8, 5)")
				require.NoError(b, execute(ctx, b.db, "INSERT INTO account VALUES (3, 7, 1)"))
				return execute(ctx, b.db, "DELETE FROM account WHERE owner = 7")
			}))
			assert.Equal(b, 5, b.load(b.Context(), "SELECT SUM(n) FROM account"))
		},
		"a repeatable read beside a branch of unknown tables": func(b *hybridBank) {
			require.NoError(b, b.tm.Run(b.Context(), tm.Options{RepeatableRead: true}, func(ctx context.Context) error {
				assert.Equal(b, 100, b.load(ctx, loadFirst))
				b.meanwhile(func(ctx context.Context) context.Context { return datasource.WithXA(ctx, datasource.NoIsolation) }, "INSERT INTO note VALUES (1)")
				return nil
			}))
		},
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

func TestAnXABranchMayLockALoadedTable(t *testing.T) {
	onHybridBank(t, "pgx", testenv.PostgreSQL(t), map[string]func(*hybridBank){"LOCK TABLE": func(b *hybridBank) {
		require.NoError(b, b.run(func(ctx context.Context) error {
			b.load(ctx, loadFirst)
			return b.inXABranch(ctx, "LOCK TABLE account", saveFirst)
		}))
		assert.Equal(b, 110, b.load(b.Context(), loadFirst))
	}})
}

func TestATQueriesSeeXABranchesAsOneDatabaseWould(t *testing.T) {
	repeatable := tm.Options{RepeatableRead: true}
	sumDuringTransfer := func(debitMode func(context.Context) context.Context) func(*hybridBank) {
		return func(b *hybridBank) {
			transfer := func(ctx context.Context) error {
				if err := execute(debitMode(ctx), b.db, debitFirst); err != nil {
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
		}
	}
	onHybridBanks(t, map[string]func(*hybridBank){
		"a list is not replaced after an insert": func(b *hybridBank) {
			err := b.run(func(ctx context.Context) error {
				b.loadList(ctx)
				b.meanwhile(underXA, "INSERT INTO account VALUES (3, 7, 5)")
				if err := execute(ctx, b.db, "DELETE FROM account WHERE owner = 7"); err != nil {
					return err
				}
				return execute(ctx, b.db, "INSERT INTO account VALUES (1, 7, 200)")
			})
			require.ErrorIs(b, err, tm.ErrLockConflict)
			assert.Equal(b, 205, b.load(b.Context(), "SELECT SUM(n) FROM account"))
		},
		"an upsert does not replace a row that has appeared": func(b *hybridBank) {
			require.ErrorIs(b, b.upsertAfterInsert("INSERT INTO account VALUES (3, 7, 5)"), tm.ErrLockConflict)
			assert.Equal(b, 5, b.load(b.Context(), "SELECT n FROM account WHERE id = 3"))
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
		"a sum does not show an AT debit without its XA credit": sumDuringTransfer(underAT),
		"a sum does not show an XA debit without its XA credit": sumDuringTransfer(underXA),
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
