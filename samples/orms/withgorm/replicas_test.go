package withgorm_test

import (
	"context"
	"database/sql"
	"errors"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"gorm.io/gorm"
	"gorm.io/gorm/logger"
	"gorm.io/plugin/dbresolver"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/samples/orms/ormtest"
	. "github.com/qiao-tx/qiao/samples/orms/withgorm"
	"github.com/qiao-tx/qiao/server/servertest"
	"github.com/qiao-tx/qiao/tm"
)

// replicaReads are calls that dbresolver sends to a replica.
var replicaReads = map[string]func(*gorm.DB) error{
	"First":   func(db *gorm.DB) error { return db.First(&wallet{}).Error },
	"Count":   func(db *gorm.DB) error { return db.Model(&wallet{}).Count(new(int64)).Error },
	"Pluck":   func(db *gorm.DB) error { return db.Model(&wallet{}).Pluck("coins", new([]int)).Error },
	"Scan":    func(db *gorm.DB) error { return db.Model(&wallet{}).Scan(&wallet{}).Error },
	"Row":     func(db *gorm.DB) error { return db.Table("wallets").Select("coins").Row().Scan(new(int)) },
	"Preload": func(db *gorm.DB) error { return db.Preload("Wallets.Club").First(&club{}).Error },
	"Preload with Read": func(db *gorm.DB) error {
		return db.Preload("Wallets", func(db *gorm.DB) *gorm.DB { return db.Clauses(dbresolver.Read) }).First(&club{}).Error
	},
	"Association": func(db *gorm.DB) error {
		return db.Model(&club{Model: gorm.Model{ID: 1}}).Association("Wallets").Find(new([]wallet))
	},
	"Rows": func(db *gorm.DB) error {
		rows, err := db.Model(&wallet{}).Rows()
		if err != nil {
			return err
		}
		return rows.Close()
	},
	"Raw and Scan": func(db *gorm.DB) error { return db.Raw("SELECT * FROM wallets").Scan(&wallet{}).Error },
	"Raw and Find": func(db *gorm.DB) error { return db.Raw("SELECT * FROM wallets").Find(&wallet{}).Error },
	"Exec":         func(db *gorm.DB) error { return db.Exec("SELECT * FROM wallets").Error },
	"PrepareStmt":  func(db *gorm.DB) error { return db.Session(&gorm.Session{PrepareStmt: true}).First(&wallet{}).Error },
	"generic First": func(db *gorm.DB) error {
		_, err := gorm.G[wallet](db).First(db.Statement.Context)
		return err
	},
}

func TestReplicas(t *testing.T) {
	t.Run(ormtest.PostgreSQL, func(t *testing.T) {
		t.Parallel()
		primary, replica := testenv.ReplicatedPostgreSQL(t)
		testReplicas(t, ormtest.PostgreSQL, "pgx", primary, replica, "SELECT pg_is_in_recovery() FROM wallets")
	})
	t.Run(ormtest.MariaDB, func(t *testing.T) {
		t.Parallel()
		primary, replica := testenv.ReplicatedMariaDB(t)
		const options = "?parseTime=true"
		testReplicas(t, ormtest.MariaDB, "mysql", primary+options, replica+options, "SELECT @@server_id = 2 FROM wallets")
	})
}

func testReplicas(t *testing.T, server, driver, primaryDSN, replicaDSN, isReplicaQuery string) {
	c, err := client.Open(t.Context(), client.Config{Addresses: []string{servertest.Start(t)}, ApplicationID: "orms"})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, c.Close(context.Background())) })
	toGORM := func(pool *sql.DB, err error) *gorm.DB {
		require.NoError(t, err)
		t.Cleanup(func() { require.NoError(t, pool.Close()) })
		db, err := Open(pool, server)
		require.NoError(t, err)
		db.Logger = logger.Discard
		return db
	}
	plainPrimary := toGORM(sql.Open(driver, primaryDSN))
	plainReplica := toGORM(sql.Open(driver, replicaDSN))
	dialect, err := datasource.DialectOf(driver)
	require.NoError(t, err)
	require.NoError(t, datasource.CreateUndoTable(t.Context(), plainPrimary.ConnPool.(*sql.DB), dialect))
	require.NoError(t, plainPrimary.AutoMigrate(&club{}, &wallet{}))
	require.NoError(t, plainPrimary.Create(&club{Wallets: []wallet{{}}}).Error)
	require.Eventually(t, func() bool { return plainReplica.First(&wallet{}).Error == nil }, time.Minute, 5*time.Millisecond)

	primary := toGORM(datasource.Open(t.Context(), c.RM(), datasource.Config{Driver: driver, DSN: primaryDSN}))
	guardedReplica := toGORM(datasource.Open(t.Context(), c.RM(), datasource.Config{Driver: driver, DSN: replicaDSN}))
	s := splitService{c.TM(), primary}
	s.testDeposits(t, plainReplica)
	s.testRouting(t, guardedReplica, isReplicaQuery)
}

