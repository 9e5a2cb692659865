package withgorm_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"gorm.io/gorm"

	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/samples/orms/ormtest"
	"github.com/qiao-tx/qiao/samples/orms/withgorm"
	"github.com/qiao-tx/qiao/tm"
)

// Each order changes one hot row, and then needs a connection again while all other orders wait for that row.
func TestHotRowUnderSetMaxOpenConns(t *testing.T) {
	const callers = 24
	e := ormtest.New(t)
	for _, server := range []string{ormtest.MariaDB, ormtest.PostgreSQL} {
		t.Run(server, func(t *testing.T) {
			pool := e.Database(t, server).DB
			pool.SetMaxOpenConns(10)
			db, err := withgorm.Open(pool, server)
			require.NoError(t, err)
			require.NoError(t, db.AutoMigrate(&document{}, &comment{}, &part{}))
			require.NoError(t, e.TM().Run(t.Context(), tm.Options{}, func(ctx context.Context) error {
				return db.WithContext(ctx).Create(&document{ID: "hot"}).Error
			}))
			count := func(db *gorm.DB) error {
				return db.Model(&document{ID: "hot"}).Update("version", gorm.Expr("version + 1")).Error
			}
			addComment := func(db *gorm.DB) error { return db.Create(&comment{}).Error }
			for _, first := range []func(*gorm.DB) error{
				func(db *gorm.DB) error {
					return db.Transaction(func(tx *gorm.DB) error { return errors.Join(addComment(tx), count(tx)) })
				},
				count,
				func(db *gorm.DB) error { return count(db.Session(&gorm.Session{SkipDefaultTransaction: true})) },
			} {
				var orders sync.WaitGroup
				for range callers {
					orders.Go(func() {
						assert.NoError(t, e.TM().Run(t.Context(), tm.Options{}, func(ctx context.Context) error {
							return errors.Join(first(db.WithContext(ctx)), addComment(db.WithContext(ctx)))
						}))
					})
				}
				orders.Wait()
			}
			hot := document{ID: "hot"}
			require.NoError(t, db.First(&hot).Error)
			assert.Equal(t, 1+3*callers, hot.Version)
		})
	}
}

// GORM writes associations as upserts. This test covers both generated keys and ascending keys that the program
// chooses.
func TestConcurrentCreatesWithAssociations(t *testing.T) {
	e := ormtest.New(t)
	declined := errors.New("declined")
	for _, server := range []string{ormtest.MariaDB, ormtest.MySQL} {
		t.Run(server, func(t *testing.T) {
			db, err := withgorm.Open(e.Database(t, server).DB, server)
			require.NoError(t, err)
			require.NoError(t, db.AutoMigrate(&document{}, &comment{}, &part{}))
			var last atomic.Int64
			create := func(level sql.IsolationLevel, outcome error) {
				var x string
				err := e.TM().Run(t.Context(), tm.Options{}, func(ctx context.Context) error {
					x = xid.FromContext(ctx)
					d := document{ID: fmt.Sprint(1000 + last.Add(1)), Comments: make([]comment, 2), Parts: []part{{Number: 1}, {Number: 2}}}
					assert.NoError(t, db.WithContext(ctx).Transaction(func(tx *gorm.DB) error { return tx.Create(&d).Error }, &sql.TxOptions{Isolation: level}))
					return outcome
				})
				assert.ErrorIs(t, err, outcome)
				_, err = e.TM().Wait(t.Context(), x)
				assert.NoError(t, err)
			}
			for _, level := range []sql.IsolationLevel{sql.LevelRepeatableRead, sql.LevelReadCommitted} {
				var writers sync.WaitGroup
				for range 4 {
					writers.Go(func() {
						for _, outcome := range []error{nil, nil, declined, nil, nil, nil} {
							create(level, outcome)
						}
					})
				}
				writers.Wait()
			}
			for table, want := range map[string]int64{"documents": 40, "comments": 80, "parts": 80} {
				var n int64
				require.NoError(t, db.Table(table).Count(&n).Error)
				assert.Equal(t, want, n, table)
			}
		})
	}
}
