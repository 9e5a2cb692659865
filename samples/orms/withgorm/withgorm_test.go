package withgorm_test

import (
	"context"
	"database/sql"
	"errors"
	"testing"
	"time"

	"gorm.io/gorm"
	"gorm.io/gorm/clause"
	"gorm.io/gorm/logger"

	"github.com/qiao-tx/qiao/samples/orms/ormtest"
	. "github.com/qiao-tx/qiao/samples/orms/withgorm"
)

const (
	returning = ormtest.MariaDB + " " + ormtest.PostgreSQL + " " + ormtest.SQLite
	servers   = ormtest.MariaDB + " " + ormtest.MySQL + " " + ormtest.PostgreSQL
)

type call = ormtest.Call[*gorm.DB]

func TestGORM(t *testing.T) {
	ormtest.Suite[*gorm.DB]{
		Open: func(db *sql.DB, server string) (*gorm.DB, error) {
			g, err := Open(db, server)
			if err == nil {
				g.Logger = logger.Discard
			}
			return g, err
		},
		Prepare: prepare,
		Calls:   append(append(append(append(creating, changing...), associations...), removing...), transactions...),
		Counter: "customers.visits",
		Debit: func(ctx context.Context, db *gorm.DB, amount int) error {
			return db.WithContext(ctx).Model(&Customer{Model: gorm.Model{ID: 1}}).Where("visits - ? >= -9", amount).
				Update("visits", gorm.Expr("visits - ?", amount)).Error
		},
	}.Run(t)
}

var old = time.Date(2001, 2, 3, 4, 5, 6, 0, time.UTC)

func prepare(ctx context.Context, db *gorm.DB) error {
	db = db.WithContext(ctx)
	if err := Migrate(db); err != nil {
		return err
	}
	vip, late := &Tag{Name: "vip"}, &Tag{Name: "late"}
	at := gorm.Model{CreatedAt: old, UpdatedAt: old}
	return errors.Join(
		db.Create(&[]*Tag{vip, late}).Error,
		db.Create(&[]*Customer{
			{Model: at, Name: "Ann", Email: "ann@example.com", Born: &old, Profile: &Profile{Language: "en", Settings: map[string]string{"news": "yes"}},
				Orders: []Order{{Product: "lamp", Price: 9.90}, {Product: "chair", Price: 49}}, Tags: []*Tag{vip, late}},
			{Model: at, Name: "Bob", Email: "bob@example.com", Orders: []Order{{Product: "table", Price: 120.5}}, Tags: []*Tag{vip}},
			{Model: at, Name: "Carl", Email: "carl@example.com"},
			{Model: at, Name: "Dora", Email: "dora@example.com", Visits: 3},
		}).Error,
		db.Create(&[]Stock{{"lamp", 10, old}, {"chair", 4, old}, {"table", 1, old}}).Error,
	)
}

