package main

import (
	"context"
	"database/sql"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/tm"
)

// prepareStock creates a stock table with one row. It returns a plain pool for the database, and the configurations of
// two data sources that reach the database at different addresses.
func prepareStock(t *testing.T, driver, dsn string) (plain *sql.DB, direct, proxied datasource.Config) {
	prepareSales(t, driver, dsn)
	plain = administer(t, driver, dsn, "CREATE TABLE stock (id INT PRIMARY KEY, n INT NOT NULL)", "INSERT INTO stock VALUES (1, 10)")
	direct = datasource.Config{Driver: driver, DSN: dsn, LockWait: 100 * time.Millisecond}
	proxied = direct
	proxied.DSN, _ = floatingAddress(t, dsn)
	return plain, direct, proxied
}

// take updates the row in a global transaction that another client has begun. The transaction stays undecided.
func (s *seller) take(p *serverProcess) (x string, err error) {
	x = p.client("").begin(time.Hour)
	_, err = s.db.ExecContext(xid.NewContext(s.t.Context(), x), "UPDATE stock SET n = n - 1 WHERE id = 1")
	return x, err
}

func TestTwoNamesShareRowLocks(t *testing.T) {
	t.Parallel()
	for driver, dsn := range map[string]func(testing.TB) string{"pgx": testenv.PostgreSQL, "mysql": testenv.MariaDB} {
		t.Run(driver, func(t *testing.T) {
			plain, direct, proxied := prepareStock(t, driver, dsn(t))
			p := startServerProcess(t, t.TempDir())
			one := startSeller(t, p, direct)
			two := startSeller(t, p, proxied)
			first, err := one.c.TM().Begin(t.Context(), tm.Options{Name: "first"})
			require.NoError(t, err)
			_, err = one.db.ExecContext(xid.NewContext(t.Context(), first.XID()), "UPDATE stock SET n = n - 3 WHERE id = 1")
			require.NoError(t, err)
			_, err = two.take(p)
			assert.ErrorIs(t, err, tm.ErrLockConflict)
			require.NoError(t, first.Rollback(t.Context()))
			_, err = two.take(p)
			require.NoError(t, err)
			var n int
			require.NoError(t, plain.QueryRow("SELECT n FROM stock").Scan(&n))
			require.Equal(t, 9, n)
		})
	}
}

func TestTheLocksOfAnAbsentServiceCountUnderAnotherName(t *testing.T) {
	t.Parallel()
	_, direct, proxied := prepareStock(t, "pgx", testenv.PostgreSQL(t))
	data := t.TempDir()
	p := startServerProcess(t, data)
	absent := startSeller(t, p, direct)
	holder, err := absent.take(p)
	require.NoError(t, err)
	absent.stop()
	for _, restart := range []bool{false, true} {
		if restart {
			p.kill()
			p = startServerProcess(t, data, "--listen", p.address)
		}
		later := startSeller(t, p, proxied)
		_, err = later.take(p)
		require.ErrorContains(t, err, holder, "restart: %v", restart)
		later.stop()
	}
}

func TestTwoNamesShareRowLocksAcrossNodes(t *testing.T) {
	t.Parallel()
	_, direct, proxied := prepareStock(t, "pgx", testenv.PostgreSQL(t))
	c := startCluster(t)
	leads, others := c.leader()
	one := startSeller(t, c.running[others[0]], direct)
	two := startSeller(t, c.running[others[1]], proxied)
	require.Eventually(t, func() bool {
		return strings.Contains(c.running[leads].stderr.String(), "two resource ids are one database")
	}, serverPatience, 10*time.Millisecond)
	holder, err := one.take(c.running[leads])
	require.NoError(t, err)
	one.stop()
	_, err = two.take(c.running[leads])
	require.ErrorContains(t, err, holder)
}

func TestSchemasOfOneDatabaseShareNoRowLocks(t *testing.T) {
	t.Parallel()
	dsn := testenv.PostgreSQL(t)
	administer(t, "pgx", dsn, "CREATE SCHEMA tenant")
	p := startServerProcess(t, t.TempDir())
	for _, dsn := range []string{dsn, dsn + "&search_path=tenant"} {
		_, direct, _ := prepareStock(t, "pgx", dsn)
		_, err := startSeller(t, p, direct).take(p)
		require.NoError(t, err)
	}
}

