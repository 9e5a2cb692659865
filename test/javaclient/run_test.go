//go:build linux

package javaclient

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/internal/testing/javapeer"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/tm"
)

// rollbackWait is how long the Go SDK waits for the branches of a rollback before it repeats the request. The reply to
// the repeated request may arrive while the branches are still running. The value is a ninth of the default TMTimeout.
// For a commit, the SDK waits longer.
const rollbackWait = 30 * time.Second / 9

// runInGo runs a global transaction, and returns when its branches have finished phase two. Run itself must ensure
// that, unless the branches are slow, as a JVM on a busy machine is in its first phase two. Only then does runInGo wait
// in addition.
func runInGo(t *testing.T, c *client.Client, name string, fn func(context.Context) error) error {
	t.Helper()
	var x string
	var decided time.Time
	err := c.TM().Run(t.Context(), tm.Options{Name: name, Timeout: ampleTimeoutMillis * time.Millisecond}, func(ctx context.Context) error {
		defer func() { x, decided = xid.FromContext(ctx), time.Now() }()
		return fn(ctx)
	})
	if x != "" && time.Since(decided) >= min(rollbackWait, javapeer.AnswerTimeout) {
		ctx, cancel := context.WithTimeout(t.Context(), patience)
		defer cancel()
		_, err := c.TM().Wait(ctx, x)
		require.NoError(t, err)
	}
	return err
}
