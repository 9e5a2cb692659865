package sqlctx

import (
	"database/sql"
	"sync"
)

// tries is the set of open local transactions in which a fence runs a try. The try's function may use a context that does not
// show this, such as that of an HTTP request.
var tries sync.Map

// MarkTry records that tx belongs to a try, until unmark is called.
func MarkTry(tx *sql.Tx) (unmark func()) {
	tries.Store(tx, true)
	return func() { tries.Delete(tx) }
}

// IsTry reports whether MarkTry has marked tx.
func IsTry(tx *sql.Tx) bool {
	_, marked := tries.Load(tx)
	return marked
}
