package qiaopgx_test

import (
	"context"
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/qiao-tx/qiao/datasource"
)

func TestErrorsKeepTheirCodes(t *testing.T) {
	s := newShop(t, datasource.Config{}, nil)
	s.likePgx("errors", func(ctx context.Context, db querier, see func(...any)) {
		for _, sql := range []string{
			"UPDATE missing SET n = $2 WHERE id = $1", "INSERT INTO missing.item VALUES ($1, $2)",
			"UPDATE item SET missing = $2 WHERE id = $1", "INSERT INTO item (stock) VALUES ($1, $2)", "UPDATE item SET WHERE $1 = $2",
		} {
			for _, name := range []string{"pool", "first", "later"} {
				see(sql, name, places[name](ctx, db, sendAll(ctx, 2, take+" AND $2 > 0", sql)))
				see(places[name](ctx, db, func(db querier) error { return errOf(db.Exec(ctx, sql, 1, 1)) }))
			}
		}
	})
}

func TestRefusalsDoNotAdviseXA(t *testing.T) {
	s := newShop(t, datasource.Config{}, nil)
	for _, sql := range []string{"TRUNCATE item", "UPDATE item SET id = DEFAULT"} {
		_ = s.global(func(ctx context.Context) error {
			for _, err := range []error{errOf(s.pool.Exec(ctx, sql)), errOf(s.pool.DB().ExecContext(ctx, sql))} {
				assert.ErrorIs(t, err, datasource.ErrUnsupported)
				assert.NotContains(t, err.Error(), "XA")
			}
			return nil
		})
	}
}
