package withgorm_test

import (
	"context"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"gorm.io/gorm"

	"github.com/qiao-tx/qiao"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/samples/orms/ormtest"
	. "github.com/qiao-tx/qiao/samples/orms/withgorm"
	"github.com/qiao-tx/qiao/server/servertest"
)

// parcel has a list in each of GORM's two forms: with a join table, and with a foreign key.
type parcel struct {
	gorm.Model
	Shared []sticker `gorm:"many2many:parcel_stickers"`
	Own    []sticker
}

type sticker struct {
	gorm.Model
	ParcelID *uint
}

// addSticker loads a list of the parcel, calls afterLoad, and saves the list with one more sticker.
func addSticker(db *gorm.DB, id uint, list string, afterLoad func()) error {
	var p parcel
	if err := db.Preload(list).First(&p, id).Error; err != nil {
		return err
	}
	afterLoad()
	return db.Model(&p).Association(list).Replace(append(append(p.Shared, p.Own...), sticker{}))
}

func TestOverlappingReplacementsOfAListLoseNoRow(t *testing.T) {
	for _, server := range []struct {
		name, driver string
		dsn          func(testing.TB) string
	}{
		{ormtest.MariaDB, "mysql", func(t testing.TB) string { return testenv.WithParameters(testenv.MariaDB(t), "parseTime=true") }},
		{ormtest.PostgreSQL, "pgx", testenv.PostgreSQL},
	} {
		t.Run(server.name, func(t *testing.T) {
			dsn := server.dsn(t)
			q, err := qiao.Connect(t.Context(), "parcels", servertest.Start(t))
			require.NoError(t, err)
			defer q.Close(t.Context())
			pool, err := q.OpenDB(t.Context(), server.driver, dsn)
			require.NoError(t, err)
			db, err := Open(pool, server.name)
			require.NoError(t, err)
			require.NoError(t, db.AutoMigrate(&parcel{}, &sticker{}))

			for _, list := range []string{"Shared", "Own"} {
				var p parcel
				require.NoError(t, db.WithContext(qiao.AllowLocal(t.Context())).Create(&p).Error)
				add := func(afterLoad func()) error {
					return q.Run(t.Context(), "add", func(ctx context.Context) error { return addSticker(db.WithContext(ctx), p.ID, list, afterLoad) })
				}
				for length := range 2 {
					assert.ErrorIs(t, add(func() { require.NoError(t, add(func() {})) }), qiao.ErrLockConflict, list)
					assert.EqualValues(t, length+1, db.Model(&p).Association(list).Count(), list)
				}
			}
		})
	}
}
