package session

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource/internal/dialect/postgres"
	"github.com/qiao-tx/qiao/datasource/internal/exec/config"
	"github.com/qiao-tx/qiao/datasource/internal/pipeline"
)

// fakeDriver is a connection on which ending a transaction takes ten seconds.
type fakeDriver struct{ Driver }

func (fakeDriver) ForgetPrepared()             {}
func (fakeDriver) Pipeline() pipeline.Pipeline { return slowPipeline{} }

type slowPipeline struct{ pipeline.Pipeline }

func (slowPipeline) End(ctx context.Context, _ string) error {
	select {
	case <-time.After(10 * time.Second):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func fakeSession() *Session {
	return new(New(&config.Source{Dialect: postgres.New(), Pipelining: true}, fakeDriver{}))
}

// An application repeats work that was reported as failed. So End must wait for a slow COMMIT until the caller's
// context ends. It waits another CleanupWait for a ROLLBACK.
func TestEndingASlowTransaction(t *testing.T) {
	for statement, patience := range map[string]time.Duration{"COMMIT": time.Second, "ROLLBACK": time.Second + config.CleanupWait} {
		synctest.Test(t, func(t *testing.T) {
			s := fakeSession()
			s.NoteSent(false)
			require.NoError(t, s.End(t.Context(), statement))

			short, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			start := time.Now()
			require.Error(t, s.End(short, statement))
			assert.Equal(t, patience, time.Since(start), statement)
		})
	}
}
