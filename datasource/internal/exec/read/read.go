// Package read decides how a statement of a global transaction reads, so that it sees only committed data. It does no I/O.
//
// Before each attempt, package exec passes the statement's [Facts] and its [History] to [Decide], and carries the [Decision]
// out. An attempt that does not settle the statement ends with an [Outcome], which extends the history. See "Committed reads"
// in datasource/at/DESIGN.md.
package read

// Need is the guarantee that a statement's reads must have.
type Need uint8

const (
	// None is for work outside of global transactions, under AllowDirty, or on system tables only.
	None Need = iota
	Committed
	// Repeatable also makes the global commit depend on the rows staying unchanged.
	Repeatable
	// Locked asks for global locks on all rows, as Config.Isolation may.
	Locked
)

// Shape classifies a statement by its queries.
type Shape uint8

const (
	// NoQuery is a write that reads only the rows that it may change.
	NoQuery Shape = iota
	// Plain is a SELECT without locking clauses or side effects.
	Plain
	// Effectful is a query with a locking clause or with side effects.
	Effectful
	// InWrite is a write that contains a query.
	InWrite
)

// View says which rows the statements of a local transaction see.
type View uint8

const (
	// Current means that each statement sees the latest rows.
	Current View = iota
	// Snapshot means that all statements see the rows as of the first one.
	Snapshot
	// InnoDBSnapshot is like Snapshot for plain queries, while writes and locking reads see the latest rows.
	InnoDBSnapshot
)

// Coordinator is the level of the coordinator's support for reads.
type Coordinator uint8

const (
	// LocksOnly is Seata's coordinator, or Qiao's beside it.
	LocksOnly Coordinator = iota
	// TracksReads remembers the rows that queries have returned.
	TracksReads
	// ListsWriters also lists the branches that have changed a table.
	ListsWriters
)

// Transaction describes the local transaction around a statement.
type Transaction uint8

const (
	// Bare means that there is none.
	Bare Transaction = iota
	// Restartable means that the application has seen no result yet, so that AT can begin the transaction again.
	Restartable
	Used
)

// Rerun is the effect of running a statement's queries twice.
type Rerun uint8

const (
	Harmless Rerun = iota
	// Random means that each run may find other rows.
	Random
	// Noticeable means that a run takes locks, changes the session or has other side effects.
	Noticeable
)

// Facts describes a statement and its surroundings.
type Facts struct {
	Need        Need
	Shape       Shape
	View        View
	Coordinator Coordinator
	Transaction Transaction
	// Identified is set if the text lets AT select the keys of the rows that the statement reads.
	Identified bool
	// Rerun says whether the program could notice a second run of its queries.
	Rerun Rerun
	// ReadOnly is set for a read-only transaction. MayLock is set unless the global transaction has used up its branches.
	ReadOnly, MayLock bool
	// KeepsLocks is set if a plain query keeps database locks that block the rollback of other transactions.
	KeepsLocks bool
	// HasSpare is set if a spare connection can run the query. UsedSpare is set if an earlier query of the transaction has
	// used one, so that its snapshot would now show older data again.
	HasSpare, UsedSpare bool
	// HasTime is set until the statement's time for waits has run out.
	HasTime bool
}

// Exposure says how far its global locks protect the values of a query, if the coordinator does not track reads.
type Exposure uint8

const (
	// Protected means that no other global transaction can change them.
	Protected Exposure = iota
	Exposed
	// Rewritten is like Exposed for values that leave out undecided changes, so that their rows may never have had them.
	Rewritten
)

// Outcome is a set of reasons why an attempt has not settled its statement. It is an error, so that it can end the attempt.
type Outcome uint32

const (
	// Dirty means that the query's own rows may have had a value that was rolled back, or a part of a transaction.
	Dirty Outcome = 1 << iota
	// Busy is like Dirty for any changed row that matters to the query.
	Busy
	// Undecided means that changes matter which a cheap rewrite can take back.
	Undecided
	// WaitFailed means that a wait has met a deadlock or its limit.
	WaitFailed
	// Long means that the result is too long to hold while undo records are read.
	Long
	// Outdated means that the query needs newer rows than its snapshot has.
	Outdated
	// Again means that the attempt has prepared the next one, for example by a wait.
	Again
	// CannotRewrite means that the query cannot be given the committed versions of its rows.
	CannotRewrite
	// NoSpare means that a spare connection was unavailable, or cannot show the transaction's own changes.
	NoSpare
	// Counters means that the query would lock rows whose debits must stay concurrent.
	Counters
	// CannotLock and CannotList mean that the query has failed with a locking clause or with hidden copies of its values.
	CannotLock
	CannotList
	// Unidentified means that AT cannot select the keys of the rows either.
	Unidentified
	// Untracked means that a coordinator has taken over which does not track reads.
	Untracked
	// StaleSchema means that a migration may explain a failure of the hidden columns.
	StaleSchema
	// Held means that a rewritten run has waited for a row that it returns, and must now read that row's latest value.
	Held
	// Failed means that the query has failed in a way that depends on its rows, as by a division by zero.
	Failed
	// FailsAnyway means that a rewritten run has failed in the same way, so that no undecided change is the cause.
	FailsAnyway
)

