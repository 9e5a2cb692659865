package undo

import (
	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/schema"
)

// dialect is what differs between the databases.
type dialect struct {
	// insert and update build the statements that undo a DELETE and an UPDATE.
	insert, update func(*rowSet) Statement
	// before and after encode a field of those images. They are nil where Java's driver loses nothing of a value.
	before, after fieldEncoder
	// java lists the types that Java's resource manager handles exactly.
	java map[string]javaType
	// generatesForZero means that by default an inserted 0 asks for the next auto-increment value.
	generatesForZero bool
}

// fieldEncoder completes w, whose Value is an empty buffer, with the value of f.
type fieldEncoder func(c Codec, f image.Field, w wireField) (wireField, error)

var dialects = map[schema.Dialect]dialect{
	schema.MySQL:      {mysqlValues.insert, mysqlValues.update, Codec.mysqlBefore, Codec.mysqlAfter, mysqlForJava, true},
	schema.PostgreSQL: {insert: (*rowSet).insertPostgres, update: (*rowSet).updatePostgres, java: postgresForJava},
	schema.SQLite:     {insert: plainValues.insert, update: plainValues.update},
}
