package history

import "fmt"

// History is what the clients of a run saw, and what was in the databases after its last
// transaction had ended.
type History struct {
	Transactions []Transaction
	// Lists are the final contents of all lists, by the names of their rows.
	Lists map[string][]int64
	// Balances are what each account has gained or lost in the whole run.
	Balances map[string]int64
}

// Transaction is one transaction as its client saw it. All times are of one clock.
type Transaction struct {
	ID      int64
	Outcome Outcome
	// Begin is the time before it began, Asked the time before its client asked for the
	// commit, and End the time after the client was told of the outcome. Asked and End are 0
	// if the client did not get that far.
	Begin, Asked, End int64
	Steps             []Step
}

// Outcome is what the client of a transaction was told.
type Outcome uint8

// The outcomes. A client that is killed, or loses its connection, is not told.
const (
	Unknown Outcome = iota
	Committed
	RolledBack
)

// Step is one thing that a transaction did. Steps that failed are left out, unless they may
// have taken effect.
type Step struct {
	Kind Kind
	// Row names the list or account.
	Row string
	// Number is the number appended, which no other step appends, or the amount paid.
	Number int64 `json:",omitempty"`
	// Read is the content of the list that was read.
	Read []int64 `json:",omitempty"`
	// Begin is the time before the step, End the time after it; for a change, after the local
	// transaction that made it was committed. For a plain read, Begin is the time before its
	// local transaction began, because that may read from a snapshot. End is 0 for a step
	// whose end was not seen.
	Begin, End int64
}

// Kind says what a step did, and so what it promises.
type Kind uint8

const (
	// Append added a number at the end of a list.
	Append Kind = iota
	// Pay changed the balance of an account.
	Pay
	// PlainRead may show what is not decided yet.
	PlainRead
	// LockedRead shows only what is committed (SELECT … FOR UPDATE).
	LockedRead
	// KeptRead is a LockedRead under LockReads, or one whose row the same local transaction changed, so that nobody
	// else changes the row until the global transaction has ended.
	KeptRead
)

var kindNames = [...]string{"append", "pay", "read", "locked", "kept"}

func (k Kind) String() string {
	if int(k) >= len(kindNames) {
		return fmt.Sprintf("Kind(%d)", uint8(k))
	}
	return kindNames[k]
}

// Anomaly is something that must not happen.
type Anomaly struct {
	Name string
	// Text says how it shows.
	Text string
}

func (a Anomaly) String() string { return a.Name + ": " + a.Text }

// The names of anomalies, with those of Adya's thesis.
const (
	// What is left does not fit what the clients were told.
	LostAppend    = "lost append"
	DoubledAppend = "doubled append"
	Survivor      = "survivor of a rollback"
	HalfApplied   = "half-applied transaction"
	WrongBalance  = "wrong balance"
	WrongHistory  = "wrong history"

	// An account had pending payments in both directions.
	OppositePayments = "opposite payments"

	// What was read shows it.
	AbortedRead      = "aborted read (G1a)"
	IntermediateRead = "intermediate read (G1b)"
	ForgottenAppend  = "own append not read"
	ImpossibleRead   = "impossible read"

	// The order of what took effect is a circle.
	DirtyWrite      = "dirty write (G0)"
	UncommittedRead = "uncommitted read (G1c)"
	StaleRead       = "stale read"
	LostUpdate      = "lost update (P4)"
	AntiDependency  = "anti-dependency cycle (G2)"
)
