package withgorm_test

import (
	"context"
	"crypto/rand"
	"database/sql"
	"errors"
	"fmt"
	"runtime"
	"testing"

	"github.com/XSAM/otelsql"
	"github.com/go-sql-driver/mysql"
	"github.com/stretchr/testify/require"
	"gorm.io/gorm"

	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/samples/orms/ormtest"
	"github.com/qiao-tx/qiao/samples/orms/withgorm"
)

type balance struct{ ID, N int }

// openTraced registers a Qiao driver with StrictRefuse, and opens GORM on it. The function open wraps the driver in
// otelsql.
func openTraced(t *testing.T, e *ormtest.Environment, mode datasource.Mode, open func(name, dsn string) (*sql.DB, error)) *gorm.DB {
	name, dsn := rand.Text(), testenv.MariaDB(t)
	plain, err := sql.Open("mysql", dsn)
	require.NoError(t, err)
	require.NoError(t, errors.Join(datasource.CreateUndoTable(t.Context(), plain, datasource.MySQL), plain.Close()))
	datasource.Register(e.RM(), name, &mysql.MySQLDriver{},
		datasource.Config{Dialect: datasource.MySQL, Mode: mode, Strict: datasource.StrictRefuse})
	db, err := open(name, dsn)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, db.Close()) })
	orm, err := withgorm.Open(db, ormtest.MariaDB)
	require.NoError(t, err)
	require.NoError(t, orm.AutoMigrate(&balance{}))
	require.NoError(t, orm.WithContext(datasource.AllowLocal(t.Context())).Create(&balance{1, 10}).Error)
	return orm
}

// A write must not escape the global transaction and survive its rollback, either because of a tracing wrapper or
// because the caller has forgotten WithContext.
func TestNoWriteDropsOut(t *testing.T) {
	e := ormtest.New(t)
	for _, open := range []func(name, dsn string) (*sql.DB, error){
		func(name, dsn string) (*sql.DB, error) { return otelsql.Open(name, dsn) },
		func(name, dsn string) (*sql.DB, error) {
			name, err := otelsql.Register(name)
			require.NoError(t, err)
			return sql.Open(name, dsn)
		},
	} {
		for _, mode := range []datasource.Mode{datasource.AT, datasource.XA} {
			orm := openTraced(t, e, mode, open)
			site := ""
			err := e.Run(t, func(ctx context.Context) error {
				require.NoError(t, orm.WithContext(ctx).Save(&balance{1, 11}).Error)
				_, file, line, _ := runtime.Caller(0)
				site = fmt.Sprintf(" at %s:%d", file, line+2)
				return orm.Create(&balance{2, 20}).Error
			})
			require.ErrorIs(t, err, datasource.ErrLocalWrite)
			require.ErrorContains(t, err, site)
			var rows []balance
			require.NoError(t, orm.Find(&rows).Error)
			require.Equal(t, []balance{{1, 10}}, rows)
		}
	}
}