func (Outcome) Error() string { return "the query must run again" }

// History summarizes the earlier attempts at a statement. A first attempt has at most Expected.
type History struct {
	// Met is the union of all outcomes, and Last is the latest one.
	Met, Last Outcome
	// Attempts counts all outcomes, and DirtyRuns counts the outcomes Dirty and Busy.
	Attempts, DirtyRuns int
	// Expected holds the outcomes that have led recent executions of the query to a rewrite; see Forecast.
	Expected Outcome
}

// After returns the history with one more outcome.
func (h History) After(o Outcome) History {
	h.Met |= o
	h.Last = o
	h.Attempts++
	if o&(Dirty|Busy) != 0 {
		h.DirtyRuns++
	}
	return h
}

func (h History) has(anyOf Outcome) bool { return h.Met&anyOf != 0 }

// Method is the way in which an attempt deals with the undecided changes of other transactions.
type Method uint8

const (
	// Refuse fails the statement.
	Refuse Method = iota
	// Direct ignores them.
	Direct
	// Guard runs the statement between tests for changes that matter to it, and waits for those.
	Guard
	// Check runs a plain query, tests for changes that matter to it, and waits for those.
	Check
	// CheckAhead is like Check, but also tests before the query.
	CheckAhead
	// Rewrite tests first, and gives a plain query the committed versions of the rows that matter.
	Rewrite
)

// Rows is the way in which an attempt protects the rows that it reads against a later save of outdated values.
type Rows uint8

const (
	// Unlisted leaves the rows unknown. The coordinator can remember only the tables and columns.
	Unlisted Rows = iota
	// Remember has the coordinator remember their values.
	Remember
	// LockAndCompare takes their global locks after the query, and compares their values again.
	LockAndCompare
	// Reread takes their global locks, and repeats the query until it finds no other rows. Each run must see current rows.
	Reread
	// LockIfFound is like LockRows, but adds no clause if the query finds nothing. InnoDB would lock the gap, and two
	// transactions that then insert into it would deadlock.
	LockIfFound
	// LockRows takes their global locks, and adds a locking clause to the query.
	LockRows
)

// Place says where a plain query runs.
type Place uint8

const (
	InPlace Place = iota
	// OwnSnapshot is a transaction that AT begins around a bare query, so that rows and undo records agree.
	OwnSnapshot
	// Spare is like OwnSnapshot, on a connection outside of the query's transaction.
	Spare
)

// Before is the preparation for an attempt.
type Before uint8

const (
	Nothing Before = iota
	// Restart begins the transaction again, for a new snapshot.
	Restart
	// Reserve queues for the rows of the last run, which keeps their writers away from the next.
	Reserve
	ReloadSchema
)

// Refusal is the reason for the method Refuse.
type Refusal uint8

const (
	// KeepsChanging means that no attempt is left.
	KeepsChanging Refusal = iota + 1
	// OldSnapshot means that the transaction's snapshot holds changes that cannot be taken back.
	OldSnapshot
	// Unlockable means that the need requires the keys of rows that AT cannot identify or lock.
	Unlockable
)

// Decision describes the next attempt.
type Decision struct {
	Before Before
	Method Method
	Rows   Rows
	Place  Place
	// KeysOnly is set if a query that locks its rows must not select hidden copies of their values.
	KeysOnly bool
	// AvoidsCounters asks such a query for the outcome Counters, if it reads any.
	AvoidsCounters bool
	// MayRewrite is set if a later attempt can use Rewrite, so that a failed wait need not fail the query.
	MayRewrite bool
	// SettlesAhead is set if the changes that matter must be decided before the query runs, because it may fail on them.
	SettlesAhead bool
	// Anticipated is set if the method is Rewrite only because of History.Expected.
	Anticipated bool
	Refusal     Refusal
}

const (
	// MaxAttempts limits the attempts at one statement. After a dirty run, the statement's deadline applies instead, because
	// a query that cannot be rewritten must retry until no writer overlaps it.
	MaxAttempts = 16
	// MaxDirtyRuns is the number of runs after which a query stops hoping for a quiet moment. It might never get one from
	// rows that writers pass from one to the next.
	MaxDirtyRuns = 3
)

