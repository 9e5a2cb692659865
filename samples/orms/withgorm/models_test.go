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
	"github.com/qiao-tx/qiao/samples/orms/withgorm"
)

// document has a primary key that a hook generates, and a version column that guards against lost updates.
type document struct {
	ID       string `gorm:"primaryKey;size:36"`
	Title    string `gorm:"size:100;not null;default:untitled"`
	Version  int    `gorm:"not null;default:1"`
	Public   bool
	Content  []byte
	Score    *float64
	Author   person            `gorm:"embedded;embeddedPrefix:author_"`
	Labels   map[string]string `gorm:"serializer:json"`
	Printed  sql.NullTime
	Changed  time.Time `gorm:"autoUpdateTime"`
	Comments []comment `gorm:"polymorphic:Owner"`
	Parts    []part    `gorm:"constraint:OnDelete:CASCADE"`
}

type person struct {
	Name string `gorm:"size:50"`
	Age  uint8
}

func (d *document) BeforeCreate(*gorm.DB) error {
	if d.ID == "" {
		d.ID = "by " + d.Author.Name
	}
	return nil
}

// comment is a polymorphic association: its owner can be a row of any of several tables.
type comment struct {
	ID        uint
	Text      string
	OwnerID   string `gorm:"size:36"`
	OwnerType string `gorm:"size:50"`
}

// part has a primary key of two columns.
type part struct {
	DocumentID string `gorm:"primaryKey;size:36"`
	Number     int    `gorm:"primaryKey;autoIncrement:false"`
	Text       string
}

// folder has a foreign key to its own table.
type folder struct {
	ID       uint
	Name     string   `gorm:"size:50;uniqueIndex:in_parent"`
	ParentID *uint    `gorm:"uniqueIndex:in_parent"`
	Children []folder `gorm:"foreignKey:ParentID"`
}

// This test covers models with less common keys, columns and associations. On SQLite it limits the pool to one
// connection, as many programs do.
func TestModels(t *testing.T) {
	ormtest.Suite[*gorm.DB]{
		Open: func(db *sql.DB, server string) (*gorm.DB, error) {
			if server == ormtest.SQLite {
				db.SetMaxOpenConns(1)
			}
			g, err := withgorm.Open(db, server)
			if err == nil {
				g.Logger = logger.Discard
			}
			return g, err
		},
		Prepare: func(ctx context.Context, db *gorm.DB) error {
			db = db.WithContext(ctx)
			if err := db.AutoMigrate(&document{}, &comment{}, &part{}, &folder{}); err != nil {
				return err
			}
			score := 0.1
			printed := sql.NullTime{Time: old.Add(123456 * time.Microsecond), Valid: true}
			return errors.Join(
				db.Create(&[]document{
					{ID: "a", Title: "first", Content: []byte{0, 0xff, '\''}, Score: &score, Author: person{"Ann", 40}, Labels: map[string]string{"x": "ü 🙂"}, Printed: printed,
						Comments: []comment{{Text: "good"}, {Text: "bad"}}, Parts: []part{{Number: 1, Text: "one"}, {Number: 2, Text: "two"}}},
					{ID: "b", Title: "second", Parts: []part{{Number: 1, Text: "uno"}}},
				}).Error,
				db.Create(&folder{Name: "root", Children: []folder{{Name: "a", Children: []folder{{Name: "deep"}}}, {Name: "b"}}}).Error)
		},
		Calls: append(documents, folders...),
	}.Run(t)
}