// splitService is a service that splits reads from writes with dbresolver.
type splitService struct {
	tm      *tm.Manager
	primary *gorm.DB
}

func (s splitService) withReplica(t *testing.T, replica *gorm.DB) *gorm.DB {
	db, err := gorm.Open(s.primary.Dialector, &gorm.Config{Logger: logger.Discard})
	require.NoError(t, err)
	require.NoError(t, db.Use(dbresolver.Register(dbresolver.Config{Replicas: []gorm.Dialector{replica.Dialector}})))
	return db
}

func (s splitService) run(t *testing.T, db *gorm.DB, work func(*gorm.DB) error) error {
	return s.tm.Run(t.Context(), tm.Options{Retries: 20}, func(ctx context.Context) error { return work(db.WithContext(ctx)) })
}

func (s splitService) testDeposits(t *testing.T, plainReplica *gorm.DB) {
	deposit := func(db *gorm.DB, coins int) error {
		var w wallet
		if err := db.First(&w).Error; err != nil {
			return err
		}
		w.Coins += coins
		return db.Save(&w).Error
	}
	balance := func(t *testing.T) int {
		var w wallet
		require.NoError(t, s.run(t, s.primary, func(db *gorm.DB) error { return db.First(&w).Error }))
		return w.Coins
	}

	t.Run("an update is lost without the routing", func(t *testing.T) {
		db := s.withReplica(t, plainReplica)
		require.NoError(t, s.run(t, db, func(first *gorm.DB) error {
			var w wallet
			require.NoError(t, first.First(&w).Error)
			require.NoError(t, s.run(t, db, func(second *gorm.DB) error { return deposit(second, 10) }))
			w.Coins++
			return first.Save(&w).Error
		}))
		require.Equal(t, 1, balance(t))
	})
	t.Run("only committed deposits count with the routing", func(t *testing.T) {
		db := s.withReplica(t, plainReplica)
		require.NoError(t, RouteToPrimary(db))
		before := balance(t)
		declined := errors.New("declined")
		var callers sync.WaitGroup
		for range 4 {
			callers.Go(func() {
				for range 5 {
					assert.NoError(t, s.run(t, db, func(db *gorm.DB) error { return deposit(db, 1) }))
					assert.ErrorIs(t, s.run(t, db, func(db *gorm.DB) error { return errors.Join(deposit(db, 1000), declined) }), declined)
				}
			})
		}
		callers.Wait()
		require.Equal(t, before+20, balance(t))
	})
}

// testRouting checks which queries go to the primary. It relies on guardedReplica, which refuses each query that was
// not routed to the primary.
func (s splitService) testRouting(t *testing.T, guardedReplica *gorm.DB, isReplicaQuery string) {
	unrouted := s.withReplica(t, guardedReplica)
	routed := s.withReplica(t, guardedReplica)
	require.NoError(t, RouteToPrimary(routed))
	for name, read := range replicaReads {
		t.Run(name+" goes to the primary", func(t *testing.T) {
			require.ErrorIs(t, s.run(t, unrouted, read), datasource.ErrReplicaRead)
			require.NoError(t, s.run(t, routed, read))
			require.NoError(t, s.run(t, routed.Clauses(dbresolver.Read), read))
			require.NoError(t, s.run(t, routed, func(db *gorm.DB) error { return db.Transaction(read) }))
		})
	}
	t.Run("a local transaction that begins on the replica is refused", func(t *testing.T) {
		err := s.run(t, routed, func(db *gorm.DB) error { return db.Clauses(dbresolver.Read).Transaction(replicaReads["First"]) })
		require.ErrorIs(t, err, datasource.ErrReplicaRead)
	})
	t.Run("other queries stay on the replica", func(t *testing.T) {
		onReplica := func(ctx context.Context) (replica bool) {
			require.NoError(t, routed.WithContext(ctx).Raw(isReplicaQuery).Row().Scan(&replica))
			return replica
		}
		require.NoError(t, s.tm.Run(t.Context(), tm.Options{}, func(ctx context.Context) error {
			assert.False(t, onReplica(ctx))
			assert.True(t, onReplica(datasource.AllowDirty(ctx)))
			assert.True(t, onReplica(t.Context()))
			return nil
		}))
	})
}
