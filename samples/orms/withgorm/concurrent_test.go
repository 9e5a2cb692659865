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
