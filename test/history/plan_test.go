//go:build linux

package history

import (
	"fmt"
	"math/rand/v2"
	"slices"
)

// plan is what a client wants to do in one transaction.
type plan struct {
	ID int64
	// Local: it is a local transaction outside of global ones that respects their locks, and
	// has one part.
	Local  bool
	Ending ending
	Parts  []part
}

// ending is how a global transaction ends when all of its parts have succeeded.
type ending uint8

const (
	commits ending = iota
	// gives up: the client rolls back on purpose.
	givesUp
	// waits: the client waits until the transaction has timed out.
	waits
	// forgets: the client never ends it, and works on.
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
	// Number is the number to append, or that of the payment.
	Number int64
	// Amount is what to pay.
	Amount int64
}

type actionKind uint8

const (
	// appends: UPDATE list SET items = items || number, or an upsert.
	appends actionKind = iota
	// rewrites: reads the list under lock, and writes it with the number at its end.
	rewrites
	// keeps: reads the list under lock, and holds its row by an UPDATE that changes nothing.
	keeps
	locks
	reads
	// pays: changes the balance of an account, and inserts the payment.
	pays
)

// Each database has so many accounts. Of its lists, so many are in use at a time, until the
// clients of a process have committed a number of transactions; then others take their place,
// so that none gets long.
const (
	accounts    = 10
	listsInUse  = 3
	listsChange = 40
)

// exists tells whether a list is there from the start. The first append creates the others.
func exists(list int) bool { return list%2 == 0 }

// lists is how many lists a database needs for so many commits.
func lists(commits int) int { return (commits/listsChange + 2) * listsInUse }

// planner makes the plans of one client. Equal seeds make equal plans.
type planner struct {
	random    *rand.Rand
	databases int
	// rising: its credits take the place of debits.
	rising bool
	// next is the id of the next transaction.
	next int64
}

// numbersEach is how many numbers a transaction may use: from so many times its id on.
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
		// Balances are counters. Debits come first, and from one account in each database, so that they often overlap.
		made.Parts = slices.Concat([]part{pay(0, -amount)}, made.Parts, []part{pay(p.random.IntN(accounts), amount)})
		// What it appends tells whether it took effect, if its client is killed.
		number++
		made.Parts = append(made.Parts, part{Database: p.random.IntN(p.databases), Actions: []action{{Kind: appends, Row: row(), Number: number}}})
	}
	return made
}

// steps are the changes that may have taken effect if nothing more is heard of the client.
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

// pay is what a payment changes: a balance, and the sum of all payments.
func (d database) pay(a action) []Step {
	return []Step{{Kind: Pay, Row: d.account(a.Row), Number: a.Amount}, {Kind: Pay, Row: d.payments(a.Row), Number: a.Amount}}
}