// Decide returns how the next attempt at a statement reads.
func Decide(f Facts, h History) Decision {
	switch {
	case f.Need == None:
		return Decision{Method: Direct}
	case f.Shape == NoQuery:
		return Decision{Method: Guard}
	case h.Attempts >= MaxAttempts && !(f.HasTime && h.DirtyRuns > 0):
		return Decision{Refusal: KeepsChanging}
	}
	d := choose(f, h)
	if d.Method == Check && d.MayRewrite && h.Expected != 0 && !h.has(Held) {
		expected := h
		expected.Met |= h.Expected
		d = choose(f, expected)
		d.Anticipated = true
	}
	if h.Last == StaleSchema {
		d.Before = ReloadSchema
	}
	return d
}

func choose(f Facts, h History) Decision {
	identified := f.Identified && !h.has(Unidentified)
	locks := chooseLocks(f)
	lockable := identified && f.MayLock && (locks == Reread || !f.ReadOnly)
	byLocks := f.Shape == Plain && f.Coordinator == LocksOnly && lockable
	switch {
	case f.Need == Locked && identified:
		return Decision{Method: Guard, Rows: LockRows, KeysOnly: h.has(CannotLock)}
	case f.Need == Locked, f.Need == Repeatable && f.Shape != Plain && !lockable:
		return Decision{Refusal: Unlockable}
	case f.Shape != Plain && lockable:
		return Decision{Method: Guard, Rows: locks, KeysOnly: h.has(CannotLock)}
	case f.Shape != Plain:
		return Decision{Method: Guard}
	case byLocks && !h.has(CannotLock|Counters):
		return Decision{Method: Guard, Rows: locks, AvoidsCounters: true}
	case byLocks && h.has(CannotList):
		return Decision{Method: Guard, Rows: locks, KeysOnly: true}
	}

	d := chooseCheck(f, h, identified)
	isStuck := f.View != Current && f.Transaction == Used
	needsNewerRows := isStuck && (h.has(Outdated) || h.DirtyRuns > 0 && !d.MayRewrite)
	hasSpare := f.HasSpare && f.View != Snapshot && !h.has(NoSpare)
	// Under steady writes, only a snapshot lets a query see the same state as its undo records show.
	wantsSnapshot := f.View == Current && (h.has(Long) || h.has(Busy) && (d.Method == Rewrite || h.DirtyRuns > 1))
	switch {
	case hasSpare && (needsNewerRows || f.UsedSpare && isStuck || wantsSnapshot && f.Transaction != Bare && !h.has(Long)):
		d.Place = Spare
	case needsNewerRows && f.View == InnoDBSnapshot && lockable:
		return Decision{Method: Guard, Rows: locks, KeysOnly: h.has(CannotLock)}
	case needsNewerRows:
		return Decision{Refusal: OldSnapshot}
	case f.Transaction == Bare && (wantsSnapshot || f.Coordinator == LocksOnly && d.Rows == Unlisted):
		d.Place = OwnSnapshot
	}

	wasDirty := h.Last&(Dirty|Busy) != 0
	mayQueue := f.Transaction != Used || !f.KeepsLocks
	switch {
	case wasDirty && h.DirtyRuns >= MaxDirtyRuns && d.Method != Rewrite && d.Rows != Unlisted && mayQueue:
		d.Before = Reserve
	case f.View != Current && f.Transaction == Restartable && (h.Last&Outdated != 0 || wasDirty && d.Method != Rewrite):
		d.Before = Restart
	}
	return d
}

// chooseLocks returns the way to take global locks that needs the fewest database locks. The program does not expect those, and
// might block on them from another of its own connections.
func chooseLocks(f Facts) Rows {
	switch {
	case f.Transaction == Bare, f.Rerun == Harmless && f.View == Current && !f.KeepsLocks:
		return Reread
	case f.Rerun == Harmless && f.View == InnoDBSnapshot && f.Shape != InWrite:
		return LockIfFound
	}
	return LockRows
}

// chooseCheck chooses the method and the rows for a plain query that does not lock its rows in the database.
func chooseCheck(f Facts, h History, identified bool) Decision {
	d := Decision{Method: Check, Rows: Remember, MayRewrite: f.Need != Repeatable && !h.has(CannotRewrite)}
	d.SettlesAhead = h.has(Failed) && !h.has(FailsAnyway)
	switch {
	case !identified || h.has(CannotList):
		d.Rows = Unlisted
	case f.Coordinator == LocksOnly:
		d.Rows = LockAndCompare
	}
	isStuck := f.View != Current && f.Transaction == Used
	waitingIsFutile := h.has(WaitFailed) || h.has(Busy) && h.DirtyRuns >= MaxDirtyRuns || isStuck && h.DirtyRuns > 0
	switch {
	case d.MayRewrite && (waitingIsFutile || h.has(Undecided|Long)):
		d.Method = Rewrite
	case f.Coordinator != ListsWriters || h.has(Long), d.SettlesAhead:
		d.Method = CheckAhead
	}
	return d
}
