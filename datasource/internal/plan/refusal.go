package plan

import (
	"github.com/qiao-tx/qiao/datasource/meta"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/internal/sqlerr"
)

// IsRefusal reports whether err is a refusal, which means that AT rejected the statement, rather than the database.
func IsRefusal(err error) bool {
	return sqlerr.IsAny(err, sqlparse.ErrUnsupported, ErrPrimaryKeyChanged, ErrColumns, meta.ErrNoTable, meta.ErrNoPrimaryKey, meta.ErrNotATable)
}
