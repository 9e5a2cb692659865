package withgorm_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"testing"

	"gorm.io/gorm"
	"gorm.io/gorm/clause"
	"gorm.io/gorm/logger"
	"gorm.io/gorm/schema"

	"github.com/qiao-tx/qiao/samples/orms/ormtest"
	. "github.com/qiao-tx/qiao/samples/orms/withgorm"
)

// shop has columns that the database computes, and a column that the program writes as an SQL expression.
type shop struct {
	ID    uint
	Name  string `gorm:"size:50;uniqueIndex"`
	Shown string `gorm:"->;type:varchar(50) GENERATED ALWAYS AS (upper(name)) STORED;default:(-)"`
	Place point
	Open  *bool `gorm:"default:true"`
}

// point is a geometric value, which no driver accepts as an argument.
type point struct{ X, Y int }

// GormDataType returns the general type of the column.
func (point) GormDataType() string { return "point" }

// GormDBDataType returns the type of the column in the given database. SQLite has no type for points, so it uses text.
func (point) GormDBDataType(db *gorm.DB, _ *schema.Field) string {
	if db.Name() == "sqlite" {
		return "text"
	}
	return "point"
}

// GormValue returns the SQL expression that writes the point.
func (p point) GormValue(_ context.Context, db *gorm.DB) clause.Expr {
	text := fmt.Sprintf("POINT(%d %d)", p.X, p.Y)
	switch db.Name() {
	case "postgres":
		return clause.Expr{SQL: "point(?::float8, ?::float8)", Vars: []any{p.X, p.Y}}
	case "sqlite":
		return clause.Expr{SQL: "lower(?)", Vars: []any{text}}
	}
	return clause.Expr{SQL: "ST_PointFromText(?)", Vars: []any{text}}
}

// Scan implements sql.Scanner, and ignores the value.
func (*point) Scan(any) error { return nil }

// allButMySQL lists the servers on which these suites run. MySQL is left out, because it gets the same SQL as MariaDB.
const allButMySQL = ormtest.MariaDB + " " + ormtest.PostgreSQL + " " + ormtest.SQLite

// This test covers the kinds of calls in GORM's guides that the other tests do not cover.
func TestDocumentedCalls(t *testing.T) {
	ormtest.Suite[*gorm.DB]{
		On: allButMySQL,
		Open: func(db *sql.DB, server string) (*gorm.DB, error) {
			g, err := Open(db, server)
			if err == nil {
				g.Logger = logger.Discard
			}
			return g, err
		},
		Prepare: func(ctx context.Context, db *gorm.DB) error {
			db = db.WithContext(ctx)
			return errors.Join(prepare(ctx, db), db.AutoMigrate(&shop{}),
				db.Create(&[]shop{{Name: "north", Place: point{1, 2}}, {Name: "south", Place: point{3, 4}}}).Error)
		},
		Calls: append(append(expressions, generics...), scopes...),
	}.Run(t)
}

