package adoption_test

import (
	"context"
	"database/sql"
	"errors"
	"testing"
	"testing/fstest"

	"github.com/golang-migrate/migrate/v4"
	"github.com/golang-migrate/migrate/v4/database"
	migratemysql "github.com/golang-migrate/migrate/v4/database/mysql"
	migratepgx "github.com/golang-migrate/migrate/v4/database/pgx/v5"
	migratesqlite "github.com/golang-migrate/migrate/v4/database/sqlite"
	"github.com/golang-migrate/migrate/v4/source/iofs"
	"github.com/pressly/goose/v3"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/samples/orms/ormtest"
	"github.com/qiao-tx/qiao/server/servertest"
	"github.com/qiao-tx/qiao/tm"
)

// Each version of the schema adds a row of seed data.
const (
	version1 = "CREATE TABLE items (id INT PRIMARY KEY, n INT);\nINSERT INTO items VALUES (1, 10);\n"
	version2 = "ALTER TABLE items ADD note VARCHAR(20);\nINSERT INTO items VALUES (2, 10, 'new');\n"
)

var (
	gooseFiles = fstest.MapFS{
		"1_items.sql": {Data: []byte("-- +goose Up\n" + version1)},
		"2_note.sql":  {Data: []byte("-- +goose NO TRANSACTION\n-- +goose Up\n" + version2)},
	}
	gooseDialects = map[string]goose.Dialect{
		ormtest.SQLite: goose.DialectSQLite3, ormtest.MariaDB: goose.DialectMySQL, ormtest.PostgreSQL: goose.DialectPostgres,
	}
)

func runGoose(t *testing.T, db *sql.DB, server string, version int64) {
	goose.SetBaseFS(gooseFiles)
	goose.SetLogger(goose.NopLogger())
	require.NoError(t, goose.SetDialect(string(gooseDialects[server])))
	require.NoError(t, goose.UpTo(db, ".", version))
}

func runGooseProvider(t *testing.T, db *sql.DB, server string, version int64) {
	inGo := goose.NewGoMigration(2, &goose.GoFunc{RunTx: func(_ context.Context, tx *sql.Tx) error {
		_, err := tx.Exec(version2)
		return err
	}}, nil)
	provider, err := goose.NewProvider(gooseDialects[server], db, gooseFiles,
		goose.WithExcludeNames([]string{"2_note.sql"}), goose.WithGoMigrations(inGo))
	require.NoError(t, err)
	_, err = provider.UpTo(t.Context(), version)
	require.NoError(t, err)
}

func runGolangMigrate(t *testing.T, db *sql.DB, server string, version int64) {
	files, err := iofs.New(fstest.MapFS{"1_items.up.sql": {Data: []byte(version1)}, "2_note.up.sql": {Data: []byte(version2)}}, ".")
	require.NoError(t, err)
	var driver database.Driver
	switch server {
	case ormtest.SQLite:
		driver, err = migratesqlite.WithInstance(db, &migratesqlite.Config{})
	case ormtest.MariaDB:
		driver, err = migratemysql.WithInstance(db, &migratemysql.Config{})
	case ormtest.PostgreSQL:
		driver, err = migratepgx.WithInstance(db, &migratepgx.Config{})
	}
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, driver.Close()) })
	m, err := migrate.NewWithInstance("iofs", files, server, driver)
	require.NoError(t, err)
	if err := m.Migrate(uint(version)); !errors.Is(err, migrate.ErrNoChange) {
		require.NoError(t, err)
	}
}

func runAutoMigrate(t *testing.T, db *sql.DB, server string, version int64) {
	type item struct{ ID, N int64 }
	// To add the constraint on SQLite, GORM copies the rows into a new table.
	type checkedItem struct {
		ID   int64
		N    int64 `gorm:"check:n >= 0"`
		Note string
	}
	orm := openGORM(t, db, server)
	require.NoError(t, orm.Table("items").AutoMigrate([]any{&item{}, &checkedItem{}}[version-1]))
	require.NoError(t, orm.WithContext(datasource.AllowLocal(t.Context())).FirstOrCreate(&item{version, 10}).Error)
}

type migrator func(t *testing.T, db *sql.DB, server string, version int64)

func TestMigrationsAtStartUp(t *testing.T) {
	for name, run := range map[string]migrator{
		"goose": runGoose, "goose provider": runGooseProvider, "golang-migrate": runGolangMigrate, "AutoMigrate": runAutoMigrate,
	} {
		t.Run(name, func(t *testing.T) {
			onEachServer(t, func(t *testing.T, server string) { startThreeTimes(t, server, run) })
		})
	}
}

// startThreeTimes starts a service three times, so that it migrates a fresh, an outdated and a current database. The
// coordinator is stopped before each migration.
func startThreeTimes(t *testing.T, server string, run migrator) {
	cfg := newDatabase(t, server)
	for i, state := range []string{"fresh", "outdated", "current"} {
		t.Run(state, func(t *testing.T) {
			coordinator, err := servertest.NewServer()
			require.NoError(t, err)
			defer coordinator.Close()
			_, db := startService(t, coordinator.Address, cfg)
			require.NoError(t, coordinator.Close())

			version := min(int64(i+1), 2)
			run(t, db, server, version)
			_, err = db.Exec("UPDATE items SET n = 0")
			require.ErrorIs(t, err, datasource.ErrLocalWrite)
			require.Equal(t, 10*version, number(t, db, "SELECT SUM(n) FROM items"))
		})
	}
}

func TestAGlobalTransactionWithinAMigrationStaysStrict(t *testing.T) {
	c, db := startService(t, servertest.Start(t), newDatabase(t, ormtest.SQLite))
	losesContext := goose.NewGoMigration(3, &goose.GoFunc{RunDB: func(ctx context.Context, db *sql.DB) error {
		return c.TM().Run(ctx, tm.Options{}, func(context.Context) error {
			_, err := db.Exec("UPDATE items SET n = 0")
			return err
		})
	}}, nil)
	provider, err := goose.NewProvider(goose.DialectSQLite3, db, gooseFiles, goose.WithGoMigrations(losesContext))
	require.NoError(t, err)
	_, err = provider.Up(t.Context())
	require.ErrorIs(t, err, datasource.ErrLocalWrite)
	require.EqualValues(t, 20, number(t, db, "SELECT SUM(n) FROM items"))
}
