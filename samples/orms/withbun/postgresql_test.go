package withbun_test

import (
	"context"
	"testing"
	"time"

	"github.com/uptrace/bun"

	"github.com/qiao-tx/qiao/samples/orms/ormtest"
	"github.com/qiao-tx/qiao/samples/orms/withbun"
)

// article has columns with PostgreSQL-specific types.
type article struct {
	Title     string         `bun:"type:text,unique"`
	ID        string         `bun:"type:uuid,pk,nullzero,default:gen_random_uuid()"`
	Tags      []string       `bun:",array"`
	Ratings   []int64        `bun:",array"`
	Meta      map[string]any `bun:"type:jsonb"`
	Price     string         `bun:"type:numeric(12,4)"`
	Published time.Time      `bun:"type:timestamptz,nullzero"`
	Length    time.Duration  `bun:"type:bigint"`
	State     string         `bun:"type:state,nullzero,default:'draft'"`
	Address   string         `bun:"type:inet,nullzero"`
}

func TestTypesOfPostgreSQL(t *testing.T) {
	ormtest.Suite[*bun.DB]{
		On:         ormtest.PostgreSQL,
		PostgreSQL: "pg",
		Open:       withbun.Open,
		Prepare: func(ctx context.Context, db *bun.DB) error {
			if _, err := db.ExecContext(ctx, "CREATE TYPE state AS ENUM ('draft', 'published')"); err != nil {
				return err
			}
			if _, err := db.NewCreateTable().Model((*article)(nil)).Exec(ctx); err != nil {
				return err
			}
			_, err := db.NewInsert().Model(&[]article{
				{Title: "a", ID: "00000000-0000-0000-0000-000000000001", Tags: []string{`x "y"`, "z,"}, Ratings: []int64{1, 5}, Meta: map[string]any{"n": 1.50, "deep": []any{nil, "ü"}},
					Price: "12.3400", Published: old.Add(123456 * time.Microsecond), Length: time.Hour, State: "published", Address: "10.0.0.1"},
				{Title: "b", ID: "00000000-0000-0000-0000-000000000002", Price: "0"},
			}).Exec(ctx)
			if err != nil {
				return err
			}
			_, err = db.ExecContext(ctx, "ALTER TABLE articles ADD COLUMN words tsvector GENERATED ALWAYS AS (to_tsvector('simple', title)) STORED")
			return err
		},
		Calls: articles,
	}.Run(t)
}

var articles = []call{
	{Name: "Insert with a random key", Do: func(ctx context.Context, db *bun.DB) (any, error) {
		a := article{Title: "new", Tags: []string{"t"}, Price: "1"}
		_, err := db.NewInsert().Model(&a).Exec(ctx)
		return a.ID != "", err
	}},
	{Name: "Update of an array and of JSON", Do: func(ctx context.Context, db *bun.DB) (any, error) {
		return affected(db.NewUpdate().Model((*article)(nil)).Set("tags = array_append(tags, ?)", "more").
			Set("meta = jsonb_set(coalesce(meta, '{}'), '{n}', '2')").Set("state = 'draft'").Set("address = NULL").Where("title = ?", "a").Exec(ctx))
	}},
	{Name: "Update of the whole row", Do: func(ctx context.Context, db *bun.DB) (any, error) {
		var a article
		if err := db.NewSelect().Model(&a).Where("title = ?", "a").Scan(ctx); err != nil {
			return nil, err
		}
		a.Price = "7.5"
		a.Ratings = nil
		a.Published = old
		return affected(db.NewUpdate().Model(&a).WherePK().Exec(ctx))
	}},
	{Name: "upsert of a unique column", Do: func(ctx context.Context, db *bun.DB) (any, error) {
		return affected(db.NewInsert().Model(&[]article{{Title: "a", Price: "3"}, {Title: "upserted", Price: "4"}}).
			On("CONFLICT (title) DO UPDATE").Set("price = EXCLUDED.price").Set("tags = EXCLUDED.tags").Exec(ctx))
	}},
	{Name: "Delete by a condition on JSON", Do: func(ctx context.Context, db *bun.DB) (any, error) {
		return affected(db.NewDelete().Model((*article)(nil)).Where("meta @> ?", `{"deep": [null]}`).Exec(ctx))
	}},
}
