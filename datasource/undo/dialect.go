package undo

import (
	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/schema"
)

// dialect holds the parts of this package's behaviour that depend on the database.
type dialect struct {
	// insert builds the statement that undoes a DELETE, and update builds the statement that undoes an UPDATE.
	insert, update func(*rowSet) Statement
	// encodeBefore and encodeAfter encode a field of the before image and of the after image. They are nil for
	// databases whose Java driver handles all values without loss.
	encodeBefore, encodeAfter fieldEncoder
	// javaTypes lists, by name, the column types whose values Seata's Java client
	// restores exactly. It is nil if Seata does not support the database.
	javaTypes map[string]javaType
	// generatesForZero is set if, by default, inserting 0 into an auto-increment column generates the next value.
	generatesForZero bool
}

// fieldEncoder encodes the value of f, one column of a row, into its JSON form w,
// and returns w. On entry, w.Value is an empty buffer to append to.
type fieldEncoder func(c Codec, f image.Field, w wireField) (wireField, error)

var dialects = map[schema.Dialect]dialect{
	schema.MySQL: {
		insert:           mysqlValues.insert,
		update:           mysqlValues.update,
		encodeBefore:     Codec.mysqlBefore,
		encodeAfter:      Codec.mysqlAfter,
		javaTypes:        mysqlForJava,
		generatesForZero: true,
	},
	schema.PostgreSQL: {insert: (*rowSet).insertPostgres, update: (*rowSet).updatePostgres, javaTypes: postgresForJava},
	schema.SQLite:     {insert: plainValues.insert, update: plainValues.update},
}
