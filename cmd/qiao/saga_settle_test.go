package main

import (
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/saga"
)

func TestSagaSettle(t *testing.T) {
	s := openSagaShop(t, "sqlite", filepath.Join(t.TempDir(), "saga.db"))
	require.NoError(t, s.engine.SignalByKey(t.Context(), "order-1", "paid", 25, saga.SignalOptions{}))
	rejected := s.awaitEnd(s.start("order-1", "rejects"))
	inDoubt := s.awaitEnd(s.start("order-2", "in doubt"))
	succeeded := s.awaitEnd(s.start("order-3", "succeeds"))

	listed := s.output("list", "--unsettled")
	assert.Regexp(t, `signal paid, sent .*: 25`, listed)
	assert.Contains(t, listed, "steps in doubt: charge")
	assert.NotContains(t, listed, succeeded)

	assert.Contains(t, s.output("settle", rejected), "settled; steps in doubt: 0, signals: 1")
	assert.Contains(t, s.output("settle", inDoubt, "--json"), `"charge"`)
	assert.Contains(t, s.output("settle", succeeded), "it has no open questions")
	assert.Equal(t, "no saga matches\n", s.output("list", "--unsettled"))
	_, _, err := s.run("settle", "unknown")
	assert.ErrorContains(t, err, "qiao saga list --key")
}
