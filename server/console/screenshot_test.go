//go:build unix

package console_test

import (
	"context"
	"database/sql"
	"errors"
	"flag"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	_ "modernc.org/sqlite"

	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/rm/tcc"
	"github.com/qiao-tx/qiao/tm"
)

var screenshot = flag.String("screenshot", "", "the PNG file to which TestScreenshot writes")

// dev/screenshot.js takes the screenshot for the README. It shows a shop with a dirty row, a payment provider that is
// down, and two orders in progress.
func TestScreenshot(t *testing.T) {
	if *screenshot == "" {
		testenv.LeftTo(t, "make screenshot")
	}
	installTools(t)
	chromium := findBrowser(t)
	s := &shop{world: &world{T: t, address: testenv.Qiao(t, "--disk-reserve-mib", "0").Address(), driver: "sqlite"}}
	stock := &serviceDB{service: "stock", dsn: "file:" + filepath.Join(t.TempDir(), "stock.db") + "?_pragma=busy_timeout(10000)"}
	plain, err := sql.Open(s.driver, stock.dsn)
	require.NoError(t, err)
	defer plain.Close()
	s.exec(plain, "CREATE TABLE stock (item TEXT PRIMARY KEY, amount INT NOT NULL)")
	s.exec(plain, "INSERT INTO stock VALUES ('hat', 9), ('scarf', 40), ('boots', 12), ('coat', 7)")
	require.NoError(t, datasource.CreateUndoTable(t.Context(), plain, schema.SQLite))
	_, db := s.service(stock)
	take := func(ctx context.Context, item string) {
		_, err := db.ExecContext(ctx, "UPDATE stock SET amount = amount - 1 WHERE item = ?", item)
		require.NoError(t, err)
	}
	orders := s.open("orders", 2)
	billing := s.open("billing", 2)

	err = orders.TM().Run(t.Context(), tm.Options{Name: "place-order", BusinessKey: "order-1041"}, func(ctx context.Context) error {
		take(ctx, "hat")
		s.exec(plain, "UPDATE stock SET amount = 20 WHERE item = 'hat'")
		return errors.New("the card was declined")
	})
	require.ErrorIs(t, err, tm.ErrHeuristic)

	succeed := func(context.Context, int) error { return nil }
	charge, err := tcc.Register(t.Context(), billing.RM(), tcc.Action[int]{
		Name: "charge", Try: succeed, Cancel: succeed,
		Confirm: func(context.Context, int) error { return errors.New("payment provider: 503 Service Unavailable") },
	})
	require.NoError(t, err)
	require.NoError(t, billing.TM().Run(t.Context(), tm.Options{Name: "renew-plan", BusinessKey: "invoice-377"}, func(ctx context.Context) error {
		return charge.Try(ctx, 12)
	}))

	begin := func(name, key string, items ...string) {
		tx, err := orders.TM().Begin(t.Context(), tm.Options{Name: name, BusinessKey: key, Timeout: time.Hour})
		require.NoError(t, err)
		t.Cleanup(func() { assert.NoError(t, tx.Rollback(context.Background())) })
		for _, item := range items {
			take(xid.NewContext(t.Context(), tx.XID()), item)
		}
	}
	begin("place-order", "order-1057", "scarf")
	begin("place-order", "order-1058", "boots", "coat")
	run(t, []string{"CONSOLE=http://" + s.address, "CHROMIUM=" + chromium, "SCREENSHOT=" + *screenshot}, "node", "--test", "dev/screenshot.js")
}