var expressions = []call{
	{Name: "Create with a computed value", Do: func(ctx context.Context, db *gorm.DB) (any, error) {
		s := shop{Name: "east", Place: point{5, 6}}
		return &s, db.WithContext(ctx).Create(&s).Error
	}},
	{Name: "Updates with a computed value", Do: func(ctx context.Context, db *gorm.DB) (any, error) {
		return nil, db.WithContext(ctx).Model(&shop{ID: 1}).Updates(shop{Name: "far north", Place: point{7, 8}}).Error
	}},
	{Name: "Delete of a computed value", Do: func(ctx context.Context, db *gorm.DB) (any, error) {
		r := db.WithContext(ctx).Where("name LIKE ?", "%south%").Delete(&shop{})
		return r.RowsAffected, r.Error
	}},
	{Name: "OnConflict with the greater value", Do: func(ctx context.Context, db *gorm.DB) (any, error) {
		greater := map[string]string{"mysql": "GREATEST(amount, VALUES(amount))", "postgres": "GREATEST(stocks.amount, excluded.amount)", "sqlite": "MAX(stocks.amount, excluded.amount)"}
		return nil, db.WithContext(ctx).Clauses(clause.OnConflict{
			Columns: []clause.Column{{Name: "product"}}, DoUpdates: clause.Assignments(map[string]any{"amount": gorm.Expr(greater[db.Name()])}),
		}).Create(&[]Stock{{Product: "lamp", Amount: 12}, {Product: "chair", Amount: 1}, {Product: "new", Amount: 3}}).Error
	}},
	{Name: "OnConflict with a condition", On: ormtest.PostgreSQL + " " + ormtest.SQLite, Do: func(ctx context.Context, db *gorm.DB) (any, error) {
		r := db.WithContext(ctx).Clauses(clause.OnConflict{
			Columns: []clause.Column{{Name: "product"}}, DoUpdates: clause.AssignmentColumns([]string{"amount"}),
			Where: clause.Where{Exprs: []clause.Expression{clause.Lt{Column: "stocks.amount", Value: 5}}},
		}).Create(&[]Stock{{Product: "lamp", Amount: 70}, {Product: "chair", Amount: 70}})
		return r.RowsAffected, r.Error
	}},
	{Name: "OnConflict of a named constraint", On: ormtest.PostgreSQL, Do: func(ctx context.Context, db *gorm.DB) (any, error) {
		return nil, db.WithContext(ctx).Clauses(clause.OnConflict{OnConstraint: "stocks_pkey", DoUpdates: clause.AssignmentColumns([]string{"amount"})}).
			Create(&Stock{Product: "lamp", Amount: 71}).Error
	}},
	{Name: "Save of new and old rows", Do: func(ctx context.Context, db *gorm.DB) (any, error) {
		return nil, db.WithContext(ctx).Save(&[]Order{{ID: 1, CustomerID: 1, Product: "old"}, {CustomerID: 2, Product: "new"}}).Error
	}},
	{Name: "Updates of all columns but one", Do: func(ctx context.Context, db *gorm.DB) (any, error) {
		r := db.WithContext(ctx).Model(&Order{ID: 2}).Select("*").Omit("ID", "CustomerID").Updates(Order{Product: "all"})
		return r.RowsAffected, r.Error
	}},
	{Name: "Update of an alias to a subquery", Do: func(ctx context.Context, db *gorm.DB) (any, error) {
		return nil, db.WithContext(ctx).Table("orders AS o").Where("price > ?", 10).
			Update("product", db.Table("customers AS c").Select("name").Where("c.id = o.customer_id")).Error
	}},
	{Name: "Update of chosen result columns", On: ormtest.PostgreSQL + " " + ormtest.SQLite, Do: func(ctx context.Context, db *gorm.DB) (any, error) {
		var orders []Order
		return &orders, db.WithContext(ctx).Model(&orders).Clauses(clause.Returning{Columns: []clause.Column{{Name: "product"}, {Name: "price"}}}).
			Where("customer_id = ?", 1).Update("price", gorm.Expr("price * ?", 2)).Error
	}},
	{Name: "Delete with ORDER BY and LIMIT", On: ormtest.MariaDB, Do: func(ctx context.Context, db *gorm.DB) (any, error) {
		r := db.WithContext(ctx).Order("price DESC").Limit(1).Delete(&Order{}, "price > ?", 0)
		return r.RowsAffected, r.Error
	}},
	{Name: "comments and hints", Do: func(ctx context.Context, db *gorm.DB) (any, error) {
		db = db.WithContext(ctx)
		return nil, errors.Join(
			db.Exec("/*node2*/ INSERT /*+ hint */ INTO events (text) VALUES (?) /* after */", "hinted").Error,
			db.Exec("UPDATE /*+ hint */ stocks SET amount = amount + 1 WHERE product = ? -- the end", "lamp").Error,
			db.Exec("DELETE /*+ hint */ FROM events /* from */ WHERE text = ?;", "hinted").Error)
	}},
}

var generics = []call{
	{Name: "generic Create, Update and Delete", Do: func(ctx context.Context, db *gorm.DB) (any, error) {
		o := Order{CustomerID: 1, Product: "generic"}
		err := gorm.G[Order](db).Create(ctx, &o)
		updated, failed := gorm.G[Order](db).Where("customer_id = ?", 1).Update(ctx, "price", 5)
		deleted, failedToo := gorm.G[Order](db).Where("product = ?", "generic").Delete(ctx)
		return []int{updated, deleted}, errors.Join(err, failed, failedToo)
	}},
	{Name: "generic Updates within a Transaction", Do: func(ctx context.Context, db *gorm.DB) (any, error) {
		return nil, db.WithContext(ctx).Transaction(func(tx *gorm.DB) error {
			_, err := gorm.G[Stock](tx).Where("product = ?", "lamp").Updates(ctx, Stock{Amount: 3})
			return errors.Join(err, gorm.G[Event](tx).CreateInBatches(ctx, &[]Event{{Text: "a"}, {Text: "b"}, {Text: "c"}}, 2))
		})
	}},
	{Name: "FirstOrCreate with Assign and Attrs", Do: func(ctx context.Context, db *gorm.DB) (any, error) {
		var found, created Customer
		return nil, errors.Join(
			db.WithContext(ctx).Where(Customer{Email: "ann@example.com"}).Assign(Customer{Visits: 50}).FirstOrCreate(&found).Error,
			db.WithContext(ctx).Where(Customer{Email: "hal@example.com"}).Attrs(Customer{Name: "Hal"}).FirstOrCreate(&created).Error)
	}},
}