// tenantPools creates a schema for each tenant, with an undo table and a table "sale". The tenants share the table
// "stock" in the schema public.
func tenantPools(t *testing.T, names ...string) (p *serverProcess, public datasource.Config, tenants []*seller) {
	dsn := testenv.PostgreSQL(t)
	_, public, _ = prepareStock(t, "pgx", dsn)
	p = startServerProcess(t, t.TempDir())
	for _, name := range names {
		administer(t, "pgx", dsn, "CREATE SCHEMA "+name)
		prepareSales(t, "pgx", dsn+"&search_path="+name)
		cfg := public
		cfg.DSN += "&search_path=" + name + ",public"
		tenants = append(tenants, startSeller(t, p, cfg))
	}
	return p, public, tenants
}

func TestPoolsWithDifferentSearchPathsShareTheLocksOfACommonTable(t *testing.T) {
	t.Parallel()
	p, public, tenants := tenantPools(t, "north")
	holder, err := startSeller(t, p, public).take(p)
	require.NoError(t, err)
	_, err = tenants[0].take(p)
	require.ErrorContains(t, err, holder)
	require.Regexp(t, `currentSchema=north!public .* the table stock`, awaitCause(t, p, ext.HazardSharedTable))
}

func TestTenantsThatChangeNoCommonTableRaiseNoAlarm(t *testing.T) {
	t.Parallel()
	p, _, tenants := tenantPools(t, "north", "south")
	for _, s := range tenants {
		require.NoError(t, s.c.TM().Run(t.Context(), tm.Options{Name: "sell"}, func(ctx context.Context) error {
			if _, err := s.db.ExecContext(ctx, "INSERT INTO sale VALUES ('first')"); err != nil {
				return err
			}
			return s.db.QueryRowContext(ctx, "SELECT n FROM stock WHERE id = 1 FOR UPDATE").Scan(new(int))
		}))
	}
	out, err := command("doctor", "--server", p.address)
	require.NoError(t, err, out)
	require.NotContains(t, out, "name")
}

func TestDoctorNotesTwoDatabasesUnderOneName(t *testing.T) {
	t.Parallel()
	for driver, database := range map[string]func(testing.TB) string{"pgx": testenv.PostgreSQL, "mysql": testenv.MariaDB} {
		t.Run(driver, func(t *testing.T) {
			t.Parallel()
			dsns := []string{database(t), database(t)}
			p := startServerProcess(t, t.TempDir())
			var last *seller
			for _, dsn := range dsns {
				prepareSales(t, driver, dsn)
				last = startSeller(t, p, datasource.Config{Driver: driver, DSN: dsn, ResourceID: "jdbc:any://db:5432/app"})
			}
			const note = "jdbc:any://db:5432/app seems to be the name of two databases"
			eventuallyPrints(t, note, "doctor", "--server", p.address)
			out, err := command("doctor", "--server", p.address)
			require.NoError(t, err, "such a system may work, and has passed before: %s", out)
			last.stop()
			require.Eventually(t, func() bool {
				out, _ := command("doctor", "--server", p.address)
				return !strings.Contains(out, note)
			}, serverPatience, 50*time.Millisecond)
		})
	}
}

// Each tenant inserts rows with distinct keys, which need no common locks. So this setup is correct, and must not fail
// the doctor.
func TestTenantsThatAppendToACommonTablePassTheDoctor(t *testing.T) {
	t.Parallel()
	p, public, tenants := tenantPools(t, "north", "south")
	administer(t, "pgx", public.DSN, "CREATE TABLE audit (id BIGSERIAL PRIMARY KEY, what TEXT)")
	for _, s := range tenants {
		require.NoError(t, s.c.TM().Run(t.Context(), tm.Options{Name: "sell"}, func(ctx context.Context) error {
			_, err := s.db.ExecContext(ctx, "INSERT INTO audit (what) VALUES ('sale')")
			return err
		}))
	}
	out, err := command("doctor", "--server", p.address)
	require.NoError(t, err, out)
	require.Contains(t, out, "both use the table audit")
}
