package qiaopgx_test

import (
	"cmp"
	"context"
	"errors"
	"os"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/datasource"
	qiaopgx "github.com/qiao-tx/qiao/datasource/pgx"
	"github.com/qiao-tx/qiao/datasource/pgx/internal/shopdb"
	"github.com/qiao-tx/qiao/internal/testing/leaks"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/server/servertest"
	"github.com/qiao-tx/qiao/tm"
)

const (
	patience = time.Minute
	take     = "UPDATE item SET stock = stock - 1 WHERE id = $1"
)

var errRollBack = errors.New("roll back")

func TestMain(m *testing.M) { leaks.VerifyTestMain(m) }

// querier holds the methods that pools, connections and transactions have in common.
type querier interface {
	shopdb.DBTX
	Begin(context.Context) (pgx.Tx, error)
}

// shop is a test database with the items 1 to 3, together with a Qiao pool and a plain pgx pool on it.
type shop struct {
	*testing.T
	client  *client.Client
	pool    *qiaopgx.Pool
	plain   *pgxpool.Pool
	counted countedCoordinator
	// tables lists further tables whose contents are compared along with the items. refill is the SQL that resets them.
	tables []string
	refill string
}

func newShop(t *testing.T, cfg datasource.Config, configure func(*pgxpool.Config)) *shop {
	s := &shop{T: t}
	ctx := t.Context()
	config, err := pgxpool.ParseConfig(testenv.PostgreSQL(t))
	require.NoError(t, err)
	db := stdlib.OpenDB(*config.ConnConfig)
	defer db.Close()
	require.NoError(t, datasource.CreateUndoTable(ctx, db, datasource.PostgreSQL))
	schema, err := os.ReadFile("internal/shopdb/schema.sql")
	require.NoError(t, err)
	s.ok(db.Exec(string(schema)))
	s.plain, err = pgxpool.NewWithConfig(ctx, config.Copy())
	require.NoError(t, err)
	t.Cleanup(s.plain.Close)
	s.reset()
	s.client, err = client.Open(ctx, client.Config{Addresses: []string{servertest.Start(t)}, ApplicationID: "shop"})
	require.NoError(t, err)
	t.Cleanup(func() { assert.NoError(t, s.client.Close(context.Background())) })
	cfg.LockWait = cmp.Or(cfg.LockWait, patience)
	if configure != nil {
		configure(config)
	}
	s.counted.coordinator = s.client.RM().(coordinator)
	s.pool, err = qiaopgx.OpenWithConfig(ctx, &s.counted, cfg, config)
	require.NoError(t, err)
	t.Cleanup(func() {
		if !t.Failed() {
			s.awaitIdle()
			s.pool.Close()
		}
	})
	return s
}

func (s *shop) awaitIdle() {
	require.Eventually(s, func() bool { return s.pool.Stat().AcquiredConns() == 0 }, patience, time.Millisecond)
}

func (s *shop) ok(_ any, err error) {
	s.Helper()
	require.NoError(s, err)
}

func errOf(_ any, err error) error { return err }

func (s *shop) reset() {
	s.ok(s.plain.Exec(s.Context(), `DELETE FROM item; SELECT setval('item_id_seq', 1, false);
		INSERT INTO item (name, price, tags, attrs, code, photo, added)
		SELECT n, 1.50, '{x,y}', '{"a": 1}', md5(n)::uuid, '', '2020-01-02' FROM unnest('{a,b,c}'::text[]) n;`+s.refill))
}

func (s *shop) text(query string) (text string) {
	require.NoError(s, s.plain.QueryRow(s.Context(), "SELECT coalesce(("+query+")::text, '')").Scan(&text))
	return text
}

func (s *shop) items() string {
	all := s.text("SELECT array_agg(item ORDER BY id) FROM item")
	for _, table := range s.tables {
		all += s.text("SELECT array_agg(t ORDER BY t) FROM " + table + " t")
	}
	return all
}

func (s *shop) global(work func(context.Context) error) error {
	return s.client.TM().Run(s.Context(), tm.Options{Name: "test"}, work)
}

// likePgx checks that work gets the same results and leaves the same data as on a plain pgxpool, both outside and
// inside a global transaction. It also checks that a global rollback undoes the work. work reports its results by
// calling see.
func (s *shop) likePgx(name string, work func(ctx context.Context, db querier, see func(...any))) {
	s.Helper()
	run := func(ctx context.Context, db querier) (seen []any) {
		s.reset()
		work(ctx, db, func(values ...any) {
			for _, v := range values {
				if err, ok := v.(error); ok {
					v = err.Error()
					if own, ok := errors.AsType[*pgconn.PgError](err); ok {
						v = own.Code
					}
				}
				seen = append(seen, v)
			}
		})
		return append(seen, s.items())
	}
	s.reset()
	before := s.items()
	want := run(s.Context(), s.plain)
	assert.Equal(s, want, run(datasource.AllowLocal(s.Context()), s.pool), name)
	for _, outcome := range []error{errRollBack, nil} {
		err := s.global(func(ctx context.Context) error {
			assert.Equal(s, want, run(ctx, s.pool), name)
			return outcome
		})
		assert.ErrorIs(s, err, outcome, name)
		assert.Equal(s, map[error]any{errRollBack: before, nil: want[len(want)-1]}[outcome], s.items(), name)
	}
}
