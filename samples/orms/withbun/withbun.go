// Package withbun shows how to use bun in global transactions. Its tests show which calls work.
package withbun

import (
	"context"
	"database/sql"
	"fmt"
	"time"

	"github.com/uptrace/bun"
	"github.com/uptrace/bun/dialect/mysqldialect"
	"github.com/uptrace/bun/dialect/pgdialect"
	"github.com/uptrace/bun/dialect/sqlitedialect"
)

// Open returns a bun handle for db, which must come from datasource.Open. server is "MySQL", "MariaDB", "PostgreSQL" or
// "SQLite".
func Open(db *sql.DB, server string) (*bun.DB, error) {
	switch server {
	case "MySQL", "MariaDB":
		return bun.NewDB(db, mysqldialect.New()), nil
	case "PostgreSQL":
		return bun.NewDB(db, pgdialect.New()), nil
	case "SQLite":
		return bun.NewDB(db, sqlitedialect.New()), nil
	}
	return nil, fmt.Errorf("no dialect for %q", server)
}

// Customer has one of each kind of association.
type Customer struct {
	bun.BaseModel `bun:"table:customers,alias:c"`

	ID      int64     `bun:",pk,autoincrement"`
	Name    string    `bun:"type:varchar(100),notnull"`
	Email   string    `bun:"type:varchar(100),unique"`
	Visits  int       `bun:",notnull"`
	Created time.Time `bun:",nullzero,notnull,default:current_timestamp"`
	Deleted time.Time `bun:",soft_delete,nullzero"`
	Profile *Profile  `bun:"rel:has-one,join:id=customer_id"`
	Orders  []*Order  `bun:"rel:has-many,join:id=customer_id"`
	Tags    []Tag     `bun:"m2m:customer_tags,join:Customer=Tag"`
}

var _ bun.BeforeAppendModelHook = (*Customer)(nil)

// BeforeAppendModel is a bun hook that increments Visits in every update.
func (c *Customer) BeforeAppendModel(_ context.Context, query bun.Query) error {
	if _, ok := query.(*bun.UpdateQuery); ok {
		c.Visits++
	}
	return nil
}

// Profile belongs to one customer.
type Profile struct {
	ID         int64 `bun:",pk,autoincrement"`
	CustomerID int64 `bun:",unique"`
	Settings   map[string]string
}

// Order belongs to a customer.
type Order struct {
	ID         int64 `bun:",pk,autoincrement"`
	CustomerID int64
	Product    string  `bun:"type:varchar(50)"`
	Price      float64 `bun:"type:double precision"`
}

// Tag belongs to many customers.
type Tag struct {
	ID   int64  `bun:",pk,autoincrement"`
	Name string `bun:"type:varchar(50),unique"`
}

// CustomerTag is the join table between customers and tags.
type CustomerTag struct {
	CustomerID int64     `bun:",pk"`
	Customer   *Customer `bun:"rel:belongs-to,join:customer_id=id"`
	TagID      int64     `bun:",pk"`
	Tag        *Tag      `bun:"rel:belongs-to,join:tag_id=id"`
}

// Migrate creates the tables. Run it outside of global transactions.
func Migrate(ctx context.Context, db *bun.DB) error {
	db.RegisterModel((*CustomerTag)(nil))
	for _, model := range []any{(*Customer)(nil), (*Profile)(nil), (*Order)(nil), (*Tag)(nil), (*CustomerTag)(nil)} {
		if _, err := db.NewCreateTable().Model(model).Exec(ctx); err != nil {
			return err
		}
	}
	return nil
}
