package storetest

import (
	"slices"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/storage"
)

// Factory describes how to open one instance of the store under test. The store must be empty when it is first opened.
type Factory struct {
	// Open opens the store. If it is called again after Close, it must reopen the same store. The suite closes every
	// store that it opens.
	Open func(t *testing.T) storage.Store
	// Durable is true if acknowledged Batches survive Close and Open.
	Durable bool
}

// Subsets of the suite, to pass to [Run]. They save time on an additional configuration of a store that already passes
// the whole suite in its main configuration.
//
// Locks lists the subtests in which transactions compete for rows. EachMethod lists subtests that together call every
// method of a store.
var (
	Locks = []string{
		"LockConflict", "LockConflictStatus", "LockConflictWritesNothing", "LocksAreReentrant", "LocksAreReleased", "StraySeparators",
		"CheckLocks", "CheckTables", "ScanLocks", "Stats", "ConcurrentLocks", "ConcurrentTransactions",
	}
	EachMethod = []string{
		"WholeState", "TombstoneExpires", "CheckLocks", "Due", "Scan", "ScanLocks", "LastID", "Stats", "Outcomes", "Notes", "NotesOfSteps", "SwapNotes",
		"Canceled", "Closed", "Submit", "SubmitClosed", "ConcurrentTransactions",
	}
)

// Run runs the conformance suite. It calls open once for each subtest, to get a new, empty store. If only is not empty,
// Run runs just the subtests with those names.
func Run(t *testing.T, open func(t *testing.T) Factory, only ...string) {
	ran := 0
	for _, test := range []struct {
		name string
		run  func(*world)
	}{
		{"Begin", testBegin},
		{"BeginTwice", testBeginTwice},
		{"Idempotency", testIdempotency},
		{"Revisions", testRevisions},
		{"InvalidBatch", testInvalidBatch},
		{"WholeState", testWholeState},
		{"Texts", testTexts},
		{"StateIsShared", testLoadedStateIsImmutable},
		{"Finish", testFinish},
		{"TombstoneExpires", testTombstoneExpires},
		{"LockConflict", testLockConflict},
		{"LockConflictStatus", testLockConflictStatus},
		{"LockConflictWritesNothing", testLockConflictWritesNothing},
		{"LocksAreReentrant", testLocksAreReentrant},
		{"LocksAreReleased", testLocksAreReleased},
		{"ManyBranches", testManyBranches},
		{"UnlockedBranchesLockNothing", testUnlockedBranchesLockNothing},
		{"StraySeparators", testStraySeparators},
		{"BadLockKey", testBadLockKey},
		{"CheckLocks", testCheckLocks},
		{"CheckTables", testCheckTables},
		{"Due", testDue},
		{"LongTimeout", testLongTimeout},
		{"Scan", testScan},
		{"ScanLocks", testScanLocks},
		{"LastID", testLastID},
		{"Stats", testStats},
		{"Whole", testImportTransaction},
		{"Outcomes", testOutcomes},
		{"Notes", testNotes},
		{"NotesOfSteps", testNotesOfSteps},
		{"SwapNotes", testSwapNotes},
		{"Canceled", testCanceled},
		{"Closed", testClosed},
		{"Submit", testSubmit},
		{"SubmitClosed", testSubmitClosed},
		{"ConcurrentRevisions", testConcurrentRevisions},
		{"ConcurrentLocks", testConcurrentLocks},
		{"ConcurrentTransactions", testConcurrentTransactions},
	} {
		if len(only) > 0 && !slices.Contains(only, test.name) {
			continue
		}
		ran++
		t.Run(test.name, func(t *testing.T) {
			w := &world{T: t, factory: open(t)}
			w.open()
			test.run(w)
			if !w.closed {
				require.NoError(t, w.store.Close())
			}
		})
	}
	if len(only) > 0 {
		require.Equal(t, len(only), ran, "subtests of %s that are there", only)
	}
}

// world is the fixture of a subtest. It holds the store under test, and has helpers
// that build and apply Batches, the atomic changes of a transaction.
type world struct {
	*testing.T
	factory Factory
	store   storage.Store
	closed  bool
	lastID  atomic.Int64
}