var documents = []call{
	{Name: "Create with a key from a hook", Do: func(ctx context.Context, db *gorm.DB) (any, error) {
		return nil, db.WithContext(ctx).Create(&document{Author: person{Name: "Bob"}, Comments: []comment{{Text: "new"}}, Parts: []part{{Number: 1}, {Number: 2}}}).Error
	}},
	{Name: "Update with a version", Do: func(ctx context.Context, db *gorm.DB) (any, error) {
		update := func() (int64, error) {
			r := db.WithContext(ctx).Model(&document{ID: "a"}).Where("version = ?", 1).Updates(map[string]any{"title": "new", "version": gorm.Expr("version + 1")})
			return r.RowsAffected, r.Error
		}
		first, err := update()
		second, failed := update()
		return []int64{first, second}, errors.Join(err, failed)
	}},
	{Name: "Save of everything", Do: func(ctx context.Context, db *gorm.DB) (any, error) {
		var d document
		err := db.WithContext(ctx).Preload(clause.Associations, byKey).First(&d, "id = ?", "a").Error
		d.Content, d.Score, d.Labels["y"], d.Printed = nil, nil, "z", sql.NullTime{}
		d.Parts = append(d.Parts, part{Number: 3, Text: "three"})
		d.Comments[0].Text = "better"
		return nil, errors.Join(err, db.WithContext(ctx).Session(&gorm.Session{FullSaveAssociations: true}).Save(&d).Error)
	}},
	{Name: "upsert by a composite key", Do: func(ctx context.Context, db *gorm.DB) (any, error) {
		return nil, db.WithContext(ctx).Clauses(clause.OnConflict{
			Columns: []clause.Column{{Name: "document_id"}, {Name: "number"}}, DoUpdates: clause.AssignmentColumns([]string{"text"}),
		}).Create(&[]part{{"b", 1, "changed"}, {"b", 2, "added"}}).Error
	}},
	{Name: "Updates of a composite key's row", Do: func(ctx context.Context, db *gorm.DB) (any, error) {
		return nil, db.WithContext(ctx).Updates(&part{"b", 1, "updated"}).Error
	}},
	{Name: "Delete that cascades", Do: func(ctx context.Context, db *gorm.DB) (any, error) {
		r := db.WithContext(ctx).Delete(&document{ID: "b"})
		return r.RowsAffected, r.Error
	}},
	{Name: "Delete by a slice of composite keys", Do: func(ctx context.Context, db *gorm.DB) (any, error) {
		r := db.WithContext(ctx).Delete(&[]part{{DocumentID: "a", Number: 1}, {DocumentID: "a", Number: 2}})
		return r.RowsAffected, r.Error
	}},
	{Name: "Pluck and Update each", Do: func(ctx context.Context, db *gorm.DB) (any, error) {
		var ids []string
		err := db.WithContext(ctx).Model(&document{}).Order("id").Pluck("id", &ids).Error
		for _, id := range ids {
			err = errors.Join(err, db.WithContext(ctx).Model(&document{}).Where("id = ?", id).Update("public", true).Error)
		}
		return nil, err
	}},
	{Name: "Rows within a Transaction", Do: func(ctx context.Context, db *gorm.DB) (any, error) {
		var titles []string
		return &titles, db.WithContext(ctx).Transaction(func(tx *gorm.DB) error {
			rows, err := tx.Model(&document{}).Select("title").Order("id").Rows()
			if err != nil {
				return err
			}
			for rows.Next() {
				var title string
				err = errors.Join(err, rows.Scan(&title))
				titles = append(titles, title)
			}
			return errors.Join(err, rows.Err(), rows.Close(), tx.Model(&document{}).Where("id IN ?", []string{"a", "b"}).Update("title", "read").Error)
		})
	}},
	{Name: "a Transaction that fails", Do: func(ctx context.Context, db *gorm.DB) (any, error) {
		stop := errors.New("stop")
		err := db.WithContext(ctx).Transaction(func(tx *gorm.DB) error {
			return errors.Join(tx.Where("1 = 1").Delete(&comment{}).Error, stop)
		})
		if errors.Is(err, stop) {
			err = nil
		}
		return nil, errors.Join(err, db.WithContext(ctx).Create(&comment{Text: "after it"}).Error)
	}},
	{Name: "a duplicate", Do: func(ctx context.Context, db *gorm.DB) (any, error) {
		db = db.Session(&gorm.Session{Context: ctx})
		if err := db.Create(&part{"a", 7, "once"}).Error; err != nil {
			return nil, err
		}
		if err := db.Create(&part{"a", 7, "twice"}).Error; err == nil {
			return nil, errors.New("the duplicate was inserted")
		}
		return nil, db.Create(&part{"a", 8, "after it"}).Error
	}},
}

var folders = []call{
	{Name: "upsert by a unique index of two columns", Do: func(ctx context.Context, db *gorm.DB) (any, error) {
		root := uint(1)
		return nil, db.WithContext(ctx).Clauses(clause.OnConflict{
			Columns: []clause.Column{{Name: "name"}, {Name: "parent_id"}}, DoUpdates: clause.AssignmentColumns([]string{"name"}),
		}).Create(&[]folder{{Name: "a", ParentID: &root}, {Name: "c", ParentID: &root}}).Error
	}},
	{Name: "Replace of has-many", Do: func(ctx context.Context, db *gorm.DB) (any, error) {
		return nil, db.WithContext(ctx).Model(&folder{ID: 2}).Association("Children").Replace(&folder{Name: "other"})
	}},
	{Name: "Delete of rows that refer to each other", On: ormtest.PostgreSQL + " " + ormtest.SQLite, Do: func(ctx context.Context, db *gorm.DB) (any, error) {
		r := db.WithContext(ctx).Where("1 = 1").Delete(&folder{})
		return r.RowsAffected, r.Error
	}},
	{Name: "a query with WITH RECURSIVE", Do: func(ctx context.Context, db *gorm.DB) (any, error) {
		var names []string
		return &names, db.WithContext(ctx).Raw(`WITH RECURSIVE below (id, name) AS (SELECT id, name FROM folders WHERE parent_id IS NULL
			UNION ALL SELECT f.id, f.name FROM folders f JOIN below b ON b.id = f.parent_id) SELECT name FROM below ORDER BY name`).Scan(&names).Error
	}},
}
