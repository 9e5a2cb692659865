//go:build unix

package console_test

import (
	"context"
	"errors"
	"fmt"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/tm"
)

// dev/failures.js opens the console of a real server after 301 of 400 orders have failed.
func TestFailedOrdersInTheConsole(t *testing.T) {
	testenv.Integration(t)
	installTools(t)
	chromium := findBrowser(t)
	server := testenv.Qiao(t, "--disk-reserve-mib", "0")
	s := &shop{world: &world{T: t, address: server.Address(), driver: "pgx"}}
	orders := s.open("orders", 0 /* without */)
	for i := range 398 {
		var cause error
		switch i % 8 {
		case 0, 1, 2:
			cause = fmt.Errorf("charge order %d: the card was declined for %d.50 EUR", i, 3*i)
		case 3, 4:
			cause = fmt.Errorf("商品%d库存不足", i)
		case 6:
			cause = fmt.Errorf("ship order %d: <h1>Bad Gateway</h1>", i)
		}
		err := orders.TM().Run(t.Context(), tm.Options{Name: "checkout", BusinessKey: fmt.Sprint("order-", i)}, func(context.Context) error { return cause })
		require.ErrorIs(t, err, cause)
	}
	b := s.books("stock", testenv.PostgreSQL(t), schema.PostgreSQL)
	locked := s.readAndWrite(b, "locked", datasource.Config{Isolation: datasource.LockReads})
	checked := s.readAndWrite(b, "checked", datasource.Config{})
	run(t, []string{"CONSOLE=http://" + s.address, "CHROMIUM=" + chromium, "LOCKED=" + locked, "CHECKED=" + checked},
		"node", "--test", "dev/failures.js")
}

// readAndWrite runs a plain query, a locking query and an update, each on a different row, and then rolls the
// transaction back. It returns the XID.
func (s *shop) readAndWrite(b *serviceDB, key string, cfg datasource.Config) string {
	c := s.open(b.service, 0 /* without */)
	cfg.Driver, cfg.DSN = s.driver, b.dsn
	db, err := datasource.Open(s.Context(), c.RM(), cfg)
	require.NoError(s, err)
	s.Cleanup(func() { assert.NoError(s, db.Close()) })
	s.exec(b.plain, "INSERT INTO stock VALUES ('bolt', 100) ON CONFLICT DO NOTHING")
	return s.order(c, key, func(ctx context.Context) error {
		var amount int
		require.NoError(s, db.QueryRowContext(ctx, "SELECT amount FROM stock WHERE item = 'cap'").Scan(&amount))
		require.NoError(s, db.QueryRowContext(ctx, "SELECT amount FROM stock WHERE item = 'bolt' FOR UPDATE").Scan(&amount))
		_, err := db.ExecContext(ctx, "UPDATE stock SET amount = amount - 1 WHERE item = 'nail'")
		require.NoError(s, err)
		return errors.New("the coupon has expired")
	})[0]
}
