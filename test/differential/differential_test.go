package differential

import (
	"database/sql"
	"flag"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource"
)

var (
	cases     = flag.Int("cases", 1500, "global transactions on all databases together; the last schema is finished")
	perSchema = flag.Int("per-schema", 30, "global transactions on each schema")
	firstSeed = flag.Uint64("seed", 1, "seed of the first schema; the following ones count up")
	failures  = flag.Int("failures", 3, "failed schemas after which a database is given up")
)

func TestATEqualsTheBareDriver(t *testing.T) {
	for _, d := range databases {
		t.Run(d.name, func(t *testing.T) {
			subject := createDatabase(t, d)
			twin := createDatabase(t, d)
			stats := newStatistics()
			share := (*cases*d.percent + 99) / 100
			reported := time.Now()
			failed := 0
			for seed := *firstSeed; stats.cases < share && failed < *failures; seed++ {
				before := stats.cases
				if !t.Run(fmt.Sprint(seed), func(t *testing.T) {
					stats.schemas++
					w := newWorld(t, d, seed, subject, twin, stats)
					for n := 0; n < *perSchema && w.runCase(); n++ {
					}
				}) {
					failed++
				} else if stats.cases == before {
					t.Fatal("no case has run: choose a schema with -seed, and not with -run")
				}
				if time.Since(reported) > 10*time.Second {
					t.Logf("%d of %d cases", stats.cases, share)
					reported = time.Now()
				}
			}
			stats.check(t)
		})
	}
}

func createDatabase(t *testing.T, d database) (dsn string) {
	dsn = d.create(t)
	db, err := sql.Open(d.driver, dsn)
	require.NoError(t, err)
	defer db.Close()
	dialect, err := datasource.DialectOf(d.driver)
	require.NoError(t, err)
	require.NoError(t, datasource.CreateUndoTable(t.Context(), db, dialect))
	for _, text := range fixedTables {
		_, err := db.Exec(text)
		require.NoError(t, err)
	}
	return dsn
}
