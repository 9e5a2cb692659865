//go:build unix

package console_test

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/server/servertest"
	"github.com/qiao-tx/qiao/tm"
)

var dirtyRollbacks = flag.Int("dirty", 55, "how many dirty rollbacks are repaired in the console; a page has 50")

func TestManyDirtyRollbacksInTheConsole(t *testing.T) {
	testenv.Integration(t)
	installTools(t)
	w := &world{T: t, address: servertest.Start(t), driver: "pgx"}
	stock := w.books("stock", testenv.PostgreSQL(t), schema.PostgreSQL)
	c, db := w.service(stock)
	dirty := func(item int) {
		w.exec(stock.plain, fmt.Sprintf("INSERT INTO stock VALUES ('%d', 100)", item))
		var x string
		err := c.TM().Run(t.Context(), tm.Options{Name: "order", Timeout: time.Hour}, func(ctx context.Context) error {
			x = xid.FromContext(ctx)
			_, err := db.ExecContext(ctx, "UPDATE stock SET amount = amount - 1 WHERE item = $1", fmt.Sprint(item))
			w.exec(stock.plain, fmt.Sprintf("UPDATE stock SET amount = amount + 50 WHERE item = '%d'", item))
			return errors.Join(err, errors.New("no money"))
		})
		assert.ErrorContains(t, err, "no money")
		w.awaitFailedRollback(c, x)
	}
	for item := range *dirtyRollbacks {
		dirty(item)
	}
	mux := http.NewServeMux()
	mux.HandleFunc("POST /another", func(http.ResponseWriter, *http.Request) { dirty(*dirtyRollbacks) })
	mux.HandleFunc("POST /sql", func(_ http.ResponseWriter, r *http.Request) {
		script, err := io.ReadAll(r.Body)
		assert.NoError(t, err)
		w.exec(stock.plain, string(script))
	})
	outside := httptest.NewServer(mux)
	defer outside.Close()
	run(t, []string{"CONSOLE=http://" + w.address, "OUTSIDE=" + outside.URL, "CHROMIUM=" + findBrowser(t), fmt.Sprint("DIRTY=", *dirtyRollbacks)},
		"node", "--test", "dev/bulk.js")
	var right int
	require.NoError(t, stock.plain.QueryRow("SELECT COUNT(*) FROM stock WHERE amount = CASE item WHEN '0' THEN 157 ELSE 150 END").Scan(&right))
	require.Equal(t, *dirtyRollbacks+1, right)
}
