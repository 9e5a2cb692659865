//go:build linux

package history

import (
	"fmt"
	"math/rand/v2"
	"slices"
)

// plan lists the actions that a client intends to take in one transaction.
type plan struct {
	ID int64
	// Local is true for a local transaction that runs outside of any global transaction, but respects global locks. It
	// has only one part.
	Local  bool
	Ending ending
	Parts  []part
}

// ending is how a global transaction ends when all of its parts have succeeded.
type ending uint8

const (
	commits ending = iota
	// givesUp makes the client roll back on purpose.
	givesUp
	// waits makes the client wait until the transaction has timed out.
	waits
	// forgets makes the client leave the transaction open, and continue with its next plan.
	forgets
)

// part is one local transaction, or a single statement.
type part struct {
	Database int
	Explicit bool
	Actions  []action
}

// action is a step that the client plans.
type action struct {
	Kind actionKind
	// Row is the id of a list or account.
	Row int
	// Number is the number to append, or the number that identifies the payment.
	Number int64
	// Amount is the amount to pay.
	Amount int64
}

type actionKind uint8

const (
	// appends adds a number to a list, with UPDATE list SET items = items || number, or with an upsert.
	appends actionKind = iota
	// rewrites reads a list under lock, and writes it back with the number appended.
	rewrites
	// keeps reads a list under lock, and keeps its row locked with an UPDATE that changes nothing.
	keeps
	locks
	reads
	// pays changes the balance of an account, and inserts a row for the payment.
	pays
)

// accounts is the number of accounts in each database. listsInUse is the number of its lists that are in use at a time.
// After the clients of a process have committed listsChange transactions, they move on to new lists, so that no list
// gets long.
const (
	accounts    = 10
	listsInUse  = 3
	listsChange = 40
)

// exists reports whether a list exists from the start. Any other list is created by its first append.
func exists(list int) bool { return list%2 == 0 }

// lists returns the number of lists that a database needs for the given number of commits.
func lists(commits int) int { return (commits/listsChange + 2) * listsInUse }

// planner generates the plans of one client. The same seed gives the same plans.
type planner struct {
	random    *rand.Rand
	databases int
	// rising is true if the client makes credits where other clients make debits.
	rising bool
	// pairs is true if the client often changes two adjacent lists in separate branches, or reads them in one query.
	pairs bool
	// next is the id of the next transaction.
	next int64
}

// numbersEach is how many numbers a transaction may use. Its first number is numbersEach times its id.
const numbersEach = 10

func (p *planner) plan(committed int) plan {
	made := plan{ID: p.next}
	p.next++
	number := made.ID * numbersEach
	row := func() int { return committed/listsChange*listsInUse + p.random.IntN(listsInUse) }
	anyAction := func() action {
		number++
		kind := []actionKind{appends, appends, rewrites, rewrites, keeps, locks, reads}[p.random.IntN(7)]
		return action{Kind: kind, Row: row(), Number: number}
	}
	anyPart := func() part {
		one := part{Database: p.random.IntN(p.databases), Actions: []action{anyAction()}}
		one.Explicit = p.random.IntN(2) == 0
		if one.Explicit && p.random.IntN(2) == 0 {
			one.Actions = append(one.Actions, anyAction())
		}
		return one
	}
	if p.random.IntN(6) == 0 {
		made.Local, made.Parts = true, []part{anyPart()}
		return made
	}
	switch n := p.random.IntN(100); {
	case n < 10:
		made.Ending = givesUp
	case n < 11:
		made.Ending = waits
	case n < 13:
		made.Ending = forgets
	}
	if p.pairs && p.random.IntN(2) == 0 {
		database, first := p.random.IntN(p.databases), row()
		made.Parts = []part{{Database: database, Explicit: p.random.IntN(2) == 0, Actions: []action{{Kind: reads, Row: first}}}}
		if p.random.IntN(2) == 0 {
			made.Parts = []part{
				{Database: database, Actions: []action{{Kind: appends, Row: first, Number: number + 1}}},
				{Database: database, Actions: []action{{Kind: appends, Row: first + 1, Number: number + 2}}},
			}
		}
		return made
	}
	for range 1 + p.random.IntN(3) {
		made.Parts = append(made.Parts, anyPart())
	}
	if p.random.IntN(3) == 0 {
		amount := 1 + p.random.Int64N(100)
		if p.rising {
			amount = -amount
		}
		pay := func(account int, n int64) part {
			number++
			return part{
				Database: p.random.IntN(p.databases), Explicit: number%2 == 0,
				Actions: []action{{Kind: pays, Row: account, Number: number, Amount: n}},
			}
		}
		// Balances are counters. Debits come first, and use a single account in each database, so that they often
		// overlap.
		made.Parts = slices.Concat([]part{pay(0, -amount)}, made.Parts, []part{pay(p.random.IntN(accounts), amount)})
		// Add an append, which shows whether the transaction took effect if its client is killed.
		number++
		made.Parts = append(made.Parts, part{Database: p.random.IntN(p.databases), Actions: []action{{Kind: appends, Row: row(), Number: number}}})
	}
	return made
}

// steps returns the plan's changes. Any of them may have taken effect if the client is killed before it records its
// result.
func (p plan) steps(databases []database) (all []Step) {
	for _, part := range p.Parts {
		for _, a := range part.Actions {
			switch a.Kind {
			case appends, rewrites:
				all = append(all, Step{Kind: Append, Row: databases[part.Database].list(a.Row), Number: a.Number})
			case pays:
				all = append(all, databases[part.Database].pay(a)...)
			case keeps, locks, reads:
			}
		}
	}
	return all
}

func (d database) list(id int) string    { return fmt.Sprintf("%s list %d", d.Name, id) }
func (d database) account(id int) string { return fmt.Sprintf("%s account %d", d.Name, id) }

func (d database) payments(id int) string {
	return fmt.Sprintf("%s payments of account %d", d.Name, id)
}

// pay returns the steps of a payment. It changes both the account's balance and the sum of the account's payments.
func (d database) pay(a action) []Step {
	return []Step{{Kind: Pay, Row: d.account(a.Row), Number: a.Amount}, {Kind: Pay, Row: d.payments(a.Row), Number: a.Amount}}
}
