package inflight

import (
	"sync"

	"github.com/qiao-tx/qiao/internal/aging"
)

// opaquePerGeneration bounds the memory of opaqueBranches.
const opaquePerGeneration = 10_000

// opaqueBranches holds the XIDs for which NoteOpaqueBranch was called recently. It is not a part of Scope, because one
// transaction can send several requests to this process.
var opaqueBranches struct {
	sync.Mutex
	xids aging.Map[string, bool]
}

// NoteOpaqueBranch records that the transaction has a branch whose writes are visible and leave no undo record, as under TCC.
func NoteOpaqueBranch(xid string) {
	opaqueBranches.Lock()
	defer opaqueBranches.Unlock()
	opaqueBranches.xids.PutBounded(xid, true, opaquePerGeneration)
}

// HasOpaqueBranch reports whether this process has recently called NoteOpaqueBranch for the transaction.
func HasOpaqueBranch(xid string) bool {
	opaqueBranches.Lock()
	defer opaqueBranches.Unlock()
	return opaqueBranches.xids.Get(xid)
}