func (w *world) open() {
	w.store = w.factory.Open(w.T)
	w.closed = false
}

// reopen closes a durable store and opens it again. It does nothing if the store is not durable.
func (w *world) reopen() {
	w.Helper()
	if !w.factory.Durable {
		return
	}
	require.NoError(w, w.store.Close())
	w.open()
}

// beforeAndAfterReopen runs check. If the store is durable, it then reopens the store and runs check again.
func (w *world) beforeAndAfterReopen(check func()) {
	w.Helper()
	check()
	if w.factory.Durable {
		w.reopen()
		check()
	}
}

const (
	startMillis = 1_700_000_000_000
	retention   = 180_000 // how long a finished transaction's outcome (its tombstone) is kept, in milliseconds
	resource    = "jdbc:mysql://127.0.0.1:3306/stock"
)

func (w *world) newID() int64 { return w.lastID.Add(1) }

// beginBatch returns a Batch that begins a transaction with a new id. It does not apply the Batch.
func (w *world) beginBatch() *storage.Batch {
	id := w.newID()
	return &storage.Batch{XID: xid.New("127.0.0.1:8091", id), At: startMillis, Global: &storage.Global{
		ID: id, Status: protocol.StatusBegin, ApplicationID: "orders", Group: "default_tx_group", Name: "place order",
		BeganAt: startMillis, TimeoutMillis: 60_000,
	}}
}

// branch returns a new AT branch that locks the rows of lockKey.
func (w *world) branch(lockKey string) storage.Branch {
	return storage.Branch{
		ID: w.newID(), Type: protocol.TypeAT, Status: protocol.BranchRegistered, ResourceID: resource,
		ClientID: "orders:127.0.0.1:50123", LockKey: lockKey, Locked: true, RegisteredAt: startMillis,
	}
}

// begin stores a new transaction with one branch for each lock key, and returns its state.
func (w *world) begin(lockKeys ...string) storage.State {
	w.Helper()
	b := w.beginBatch()
	for _, k := range lockKeys {
		b.Add = append(b.Add, w.branch(k))
	}
	return w.apply(storage.State{}, b)
}

// apply applies b to the store as the next step of s, and fails the test on an error. It fills in the revision of b,
// and the XID if that is empty. It returns the expected new state, computed by State.Apply.
func (w *world) apply(s storage.State, b *storage.Batch) storage.State {
	w.Helper()
	b.Revision = s.Revision
	if b.XID == "" {
		b.XID = s.XID
	}
	next, err := s.Apply(b)
	require.NoError(w, err)
	require.NoError(w, w.store.Apply(w.Context(), b))
	return next
}

// finishBatch returns a Batch that ends a transaction and leaves a tombstone with the given outcome.
func finishBatch(outcome protocol.GlobalStatus) *storage.Batch {
	return &storage.Batch{At: startMillis, Finish: &storage.Tombstone{Outcome: outcome, ExpiresAt: startMillis + retention}}
}

func (w *world) load(x string) storage.State {
	w.Helper()
	s, err := w.store.Load(w.Context(), x)
	require.NoError(w, err)
	return s
}

// holders returns the holder of every locked row.
func (w *world) holders() map[storage.RowKey]storage.Lock {
	w.Helper()
	held := make(map[storage.RowKey]storage.Lock)
	require.NoError(w, w.store.ScanLocks(w.Context(), func(row storage.RowKey, lock storage.Lock) bool {
		require.NotContains(w, held, row, "a lock listed twice")
		held[row] = lock
		return true
	}))
	return held
}

// requireHeld checks that err is a lock conflict on row, which names the given transaction and branch as the holder.
func (w *world) requireHeld(err error, row storage.RowKey, holder storage.State, branch int64) {
	w.Helper()
	var held *storage.LockHeld
	require.ErrorAs(w, err, &held)
	require.Equal(w, row, held.Key)
	require.Equal(w, storage.Lock{XID: holder.XID, BranchID: branch, Status: holder.Global.Status}, held.Holder)
}
