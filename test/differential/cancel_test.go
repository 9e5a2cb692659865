package differential

import (
	"context"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/qiao-tx/qiao/tm"
)

// At whichever point a caller is cancelled, the error must blame neither the coordinator nor the connection.
func TestCancelledCallers(t *testing.T) {
	c := connect(t)
	for _, d := range databases {
		if !d.is(mariaDB | postgres15) {
			continue
		}
		t.Run(d.name, func(t *testing.T) {
			l, s := &till{database: d, client: c}, &shop{generator: &generator{Rand: rand.New(rand.NewPCG(*firstSeed, 0)), database: d}}
			l.open(t, "", s.schema())
			buy := func(ctx context.Context) error {
				tx, err := l.db.BeginTx(ctx, nil)
				if err != nil {
					return err
				}
				for _, st := range s.create(1) {
					if _, err := tx.ExecContext(ctx, st.text, st.args...); err != nil {
						_ = tx.Rollback() // database/sql may already have rolled back
						return err
					}
				}
				return tx.Commit()
			}
			within := time.Millisecond // adapts to the duration of a purchase
			for range 40 * *shops {
				ctx, cancel := context.WithCancel(t.Context())
				time.AfterFunc(rand.N(within), cancel)
				if err := c.TM().Run(ctx, tm.Options{Name: "purchase"}, buy); err == nil {
					within /= 2
				} else {
					within += within / 4
					assert.NotRegexp(t, "no coordinator|bad connection|invalid connection|conn closed", err.Error())
				}
			}
		})
	}
}
