package plan

import (
	"github.com/qiao-tx/qiao/datasource/meta"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/internal/sqlerr"
)

// IsRefusal reports whether AT, and not the database, has turned a statement down.
func IsRefusal(err error) bool {
	return sqlerr.IsAny(err, sqlparse.ErrUnsupported, ErrPrimaryKeyChanged, ErrColumns, meta.ErrNoTable, meta.ErrNoPrimaryKey, meta.ErrNotATable)
}