var creating = []call{
	{Name: "Create", Do: func(ctx context.Context, db *gorm.DB) (any, error) {
		c := Customer{Name: "Eve", Email: "eve@example.com"}
		return &c, db.WithContext(ctx).Create(&c).Error
	}},
	{Name: "Create a slice", Do: func(ctx context.Context, db *gorm.DB) (any, error) {
		orders := []Order{{CustomerID: 1, Product: "lamp"}, {CustomerID: 2, Product: "cup"}, {CustomerID: 3, Product: "bed"}}
		return &orders, db.WithContext(ctx).Create(&orders).Error
	}},
	{Name: "CreateInBatches", Do: func(ctx context.Context, db *gorm.DB) (any, error) {
		orders := make([]Order, 25)
		for i := range orders {
			orders[i] = Order{CustomerID: 2, Price: float64(i)}
		}
		return &orders, db.WithContext(ctx).CreateInBatches(&orders, 10).Error
	}},
	{Name: "Create from a map", Do: func(ctx context.Context, db *gorm.DB) (any, error) {
		return nil, db.WithContext(ctx).Model(&Order{}).Create(map[string]any{"CustomerID": 1, "Product": "map"}).Error
	}},
	{Name: "Create with chosen columns", Do: func(ctx context.Context, db *gorm.DB) (any, error) {
		o := Order{CustomerID: 1, Product: "selected", Price: 5}
		return &o, db.WithContext(ctx).Select("CustomerID", "Product").Create(&o).Error
	}},
	{Name: "OnConflict DoNothing", Do: func(ctx context.Context, db *gorm.DB) (any, error) {
		tags := []Tag{{Name: "vip"}, {Name: "nothing"}}
		r := db.WithContext(ctx).Clauses(clause.OnConflict{DoNothing: true}).Create(&tags)
		return r.RowsAffected, r.Error
	}},
	{Name: "OnConflict UpdateAll", Do: func(ctx context.Context, db *gorm.DB) (any, error) {
		r := db.WithContext(ctx).Clauses(clause.OnConflict{UpdateAll: true}).Create(&[]Stock{{Product: "lamp", Amount: 11}, {Product: "cup", Amount: 2}})
		return r.RowsAffected, r.Error
	}},
	{Name: "OnConflict DoUpdates", Do: func(ctx context.Context, db *gorm.DB) (any, error) {
		return nil, db.WithContext(ctx).Clauses(clause.OnConflict{
			Columns:   []clause.Column{{Name: "product"}},
			DoUpdates: clause.Assignments(map[string]any{"amount": gorm.Expr("stocks.amount + ?", 5)}),
		}).Create(&Stock{Product: "chair", Amount: 5}).Error
	}},
	{Name: "OnConflict of a unique column", Do: func(ctx context.Context, db *gorm.DB) (any, error) {
		return nil, db.WithContext(ctx).Clauses(clause.OnConflict{
			Columns: []clause.Column{{Name: "email"}}, DoUpdates: clause.AssignmentColumns([]string{"name", "visits"}),
		}).Create(&Customer{Name: "Ann B.", Email: "ann@example.com", Visits: 7}).Error
	}},
	{Name: "FirstOrCreate", Do: func(ctx context.Context, db *gorm.DB) (any, error) {
		var found, created Tag
		return []*Tag{&found, &created}, errors.Join(
			db.WithContext(ctx).Where(Tag{Name: "vip"}).FirstOrCreate(&found).Error,
			db.WithContext(ctx).Where(Tag{Name: "new"}).FirstOrCreate(&created).Error)
	}},
}

