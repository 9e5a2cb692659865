package undo

import (
	"encoding/json"

	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// wireField is the encoded value of a column.
type wireField struct {
	// Type is the java.sql.Types number with which Java writes Value back.
	Type  int
	Value json.RawMessage
	// Exact is the true value, if Value holds the lossy form that Java's driver reads. Otherwise it is nil.
	Exact json.RawMessage
}

// The Java packages of Seata's classes. Seata moved from IOPackage to ApachePackage in version 2.1.0.
const (
	ApachePackage = "org.apache.seata"
	IOPackage     = "io.seata"
)

// The names of classes and key types in an undo record. The full name of a Seata class consists of the Java package,
// classPath and the name below. classList is a full name already.
const (
	classPath  = ".rm.datasource."
	classRow   = "sql.struct.Row"
	classField = "sql.struct.Field"
	classRows  = "sql.struct.TableRecords"
	classEmpty = "sql.struct.TableRecords$EmptyTableRecords"
	classLog   = "undo.BranchUndoLog"
	classSQL   = "undo.SQLUndoLog"
	classList  = "java.util.ArrayList"

	keyPrimary = "PRIMARY_KEY"
	keyNone    = "NULL"
)

// kinds maps the values of an entry's "sqlType" member to kinds of statement.
var kinds = map[string]sqlparse.Kind{
	"INSERT": sqlparse.Insert,
	"UPDATE": sqlparse.Update,
	"DELETE": sqlparse.Delete,
}