var scopes = []call{
	{Name: "Append to several owners", Do: func(ctx context.Context, db *gorm.DB) (any, error) {
		var all []Customer
		err := db.WithContext(ctx).Order("id").Limit(2).Find(&all).Error
		return nil, errors.Join(err, db.WithContext(ctx).Model(&all).Association("Tags").Append(&[]*Tag{{Name: "x"}}, &[]*Tag{{Name: "y"}, {Name: "z"}}))
	}},
	{Name: "Unscoped Clear and Replace", Do: func(ctx context.Context, db *gorm.DB) (any, error) {
		return nil, errors.Join(
			db.WithContext(ctx).Model(&Customer{Model: gorm.Model{ID: 1}}).Association("Orders").Unscoped().Replace(&Order{Product: "only"}),
			db.WithContext(ctx).Model(&Customer{Model: gorm.Model{ID: 2}}).Association("Orders").Unscoped().Clear())
	}},
	{Name: "Create without some associations", Do: func(ctx context.Context, db *gorm.DB) (any, error) {
		c := Customer{Name: "Ida", Email: "ida@example.com", Orders: []Order{{Product: "left out"}}, Tags: []*Tag{{ID: 1, Name: "vip"}}}
		return nil, db.WithContext(ctx).Omit("Orders", "Tags.*").Create(&c).Error
	}},
	{Name: "Locking with NOWAIT", On: servers, Do: func(ctx context.Context, db *gorm.DB) (any, error) {
		var s Stock
		return &s, db.WithContext(ctx).Clauses(clause.Locking{Strength: "UPDATE", Options: "NOWAIT"}).First(&s, "product = ?", "table").Error
	}},
	{Name: "Locking of the current table", On: ormtest.PostgreSQL, Do: func(ctx context.Context, db *gorm.DB) (any, error) {
		var c Customer
		return nil, db.WithContext(ctx).Clauses(clause.Locking{Strength: "UPDATE", Table: clause.Table{Name: clause.CurrentTable}}).
			Joins("Profile").First(&c, "customers.email = ?", "ann@example.com").Error
	}},
	{Name: "Locking with Preload", Do: func(ctx context.Context, db *gorm.DB) (any, error) {
		var c Customer
		return nil, db.WithContext(ctx).Transaction(func(tx *gorm.DB) error {
			return tx.Clauses(clause.Locking{Strength: "UPDATE"}).Preload("Orders", byKey).Preload("Tags", byKey).First(&c, 1).Error
		})
	}},
	{Name: "Update while reading", On: servers, Do: func(ctx context.Context, db *gorm.DB) (any, error) {
		rows, err := db.WithContext(ctx).Model(&Stock{}).Order("product").Rows()
		if err != nil {
			return nil, err
		}
		defer rows.Close()
		for rows.Next() {
			var s Stock
			err = errors.Join(err, db.ScanRows(rows, &s), db.WithContext(ctx).Model(&s).Update("amount", gorm.Expr("amount + ?", 1)).Error)
		}
		return nil, errors.Join(err, rows.Err())
	}},
	{Name: "Begin, Rollback, and Begin again", Do: func(ctx context.Context, db *gorm.DB) (any, error) {
		tx := db.WithContext(ctx).Begin()
		err := errors.Join(tx.Create(&Event{Text: "undone"}).Error, tx.Where("1 = 1").Delete(&Tag{}, "name = ?", "none").Error, tx.Rollback().Error)
		tx = db.WithContext(ctx).Begin()
		return nil, errors.Join(err, tx.Create(&Event{Text: "kept"}).Error, tx.Commit().Error)
	}},
	{Name: "a duplicate in a nested Transaction", Do: func(ctx context.Context, db *gorm.DB) (any, error) {
		return nil, db.WithContext(ctx).Transaction(func(tx *gorm.DB) error {
			err := tx.Create(&Event{Text: "before"}).Error
			duplicate := tx.Transaction(func(tx *gorm.DB) error { return tx.Create(&Tag{Name: "vip"}).Error })
			if duplicate == nil {
				return errors.New("the duplicate was inserted")
			}
			return errors.Join(err, tx.Create(&Event{Text: "after"}).Error)
		})
	}},
	{Name: "one Connection", Do: func(ctx context.Context, db *gorm.DB) (any, error) {
		return nil, db.WithContext(ctx).Connection(func(tx *gorm.DB) error {
			return errors.Join(tx.Exec("INSERT INTO events (text) VALUES (?)", "one").Error, tx.Exec("UPDATE stocks SET amount = 8 WHERE product = ?", "lamp").Error)
		})
	}},
	{Name: "batches of associations", Do: func(ctx context.Context, db *gorm.DB) (any, error) {
		customers := make([]Customer, 3)
		for i := range customers {
			customers[i] = Customer{Name: "batch", Email: fmt.Sprintf("batch%d@example.com", i), Orders: []Order{{Product: "a"}, {Product: "b"}}}
		}
		return nil, db.Session(&gorm.Session{Context: ctx, CreateBatchSize: 2}).Create(&customers).Error
	}},
}
