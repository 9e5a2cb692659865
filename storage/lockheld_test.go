package storage

import (
	"testing"

	"github.com/stretchr/testify/require"
)

// The error's text is sent to clients, logged and shown on web pages, so it must not contain a password.
func TestALockConflictTellsNoPassword(t *testing.T) {
	held := &LockHeld{Key: NewRowKey("root:secret@tcp(db:3306)/shop", "ORDERS", "7"), Holder: Lock{XID: "h:1:2", BranchID: 3}}
	require.Contains(t, held.Error(), "row ORDERS:7 of ***@tcp(db:3306)/shop is locked by global transaction h:1:2")
}
