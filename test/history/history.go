package history

import "fmt"

// History holds the observations of all clients in a test run, and the contents of the databases after the last
// transaction ended.
type History struct {
	Transactions []Transaction
	// Lists holds the final contents of each list, by row name.
	Lists map[string][]int64
	// Balances holds the net change of each account over the whole run, by row name.
	Balances map[string]int64
}

// Transaction records one transaction as its client saw it. All times in a History come from the same clock.
type Transaction struct {
	ID      int64
	Outcome Outcome
	// Begin is taken just before the transaction began, Asked just before the client requested the commit, and End just
	// after the client received the outcome. Asked and End are 0 if the client did not get that far.
	Begin, Asked, End int64
	Steps             []Step
}

// Outcome is the result of a transaction as reported to its client.
type Outcome uint8

// The possible outcomes. The outcome is Unknown if the client was killed or lost its connection.
const (
	Unknown Outcome = iota
	Committed
	RolledBack
)

// Step records one read or write of a transaction. Failed steps are left out, unless they may have taken effect.
type Step struct {
	Kind Kind
	// Row names the list or account.
	Row string
	// Number is the appended number, which is unique in the history, or the amount paid.
	Number int64 `json:",omitempty"`
	// Read is the content of the list that was read.
	Read []int64 `json:",omitempty"`
	// SameQuery is true if one query has returned this read and that of the previous step.
	SameQuery bool `json:",omitempty"`
	// Begin and End are taken just before and after the step. For a write, End is taken after its local transaction has
	// committed. For a plain read, Begin is taken before its local transaction began, because the read may use a
	// snapshot from that time. End is 0 if the end of the step was not observed.
	Begin, End int64
}

// Kind is the type of a step. It determines which guarantees Check expects.
type Kind uint8

const (
	// Append adds a number to the end of a list.
	Append Kind = iota
	// Pay changes the balance of an account.
	Pay
	// PlainRead is an ordinary SELECT. It may return changes of an undecided global transaction.
	PlainRead
	// LockedRead is a SELECT … FOR UPDATE. It returns only committed data.
	LockedRead
	// KeptRead is a LockedRead after which no other transaction can change the row until the reader's global
	// transaction has ended. That is the case under datasource.LockReads, or if the same local transaction also changed
	// the row.
	KeptRead
	// CheckedRead is an ordinary SELECT under the default settings. It returns only committed data, and all of a transaction's
	// changes to its rows or none.
	CheckedRead
)

var kindNames = [...]string{"append", "pay", "read", "locked", "kept", "checked"}

func (k Kind) String() string {
	if int(k) >= len(kindNames) {
		return fmt.Sprintf("Kind(%d)", uint8(k))
	}
	return kindNames[k]
}

// Anomaly describes a violation of atomicity or isolation that Check has found.
type Anomaly struct {
	Name string
	// Text describes the evidence in the history.
	Text string
}

func (a Anomaly) String() string { return a.Name + ": " + a.Text }

// The values of Anomaly.Name. Labels such as G1a are those used in Adya's thesis on isolation levels.
const (
	// The final data contradicts the steps and outcomes that the clients recorded.
	LostAppend    = "lost append"
	DoubledAppend = "doubled append"
	Survivor      = "survivor of a rollback"
	HalfApplied   = "half-applied transaction"
	WrongBalance  = "wrong balance"
	WrongHistory  = "wrong history"

	// An account had pending payments in both directions.
	OppositePayments = "opposite payments"

	// A single read returned a result that it must not return.
	AbortedRead      = "aborted read (G1a)"
	IntermediateRead = "intermediate read (G1b)"
	FracturedRead    = "fractured read"
	ForgottenAppend  = "own append not read"
	ImpossibleRead   = "impossible read"

	// The dependencies between transactions form a cycle.
	DirtyWrite      = "dirty write (G0)"
	UncommittedRead = "uncommitted read (G1c)"
	StaleRead       = "stale read"
	LostUpdate      = "lost update (P4)"
	AntiDependency  = "anti-dependency cycle (G2)"
)
