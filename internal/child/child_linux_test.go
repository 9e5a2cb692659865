package child

import (
	"context"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestStartTimeoutEndsTheWaitForAProgramThatNeverAnswers(t *testing.T) {
	var ports Ports
	address, err := ports.Free("127.0.0.1")
	require.NoError(t, err)
	defer ports.Release()
	p := &Process{Name: "silent", Command: []string{"cat"}, Address: address, Log: filepath.Join(t.TempDir(), "log"), StartTimeout: time.Millisecond}
	ctx, cancel := context.WithTimeout(t.Context(), defaultStartTimeout/2)
	defer cancel()

	require.ErrorContains(t, p.Start(ctx), "the silent process does not answer")
	require.NoError(t, ctx.Err(), "the caller's deadline ended the wait")
	require.NoError(t, p.Stop())
}