var changing = []call{
	{Name: "Save", Do: func(ctx context.Context, db *gorm.DB) (any, error) {
		var c Customer
		err := db.WithContext(ctx).First(&c, "email = ?", "bob@example.com").Error
		c.Visits++
		return &c, errors.Join(err, db.WithContext(ctx).Save(&c).Error)
	}},
	{Name: "Save without a row", Do: func(ctx context.Context, db *gorm.DB) (any, error) {
		s := Stock{Product: "saved", Amount: 1}
		return &s, db.WithContext(ctx).Save(&s).Error
	}},
	{Name: "Save a slice", Do: func(ctx context.Context, db *gorm.DB) (any, error) {
		var all []Stock
		err := db.WithContext(ctx).Order("product").Find(&all).Error
		for i := range all {
			all[i].Amount += 100
		}
		return nil, errors.Join(err, db.WithContext(ctx).Save(&all).Error)
	}},
	{Name: "Update", Do: func(ctx context.Context, db *gorm.DB) (any, error) {
		r := db.WithContext(ctx).Model(&Customer{}).Where("name = ?", "Carl").Update("visits", 9)
		return r.RowsAffected, r.Error
	}},
	{Name: "Updates with a struct", Do: func(ctx context.Context, db *gorm.DB) (any, error) {
		return nil, db.WithContext(ctx).Model(&Customer{Model: gorm.Model{ID: 1}}).Updates(Customer{Name: "Anna", Visits: 2}).Error
	}},
	{Name: "Updates with a struct that has a key", Do: func(ctx context.Context, db *gorm.DB) (any, error) {
		return nil, db.WithContext(ctx).Updates(&Order{ID: 1, Product: "lamp 2"}).Error
	}},
	{Name: "Updates with a map", Do: func(ctx context.Context, db *gorm.DB) (any, error) {
		r := db.WithContext(ctx).Model(&Order{}).Where("price > ?", 10).Updates(map[string]any{"shipped": true, "price": gorm.Expr("price * ?", 2)})
		return r.RowsAffected, r.Error
	}},
	{Name: "UpdateColumn", Do: func(ctx context.Context, db *gorm.DB) (any, error) {
		return nil, db.WithContext(ctx).Model(&Stock{Product: "lamp"}).UpdateColumn("amount", gorm.Expr("amount - ?", 1)).Error
	}},
	{Name: "Update with a subquery", Do: func(ctx context.Context, db *gorm.DB) (any, error) {
		vip := db.Table("customer_tags").Select("customer_id")
		return nil, db.WithContext(ctx).Model(&Order{}).Where("customer_id IN (?)", vip).Update("shipped", true).Error
	}},
	{Name: "Update to a subquery", Do: func(ctx context.Context, db *gorm.DB) (any, error) {
		name := db.Model(&Customer{}).Select("name").Where("customers.id = orders.customer_id")
		return nil, db.WithContext(ctx).Model(&Order{}).Where("1 = 1").Update("product", name).Error
	}},
	{Name: "Update RETURNING", On: ormtest.PostgreSQL + " " + ormtest.SQLite, Do: func(ctx context.Context, db *gorm.DB) (any, error) {
		var orders []Order
		return &orders, db.WithContext(ctx).Model(&orders).Clauses(clause.Returning{}).Where("id = ?", 1).Update("price", 3).Error
	}},
	{Name: "AllowGlobalUpdate", Do: func(ctx context.Context, db *gorm.DB) (any, error) {
		r := db.WithContext(ctx).Session(&gorm.Session{AllowGlobalUpdate: true}).Model(&Stock{}).Update("amount", 0)
		return r.RowsAffected, r.Error
	}},
}

var associations = []call{
	{Name: "Create with associations", Do: func(ctx context.Context, db *gorm.DB) (any, error) {
		c := Customer{Name: "Fay", Email: "fay@example.com", Profile: &Profile{Language: "fr"},
			Orders: []Order{{Product: "cup"}, {Product: "pan"}}, Tags: []*Tag{{ID: 1}, {Name: "fresh"}}}
		return nil, db.WithContext(ctx).Create(&c).Error
	}},
	{Name: "Preload", Do: func(ctx context.Context, db *gorm.DB) (any, error) {
		var all []Customer
		return &all, db.WithContext(ctx).Preload("Orders", byKey).Preload("Tags", byKey).Joins("Profile").Order("customers.id").Find(&all).Error
	}},
	{Name: "Save with associations", Do: func(ctx context.Context, db *gorm.DB) (any, error) {
		var c Customer
		err := db.WithContext(ctx).Preload(clause.Associations, byKey).First(&c, 1).Error
		c.Orders = append(c.Orders, Order{Product: "one more"})
		c.Profile.Language = "de"
		return nil, errors.Join(err, db.WithContext(ctx).Save(&c).Error)
	}},
	{Name: "FullSaveAssociations", Do: func(ctx context.Context, db *gorm.DB) (any, error) {
		var c Customer
		err := db.WithContext(ctx).Preload(clause.Associations, byKey).First(&c, 1).Error
		c.Orders[0].Price = 1
		c.Profile.Language = "it"
		return nil, errors.Join(err, db.WithContext(ctx).Session(&gorm.Session{FullSaveAssociations: true}).Save(&c).Error)
	}},
	{Name: "Association Append", Do: func(ctx context.Context, db *gorm.DB) (any, error) {
		c := Customer{Model: gorm.Model{ID: 3}}
		return nil, errors.Join(
			db.WithContext(ctx).Model(&c).Association("Tags").Append(&Tag{ID: 1}, &Tag{Name: "appended"}),
			db.WithContext(ctx).Model(&c).Association("Orders").Append(&Order{Product: "appended"}))
	}},
	{Name: "Association Replace", Do: func(ctx context.Context, db *gorm.DB) (any, error) {
		return nil, db.WithContext(ctx).Model(&Customer{Model: gorm.Model{ID: 1}}).Association("Tags").Replace(&Tag{ID: 2})
	}},
	{Name: "Association Delete and Clear", Do: func(ctx context.Context, db *gorm.DB) (any, error) {
		return nil, errors.Join(
			db.WithContext(ctx).Model(&Customer{Model: gorm.Model{ID: 1}}).Association("Tags").Delete(&Tag{ID: 2}),
			db.WithContext(ctx).Model(&Customer{Model: gorm.Model{ID: 2}}).Association("Tags").Clear())
	}},
}

