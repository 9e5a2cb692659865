package qiao_test

import (
	"context"
	"crypto/sha256"
	"database/sql"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/server/servertest"
)

func TestOnceRefusesAKeyOfAnotherRequest(t *testing.T) {
	s := ordersOnSQLite(t)
	_, err := s.once.RunWith(t.Context(), "order-1", "pay 300", func(context.Context) (int64, error) { return 0, errDeclined })
	require.ErrorIs(t, err, errDeclined)
	first, err := s.once.RunWith(t.Context(), "order-1", "pay 100", s.insert)
	require.NoError(t, err, "a rollback frees the key for any request")

	_, err = s.once.RunWith(t.Context(), "order-1", "pay 200", s.insert)
	assert.ErrorIs(t, err, qiao.ErrKeyReused)
	assert.ErrorContains(t, err, `the key "order-1" of "place-order": `)
	for _, fingerprint := range []string{"pay 100", ""} {
		again, err := s.once.RunWith(t.Context(), "order-1", fingerprint, s.insert)
		require.NoError(t, err)
		assert.Equal(t, first, again)
	}
	assert.Equal(t, 1, countOrders(t, s.db))
}

func TestOnceNeverReturnsAChangedResult(t *testing.T) {
	s := ordersOnSQLite(t)
	_, err := qiao.SetupOnce[struct{ cents int64 }](t.Context(), s.App, s.db, "pay")
	assert.ErrorContains(t, err, "the field cents: it is not exported")

	anything, err := qiao.SetupOnce[any](t.Context(), s.App, s.db, "pay")
	require.NoError(t, err)
	_, err = anything.Run(t.Context(), "order-1", func(ctx context.Context) (any, error) {
		_, err := s.insert(ctx)
		return 5, err
	})
	assert.ErrorContains(t, err, "the int in an any would come back as int64")
	assert.Zero(t, countOrders(t, s.db))

	type before struct{ Total int }
	type after struct{ Amount int }
	oldBuild, err := qiao.SetupOnce[before](t.Context(), s.App, s.db, "pay")
	require.NoError(t, err)
	_, err = oldBuild.Run(t.Context(), "order-1", func(context.Context) (before, error) { return before{5}, nil })
	require.NoError(t, err)
	newBuild, err := qiao.SetupOnce[after](t.Context(), s.App, s.db, "pay")
	require.NoError(t, err)
	_, err = newBuild.Run(t.Context(), "order-1", func(context.Context) (after, error) { return after{}, errDeclined })
	assert.ErrorContains(t, err, `it has ["Total"], which the type does not read`)
}

func TestOnceReadsAResultAfterAFieldWasRemoved(t *testing.T) {
	s := ordersOnSQLite(t)
	type after struct {
		ID   int    `json:",omitempty"`
		Note string `json:",omitempty"`
	}
	type before struct {
		after
		Gift bool
	}
	oldBuild, err := qiao.SetupOnce[before](t.Context(), s.App, s.db, "pay")
	require.NoError(t, err)
	_, err = oldBuild.Run(t.Context(), "order-1", func(context.Context) (before, error) { return before{after{ID: 7}, true}, nil })
	require.NoError(t, err)
	newBuild, err := qiao.SetupOnce[after](t.Context(), s.App, s.db, "pay")
	require.NoError(t, err)
	got, err := newBuild.RunWith(t.Context(), "order-1", "a request", func(context.Context) (after, error) { return after{}, errDeclined })
	require.NoError(t, err)
	assert.Equal(t, after{ID: 7}, got)
}

// digestOf returns the digest of a key of the transaction place-order.
func digestOf(key string) string {
	return fmt.Sprintf("%x", sha256.Sum256([]byte("11:place-order"+key)))
}

// storeRow writes a row as another release or language would.
func storeRow(t *testing.T, db *sql.DB, digest string, part int, xid, body string, expires int64) {
	_, err := db.ExecContext(qiao.AllowLocal(t.Context()), fmt.Sprintf("INSERT INTO qiao_once VALUES ('%s', %d, '%s', '%s', 1, %d)", digest, part, xid, body, expires))
	require.NoError(t, err)
}

