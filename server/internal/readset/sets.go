package readset

import (
	"bytes"
	"fmt"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
)

// An ORM saves a list by deleting the old rows and inserting the new ones. That loses an update if the DELETE meets a row
// that another transaction has added since the list was loaded. A DELETE without any insert is allowed by default,
// because a program that clears a list means all of its rows.

// setEdit records the delete and the insert that replace a list in one table. Each counts only while its branch has not failed.
type setEdit struct {
	insertedBy, removedBy *branchUndo
	// reason describes the removal.
	reason string
}

// checkSetEdit refuses the write that completes the save of an outdated list. wasRead is true if the transaction has read
// the row.
func (k *writeCheck) checkSetEdit(w ext.RowWrite, wasRead bool) *ext.StaleWrite {
	_, search := findByAlias(k.tx.lookups, k.caller, w.Search)
	inserts := len(w.KeysBefore) == 0
	removesNewRow := search.query != "" && !wasRead && k.writers.othersWrote(k.caller, string(w.LockKey), k.caller.Transaction)
	if !inserts && !removesNewRow {
		return nil
	}

	table, _, _ := bytes.Cut(w.LockKey, []byte(":"))
	edit, known := k.tx.setEdits[string(table)]
	if !known {
		k.grow(k.tx, entryBytes+len(table))
	}
	switch {
	case inserts && !edit.insertedBy.stands():
		edit.insertedBy = k.undo
	case !inserts && !edit.removedBy.stands():
		edit.removedBy = k.undo
		edit.reason = fmt.Sprintf("row %.200s of %.200s was added after this transaction had loaded its list with [%s], and replacing the list would lose it",
			w.LockKey, protocol.HideCredentials(k.caller.Resources[0]), search.query) + retryRemedy + dirtyRemedy
		k.grow(k.tx, len(edit.reason))
	}
	k.tx.setEdits[string(table)] = edit
	if edit.removedBy.stands() && (edit.insertedBy.stands() || k.caller.Repeatable) {
		return &ext.StaleWrite{Invalid: ext.Invalid{Reason: edit.reason}}
	}
	return nil
}

func (u *branchUndo) stands() bool { return u != nil && !u.reverted }
