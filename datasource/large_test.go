package datasource_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"testing"
	"time"

	_ "github.com/jackc/pgx/v5/stdlib"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/server/servertest"
	"github.com/qiao-tx/qiao/tm"
)

// BenchmarkLargeStatements measures the duration of one statement that changes many rows, the duration of its rollback,
// and the process's peak memory. Each run starts from scratch:
//
//	go test ./datasource -run '^$' -bench 'LargeStatements/MariaDB/50000/UPDATE' -benchtime 1x
func BenchmarkLargeStatements(b *testing.B) {
	for _, database := range []struct {
		name, driver string
		dsn          func(testing.TB) string
		dialect      schema.Dialect
	}{
		{"MariaDB", "mysql", testenv.MariaDB, datasource.MySQL},
		{"PostgreSQL", "pgx", testenv.PostgreSQL, datasource.PostgreSQL},
		{"SQLite", "sqlite", func(t testing.TB) string { return filepath.Join(t.TempDir(), "large.db") }, datasource.SQLite},
	} {
		for _, rows := range []int{50_000, 200_000} {
			for _, statement := range []string{
				"UPDATE large SET n = n + 1", "DELETE FROM large", "INSERT INTO large (id, n, note) SELECT id + 1000000, n, note FROM large",
			} {
				b.Run(fmt.Sprintf("%s/%d/%.6s", database.name, rows, statement), func(b *testing.B) {
					for range b.N {
						runLarge(b, datasource.Config{Driver: database.driver, DSN: database.dsn(b)}, database.dialect, rows, statement)
					}
				})
			}
		}
	}
}

func runLarge(b *testing.B, cfg datasource.Config, dialect schema.Dialect, rows int, statement string) {
	b.StopTimer()
	ctx := b.Context()
	plain, err := sql.Open(cfg.Driver, cfg.DSN)
	require.NoError(b, err)
	defer plain.Close()
	require.NoError(b, datasource.CreateUndoTable(ctx, plain, dialect))
	_, err = plain.ExecContext(ctx, "CREATE TABLE large (id INTEGER PRIMARY KEY, n INTEGER, note VARCHAR(100))")
	require.NoError(b, err)
	_, err = plain.ExecContext(ctx, "INSERT INTO large WITH RECURSIVE r (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM r WHERE i < 1000) "+
		"SELECT (a.i - 1) * 1000 + b.i, a.i, 'a note of some length, as rows have them' FROM r AS a, r AS b WHERE a.i <= "+strconv.Itoa(rows/1000))
	require.NoError(b, err)
	c, err := client.Open(ctx, client.Config{Addresses: []string{servertest.Start(b)}, ApplicationID: "large"})
	require.NoError(b, err)
	defer func() { require.NoError(b, c.Close(context.WithoutCancel(ctx))) }()
	db, err := datasource.Open(ctx, c.RM(), cfg)
	require.NoError(b, err)
	defer db.Close()
	before := sumOf(b, plain)

	b.StartTimer()
	begun := time.Now()
	var x string
	enough := errors.New("roll back")
	err = c.TM().Run(ctx, tm.Options{Name: "large", Timeout: 10 * time.Minute}, func(ctx context.Context) error {
		x = xid.FromContext(ctx)
		if _, err := db.ExecContext(ctx, statement); err != nil {
			return err
		}
		b.ReportMetric(time.Since(begun).Seconds(), "s/statement")
		begun = time.Now()
		return enough
	})
	if !errors.Is(err, enough) {
		b.Logf("refused after %v: %v", time.Since(begun), err)
	}
	status, err := c.TM().Wait(ctx, x)
	require.NoError(b, err)
	b.ReportMetric(time.Since(begun).Seconds(), "s/rollback")
	b.StopTimer()
	require.Contains(b, []protocol.GlobalStatus{protocol.StatusRollbacked, protocol.StatusFinished}, status)
	require.Equal(b, before, sumOf(b, plain))
	if text, err := os.ReadFile("/proc/self/status"); err == nil {
		if peak := regexp.MustCompile(`VmHWM:\s*(\d+)`).FindSubmatch(text); peak != nil {
			kib, _ := strconv.Atoi(string(peak[1]))
			b.ReportMetric(float64(kib)/1024, "MiB")
		}
	}
}

func sumOf(b *testing.B, db *sql.DB) (sum string) {
	b.Helper()
	var n, total, ids int64
	require.NoError(b, db.QueryRowContext(b.Context(), "SELECT COUNT(*), COALESCE(SUM(n), 0), COALESCE(SUM(id), 0) FROM large").Scan(&n, &total, &ids))
	return fmt.Sprint(n, total, ids)
}