func TestOnceSharesItsTableWithOtherReleases(t *testing.T) {
	forEachDatabase(t, func(t *testing.T, driver, dsn string) {
		s := startOrders(t, servertest.Start(t), qiao.DBConfig{Driver: driver, DSN: dsn})
		soon := time.Now().Add(time.Hour).UnixMilli()
		storeRow(t, s.db, digestOf("old"), 0, "tc:8091:1", `["place-order","old"]`, soon)
		storeRow(t, s.db, digestOf("old"), 1, "tc:8091:1", "4711", soon)
		id, err := s.once.RunWith(t.Context(), "old", "any request", s.insert)
		require.NoError(t, err)
		assert.EqualValues(t, 4711, id)

		// Every release looks for the claim and the result under the full digest.
		id, err = s.once.RunWith(t.Context(), "new", "a request", s.insert)
		require.NoError(t, err)
		var claim, result string
		const query = "SELECT c.body, r.body FROM qiao_once c JOIN qiao_once r ON r.digest = c.digest AND r.xid = c.xid WHERE c.part = 0 AND r.part = 1 AND c.digest = '%s'"
		require.NoError(t, s.db.QueryRow(fmt.Sprintf(query, digestOf("new"))).Scan(&claim, &result))
		assert.Equal(t, fmt.Sprintf(`["place-order","new","%x"]`, sha256.Sum256([]byte("a request"))), claim)
		assert.Equal(t, fmt.Sprint(id), result)

		// A client of Seata's coordinator has forwarded the key, and rolled back.
		storeRow(t, s.db, digestOf("moved"), 0, "short", `["place-order","moved"]`, soon)
		id = s.place(t, "moved")
		assert.Equal(t, id, s.place(t, "moved"))
		require.NoError(t, s.db.QueryRow(fmt.Sprintf(query, digestOf("moved")[:32])).Scan(&claim, &result))
		var expiries int
		require.NoError(t, s.db.QueryRow("SELECT count(DISTINCT expires) FROM qiao_once WHERE digest LIKE '"+digestOf("moved")[:32]+"%'").Scan(&expiries))
		assert.Equal(t, 1, expiries, "the forwarding row lasts as long as the claim")
		assert.Equal(t, 2, countOrders(t, s.db))
	})
}

func TestRepeatsOfAKeyLeaveThePoolToOtherWork(t *testing.T) {
	const repeats = 200
	coordinator := servertest.Start(t)
	cfg := qiao.DBConfig{Driver: "mysql", DSN: testenv.MariaDB(t), LockWait: time.Hour}
	replicas := []orderService{startOrders(t, coordinator, cfg), startOrders(t, coordinator, cfg)}
	for _, s := range replicas {
		s.db.SetMaxOpenConns(1)
	}
	var calls sync.WaitGroup
	var answered atomic.Int32
	first, err := replicas[0].once.Run(t.Context(), "order-1", func(ctx context.Context) (int64, error) {
		for i := range repeats {
			calls.Go(func() {
				id, err := replicas[i%2].once.Run(t.Context(), "order-1", replicas[i%2].insert)
				if assert.NoError(t, err) && id == 4711 {
					answered.Add(1)
				}
			})
		}
		for i := range 10 {
			replicas[i%2].place(t, fmt.Sprint("unrelated-", i))
		}
		assert.Zero(t, answered.Load(), "the first call is undecided")
		return 4711, nil
	})
	calls.Wait()
	require.NoError(t, err)
	assert.EqualValues(t, 4711, first)
	assert.EqualValues(t, repeats, answered.Load())
	assert.Equal(t, 10, countOrders(t, replicas[0].db))
}

func TestALockedKeyDoesNotStopTheExpiryOfOthers(t *testing.T) {
	forEachDatabase(t, func(t *testing.T, driver, dsn string) {
		coordinator := servertest.Start(t)
		cfg := qiao.DBConfig{Driver: driver, DSN: dsn}
		s := startOrders(t, coordinator, cfg)
		brief, err := qiao.SetupOnceWith[int64](t.Context(), s.App, s.db, qiao.OnceConfig{Options: qiao.Options{Name: "brief"}, Keep: time.Nanosecond})
		require.NoError(t, err)
		_, err = brief.Run(t.Context(), "stuck", func(context.Context) (int64, error) {
			later := time.Now().UnixMilli()
			rows := make([]string, 300)
			for i := range rows {
				rows[i] = fmt.Sprintf("('z%d', 0, 'tc:8091:1', '[]', 1, %d)", i, later)
			}
			_, err := s.db.ExecContext(qiao.AllowLocal(t.Context()), "INSERT INTO qiao_once VALUES "+strings.Join(rows, ","))
			require.NoError(t, err)

			startOrders(t, coordinator, cfg) // A replica cleans up when it starts.
			require.Eventually(t, func() bool {
				var left int
				return s.db.QueryRow("SELECT count(*) FROM qiao_once").Scan(&left) == nil && left == 1
			}, 30*time.Second, 10*time.Millisecond)
			return 0, nil
		})
		require.NoError(t, err)
	})
}
