package main

import (
	"context"
	"maps"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/saga/sagalog"
)

func TestDemo(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	var out strings.Builder
	require.NoError(t, runDemo(ctx, &out), out.String())
	// On a busy machine the other orders may expire, so only these outcomes are certain.
	for _, line := range []string{
		`paid before the order is stored +succeeded +1 +0 +-`,
		`paid twice +succeeded +2 +1 +-`,
		`never paid +undone +0 +0 +not paid in time`,
		`paid too late +undone +1 +1 +not paid in time`,
		`out of stock +undone +1 +1 +reserve stock: out of stock`,
		`shipping fails +undone +1 +1 +ship: no delivery to Atlantis`,
		`refunded after shipping +undone +1 +1 +-`,
	} {
		require.Regexp(t, "(?m)^"+line+"$", out.String())
	}
	require.Regexp(t, `\nThe books are exact: .*\n$`, out.String())
}

func TestWrongBooksAreNoticed(t *testing.T) {
	customers := []*customer{{
		order:    Order{ID: "order", Quantity: 2},
		payments: []Payment{{ID: "first"}, {ID: "second"}},
		status:   OrderStatus{State: sagalog.StateSucceeded},
	}}
	exact := books{available: initialStock - 2, journal: map[journalEntry]int{
		{"reserve", "order"}: 1, {"accept", "first"}: 1, {"refund", "second"}: 1, {"ship", "order"}: 1,
	}}
	require.NoError(t, exact.check(customers))

	for name, spoil := range map[string]func(*books){
		"lost payment":     func(b *books) { delete(b.journal, journalEntry{"refund", "second"}) },
		"double refund":    func(b *books) { b.journal[journalEntry{"refund", "second"}]++ },
		"free parcel":      func(b *books) { b.journal[journalEntry{"refund", "first"}]++ },
		"no parcel":        func(b *books) { delete(b.journal, journalEntry{"ship", "order"}) },
		"stock released":   func(b *books) { b.journal[journalEntry{"release", "order"}]++ },
		"stock miscounted": func(b *books) { b.available-- },
	} {
		b := books{available: exact.available, journal: maps.Clone(exact.journal)}
		spoil(&b)
		require.Error(t, b.check(customers), name)
	}
}
