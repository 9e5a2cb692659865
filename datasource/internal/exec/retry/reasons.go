package retry

import (
	"errors"
	"math"
)

// An attempt is one try at running a statement. In it, AT reserves the statement's
// rows in the coordinator's lock queue, reads their before image, runs the statement
// and checks its result. The strategy is the code that runs the statement and takes
// its images. A segment is a group of statements from a batch that are sent
// together. Under the safeguard CommittedReads, a
// query's result is checked with the coordinator, and under LockReads the query
// locks its rows.

// Reason identifies why an attempt has failed. It implements error: the code that detects the condition returns the
// Reason, and may wrap it.
type Reason uint8

// Each Reason that can lead to a retry has an entry in rules.
const (
	// Unknown is any failure without a more specific reason.
	Unknown Reason = iota
	// SchemaChanged means that a schema check has found a migration.
	SchemaChanged
	// RanEarly means that the statement started a snapshot before its reservation was granted.
	RanEarly
	// Outdated means that the statement's result may rest on an undecided value that no longer exists. A value is
	// undecided if the global transaction that wrote it has not committed or rolled back yet.
	Outdated
	// Undecided means that the result may rest on an undecided value, whose holder cannot roll back while this
	// transaction keeps its database locks.
	Undecided
	// RowsTaken means that another global transaction holds or has reserved the rows.
	RowsTaken
	// Deadlock means that the statement has lost a conflict in the database. This can happen when it runs before its
	// reservation is granted.
	Deadlock
	// LateRow means that a row has appeared, or begun to match, after the before image was read.
	LateRow
	// RowsDiffer means that the changed rows differ from the rows in the images, although no late row was expected.
	RowsDiffer
	// ConcurrentUpdate means that a writing CTE has met a row that was replaced after its snapshot, or that it had not
	// locked.
	ConcurrentUpdate
	// InterleavedKeys means that the keys generated for an INSERT are not consecutive, because other transactions have
	// taken keys in between.
	InterleavedKeys
	// UnforeseenRow means that an upsert has hit a row that is not in its before image, and the guard that AT adds to
	// the upsert has stopped it.
	UnforeseenRow
	// MoreRows means that a query under LockReads has found rows that it had not locked.
	MoreRows
	// ReadAgain means that an attempt has ended with a read.Outcome. ReadAfterRestart is the same, if the next one needs a new
	// snapshot or must first wait outside of its transaction.
	ReadAgain
	ReadAfterRestart

	// reasonCount is the number of reasons. It must stay the last constant.
	reasonCount
)

// rule defines how the policy responds to one Reason.
type rule struct {
	// text is the error message. It is empty for reasons that are never returned as errors.
	text string
	// limit is the maximum number of retries of one statement for this reason.
	limit int
	when  condition
	// harmless is true if the reason alone does not fail the transaction. A statement can then be retried even if it is
	// not the transaction's first.
	harmless bool
	// These fields give the next step for a single statement, for a segment that has
	// not been sent, and for one that has. The step is to run Again, to run Stepwise
	// (without sharing round trips), or to Wait for rows. If it is Fail, the zero
	// value, the function fallback decides.
	statement, segment, sentSegment Next
}

// condition restricts a rule to certain situations. The zero value means that the rule always applies.
type condition uint8

const (
	// ifExplicit restricts a rule to explicit transactions. For implicit ones, the autocommit loop retries in a new
	// transaction.
	ifExplicit condition = iota + 1
	// ifTimeLeft restricts a rule to situations in which Situation.MayWait is true.
	ifTimeLeft
)

// unlimited is the limit for reasons whose retries end in another way: at a deadline, or because each attempt must get
// further than the last.
const unlimited = math.MaxInt

// rules holds the rule for each Reason.
var rules = [reasonCount]rule{
	SchemaChanged: {
		text:  "its schema has just changed; try the transaction again",
		limit: 5, harmless: true,
		// A stepwise attempt keeps its table lock, which holds off the next migration.
		statement: Stepwise, segment: Again,
	},
	RanEarly: {
		text:      "the statement ran before its rows were reserved",
		limit:     unlimited,
		statement: Again,
	},
	Outdated: {
		text:  "the statement's answer may rest on a value that was not committed",
		limit: unlimited, harmless: true,
		statement: Again, sentSegment: Stepwise,
	},
	Undecided: {
		text:  "the statement's answer may rest on a value that is not committed",
		limit: unlimited, harmless: true,
		statement: Wait,
	},
	RowsTaken: {limit: unlimited, when: ifExplicit, statement: Wait, segment: Wait, sentSegment: Wait},
	Deadlock:  {limit: unlimited, when: ifTimeLeft, statement: Again, segment: Again, sentSegment: Again},
	LateRow:   {limit: 8, statement: Again, sentSegment: Stepwise},

	// Package read limits these attempts.
	ReadAgain:        {text: "the query must run again", limit: unlimited, harmless: true, statement: Again},
	ReadAfterRestart: {text: "the query must run again", limit: unlimited, harmless: true, statement: Wait},

	// These reasons repeat only a strategy's run within an attempt; see Attempt.Rerun.
	ConcurrentUpdate: {limit: 19},
	InterleavedKeys:  {limit: 1},
	UnforeseenRow:    {text: "the INSERT met an unforeseen row", limit: unlimited},
	MoreRows:         {limit: 9},
}

func (r Reason) Error() string { return rules[r].text }

// IsHarmless reports whether err wraps a Reason that leaves the transaction usable, provided that the statement has
// changed nothing.
func IsHarmless(err error) bool {
	reason, ok := errors.AsType[Reason](err)
	return ok && rules[reason].harmless
}
