package operator

import (
	"cmp"
	"context"
	"slices"
)

// MaxBulk is the maximum number of transactions that are grouped, repaired or acted on at once.
const MaxBulk = 5000

// Values of Problem.Kind.
const (
	ProblemRowsChanged  = "rows-changed" // a rollback would overwrite another writer's changes
	ProblemFailed       = "failed"       // retrying cannot help until the cause is removed
	ProblemStopped      = "stopped"      // an operator has stopped the retries
	ProblemDisconnected = "disconnected" // no process of the service is connected
	ProblemRetrying     = "retrying"     // the service fails, or does not respond
	ProblemBlocking     = "blocking"     // undecided, and other transactions wait for its rows
	ProblemSlow         = "slow"         // undecided after half of its timeout
)

// Problem classifies the reason why a transaction is stuck. Transactions that are stuck for the same reason have the
// same Problem.
type Problem struct {
	// ID identifies the problem. It is derived from the other fields, the decision, and the error message with its
	// numbers removed.
	ID   string `json:"id"`
	Kind string `json:"kind"`
	// Service is the application that has to act: the owner of the branch, or the application that has not yet
	// committed or rolled back. For a branch that was enlisted over HTTP, it is the host and port of the branch's URL.
	Service string `json:"service"`
	// EnlistedBy is the application that enlisted the branch over HTTP. It does not affect ID, and is omitted in
	// groups.
	EnlistedBy string `json:"enlistedBy,omitempty"`
	Resource   string `json:"resource,omitempty"`
	// Table is the table at which a rollback stopped.
	Table string `json:"table,omitempty"`
}

// ProblemGroup counts the transactions with one problem.
type ProblemGroup struct {
	Problem
	Count int `json:"count"`
	// Example is the oldest transaction of the group.
	Example Transaction `json:"example"`
}

// Problems lists the stuck transactions grouped by cause, service and table, the largest group first.
type Problems struct {
	Groups []ProblemGroup `json:"groups"`
	// More means that there were too many transactions to count them all.
	More bool `json:"more,omitempty"`
}

// GroupByProblem groups stuck transactions by their Problem, the largest group first, and then the oldest. Each
// transaction without a Problem forms a separate group.
func GroupByProblem(stuck []Transaction) []ProblemGroup {
	groups := []ProblemGroup{}
	groupIndexes := map[Problem]int{}
	for _, t := range stuck {
		p := t.Problem
		p.EnlistedBy = ""
		i, known := groupIndexes[p]
		if !known || p.ID == "" {
			i = len(groups)
			groupIndexes[p] = i
			groups = append(groups, ProblemGroup{Problem: p, Example: t})
		}
		groups[i].Count++
		if t.Began.Before(groups[i].Example.Began) {
			groups[i].Example = t
		}
	}
	slices.SortStableFunc(groups, func(a, b ProblemGroup) int {
		return cmp.Or(cmp.Compare(b.Count, a.Count), a.Example.Began.Compare(b.Example.Began))
	})
	return groups
}

// Problems groups the stuck transactions that f selects.
func (c *Client) Problems(ctx context.Context, f Filter) (p Problems, err error) {
	return p, c.get(ctx, "problems", f.query(), &p)
}