var removing = []call{
	{Name: "soft Delete", Do: func(ctx context.Context, db *gorm.DB) (any, error) {
		r := db.WithContext(ctx).Delete(&Customer{}, 4)
		return r.RowsAffected, r.Error
	}},
	{Name: "Unscoped Delete", Do: func(ctx context.Context, db *gorm.DB) (any, error) {
		r := db.WithContext(ctx).Unscoped().Where("email = ?", "dora@example.com").Delete(&Customer{})
		return r.RowsAffected, r.Error
	}},
	{Name: "Delete a slice", Do: func(ctx context.Context, db *gorm.DB) (any, error) {
		r := db.WithContext(ctx).Delete(&[]Order{{ID: 1}, {ID: 2}})
		return r.RowsAffected, r.Error
	}},
	{Name: "Delete RETURNING", On: returning, Do: func(ctx context.Context, db *gorm.DB) (any, error) {
		var gone []Order
		return &gone, db.WithContext(ctx).Clauses(clause.Returning{}).Where("id = ?", 3).Delete(&gone).Error
	}},
	{Name: "Delete with Select", Do: func(ctx context.Context, db *gorm.DB) (any, error) {
		return nil, db.WithContext(ctx).Unscoped().Select("Orders", "Profile", "Tags").Delete(&Customer{Model: gorm.Model{ID: 1}}).Error
	}},
}

