package rowlock

import (
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/schema"
)

func TestAnUpdateOfOneIndexedColumnHidesTheUniqueValue(t *testing.T) {
	table := &schema.Table{PrimaryKey: []string{"id"}, Unique: []schema.UniqueKey{
		{Columns: []schema.UniqueColumn{{Name: "org"}, {Folds: "email"}}, Where: "live"},
	}}
	for column, hides := range map[string]bool{"org": true, "email": true, "live": true, "score": false} {
		assert.Equal(t, hides, hidesUniqueValue(table, image.Row{{Name: "id"}, {Name: column}}), column)
	}
}
