package operator

import (
	"cmp"
	"context"
	"slices"
)

// MaxBulk is how many transactions are grouped, repaired or acted on at once.
const MaxBulk = 5000

// Values of Problem.Kind.
const (
	ProblemRowsChanged  = "rows-changed" // a rollback would overwrite the changes of others
	ProblemFailed       = "failed"       // retrying cannot help until somebody removes the cause
	ProblemStopped      = "stopped"      // an operator has stopped the retries
	ProblemDisconnected = "disconnected" // no process of the service is connected
	ProblemRetrying     = "retrying"     // the service fails, or does not answer
	ProblemBlocking     = "blocking"     // undecided, and others wait for its rows
	ProblemSlow         = "slow"         // undecided after half of its time
)

// Problem is what stuck transactions with one cause have in common.
type Problem struct {
	// ID stands for the other fields, the decision, and the error without its numbers.
	ID   string `json:"id"`
	Kind string `json:"kind"`
	// Service is the application that has to act: the owner of the branch, or the one that has not decided.
	// For a branch that was enlisted over HTTP it is the host and port of its URL.
	Service string `json:"service"`
	// EnlistedBy is the application that has enlisted the branch over HTTP. It is no part of ID, and groups omit it.
	EnlistedBy string `json:"enlistedBy,omitempty"`
	Resource   string `json:"resource,omitempty"`
	// Table is the one at which a rollback stopped.
	Table string `json:"table,omitempty"`
}

// ProblemGroup counts the transactions with one problem.
type ProblemGroup struct {
	Problem
	Count int `json:"count"`
	// Example is the oldest of them.
	Example Transaction `json:"example"`
}

// Problems are the stuck transactions by cause, service and table, the largest group first.
type Problems struct {
	Groups []ProblemGroup `json:"groups"`
	// More means that there were too many transactions to count them all.
	More bool `json:"more,omitempty"`
}

// GroupByProblem groups stuck transactions, the largest group first. One without a Problem is a group of its own.
func GroupByProblem(stuck []Transaction) []ProblemGroup {
	groups, places := []ProblemGroup{}, map[Problem]int{}
	for _, t := range stuck {
		p := t.Problem
		p.EnlistedBy = ""
		i, known := places[p]
		if !known || p.ID == "" {
			i, places[p] = len(groups), len(groups)
			groups = append(groups, ProblemGroup{Problem: p, Example: t})
		}
		if groups[i].Count++; t.Began.Before(groups[i].Example.Began) {
			groups[i].Example = t
		}
	}
	slices.SortStableFunc(groups, func(a, b ProblemGroup) int { return cmp.Compare(b.Count, a.Count) })
	return groups
}

// Problems groups the stuck transactions that f selects.
func (c *Client) Problems(ctx context.Context, f Filter) (p Problems, err error) {
	return p, c.get(ctx, "problems", f.query(), &p)
}