var transactions = []call{
	{Name: "Locking with Take", Do: func(ctx context.Context, db *gorm.DB) (any, error) {
		var s Stock
		return &s, db.WithContext(ctx).Transaction(func(tx *gorm.DB) error {
			err := tx.Clauses(clause.Locking{Strength: "UPDATE"}).Take(&s, "product = ?", "lamp").Error
			return errors.Join(err, tx.Model(&s).Update("amount", s.Amount+1).Error)
		})
	}},
	{Name: "Locking with First", Do: func(ctx context.Context, db *gorm.DB) (any, error) {
		var c Customer
		return &c, db.WithContext(ctx).Clauses(clause.Locking{Strength: "UPDATE"}).First(&c).Error
	}},
	{Name: "Locking with Joins", On: servers, Do: func(ctx context.Context, db *gorm.DB) (any, error) {
		var o struct{ Product, Name string }
		return &o, db.WithContext(ctx).Model(&Order{}).Select("product", "name").Joins("INNER JOIN customers ON customers.id = customer_id").
			Clauses(clause.Locking{Strength: "UPDATE"}).Order("orders.id").Limit(1).Scan(&o).Error
	}},
	{Name: "Locking with SKIP LOCKED", On: servers, Do: func(ctx context.Context, db *gorm.DB) (any, error) {
		var all []Stock
		return &all, db.WithContext(ctx).Transaction(func(tx *gorm.DB) error {
			return tx.Clauses(clause.Locking{Strength: "UPDATE", Options: "SKIP LOCKED"}).Order("product").Limit(2).Find(&all).Error
		})
	}},
	{Name: "Locking with a share", On: ormtest.MySQL + " " + ormtest.PostgreSQL, Do: func(ctx context.Context, db *gorm.DB) (any, error) {
		var all []Stock
		return &all, db.WithContext(ctx).Clauses(clause.Locking{Strength: "SHARE"}).Order("product").Find(&all).Error
	}},
	{Name: "nested Transaction", Do: func(ctx context.Context, db *gorm.DB) (any, error) {
		return nil, db.WithContext(ctx).Transaction(func(tx *gorm.DB) error {
			err := tx.Create(&Event{Text: "outer"}).Error
			undone := tx.Transaction(func(tx *gorm.DB) error {
				return errors.Join(tx.Create(&Event{Text: "undone"}).Error, errors.New("stop"))
			})
			if undone == nil {
				return errors.New("the inner transaction did not fail")
			}
			return errors.Join(err, tx.Transaction(func(tx *gorm.DB) error { return tx.Create(&Event{Text: "inner"}).Error }))
		})
	}},
	{Name: "SavePoint", Do: func(ctx context.Context, db *gorm.DB) (any, error) {
		tx := db.WithContext(ctx).Begin()
		return nil, errors.Join(
			tx.Create(&Event{Text: "kept"}).Error,
			tx.SavePoint("a").Error,
			tx.Create(&Event{Text: "undone"}).Error,
			tx.Model(&Stock{}).Where("1 = 1").Update("amount", 1000).Error,
			tx.RollbackTo("a").Error,
			tx.Commit().Error)
	}},
	{Name: "Raw and Exec", Do: func(ctx context.Context, db *gorm.DB) (any, error) {
		var n int
		return &n, errors.Join(
			db.WithContext(ctx).Exec("UPDATE orders SET price = price + ? WHERE product <> ?", 1, "x").Error,
			db.WithContext(ctx).Raw("SELECT COUNT(*) FROM orders WHERE price > @least", sql.Named("least", 1)).Scan(&n).Error)
	}},
	{Name: "INSERT … SELECT", Do: func(ctx context.Context, db *gorm.DB) (any, error) {
		return nil, db.WithContext(ctx).Exec("INSERT INTO events (text) SELECT name FROM customers ORDER BY id").Error
	}},
	{Name: "FindInBatches", Do: func(ctx context.Context, db *gorm.DB) (any, error) {
		var some []Order
		return nil, db.WithContext(ctx).FindInBatches(&some, 2, func(tx *gorm.DB, _ int) error {
			for i := range some {
				some[i].Shipped = true
			}
			return tx.Save(&some).Error
		}).Error
	}},
	{Name: "prepared statements", Do: func(ctx context.Context, db *gorm.DB) (any, error) {
		db = db.Session(&gorm.Session{PrepareStmt: true, Context: ctx})
		return nil, db.Transaction(func(tx *gorm.DB) error {
			for range 3 {
				if err := errors.Join(tx.Create(&Event{Text: "prepared"}).Error, tx.Model(&Stock{Product: "lamp"}).Update("amount", gorm.Expr("amount + 1")).Error); err != nil {
					return err
				}
			}
			return nil
		})
	}},
	{Name: "no default transaction", Do: func(ctx context.Context, db *gorm.DB) (any, error) {
		db = db.Session(&gorm.Session{SkipDefaultTransaction: true, Context: ctx})
		c := Customer{Name: "Gus", Email: "gus@example.com", Orders: []Order{{Product: "cup"}}}
		return &c, errors.Join(db.Create(&c).Error, db.Model(&c).Update("visits", 1).Error)
	}},
}

// byKey sorts preloaded rows by their primary key. Where PostgreSQL stores a changed row depends on the activity of
// other sessions, so two databases with the same rows may return them in different orders.
func byKey(db *gorm.DB) *gorm.DB { return db.Order(clause.OrderByColumn{Column: clause.PrimaryColumn}) }
