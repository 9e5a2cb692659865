package withgorm_test

import (
	"context"
	"errors"
	"sync"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"gorm.io/gorm"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/samples/orms/ormtest"
	. "github.com/qiao-tx/qiao/samples/orms/withgorm"
	"github.com/qiao-tx/qiao/tm"
)

type club struct {
	gorm.Model
	Wallets []wallet
}

type wallet struct {
	gorm.Model
	ClubID uint
	Club   *club
	Coins  int
}

// walletReads lists different ways to load the wallet. The database has only one wallet.
var walletReads = []func(db *gorm.DB, w *wallet) error{
	func(db *gorm.DB, w *wallet) error { return db.First(w, 1).Error },
	func(db *gorm.DB, w *wallet) error { return db.Model(w).Count(new(int64)).Order("coins").Last(w).Error },
	func(db *gorm.DB, w *wallet) error { return db.Joins("Club").Take(w).Error },
	func(db *gorm.DB, w *wallet) error {
		var c club
		err := db.Preload("Wallets").First(&c).Error
		if err == nil {
			*w = c.Wallets[0]
		}
		return err
	},
}

func TestFirstThenSave(t *testing.T) {
	declined := errors.New("declined")
	for _, server := range []string{ormtest.MariaDB, ormtest.MySQL, ormtest.PostgreSQL, ormtest.SQLite} {
		open := func(t *testing.T, isolation datasource.Isolation, without client.Safeguard) (*tm.Manager, *gorm.DB) {
			e := ormtest.New(t)
			e.Isolation, e.Without = isolation, without
			db, err := Open(e.Database(t, server).DB, server)
			require.NoError(t, err)
			local := db.WithContext(datasource.AllowLocal(t.Context()))
			require.NoError(t, errors.Join(local.AutoMigrate(&club{}, &wallet{}), local.Create(&club{Wallets: []wallet{{}}}).Error))
			return e.TM(), db
		}
		t.Run(server+" revives a rolled-back change without CommittedReads", func(t *testing.T) {
			m, db := open(t, datasource.LockWrites, client.CommittedReads)
			var w wallet
			require.NoError(t, m.Run(t.Context(), tm.Options{}, func(ctx context.Context) error {
				require.ErrorIs(t, m.Run(t.Context(), tm.Options{}, func(other context.Context) error {
					require.NoError(t, db.WithContext(other).Model(&wallet{}).Where("id = 1").Update("coins", 1000).Error)
					require.NoError(t, db.WithContext(ctx).First(&w, 1).Error)
					return declined
				}), declined)
				w.Coins++
				return db.WithContext(ctx).Save(&w).Error
			}))
			require.NoError(t, db.First(&w).Error)
			require.Equal(t, 1001, w.Coins)
		})
		for name, isolation := range map[string]datasource.Isolation{"by default": datasource.LockWrites, "under LockReads": datasource.LockReads} {
			t.Run(server+" is right "+name, func(t *testing.T) {
				m, db := open(t, isolation, 0)
				var all sync.WaitGroup
				for _, read := range walletReads {
					all.Go(func() {
						for i := range 10 {
							outcome := []error{nil, declined}[i%2]
							assert.ErrorIs(t, m.Run(t.Context(), tm.Options{Retries: 20}, func(ctx context.Context) error {
								var w wallet
								if err := read(db.WithContext(ctx), &w); err != nil {
									return err
								}
								w.Coins += 1 + i%2*1000
								return errors.Join(db.WithContext(ctx).Save(&w).Error, outcome)
							}), outcome)
						}
					})
				}
				all.Wait()
				var w wallet
				require.NoError(t, m.Run(t.Context(), tm.Options{}, func(ctx context.Context) error { return db.WithContext(ctx).First(&w).Error }))
				require.Equal(t, 5*len(walletReads), w.Coins)
			})
		}
	}
}
